// The buckets, their sizes and traffic, and what the viewer may read of each.
import { answering, sum } from "../cluster.js";
import { html, patch } from "../draw.js";
import { bytes, duration, number, plural } from "../format.js";
import { badge, bucketPath, card, empty, link, mono, notice, slot, table } from "../parts.js";

export function buckets(state) {
  const list = slot();
  const conflicts = (bucket) => sum(answering(state).flatMap(({ status }) =>
    status.conflicts.counts.filter(([name]) => name === bucket.name).map(([, , , count]) => count)));
  const described = () => new Map(Object.entries((state.cluster && answering(state).find((node) => node.name === state.cluster.asked)?.status.buckets) ?? {}));
  const changes = () => [...described()].filter(([, one]) => one.pending.length)
    .map(([name, one]) => notice("", html("strong", {}, `${name} is ${one.options ? "changing" : "being dropped"}`), one.pending.join("; ")));
  const ttl = (all) => (all.size ? [["Default TTL", (bucket) => duration(all.get(bucket.name)?.options?.ttl_s || null), "figure minor"]] : []);
  const update = () => patch(list, [...changes(), card([plural(state.buckets.length, "bucket"), "keys and sizes are estimates; select a bucket to browse its keys"], state.buckets.length ? table([
    ["Bucket", (bucket) => link(bucketPath(bucket.name), html("b", {}, bucket.name)), "bucket"],
    ["Keys", ({ usage }) => number(usage?.keys), "figure"],
    ["Size", ({ usage }) => bytes(usage?.bytes), "figure"],
    ["Reads/s", ({ usage }) => number(usage?.reads_per_s), "figure"],
    ["Writes/s", ({ usage }) => number(usage?.writes_per_s), "figure"],
    ["Default level", (bucket) => mono(bucket.consistency), "minor"],
    ["Data centers", (bucket) => bucket.datacenters?.join(", ") ?? "All", "minor"],
    ["Replicas", (bucket) => bucket.replication_factor ?? "Data center default", "minor"],
    ["You can read", access, "minor"],
    ...ttl(described()),
    ...(state.cluster ? [["Conflicts", (bucket) => number(conflicts(bucket)), "figure minor"]] : []),
  ], state.buckets) : empty("Your roles grant no read access to any bucket."))]);
  return { elements: [list], update };
}

function access({ read }) {
  if (read.includes("")) return badge("All keys", "good");
  return read.length ? html("div", { class: "badges" }, read.map((prefix) => badge(mono(`${prefix}…`)))) : badge("No keys");
}
