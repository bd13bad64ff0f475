// One key: its value, and what each node holds of it: who agrees, and the operations that each distinct entry has seen.
import { get } from "../api.js";
import { html, svg } from "../draw.js";
import { bytes, duration, moment, number } from "../format.js";
import { badge, dot, empty, mono, notice, prose, table, toned } from "../parts.js";

/** Of an actor with many operations, the last ones are drawn. */
const OPERATIONS_SHOWN = 24;

/** Read a key, as far as the viewer's grants on the bucket allow, and return the content of its card. */
export async function keyDetails(bucket, key, nowMs) {
  const asked = { bucket: bucket.name, ...key };
  const [read, inspected] = await Promise.allSettled([get("/value", asked), bucket.inspect.length ? get("/key", asked) : null]);
  const failure = ({ reason }) => notice("critical", prose(reason.message));
  return [
    ...(read.value ? value(read.value, key.type, nowMs) : [failure(read)]),
    ...(bucket.inspect.length ? [html("h3", {}, "Replicas"), ...(inspected.value ? replicas(inspected.value) : [failure(inspected)])] : []),
  ];
}

function value(found, type, nowMs) {
  const title = html("h2", {}, html("span", { class: "mono name" }, found.key));
  if (!found.exists) return [title, empty(`There is no ${type} with this key.`)];
  const { columns, rows, count } = found, isSingle = columns[0] === "value";
  const badges = html("div", { class: "badges" }, badge(type), badge(bytes(found.bytes)),
    badge(found.expires_at_ms ? `Expires in ${duration(Math.max(0, found.expires_at_ms - nowMs) / 1000)}` : "No expiry"),
    isSingle ? (count > 1 ? badge(`${count} siblings`, "warning") : null) : count === null ? null : badge(`${number(count)} ${columns[0]}${count === 1 ? "" : "s"}`));
  if (count === null) return [title, badges, empty(prose("The value is too large to show here. Use `crdtkv get`."))];
  const body = isSingle ? rows.map(([text]) => html("pre", { class: "value" }, indented(text)))
    : html("div", { class: "value" }, table(columns.map((column, index) => [column[0].toUpperCase() + column.slice(1), (row) => mono(row[index])]), rows));
  return [title, badges, body, rows.length < count ? html("p", { class: "quiet" }, `The first ${number(rows.length)} are shown.`) : null];
}

/** Indent JSON without parsing it, which would round large integers. */
function indented(text) {
  let depth = 0;
  const line = () => `\n${"  ".repeat(Math.min(20, Math.max(0, depth)))}`;
  return text.replace(/"(?:[^"\\]|\\.)*"|\[\]|\{\}|[[\]{}]|, /g, (token) => {
    if (token === ", ") return `,${line()}`;
    if (token.length > 1) return token;
    depth += "[{".includes(token) ? 1 : -1;
    return "[{".includes(token) ? token + line() : line() + token;
  });
}

function replicas({ nodes, entries }) {
  const named = (digest) => [dot(entries.findIndex((entry) => entry.digest === digest) % 8), mono(digest)];
  const held = ([, , size, digest]) => (size === null ? badge("No answer", "critical") : digest ? named(digest) : toned(size ? "too large to show" : "nothing", "quiet"));
  const verdict = entries.length > 1 ? "Replicas differ. A quorum read returns the merged value and repairs them."
    : nodes.some(([, , size, digest]) => size && !digest) ? "The entry is too large to compare here. Use `crdtkv inspect`."
    : entries.length ? "All nodes that hold the key agree." : "No node that answers holds the key.";
  return [
    html("p", { class: entries.length > 1 ? "warning" : "quiet" }, prose(verdict), nodes.some(([, , size]) => size === null) ? " Not all nodes answer." : null),
    table([["Node", (row) => row[1]], ["Data center", (row) => row[0]], ["Entry", held], ["Size", (row) => bytes(row[2] || null), "figure"]], nodes),
    ...entries.map((entry) => html("details", { class: "entry" },
      html("summary", {}, "History of ", named(entry.digest)),
      entry.siblings.length ? table([
        ["Written", (one) => moment(one.timestamp_ms)],
        ["Operation", (one) => mono(one.dot)],
        ["Value", (one) => mono(one.is_deleted ? "deleted" : one.value), "long"],
      ], entry.siblings) : html("pre", { class: "value" }, entry.content),
      html("div", { class: "wide" }, operations(entry)),
      html("p", { class: "quiet" }, "Filled: the operation's result is present. Hollow: replaced or removed. Small: not seen."))),
  ];
}

/** The operations that an entry has seen, by actor. */
function operations(entry) {
  const written = new Set(entry.written.map(([actor, counter]) => `${actor} ${counter}`));
  const lines = entry.seen.flatMap(({ actor, until, also }, line) => {
    const last = Math.max(until, ...also), first = Math.max(1, last - OPERATIONS_SHOWN + 1), y = 34 * line + 12;
    const circles = Array.from({ length: last - first + 1 }, (_, index) => {
      const counter = first + index, isSeen = counter <= until || also.includes(counter), isThere = written.has(`${actor} ${counter}`);
      return svg("circle", { class: `series-${line % 8}`, cx: 8 + 18 * index, cy: y + 12, r: isSeen ? 6 : 2,
        fill: isThere ? "currentColor" : "none", stroke: "currentColor", "stroke-width": 1.5 },
      svg("title", {}, `operation ${counter}: ${isThere ? "present" : isSeen ? "replaced or removed" : "not seen"}`));
    });
    return [svg("text", { x: 0, y }, `${actor}, ${first === last ? `operation ${last}` : `operations ${first} to ${last}`}`), ...circles];
  });
  return svg("svg", { viewBox: `0 0 440 ${34 * entry.seen.length}`, width: 440, role: "img",
    "aria-label": `Operations seen: ${entry.seen.map((one) => `${one.actor} until ${one.until}`).join(", ")}` }, lines);
}
