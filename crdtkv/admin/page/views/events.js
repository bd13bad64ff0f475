// The event log of the cluster, with filters.
import { html, patch } from "../draw.js";
import { choices, eventList } from "../parts.js";

const FILTERS = {
  Cluster: (event) => event.kind !== "conflict",
  Problems: (event) => event.severity !== "info" || event.kind === "problem_cleared",
  Conflicts: (event) => event.kind === "conflict",
};

export function events(state) {
  let filter = FILTERS.Cluster;
  const list = html("div"), search = html("input", { type: "search", placeholder: "Filter by text or node", "aria-label": "Filter by text or node" });
  const update = () => {
    const wanted = search.value.trim().toLowerCase();
    const matches = (event) => [event.text, event.key ?? "", ...event.nodes].join(" ").toLowerCase().includes(wanted);
    patch(list, [eventList(state.events.filter(filter).filter(matches))]);
  };
  search.addEventListener("input", update);
  const kinds = choices(html("div", { class: "choices", role: "group", "aria-label": "Kind" }), Object.entries(FILTERS).map(([title, one]) => [one, title]), filter, (chosen) => {
    filter = chosen;
    update();
  });
  return { elements: [html("section", { class: "card" }, html("div", { class: "toolbar" }, kinds, search), list)], update };
}
