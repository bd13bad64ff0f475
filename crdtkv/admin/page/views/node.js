// One node. While it does not answer, its charts and events remain.
import { backupOf, hintsOf, mentions, nodeChart, nodesOf, requestsOf, shardsToCompare, stateOf, trafficCharts } from "../cluster.js";
import { html, patch } from "../draw.js";
import { bytes, duration, millis, number, offset, percent, plural, words } from "../format.js";
import { badge, card, columns, empty, eventList, facts, link, mono, nodePath, notice, problems, slot, table, tiles } from "../parts.js";
import { diskMeter } from "./nodes.js";

const EVENTS_SHOWN = 8;

export function node(state, name) {
  const top = slot(), bottom = slot();
  const charts = [...trafficCharts((sample) => sample.nodes[name]), ...["cpu_percent", "fsync_ms", "stored_bytes", "outbox"].map((series) => nodeChart(series, name))];
  const plots = columns(charts.map((chart) => chart.element));
  const update = () => {
    const found = nodesOf(state).find((one) => one.name === name), status = found?.status;
    plots.hidden = !found;
    const events = state.events.filter((one) => one.key === null && (mentions(one.text, name) || one.nodes.includes(name)));
    patch(top, found ? [problems(state.cluster.findings.filter((one) => mentions(one.text, name))), summary(found)]
      : [notice("warning", `The cluster has no node named ${name}.`)]);
    patch(bottom, found ? [
      status && columns(general(state, found), storage(state, status), backlog(status), peers(name, status)),
      status && background(status),
      card("Events", eventList(events.slice(0, EVENTS_SHOWN))),
      status && html("details", { class: "card" }, html("summary", {}, "Counters since the start"),
        facts(Object.entries(status.counters).map(([counter, count]) => [words(counter), number(count)])))] : []);
  };
  return { elements: [top, plots, bottom], charts, update };
}

function summary(found) {
  const [text, tone] = stateOf(found), { status, now } = found;
  return tiles([
    ["State", text, null, tone], ["Uptime", duration(status?.uptime_s)], ["Requests/s", number(requestsOf(now))],
    ["Latency, p99", millis(now.p99_ms)], ["CPU", percent(now.cpu_percent)], ["Clients", number(status?.figures.client_links)],
  ]);
}

function general(state, { name, datacenter, status }) {
  const leftS = status.certificate_expires_s - state.cluster.at_ms / 1000;
  return card("General", facts([
    ["Data center", datacenter],
    ["Version", `${status.version}${status.build ? `, ${status.build}` : ""}`],
    ["Cluster version", `${status.cluster_version} (supports ${status.cluster_version_supported})`],
    ["Ring epoch", number(status.epoch)],
    ["Actor", mono(status.actor)],
    [`Clock offset from ${state.cluster.asked}`, offset(state.cluster.clock_offsets_ms[name])],
    ["NATS", status.bus_up ? badge("Connected", "good") : badge("Disconnected", "critical")],
    ["Certificate", status.certificate_expires_s === null ? "None" : leftS > 0 ? `Expires in ${duration(leftS)}` : badge("Expired", "critical")],
  ]));
}

const storage = (state, status) => card("Storage", facts([
  ["Disk used", diskMeter(status)],
  ["Data files", bytes(status.figures.storage_sst_bytes + status.figures.storage_blob_bytes)],
  ["Memtables", bytes(status.figures.storage_memtable_bytes)],
  ["Block cache", bytes(status.figures.storage_block_cache_bytes)],
  ["Pending compaction", bytes(status.figures.storage_pending_compaction_bytes)],
  ["Key index", status.key_index.state === "building" ? `building, ${status.key_index.percent}%` : status.key_index.state],
  ["Tombstones", number(status.tombstones.rows)],
  ["Last backup", backupOf(state, [status])[0]],
]));

const backlog = (status) => card("Work in progress", facts([
  ["Requests in flight", number(status.calls_in_flight)],
  ["Requests queued", number(status.requests_waiting)],
  ["Watches", number(status.watches_waiting)],
  ["Hints held", number(hintsOf(status))],
  ["Shards to compare", number(shardsToCompare(status))],
  ...Object.entries(status.lag).map(([peer, lag]) => [`Unconfirmed writes → ${peer}`, lag.rows ? `${number(lag.rows)}, oldest ${duration(lag.age_s)}` : "0"]),
]));

function background(status) {
  const rows = Object.entries(status.backlogs).filter(([, one]) => one.items || one.age_s || one.is_behind);
  return card("Background work", rows.length ? table([
    ["Process", ([process]) => words(process)],
    ["State", ([, one]) => (one.is_behind ? badge("Behind", "warning") : badge("On time", "good"))],
    ["Backlog", ([, one]) => (one.unit === "bytes" ? bytes(one.items) : plural(one.items, one.unit.slice(0, -1))), "figure"],
    ["Oldest", ([, one]) => duration(one.age_s), "figure"],
  ], rows) : empty("The node reports no backlog."));
}

function peers(name, status) {
  const rows = Object.entries(status.members).filter(([peer]) => peer !== name);
  const tone = (peer, member) => (!status.peers_up.includes(peer) ? "critical" : member.state === "suspected" ? "warning" : "good");
  return card(["Peers", `as ${name} sees them`], rows.length ? table([
    ["Node", ([peer]) => link(nodePath(peer), peer)],
    ["State", ([peer, member]) => badge(status.peers_up.includes(peer) ? member.state : "unreachable", tone(peer, member))],
    ["Usual read", ([peer]) => millis(status.latencies[peer]?.usual_ms), "figure"],
    ["p99", ([peer]) => millis(status.latencies[peer]?.p99_ms), "figure minor"],
    ["Hints", ([peer]) => number(status.hints[peer]?.rows ?? 0), "figure"],
  ], rows) : empty("This is the only node of its data center."));
}
