// The frame of the dashboard: navigation, the viewer, and the loop that keeps the state current.
//
// A view is a function of the state and the name in the route that returns {elements, charts, update}. It is called
// once; `update(query)` follows each refresh and each change of the route's query.
import { get, hasToken, keepToken } from "./api.js";
import { html, patch, replace, svg } from "./draw.js";
import { clock, plural } from "./format.js";
import { badge, bucketPath, choices, link } from "./parts.js";
import { buckets } from "./views/buckets.js";
import { events } from "./views/events.js";
import { keys } from "./views/keys.js";
import { node } from "./views/node.js";
import { nodes } from "./views/nodes.js";
import { overview } from "./views/overview.js";
import { replication } from "./views/replication.js";

const EVERY_MS = 2000;
const KEPT_MS = 3_600_000;
/** By path: the title, the icon, the view, and the view of one item. */
const SECTIONS = new Map([
  ["overview", ["Overview", "M4 4h7v9H4zM15 4h5v5h-5zM15 13h5v7h-5zM4 17h7v3H4z", overview]],
  ["nodes", ["Nodes", "M4 4h16v6H4zM4 14h16v6H4zM8 7h.01M8 17h.01", nodes, node]],
  ["replication", ["Replication", "M4 8h15l-4-4M20 16H5l4 4", replication]],
  ["buckets", ["Buckets", "M4 6c0-3.5 16-3.5 16 0s-16 3.5-16 0l2 13c1 2.5 11 2.5 12 0l2-13", buckets, keys]],
  ["events", ["Events", "M3 12h4l3-8 4 16 3-8h4", events]],
]);

const place = (id) => document.getElementById(id);
const state = { viewer: null, cluster: null, samples: [], stepS: 10, operations: [], events: [], buckets: null, types: [], rangeS: 3600 };
let shown = null;

function route() {
  const [path, query = ""] = location.hash.replace(/^#\/?/, "").split(/\?(.*)/s);
  const [asked, name = ""] = path.split("/");
  const allowed = state.viewer.may_monitor ? [...SECTIONS.keys()] : ["buckets"];
  const section = allowed.includes(asked) ? asked : allowed[0];
  return { allowed, section, name: section === asked ? name : "", query: new URLSearchParams(query) };
}

function draw() {
  if (state.buckets === null) return;
  const { allowed, section, name, query } = route(), [title, , list, item] = SECTIONS.get(section);
  const identity = [section, name, state.viewer.role, state.viewer.name].join("/");
  if (identity !== shown?.identity) {
    for (const chart of shown?.charts ?? []) chart.destroy();
    shown = { identity, charts: [], ...(name && item ? item(state, name) : list(state)) };
    replace(place("view"), shown.elements);
    scrollTo(0, 0);
  }
  patch(place("navigation"), allowed.map((path) => html("a", { href: `#/${path}`, "aria-current": path === section ? "page" : null },
    svg("svg", { viewBox: "0 0 24 24", "aria-hidden": "true" }, svg("path", { d: SECTIONS.get(path)[1] })), SECTIONS.get(path)[0])));
  patch(place("title"), name && item ? [link(`#/${section}`, title), html("span", { class: "separator" }, " / "), name] : [title]);
  place("ranges").hidden = !shown.charts.length;
  drawHealth(name && item ? name : title);
  drawViewer();
  shown.update(query);
  for (const chart of shown.charts) chart.update(state);
}

function drawHealth(title) {
  const { cluster } = state, found = cluster?.findings ?? [];
  const tone = found.some((one) => one.is_urgent) ? "critical" : "warning";
  const health = !place("offline").hidden ? badge("Unknown") : found.length ? badge(plural(found.length, "cluster problem"), tone)
    : badge("Cluster healthy", "good");
  patch(place("health"), [cluster && link("#/overview", health)]);
  patch(place("seen"), [cluster && `From ${cluster.asked} at ${clock(cluster.at_ms)}`]);
  document.title = `${found.length ? `(${found.length}) ` : ""}${title} · crdtkv`;
}

function drawViewer() {
  const { role, name } = state.viewer;
  place("viewer").textContent = name ? `${name} (${role})` : role === "open" ? "No access control" : role === "monitor" ? "Monitoring only" : "";
  place("sign").hidden = role === "open";
  place("sign").textContent = hasToken() ? "Sign out" : name ? "Change user" : "Sign in";
}

async function refresh() {
  const hadToken = hasToken(); // the viewer may sign in while the answer is on its way
  let viewer = await get("/viewer");
  if (hadToken && viewer.name === null) { // the token was revoked
    keepToken(null);
    viewer = await get("/viewer");
  }
  const [listed, cluster, history] = await Promise.all([get("/buckets"),
    ...(viewer.may_monitor ? [get("/cluster"), get("/history", { after_ms: state.samples.at(-1)?.at_ms ?? 0 })] : [])]);
  const logged = cluster ? await get("/events") : { events: [] };
  Object.assign(state, { viewer, cluster: cluster ?? null, ...listed, ...logged });
  if (!cluster) return;
  const samples = [...state.samples, ...history.samples].filter((one) => Math.abs(cluster.at_ms - one.at_ms) <= KEPT_MS);
  Object.assign(state, { samples, stepS: history.step_s, operations: history.operations });
}

async function follow() {
  try {
    if (!document.hidden || state.buckets === null) await refresh();
    place("offline").hidden = true;
  } catch (error) {
    const { cluster } = state;
    place("offline").textContent = `${cluster?.asked ?? "This node"} does not answer (${error.message}). `
      + `${cluster ? `The figures below are from ${clock(cluster.at_ms)}. ` : ""}Any other node serves the same dashboard.`;
    place("offline").hidden = false;
  }
  setTimeout(follow, EVERY_MS);
  draw();
}

function signIn(token) {
  keepToken(token);
  location.reload(); // nothing of the previous viewer remains
}

place("sign").addEventListener("click", () => (hasToken() ? signIn(null) : place("signing").showModal()));
place("view").addEventListener("click", (event) => event.target.closest("[data-sign-in]") && place("signing").showModal());
place("cancel").addEventListener("click", () => place("signing").close());
place("signing").addEventListener("submit", async (event) => {
  event.preventDefault();
  const token = event.target.elements.token.value.trim();
  try {
    if (/^[!-~]+$/.test(token) && (await get("/viewer", {}, token)).name !== null) signIn(token);
    else place("refused").textContent = "This is not the token of a current operator or client.";
  } catch (error) {
    place("refused").textContent = error.message;
  }
});
choices(place("ranges"), [[600, "10 min"], [1800, "30 min"], [3600, "1 h"]], state.rangeS, (rangeS) => {
  state.rangeS = rangeS;
  draw();
});
addEventListener("hashchange", draw);
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", draw);

// `/?key=…&type=…&bucket=…` opens a key.
const asked = new URLSearchParams(location.search);
if (asked.has("key")) {
  history.replaceState(null, "", `/${bucketPath(asked.get("bucket") ?? "default", { key: asked.get("key"), as: asked.get("type") })}`);
}
follow();
