// The overview: problems, traffic, background work, data centers and the latest events.
import { answering, linksOf, maintenance, nodesOf, requestsOf, stateOf, storedBy, sum, toneOf, trafficCharts } from "../cluster.js";
import { html, patch } from "../draw.js";
import { bytes, duration, millis, number } from "../format.js";
import { badge, card, columns, empty, eventList, link, mono, nodePath, problems, slot, table, tiles } from "../parts.js";

const EVENTS_SHOWN = 5;
const ROWS_SHOWN = 6;

export function overview(state) {
  const top = slot(), bottom = slot(), charts = trafficCharts((sample) => sample.cluster);
  const update = () => {
    patch(top, [problems(state.cluster.findings), summary(state)]);
    patch(bottom, [maintenance(state), columns(datacenters(state), operations(state)), hotKeys(state),
      card(["Latest events", null, link("#/events", "All events")], eventList(state.events.filter((one) => one.key === null).slice(0, EVENTS_SHOWN)))]);
  };
  return { elements: [top, columns(charts.map((chart) => chart.element)), bottom], charts, update };
}

function summary(state) {
  const all = nodesOf(state).length, live = answering(state).length, now = state.samples.at(-1)?.cluster ?? {};
  const ages = linksOf(state).map((one) => one.ageS).filter((age) => age !== null);
  return tiles([
    ["Live nodes", `${live} of ${all}`, null, live < all ? "critical" : ""],
    ["Reads/s", number(now.reads)],
    ["Writes/s", number(now.writes)],
    ["Errors/s", number(now.errors), null, now.errors ? "critical" : ""],
    ["Latency, p99", millis(now.p99_ms)],
    ["Replication lag", duration(ages.length ? Math.max(...ages) : null), null, toneOf(state, "no data center is more than a minute behind")],
  ]);
}

function datacenters(state) {
  const all = nodesOf(state);
  const rows = Object.keys(state.cluster.datacenters).map((name) => ({ name, nodes: all.filter((node) => node.datacenter === name) }));
  const total = (row, figure) => (row.nodes.some((node) => node.status) ? sum(row.nodes.filter((node) => node.status).map(figure)) : null);
  const chip = (node) => html("a", { href: nodePath(node.name), title: stateOf(node)[0] }, badge(`${node.status ? "" : "✕ "}${node.name}`, stateOf(node)[1]));
  return card(["Data centers", null, link("#/nodes", "All nodes")], table([
    ["Name", (row) => html("b", {}, row.name)],
    ["Nodes", (row) => html("div", { class: "badges" }, row.nodes.map(chip))],
    ["Requests/s", (row) => number(total(row, (node) => requestsOf(node.now))), "figure"],
    ["Data size", (row) => bytes(total(row, (node) => storedBy(node.status))), "figure minor"],
  ], rows));
}

const operations = (state) => card(["Busiest operations", `last ${state.stepS} s`], state.operations.length ? table([
  ["Operation", (row) => row.kind],
  ["Level", (row) => mono(row.level)],
  ["Per second", (row) => number(requestsOf(row) || row.errors), "figure"],
  ["p50", (row) => millis(row.p50_ms), "figure minor"],
  ["p99", (row) => millis(row.p99_ms), "figure minor"],
], state.operations.slice(0, ROWS_SHOWN)) : empty("No requests."));

function hotKeys(state) {
  const rows = answering(state).flatMap(({ name, status }) => status.hot_keys.keys.map((key) => ({ ...key, name })));
  rows.sort((one, other) => other.reads_per_s + other.writes_per_s - one.reads_per_s - one.writes_per_s);
  return rows.length ? card(["Hot keys", "in this data center"], table([
    ["Key", (row) => mono(row.key), "cut"],
    ["Bucket", (row) => row.bucket, "minor"],
    ["Type", (row) => badge(row.type), "minor"],
    ["Node", (row) => link(nodePath(row.name), row.name), "minor"],
    ["Reads/s", (row) => number(row.reads_per_s), "figure"],
    ["Writes/s", (row) => number(row.writes_per_s), "figure"],
  ], rows.slice(0, ROWS_SHOWN))) : null;
}
