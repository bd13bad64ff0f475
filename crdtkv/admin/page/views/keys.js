// The key browser of one bucket. The query of the route has `prefix` and `type` for the list, and `key` or `key_hex`
// with the type `as` for the open key. Keys are read when the query changes, not on every refresh.
import { get } from "../api.js";
import { html, patch, replace } from "../draw.js";
import { bytes, duration, number, plural } from "../format.js";
import { badge, bucketPath, empty, mono, notice, prose, slot, table, tiles } from "../parts.js";
import { keyDetails } from "./key.js";

/** A longer list is cut at its beginning. */
const ROWS_MAX = 1000;

const usageTiles = (usage) => tiles([
  ["Keys", number(usage.keys), "Estimated"],
  ["Size", bytes(usage.bytes), "Estimated, of one copy"],
  ["Reads/s", number(usage.reads_per_s)],
  ["Writes/s", number(usage.writes_per_s)],
]);

export function keys(state, name) {
  const prefix = html("input", { type: "search", class: "mono", placeholder: "Key prefix", "aria-label": "Key prefix", maxlength: 1024, spellcheck: "false", autocapitalize: "off" });
  const type = html("select", { "aria-label": "Type" }, html("option", { value: "" }, "All types"), state.types.map((one) => html("option", {}, one)));
  const exact = html("button", { type: "button", title: "Open the key with exactly this name" }, "Open key");
  const form = html("form", { class: "toolbar" }, prefix, type, html("button", { class: "primary" }, "Search"), exact);
  const list = html("div"), count = html("span"), more = html("button", { type: "button", hidden: "" }, "Load more");
  const details = html("section", { class: "card" }), top = slot();
  const browser = html("div", { class: "columns browser" }, html("section", { class: "card" }, form, list, html("div", { class: "more" }, count, more)), details);
  /** The search that is shown, and the open key; an answer to an earlier one is dropped. */
  let search = null, open = null;

  async function load(mine) {
    more.hidden = true;
    try {
      const page = await get("/keys", { bucket: name, ...mine.asked, after: mine.next ?? "" });
      Object.assign(mine, { rows: [...mine.rows, ...page.keys].slice(-ROWS_MAX), count: mine.count + page.keys.length, next: page.next, error: null });
    } catch (error) {
      mine.error = error.message;
    }
    mine.isLoaded = true;
    if (mine === search) drawList();
  }

  function drawList() {
    const { asked, rows, next, error, isLoaded } = search, nowMs = state.cluster?.at_ms ?? Date.now();
    const keyLink = (row) => html("a", { href: bucketPath(name, { ...asked, as: row.type, key_hex: row.key_hex }),
      "aria-current": open?.key_hex === row.key_hex && open.type === row.type ? "true" : null }, mono(row.key));
    const nothing = !isLoaded ? "Loading…" : next ? "Only deleted keys so far." : "No keys match.";
    patch(list, [rows.length ? table([
      ["Key", keyLink, "key"],
      ["Type", (row) => badge(row.type)],
      ["Value", (row) => html("span", { class: "mono quiet" }, row.preview ?? "…"), "cut minor"],
      ["TTL", (row) => duration(row.expires_at_ms && Math.max(0, row.expires_at_ms - nowMs) / 1000), "figure"],
      ["Size", (row) => bytes(row.bytes), "figure"],
    ], rows) : error ? null : empty(nothing), error ? notice("critical", prose(error)) : null]);
    count.textContent = rows.length ? `${rows.length < search.count ? `The last ${rows.length} of ` : ""}${plural(search.count, "key")}${next ? " so far" : ""}, by type and name` : "";
    more.hidden = !next || !isLoaded;
  }

  async function showKey(mine, bucket) {
    replace(details, [mine ? empty("Loading…") : html("div", { class: "empty unselected" }, "Select a key to see its value and its replicas.")]);
    if (!mine) return;
    const content = await keyDetails(bucket, mine, state.cluster?.at_ms ?? Date.now());
    if (mine !== open) return;
    replace(details, content);
    if (details.getBoundingClientRect().top < 0) details.scrollIntoView();
  }

  function update(query) {
    const bucket = state.buckets.find((one) => one.name === name), isGranted = bucket && bucket.read.length + bucket.inspect.length > 0;
    patch(top, [bucket?.usage ? usageTiles(bucket.usage) : null, !bucket ? notice("warning", `There is no bucket named ${name}${state.cluster ? "" : " that you may read"}.`)
      : !isGranted ? html("section", { class: "card" }, empty(state.viewer.name ? "Your roles grant no access to this bucket." : "Keys and values require the token of an operator or a client.",
        html("button", { class: "primary", "data-sign-in": "" }, "Sign in")))
      : bucket.read.length && !bucket.read.includes("") ? notice("", "Your roles limit this list to keys that begin with ", mono(bucket.read.join(", "))) : null]);
    browser.hidden = !isGranted;
    if (!isGranted) {
      search = null;
      return;
    }
    const asked = { prefix: query.get("prefix") ?? "", type: query.get("type") ?? "" };
    const hex = query.get("key_hex") ?? [...new TextEncoder().encode(query.get("key") ?? "")].map((byte) => byte.toString(16).padStart(2, "0")).join("");
    const wanted = hex ? { type: query.get("as") ?? "register", key_hex: hex } : null;
    if (!search || JSON.stringify(wanted) !== JSON.stringify(open)) showKey(open = wanted, bucket);
    if (JSON.stringify(asked) !== JSON.stringify(search?.asked)) {
      [prefix.value, type.value] = [asked.prefix, asked.type];
      load(search = { asked, rows: [], count: 0, next: null, error: null, isLoaded: false });
    }
    drawList();
  }

  /** Go to a route; going to the present one reads it again. */
  function go(query) {
    search = null;
    location.hash = bucketPath(name, query);
    update(new URLSearchParams(location.hash.split("?")[1]));
  }

  form.addEventListener("submit", (event) => {
    event.preventDefault();
    go({ prefix: prefix.value, type: type.value });
  });
  type.addEventListener("change", () => form.requestSubmit());
  exact.addEventListener("click", () => (prefix.value ? go({ prefix: prefix.value, type: type.value, key: prefix.value, as: type.value }) : prefix.focus()));
  more.addEventListener("click", () => {
    search.isLoaded = false;
    load(search);
  });
  return { elements: [top, browser], update };
}
