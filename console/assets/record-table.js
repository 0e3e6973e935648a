// A table of records, whose rows open to show the whole record.

import { ask, refusal } from "./api.js";
import { content, preview } from "./content.js";
import { h } from "./dom.js";
import { NONE, ZONE, count, inBothZones, inUtc, local, number } from "./format.js";
import { withQuery } from "./route.js";

/** @typedef {(record: RecordRow) => void} OnRecord */
/** @typedef {{open: Set<string>, showsTopic: boolean, toggle: OnRecord, complete: OnRecord}} View */

/** @param {RecordRow} record */
const keyOf = ({ topic, partition, offset }) => `${topic}/${partition}/${offset}`;

/**
 * Returns what draws the records that `page` has at that time. `topic` is that of those that name none.
 * @type {(page: {found: RecordRow[], error: import("./api.js").Refusal | null}, topic: string, signal: AbortSignal, redraw: () => void) => () => Child}
 */
export function recordTable(page, topic, signal, redraw) {
  const open = new Set();
  /** @type {OnRecord} */
  const toggle = (record) => {
    if (!open.delete(keyOf(record))) open.add(keyOf(record));
    redraw();
  };

  /** Puts a record there whole that was cut. @param {RecordRow} record */
  async function complete(record) {
    const { partition, offset } = record;
    try {
      const answer = await ask(withQuery("api/records", { topic: record.topic ?? topic, partition, start: "offset", offset, limit: 1 }), signal);
      page.found = page.found.map((one) => (one === record ? { ...one, ...answer.records[0] } : one));
    } catch (error) {
      if (signal.aborted) return;
      page.error = refusal(error);
    }
    redraw();
  }

  return () => table(page.found, { open, showsTopic: page.found.some((record) => (record.topic ?? topic) !== topic), toggle, complete });
}

/** @type {(found: RecordRow[], view: View) => Child} */
function table(found, view) {
  return h("table", { class: "records" },
    h("caption", { class: "unseen" }, "Records"),
    h("thead", {}, h("tr", {},
      h("th", { scope: "col", class: "time" }, `Time (${ZONE})`),
      view.showsTopic && h("th", { scope: "col", class: "middle" }, "Topic"),
      h("th", { scope: "col", class: "number wide1" }, "Partition"),
      h("th", { scope: "col", class: "number wide1" }, "Offset"),
      h("th", { scope: "col", class: "middle" }, "Key"),
      h("th", { scope: "col", class: "long" }, "Value"))),
    h("tbody", {}, found.map((record) => row(record, view))));
}

/** @type {(record: RecordRow, view: View) => Child} */
function row(record, { open, showsTopic, toggle, complete }) {
  const key = keyOf(record);
  const isOpen = open.has(key);
  const at = record.timestamp_ms;
  const [day, clock] = (at === null ? NONE : local(at)).split(" ");
  return [
    h("tr", { key, onclick: (/** @type {{target: Element}} */ { target }) => { if (!target.closest("button") && !getSelection()?.toString()) toggle(record); } },
      h("td", { class: "time", title: at !== null && inBothZones(at) }, h("button", { class: "opens", "aria-expanded": String(isOpen), "aria-label": `Record ${record.offset} of partition ${record.partition}`, onclick: () => toggle(record) }, isOpen ? "▾" : "▸"),
        clock ? [h("span", { class: "day" }, `${day} `), clock] : day),
      showsTopic && h("td", { class: "text" }, record.topic),
      h("td", { class: "number wide1" }, number(record.partition)),
      h("td", { class: "number wide1" }, number(record.offset)),
      h("td", { class: "text" }, preview(record.key)),
      h("td", { class: "text" }, preview(record.value))),
    isOpen && h("tr", { key: `${key}/open`, class: "opened" }, h("td", { colspan: showsTopic ? "6" : "5" }, details(record, complete))),
  ];
}

/** @type {(record: RecordRow, complete: OnRecord) => Child} */
function details(record, complete) {
  const isCut = [record.key, record.value, ...record.headers.map(({ value }) => value)].some((part) => part?.cut && part.base64 === undefined);
  return [
    h("p", { class: "quiet" }, `Partition ${record.partition}, offset ${number(record.offset)}`, record.timestamp_ms !== null && `, ${inUtc(record.timestamp_ms)} UTC`, isCut && [" ", h("button", { onclick: () => complete(record) }, "Show full content")]),
    recordParts(record),
  ];
}

/** Key, headers and value. @type {(record: RecordRow) => Child} */
export function recordParts(record) {
  const cut = (/** @type {Content | null} */ part) => part?.cut && h("p", { class: "warning" }, `Only the beginning of ${count(part.bytes, "byte")} is shown.`);
  return [
    h("h3", {}, "Key"), content(record.key), cut(record.key),
    record.headers.length > 0 && [h("h3", {}, "Headers"), h("dl", { class: "headers" }, record.headers.map(({ key, value }) => h("div", {}, h("dt", {}, key), h("dd", {}, content(value), cut(value)))))],
    h("h3", {}, "Value"), content(record.value), cut(record.value),
  ];
}
