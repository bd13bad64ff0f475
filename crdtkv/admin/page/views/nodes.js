// The nodes of each data center, and charts that compare them.
import { nodeChart, nodeLink, nodesOf, requestsOf, stateOf, storedBy, sum } from "../cluster.js";
import { patch } from "../draw.js";
import { bytes, duration, millis, number, percent, plural } from "../format.js";
import { badge, card, columns, meter, notice, slot, table } from "../parts.js";

export function nodes(state) {
  const tables = slot(), charts = ["requests", "p99_ms", "cpu_percent", "fsync_ms"].map((series) => nodeChart(series));
  const update = () => patch(tables, Object.keys(state.cluster.datacenters).map((name) => datacenter(state, name)));
  return { elements: [tables, columns(charts.map((chart) => chart.element))], charts, update };
}

function datacenter(state, name) {
  const rows = nodesOf(state).filter((node) => node.datacenter === name);
  const [newest] = rows.map((node) => node.status).filter(Boolean).sort((one, other) => other.epoch - one.epoch);
  const weights = new Map(Object.entries(newest?.ring ?? {})), whole = sum([...weights.values()]), change = newest?.ring_change;
  const live = (cell) => (node) => (node.status ? cell(node.status) : "–");
  return card([name, `${plural(rows.length, "node")}${newest ? `, ring epoch ${newest.epoch}` : ""}`],
    change ? notice("", `The ring is changing: ${change.change}${change.waits_for.length ? `; waiting for ${change.waits_for.join(", ")}` : ""}`) : null,
    table([
      ["Node", nodeLink],
      ["State", (node) => badge(...stateOf(node))],
      ["Uptime", live((status) => duration(status.uptime_s)), "figure minor"],
      ["Requests/s", (node) => number(requestsOf(node.now)), "figure"],
      ["p99", (node) => millis(node.now.p99_ms), "figure"],
      ["CPU", (node) => percent(node.now.cpu_percent), "figure minor"],
      ["Fsync", live((status) => millis(status.commit_ms)), "figure minor"],
      ["Disk used", live(diskMeter), "figure minor"],
      ["Data size", live((status) => bytes(storedBy(status))), "figure minor"],
      ["Ring share", (node) => percent(whole && weights.has(node.name) ? (100 * weights.get(node.name)) / whole : null), "figure minor"],
      ["Version", live((status) => status.version), "figure minor"],
    ], rows));
}

export const diskMeter = (status) => meter(status.disk_used_percent, status.disk_space ? "" : "critical");
