// Line charts over time, drawn by uPlot (a global of vendor/uplot).
import { html, replace } from "./draw.js";
import { clock, compact } from "./format.js";
import { card, dot } from "./parts.js";

const HEIGHT = 190;
/** Of more lines, those with the highest peaks are drawn. */
const LINES_MAX = 8;
const SHORTEST_SPAN_S = 120;
const BINARY_STEPS = Array.from({ length: 50 }, (_, power) => 2 ** power);
const WHOLE_STEPS = Array.from({ length: 19 }, (_, power) => [1, 2, 5].map((step) => step * 10 ** power)).flat();

const dark = matchMedia("(prefers-color-scheme: dark)");
const style = (name) => getComputedStyle(document.documentElement).getPropertyValue(`--${name}`).trim();

export class Chart {
  /**
   * `lines(state)` returns [label, series color, value of a sample] for each line. `format` writes a value with its
   * unit. Options: `least`, the smallest top of the axis; `isSigned`; `isCount`; `isBytes`.
   */
  constructor(title, unit, format, lines, options = {}) {
    Object.assign(this, { unit, format, lines, options, plot: null, shape: null, drawn: null });
    this.place = html("div", { class: "plot", role: "img", "aria-label": `${title}, in ${unit}` });
    this.waiting = html("p", { class: "waiting" }, "No data");
    this.note = html("small");
    this.element = card(title, html("div", { class: "chart" }, this.place, this.waiting));
    this.element.firstChild.append(this.note);
    this.resizing = new ResizeObserver(() => this.plot?.setSize({ width: this.place.clientWidth, height: HEIGHT }));
    this.resizing.observe(this.place);
  }

  update(state) {
    const drawn = [state.samples.at(-1)?.at_ms, state.rangeS, dark.matches].join();
    if (drawn === this.drawn) return;
    this.drawn = drawn;
    const untilS = (state.samples.at(-1)?.at_ms ?? state.cluster.at_ms) / 1000;
    const samples = withGaps(state.samples.filter((one) => one.at_ms / 1000 >= untilS - state.rangeS), state.stepS);
    const all = this.lines(state).map(([label, color, value]) =>
      ({ label, color, values: samples.map((one) => (one.nodes ? value(one) ?? null : null)) }));
    const peak = (line) => Math.max(0, ...line.values.map(Math.abs));
    const highest = new Set([...all].sort((one, other) => peak(other) - peak(one)).slice(0, LINES_MAX));
    this.shown = all.filter((line) => highest.has(line));
    if (all.length > LINES_MAX) this.shown.forEach((line, index) => { line.color = index; });
    this.note.textContent = all.length > LINES_MAX ? `highest ${LINES_MAX} of ${all.length}` : "";
    this.span = [Math.min((samples[0]?.at_ms ?? Infinity) / 1000, untilS - SHORTEST_SPAN_S), untilS];
    this.waiting.hidden = this.shown.some((line) => line.values.some((value) => value !== null));
    const data = [samples.map((one) => one.at_ms / 1000), ...this.shown.map((line) => line.values)];
    const shape = [dark.matches, ...this.shown.map((line) => line.label)].join();
    if (shape === this.shape) return this.plot.setData(data);
    this.shape = shape;
    this.plot?.destroy();
    this.plot = new uPlot(this.settings(), data, this.place);
  }

  destroy() {
    this.resizing.disconnect();
    this.plot?.destroy();
  }

  settings() {
    const { isSigned = false, isCount = false, isBytes = false, least = isCount ? 4 : 1 } = this.options;
    const font = `11px ${style("font")}`, thin = { stroke: style("faint"), width: 1 };
    const axis = { stroke: style("quiet"), font, labelFont: font, grid: thin, ticks: { ...thin, size: 4 } };
    const tooltip = html("div", { class: "tooltip", hidden: "" });
    const range = (_, low, high) => {
      const top = 1.1 * Math.max(least, high ?? 0, -(low ?? 0));
      return [isSigned ? -top : 0, top];
    };
    return {
      width: this.place.clientWidth, height: HEIGHT, padding: [8, 24, 0, 0],
      legend: { live: false, markers: { width: 0, fill: (_, index) => style(`series-${this.shown[index - 1]?.color}`) } },
      cursor: { y: false, drag: { x: false, y: false }, sync: { key: "time", setSeries: false } },
      scales: { x: { range: () => this.span }, y: { range } },
      axes: [
        { ...axis, size: 26, space: (_, __, from, until) => (until - from < 400 ? 62 : 46), values: (_, times, __, ___, step) => times.map((at) => clock(at * 1000).slice(0, step < 60 ? 8 : 5)) },
        { ...axis, size: isBytes ? 62 : 44, label: this.unit, labelSize: 16,
          ...(isBytes && { incrs: BINARY_STEPS }), ...(isCount && { incrs: WHOLE_STEPS }),
          values: (_, ticks) => ticks.map(isBytes ? this.format : compact) },
      ],
      series: [{}, ...this.shown.map(({ label, color }) => {
        const stroke = style(`series-${color}`);
        return { label, stroke, width: 1.5, fill: this.shown.length <= 3 && !isSigned ? `${stroke}14` : null, points: { size: 4, space: 60, fill: stroke } };
      })],
      hooks: { init: [(plot) => plot.over.append(tooltip)], setCursor: [(plot) => this.explain(plot, tooltip)] },
    };
  }

  /** Show the values under the pointer; the other charts only follow with their cursor. */
  explain(plot, tooltip) {
    const { idx, left } = plot.cursor;
    tooltip.hidden = idx === null || idx === undefined || !plot.over.matches(":hover");
    if (tooltip.hidden) return;
    replace(tooltip, [html("time", { class: "quiet" }, clock(plot.data[0][idx] * 1000)), ...this.shown.map((line, index) =>
      (plot.series[index + 1].show ? html("div", {}, dot(line.color), line.label, html("b", {}, this.format(line.values[idx]))) : null))]);
    tooltip.style.left = `${left > plot.over.clientWidth / 2 ? left - tooltip.offsetWidth - 12 : left + 12}px`;
  }
}

/** Add an empty sample where some are missing, so that no line bridges a time that was not recorded. */
const withGaps = (samples, stepS) => samples.flatMap((one, index) =>
  (index && one.at_ms - samples[index - 1].at_ms > 2500 * stepS ? [{ at_ms: one.at_ms - 1000 * stepS }, one] : [one]));
