// The building blocks of the views. A tone is "good", "warning", "critical", or "" for none.
import { html, svg } from "./draw.js";
import { moment, percent } from "./format.js";

export const badge = (text, tone = "") => html("span", { class: `badge ${tone}` }, text);
export const toned = (text, tone) => html("span", { class: tone }, text);
export const mono = (text) => html("span", { class: "mono", title: text }, text);
export const dot = (series) => html("i", { class: `dot series-${series}` });
export const link = (href, ...content) => html("a", { href }, ...content);
export const empty = (...content) => html("div", { class: "empty" }, ...content);
export const notice = (tone, ...content) => html("p", { class: `notice ${tone}` }, ...content);
export const columns = (...cards) => html("div", { class: "columns" }, ...cards);
/** A place that a view patches on every refresh. */
export const slot = () => html("div", { class: "stack" });

export const nodePath = (name) => `#/nodes/${encodeURIComponent(name)}`;
export const bucketPath = (name, query = {}) =>
  `#/buckets/${encodeURIComponent(name)}?${new URLSearchParams(Object.entries(query).filter(([, value]) => value))}`.replace(/\?$/, "");

/** A card; `title` is a text, or [text, note, link]. */
export function card(title, ...content) {
  const [text, note = null, more = null] = [title].flat();
  return html("section", { class: "card" }, html("h2", {}, text, note ? html("small", {}, note) : null, more), ...content);
}

/** A row of figures; each is [title, figure, note, tone]. */
export const tiles = (all) => html("div", { class: all.length === 4 ? "tiles four" : "tiles" },
  all.map(([title, figure, note = null, tone = ""]) =>
    html("div", { class: "tile" }, html("span", {}, title), html("b", { class: tone }, figure), note ? html("small", {}, note) : null)));

/** A table; a column is [title, cell of a row, classes]. Class `figure` aligns right; phones leave out `minor`. */
export function table(all, rows) {
  const head = all.map(([title, , classes = null]) => html("th", { scope: "col", class: classes }, title));
  const line = (row) => html("tr", {}, all.map(([, cell, classes = null]) => html("td", { class: classes }, cell(row))));
  return html("div", { class: "wide" },
    html("table", { class: "data" }, html("thead", {}, html("tr", {}, head)), html("tbody", {}, rows.map(line))));
}

/** A list of [name, value]. */
export const facts = (pairs) => html("dl", { class: "facts" },
  pairs.map(([name, value]) => html("div", {}, html("dt", {}, name), html("dd", {}, value))));

export const meter = (share, tone) => html("span", {},
  svg("svg", { class: `meter ${tone}`, "aria-hidden": "true" }, svg("rect", { width: `${Math.max(0, share)}%`, height: 6 })), percent(share));

/** A group of buttons of which one is pressed; each option is [value, title]. */
export function choices(group, options, chosen, choose) {
  const buttons = options.map(([value, title]) => {
    const button = html("button", { type: "button", "aria-pressed": String(value === chosen) }, title);
    button.addEventListener("click", () => {
      for (const other of buttons) other.setAttribute("aria-pressed", String(other === button));
      choose(value);
    });
    return button;
  });
  group.append(...buttons);
  return group;
}

/** A text of the node, in which `commands` are quoted. */
export const prose = (text) => text.split(/`([^`]+)`/).map((part, index) => (index % 2 ? html("code", {}, part) : part));

export const problems = (findings) => (findings.length ? html("div", { class: "problems" }, findings.map((one) => {
  const tone = one.is_urgent ? "critical" : "warning";
  return notice(tone, html("strong", { class: tone }, one.is_urgent ? "Critical" : "Warning"), prose(one.text));
})) : null);

const SEVERITIES = { critical: ["Critical", "critical"], warning: ["Warning", "warning"], info: ["Info", ""] };
const REPORTERS_SHOWN = 3;

export const eventList = (events) => (events.length ? html("ol", { class: "events" }, events.map((event) => {
  const isCleared = event.kind === "problem_cleared", others = event.nodes.length - REPORTERS_SHOWN;
  return html("li", {},
    html("time", {}, moment(event.at_ms)),
    html("span", {}, isCleared ? badge("Cleared", "good") : badge(...SEVERITIES[event.severity])),
    html("p", { class: isCleared ? "quiet" : null }, prose(event.text), event.key === null ? null : [": ", mono(event.key)]),
    html("small", {}, event.nodes.slice(0, REPORTERS_SHOWN).join(", "), others > 0 ? ` +${others}` : null));
})) : empty("No events."));
