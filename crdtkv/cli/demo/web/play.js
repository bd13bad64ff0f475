// What each of two data centers returns, and what a visitor does there.
import { html, replace } from "/page/draw.js";

const EVERY_MS = 500;
const place = (id) => document.getElementById(id);
/** By data center: the parts that change, and the context of the note that the visitor sees. */
const sides = new Map();
let isCut = false;

async function act(what, more = {}) {
  const body = JSON.stringify({ what, ...more });
  const response = await fetch("/do", { method: "POST", headers: { "content-type": "application/json" }, body });
  place("trouble").textContent = response.ok ? "" : (await response.text()).trim();
  await look();
}

async function look() {
  const state = await (await fetch("/state", { signal: AbortSignal.timeout(8000) })).json();
  isCut = state.is_cut;
  place("operators").href = state.operators;
  place("link").className = isCut ? "card cut" : "card";
  place("linked").textContent = isCut ? "The link is cut: each data center works on alone." : "Connected: each write reaches the other side in a moment.";
  place("cut").textContent = isCut ? "Heal the link" : "Cut the link";
  for (const [name, seen] of Object.entries(state.datacenters)) show(name, seen);
}

function show(name, seen) {
  if (!sides.has(name)) sides.set(name, side(name));
  const parts = sides.get(name), several = seen.notes.length > 1, text = JSON.stringify(seen);
  if (parts.seen === text) return;  // what is pressed now, or has the focus, stays
  parts.seen = text;
  parts.context = seen.context;
  replace(parts.notes, seen.notes.map((note) => html("span", { class: several ? "several" : null }, note)));
  parts.why.textContent = several ? "Written at the same time: both are kept. The next write replaces them." : "";
  parts.likes.textContent = seen.likes;
  replace(parts.basket, seen.basket.map((item) => html("span", {}, item,
    button("×", () => act("remove", { datacenter: name, value: item }), `Remove ${item}`))));
}

function side(datacenter) {
  const parts = { notes: html("div", { class: "value" }), why: html("p", { class: "why" }),
    likes: html("div", { class: "value" }), basket: html("div", { class: "value" }) };
  place("sides").append(html("section", { class: "card", "aria-label": `Data center ${datacenter}` },
    html("h2", {}, datacenter),
    html("h3", {}, "A note"), parts.notes, parts.why,
    input("Write", (value) => act("write", { datacenter, value, context: parts.context })),
    html("h3", {}, "Likes"), parts.likes, button("Like", () => act("like", { datacenter })),
    html("h3", {}, "A basket"), parts.basket, input("Add", (value) => act("add", { datacenter, value }))));
  return parts;
}

function button(text, press, label = null) {
  const one = html("button", { type: "button", "aria-label": label }, text);
  one.addEventListener("click", press);
  return one;
}

function input(text, send) {
  const field = html("input", { required: "", maxlength: 60, "aria-label": text });
  const form = html("form", {}, field, html("button", {}, text));
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    send(field.value);
    form.reset();
  });
  return form;
}

async function forever() {
  try {
    await look();
  } catch {
    place("trouble").textContent = "The demonstration does not answer: is it still running?";
  }
  setTimeout(forever, EVERY_MS);
}

place("cut").addEventListener("click", () => act(isCut ? "heal" : "cut"));
forever();
