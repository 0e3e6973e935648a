// Numbers, sizes and times as people read them. `null` and `undefined` are unknown.

/** @typedef {number | null | undefined} Maybe */

export const NONE = "–";

const whole = new Intl.NumberFormat("en");
const short = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });

/** @param {Maybe} value */
export const number = (value) => (value == null ? NONE : whole.format(value));

/** `3 topics`, `1 topic`. @type {(value: Maybe, thing: string) => string} */
export const count = (value, thing) => `${number(value)} ${thing}${value === 1 ? "" : "s"}`;

/** @param {Maybe} size */
export function bytes(size) {
  if (size == null) return NONE;
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  let [value, unit] = [Math.round(size), 0];
  while (value >= 1024 && unit < units.length - 1) {
    value /= 1024;
    unit += 1;
  }
  return `${value >= 1000 ? whole.format(Math.round(value)) : short.format(value)} ${units[unit]}`;
}

/** @type {[seconds: number, unit: string][]} */
const SPANS = [[86400, "d"], [3600, "h"], [60, "min"], [1, "s"]];

/** @param {Maybe} ms */
export function duration(ms) {
  if (ms == null) return NONE;
  const seconds = ms / 1000;
  if (seconds < 10) return `${Number(seconds.toFixed(1))} s`;
  if (seconds < 60) return `${Math.round(seconds)} s`;
  const first = SPANS.findIndex(([length]) => seconds >= length);
  const [[long, unit], [least, smaller]] = [SPANS[first], SPANS[first + 1]];
  const rest = Math.floor((seconds % long) / least);
  return `${Math.floor(seconds / long)} ${unit}${rest ? ` ${rest} ${smaller}` : ""}`;
}

/** The browser's time zone, such as `Europe/Prague`. */
export const ZONE = new Intl.DateTimeFormat().resolvedOptions().timeZone;

/** `2026-12-01 10:00:00.000`, as in the logs. @param {number} ms */
export function inUtc(ms) {
  const at = new Date(ms);
  return Number.isNaN(at.getTime()) ? String(ms) : at.toISOString().replace("T", " ").slice(0, -1);
}

/** The same in the browser's zone. @param {number} ms */
export const local = (ms) => inUtc(ms - (new Date(ms).getTimezoneOffset() || 0) * 60_000);

/** For a tooltip. @param {number} ms */
export const inBothZones = (ms) => `${local(ms)} ${ZONE}\n${inUtc(ms)} UTC`;

/** With a capital letter and a full stop. @param {string} text */
export const sentence = (text) => `${text.charAt(0).toUpperCase()}${text.slice(1)}${/[.?]$/.test(text) ? "" : "."}`;
