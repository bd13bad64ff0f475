// What the views read from the state: nodes, replication links, and the status of background work.
import { bytes, duration, millis, moment, number, offset, percent, plural, rate } from "./format.js";
import { Chart } from "./chart.js";
import { html } from "./draw.js";
import { badge, dot, link, nodePath, tiles } from "./parts.js";

const COLORS = 8;

export const sum = (values) => values.reduce((all, value) => all + value, 0);
export const hintsOf = (status) => sum(Object.values(status.hints).map((kept) => kept.rows));
export const storedBy = (status) => sum(["sst", "blob", "memtable"].map((part) => status.figures[`storage_${part}_bytes`]));
export const requestsOf = (figures) => (figures?.reads === undefined ? null : figures.reads + figures.writes);
export const shardsToCompare = (status) => status.copying + sum(Object.values(status.comparing))
  + sum(Object.values(status.comparing_elsewhere).flatMap((one) => Object.values(one.left)));

/** The tone of the findings of an area (`admin.findings`), or of those that name a node; "" if there are none. */
export function toneOf(state, area, name = null) {
  const found = state.cluster.findings.filter((one) => one.area === area && (name === null || mentions(one.text, name)));
  return found.length ? (found[0].is_urgent ? "critical" : "warning") : "";
}

export const mentions = (text, name) => text.split(/[^\w-]+/).includes(name);

/** All nodes. `status` is null for one that does not answer; `now` are its figures of the last sample. */
export const nodesOf = (state) => Object.entries(state.cluster.datacenters)
  .flatMap(([datacenter, nodes]) => Object.entries(nodes).map(([name, status]) => ({ datacenter, name, status })))
  .map((node, index) => ({ ...node, color: index % COLORS, now: (node.status && state.samples.at(-1)?.nodes[node.name]) ?? {} }));

export const answering = (state) => nodesOf(state).filter((node) => node.status !== null);
export const nodeLink = (node) => link(nodePath(node.name), dot(node.color), node.name);

/** The state of a node as [text, tone]. */
export function stateOf({ status }) {
  if (status === null) return ["No answer", "critical"];
  if (!status.disk_space) return ["Disk full", "critical"];
  if (status.standing !== "member") return [status.standing === "learner" ? "Catching up" : status.standing, "warning"];
  return ["Live", "good"];
}

/** Replication from each data center to each other one. `silent` nodes make the backlog a lower bound. */
export function linksOf(state) {
  const names = Object.keys(state.cluster.datacenters), nodes = nodesOf(state);
  return names.flatMap((from) => names.filter((to) => to !== from).map((to) => {
    const sources = nodes.filter((node) => node.datacenter === from);
    const statuses = sources.map((node) => node.status).filter((status) => status && Object.hasOwn(status.lag, to));
    const compared = statuses.map((status) => status.comparing_elsewhere[to]?.compared_s ?? null);
    const isKnown = statuses.length > 0;
    return {
      from, to, isKnown,
      silent: sources.length - statuses.length,
      rows: isKnown ? sum(statuses.map((status) => status.lag[to].rows)) : null,
      ageS: isKnown ? Math.max(...statuses.map((status) => status.lag[to].age_s)) : null,
      comparedS: isKnown && !compared.includes(null) ? Math.max(...compared) : null,
      isComplete: statuses.every((status) => status.lag[to].is_complete),
      isCut: statuses.some((status) => !status.bus_up || status.unreached_datacenters.includes(to))
        || nodes.every((node) => node.datacenter !== to || node.status === null),
    };
  }));
}

export function linkBadge(state, one) {
  if (!one.isKnown) return badge("Unknown", "critical");
  if (one.isCut) return badge("Disconnected", "critical");
  if (state.cluster.findings.some((found) => found.text.startsWith(`${one.to} has not confirmed writes from ${one.from} `))) return badge("Behind", "warning");
  if (one.silent) return badge(`${plural(one.silent, "node")} silent`, "warning");
  return one.isComplete ? badge("Replicating", "good") : badge("Comparing", "warning");
}

export function backupOf(state, statuses) {
  const lastS = Math.max(0, ...statuses.map((status) => status.backup.last_success_s ?? 0));
  return lastS ? [`${duration(Math.max(1, state.cluster.at_ms / 1000 - lastS))} ago`, moment(lastS * 1000)]
    : ["No backup yet", html("code", {}, "crdtkv backup create --to DESTINATION")];
}

/** The nodes that hold up a node's tombstone collection. Refusals are normal while it keeps up. */
export const awaitedBy = (status) => (status.backlogs.tombstones?.is_behind === false ? [] : Object.keys(status.tombstones.waiting_for));

/** Repair, tombstones, clocks and backups of the whole cluster. */
export function maintenance(state) {
  const statuses = answering(state).map((node) => node.status);
  const shards = sum(statuses.map(shardsToCompare)), hints = sum(statuses.map(hintsOf));
  const repaired = sum(statuses.map((status) => (status.counters.merkle_repaired ?? 0) + (status.counters.geo_repaired ?? 0) + (status.counters.read_repairs ?? 0)));
  const repair = shards ? `${plural(shards, "shard")} to compare` : hints ? `${plural(hints, "hint")} waiting` : "Nothing pending";
  const awaited = [...new Set(statuses.flatMap(awaitedBy))];
  const offsets = Object.values(state.cluster.clock_offsets_ms), skew = Math.max(0, ...offsets) - Math.min(0, ...offsets);
  return tiles([
    ["Repair", repair, `${number(repaired)} repaired since the nodes started`, shards || hints ? "warning" : ""],
    ["Tombstones", number(sum(statuses.map((status) => status.tombstones.rows))),
      awaited.length ? `Collection waits for ${awaited.join(", ")}` : "Deleted or expiring keys, on all replicas", awaited.length ? "warning" : ""],
    ["Clock skew", skew ? `At least ${millis(skew)}` : "None detected", `Measured to within ${millis(Math.max(1, state.cluster.took_ms))}`, toneOf(state, "clocks agree")],
    ["Last backup", ...backupOf(state, statuses)],
  ]);
}

/** The request and latency charts of the figures that `of` picks from a sample. */
export const trafficCharts = (of) => [
  new Chart("Requests", "requests/s", rate, () => [["Reads", 0, (one) => of(one)?.reads], ["Writes", 1, (one) => of(one)?.writes], ["Errors", "error", (one) => of(one)?.errors]]),
  new Chart("Latency", "ms", millis, () => [["p99", 2, (one) => of(one)?.p99_ms], ["p50", 4, (one) => of(one)?.p50_ms]]),
];

const PER_NODE = {
  requests: ["Requests", "requests/s", rate],
  p99_ms: ["Latency, p99", "ms", millis],
  cpu_percent: ["CPU", "% of a core", percent],
  fsync_ms: ["Fsync time", "ms", millis],
  stored_bytes: ["Data size", "size", bytes, { isBytes: true, least: 1024 }],
  hints: ["Hints held for other nodes", "hints", number, { isCount: true }],
  outbox: ["Outbox", "writes", number, { isCount: true }],
  replicated: ["Applied from other data centers", "writes/s", rate],
  repaired: ["Repairs", "entries/s", rate],
  tombstones: ["Tombstones", "tombstones", number, { isCount: true }],
  collected: ["Tombstones collected", "tombstones/s", rate],
  clock_ms: ["Clock offset from this node", "ms", offset, { isSigned: true, least: 10 }],
};

/** A chart of one series with a line for each node, or only for the named one. */
export function nodeChart(series, only = null) {
  const [title, unit, format, options] = PER_NODE[series];
  const value = (figures) => (series === "requests" ? requestsOf(figures) : figures?.[series]);
  return new Chart(title, unit, format, (state) => nodesOf(state).filter((node) => only === null || node.name === only)
    .map((node) => [node.name, node.color, (sample) => value(sample.nodes[node.name])]), options);
}
