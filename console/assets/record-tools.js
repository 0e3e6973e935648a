// The controls above a table of records: formats, columns, the live view and downloads.

import { isJson } from "./content.js";
import { h } from "./dom.js";
import { count } from "./format.js";
import { downloadRecords } from "./record-export.js";
import { LIVE_ROWS_MAX } from "./record-feed.js";
import { formatChoice } from "./record-formats.js";
import { linesIn } from "./route.js";

const SAMPLED_RECORDS = 10;
const SAMPLED_DEPTH = 4;
const SUGGESTIONS_MAX = 100;

/** @type {(value: unknown, path: string, depth: number) => string[]} */
function leafPaths(value, path, depth) {
  if (value === null || typeof value !== "object" || depth === SAMPLED_DEPTH) return [path];
  if (Array.isArray(value)) return leafPaths(value[0], `${path}[0]`, depth + 1);
  return Object.entries(value).slice(0, SUGGESTIONS_MAX).flatMap(([name, inner]) =>
    leafPaths(inner, `${path && `${path}.`}${/^\w+$/.test(name) ? name : JSON.stringify(name)}`, depth + 1));
}

/** @param {RecordRow[]} records */
function suggestedPaths(records) {
  const paths = records.slice(0, SAMPLED_RECORDS).flatMap(({ value }) => (value && value.base64 === undefined && isJson(value.text) ? leafPaths(JSON.parse(value.text), "", 0) : []));
  return [...new Set(paths)].slice(0, SUGGESTIONS_MAX);
}

/** @param {Feed} feed */
function columnChoice({ context: { params, change }, records }) {
  const chosen = linesIn(params, "columns");
  /** @param {Event & {target: HTMLFormElement}} event */
  function add(event) {
    event.preventDefault();
    const path = String(new FormData(event.target).get("path")).trim();
    event.target.reset();
    change({ columns: [...new Set([...chosen, path])].join("\n") });
  }
  return h("form", { class: "controls", onsubmit: add },
    h("input", { "name": "path", "list": "paths", "size": 14, "required": true, "autocomplete": "off", "aria-label": "Field for a column", "placeholder": "customer.id" }),
    h("datalist", { id: "paths" }, suggestedPaths(records).map((value) => h("option", { value }))),
    h("button", {}, "Add column"),
    chosen.map((path) => h("button", { "type": "button", "class": "chip", "aria-label": `Remove column ${path}`, "onclick": () => change({ columns: chosen.filter((other) => other !== path).join("\n") }) }, `${path} ×`)));
}

/** @type {(feed: Feed, format: string) => Child} */
function downloadButton(feed, format) {
  /** @param {{currentTarget: HTMLElement}} event */
  async function onclick({ currentTarget: { dataset } }) {
    if (dataset.outcome) return;
    await feed.attempt(() => downloadRecords(feed, format, (progress) => { dataset.outcome = progress; }).finally(() => delete dataset.outcome));
  }
  return h("button", { "aria-label": `Download ${format}`, "title": "Download the records that are shown", "disabled": feed.records.length === 0, onclick }, `↓ ${format}`);
}

/** @type {(feed: Feed, isNewestFirst: boolean) => Child} */
export const recordTools = (feed, isNewestFirst) => h("div", { class: "tools display", key: "display" },
  formatChoice("key", "Key", feed.context),
  formatChoice("value", "Value", feed.context),
  columnChoice(feed),
  h("div", { class: "controls last" },
    isNewestFirst && h("button", { "key": "live", "class": feed.live && "primary", "aria-pressed": String(feed.live !== null), "title": "Show new records as they arrive", "disabled": feed.tail === null, "onclick": feed.toggleLive }, "Live"),
    downloadButton(feed, "JSON"),
    downloadButton(feed, "CSV")));

/** The page's `summary` with the state of the feed, or else its error. @type {(feed: Feed, summary: Child) => Child} */
export const statusLine = (feed, summary) => h("p", { class: "status", role: "status", key: "status" }, feed.failure
  ? [h("span", { class: "bad" }, feed.failure.error.message), " ", h("button", { onclick: feed.failure.retry }, "Try again")]
  : [
    summary,
    feed.live && (feed.openRows.size > 0 ? " · paused while a record is open" : " · waiting for new records"),
    feed.hasDroppedRows && ` · only the newest ${LIVE_ROWS_MAX} are kept`,
    feed.skippedOffsets > 0 && h("span", { class: "warn" }, ` · ${count(feed.skippedOffsets, "offset")} skipped to keep up`),
    feed.isLoading && feed.tail !== null && [" ", h("button", { onclick: feed.stop }, "Stop")],
  ]);
