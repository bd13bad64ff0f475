// Replication between data centers, and what keeps replicas equal: hints, repair, tombstones and clocks.
import { Chart } from "../chart.js";
import { awaitedBy, hintsOf, linkBadge, linksOf, maintenance, nodeChart, nodeLink, nodesOf, shardsToCompare, toneOf } from "../cluster.js";
import { html, patch } from "../draw.js";
import { duration, number, offset } from "../format.js";
import { badge, card, columns, empty, slot, table, toned } from "../parts.js";

export function replication(state) {
  const top = slot(), middle = slot();
  const lines = (field) => () => linksOf(state).map(({ from, to }, index) => [`${from} → ${to}`, index % 8, (sample) => sample.links[`${from}>${to}`]?.[field]]);
  const between = [new Chart("Replication lag", "seconds", duration, lines("age_s")), new Chart("Unconfirmed writes", "writes", number, lines("rows"), { isCount: true })];
  const within = ["replicated", "hints", "repaired", "clock_ms", "tombstones", "collected"].map((series) => nodeChart(series));
  const plots = columns(between.map((chart) => chart.element));
  const update = () => {
    plots.hidden = !linksOf(state).length;
    patch(top, [links(state)]);
    patch(middle, [maintenance(state), replicas(state)]);
  };
  return { elements: [top, plots, middle, columns(within.map((chart) => chart.element))], charts: [...between, ...within], update };
}

function links(state) {
  const rows = linksOf(state);
  const atLeast = (one) => (one.isKnown && (one.silent || !one.isComplete) ? "≥ " : "");
  return card("Between data centers", rows.length ? table([
    ["Link", (one) => html("b", {}, `${one.from} → ${one.to}`)],
    ["State", (one) => linkBadge(state, one)],
    ["Unconfirmed", (one) => atLeast(one) + number(one.rows), "figure"],
    ["Oldest", (one) => duration(one.ageS), "figure"],
    ["Fully compared", (one) => (one.comparedS !== null ? `${duration(one.comparedS)} ago` : one.isKnown ? "not yet" : "–"), "figure minor"],
  ], rows) : empty("The cluster has one data center."));
}

function replicas(state) {
  const live = (cell) => (node) => (node.status ? cell(node.status, node) : "–");
  const repair = ({ status }) => {
    if (!status) return badge("No answer", "critical");
    if (status.lost_shards) return badge(`${number(status.lost_shards)} shards lost`, "critical");
    if (!status.merkle_built) return badge("Building trees", "warning");
    if (status.needing_repair.length) return badge(`Due for ${status.needing_repair.join(", ")}`, "warning");
    return shardsToCompare(status) ? badge("Comparing", "warning") : badge("Routine", "good");
  };
  return card("Replicas", table([
    ["Node", nodeLink],
    ["Repair", repair],
    ["Shards to compare", live((status) => number(shardsToCompare(status))), "figure minor"],
    ["Hints", live((status) => number(hintsOf(status))), "figure"],
    ["Outbox", live((status) => number(status.outbox_rows)), "figure minor"],
    ["Tombstones", live((status) => number(status.tombstones.rows)), "figure"],
    ["Collection waits for", live((status) => awaitedBy(status).join(", ") || "–"), "figure minor"],
    ["Clock offset", live((_, { name }) => toned(offset(state.cluster.clock_offsets_ms[name]), toneOf(state, "clocks agree", name))), "figure minor"],
  ], nodesOf(state)));
}
