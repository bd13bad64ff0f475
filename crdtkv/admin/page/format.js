// Figures as text. A figure that is unknown (null or undefined) reads as a dash.

const known = (format) => (value) => (value === null || value === undefined ? "–" : format(value));
const digits = (value, most) => value.toLocaleString("en", { maximumFractionDigits: most });

export const number = known((value) => digits(value, Math.abs(value) >= 100 ? 0 : Math.abs(value) >= 1 ? 1 : 2));
export const compact = known((value) => value.toLocaleString("en", { notation: "compact", maximumSignificantDigits: 3 }));
export const rate = known((value) => `${number(value)}/s`);
export const percent = known((value) => `${digits(value, value < 10 ? 1 : 0)}%`);
export const millis = known((ms) => (Math.abs(ms) < 1000 ? `${number(ms)} ms` : `${number(ms / 1000)} s`));
export const offset = known((ms) => (ms > 0 ? "+" : "") + millis(ms));
export const plural = (count, noun) => `${number(count)} ${noun}${count === 1 ? "" : "s"}`;
export const words = (name) => name.replaceAll("_", " ");

export const bytes = known((count) => {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, count)) / 10));
  return `${number(count / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
});

export const duration = known((seconds) => {
  if (seconds < 1) return seconds > 0 ? millis(Math.round(seconds * 1000)) : "0 s";
  if (seconds < 120) return `${Math.floor(seconds)} s`;
  if (seconds < 7200) return `${Math.floor(seconds / 60)} min`;
  return seconds < 172800 ? `${Math.floor(seconds / 3600)} h` : `${Math.floor(seconds / 86400)} days`;
});

export const clock = (ms) => new Date(ms).toLocaleTimeString("en-GB");
export const moment = (ms) => `${new Date(ms).toLocaleDateString("en", { month: "short", day: "numeric" })}, ${clock(ms)}`;
