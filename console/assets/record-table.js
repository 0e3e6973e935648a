// A table of records, whose rows open to show the whole record.

import { sendRecord } from "./changes.js";
import { mayChange } from "./cluster.js";
import { content, preview } from "./content.js";
import { openDialog } from "./dialog.js";
import { h } from "./dom.js";
import { NONE, ZONE, bytes, count, inBothZones, inUtc, local, number, sentence } from "./format.js";
import { highlight } from "./highlight.js";
import { copy, none } from "./parts.js";
import { fieldText, plainText, recordJson } from "./record-export.js";
import { keyOf } from "./record-feed.js";
import { displayParams, formatName } from "./record-formats.js";
import { link } from "./route.js";

/** @typedef {{label: string, class: string, show(record: RecordRow): Child}} RecordColumn */

/** @type {(feed: Feed, marks?: Marks) => Child} */
export function recordTable(feed, marks = {}) {
  const columns = columnsOf(feed, marks);
  return h("div", { key: "records", class: feed.columns.length > 0 && "with-fields" }, h("table", { class: "records" },
    h("caption", { class: "unseen" }, "Records"),
    h("thead", {}, h("tr", {},
      h("th", { scope: "col", class: "time" }, `Time (${ZONE})`),
      columns.map((column) => h("th", { scope: "col", class: column.class, title: column.label }, column.label)))),
    h("tbody", {}, feed.records.map((record) => row(record, columns, feed, marks)))));
}

/** @type {(feed: Feed, marks: Marks) => RecordColumn[]} */
function columnsOf({ records, topic, columns: paths }, marks) {
  /** @type {(path: string, at: number) => RecordColumn} */
  const field = (path, at) => ({
    label: path,
    class: "text field",
    show({ fields: { [at]: found } }) {
      if (!found) return none();
      const text = fieldText(found);
      return marks.fields?.includes(path) ? h("mark", { title: text }, text) : h("span", { title: text }, highlight([text], marks.value));
    },
  });
  /** @type {(RecordColumn | false)[]} */
  const columns = [
    records.some((record) => (record.topic ?? topic) !== topic) && { label: "Topic", class: "text", show: (record) => record.topic },
    { label: "Partition", class: "number wide1", show: (record) => number(record.partition) },
    { label: "Offset", class: "number wide1", show: (record) => number(record.offset) },
    { label: "Key", class: topic === "__consumer_offsets" ? "text long" : "text middle", show: (record) => preview(record.key, marks.key) },
    ...paths.map(field),
    { label: "Value", class: "text long", show: (record) => preview(record.value, marks.value) },
    { label: "Format", class: "format wide2", show: formatCell },
  ];
  return columns.filter((column) => column !== false);
}

/** @param {RecordRow} record */
function formatCell({ key, value }) {
  const error = value?.error ?? key?.error;
  return h("span", { class: error ? "bad" : "quiet", title: error }, error && "⚠ ", value ? formatName(value) : "Tombstone");
}

/** @type {(record: RecordRow, columns: RecordColumn[], feed: Feed, marks: Marks) => Child} */
function row(record, columns, feed, marks) {
  const key = keyOf(record);
  const isOpen = feed.openRows.has(key);
  const at = record.timestamp_ms;
  const [day, clock] = (at === null ? NONE : local(at)).split(" ");
  function toggle() {
    if (!feed.openRows.delete(key)) feed.openRows.add(key);
    feed.context.redraw();
  }
  return [
    h("tr", { key, onclick: (/** @type {{target: Element}} */ { target }) => { if (!target.closest("button") && !getSelection()?.toString()) toggle(); } },
      h("td", { class: "time", title: at !== null && inBothZones(at) }, h("button", { class: "opens", "aria-expanded": String(isOpen), "aria-label": `Record ${record.offset} of partition ${record.partition}`, onclick: toggle }, isOpen ? "▾" : "▸"),
        clock ? [h("span", { class: "day" }, `${day} `), clock] : day),
      columns.map((column) => h("td", { class: column.class }, column.show(record)))),
    isOpen && h("tr", { key: `${key}/open`, class: "opened" }, h("td", { colspan: columns.length + 1 }, h("div", {}, actions(record, feed), recordParts(record, marks)))),
  ];
}

/** @type {(record: RecordRow, feed: Feed) => Child} */
function actions(record, feed) {
  const { topic = feed.topic, partition, offset, timestamp_ms: at } = record;
  const hasCutText = [record.key, record.value, ...record.headers.map(({ value }) => value)].some((part) => part?.cut && part.base64 === undefined);
  /** @type {(label: string, work: (button: HTMLElement) => Promise<void>) => Child} */
  const action = (label, work) => h("button", { key: label, class: "small", onclick: (/** @type {{currentTarget: HTMLElement}} */ { currentTarget }) => feed.attempt(() => work(currentTarget)) }, label);
  /** @param {"key" | "value"} name */
  const copyPart = (name) => record[name] && action(`Copy ${name}`, async (button) => {
    const part = (await feed.complete(record))[name];
    if (part) await copy(button, plainText(part));
  });
  return h("div", { class: "controls" },
    h("p", { class: "quiet" },
      h("a", { href: link("records", { name: topic, partition, start: "offset", offset, ...displayParams(feed.context.params) }) }, `Partition ${partition}, offset ${number(offset)}`),
      at !== null && `, ${inUtc(at)} UTC`),
    copyPart("key"),
    copyPart("value"),
    action("Copy as JSON", async (button) => copy(button, recordJson(await feed.complete(record), topic))),
    mayChange() && action("Send again", async () => openDialog(sendRecord(topic, await feed.reread(record, true)))),
    hasCutText && action("Show full content", async () => {
      const full = await feed.reread(record, false);
      feed.records = feed.records.map((other) => (other === record ? full : other));
    }));
}

/** @param {Content | null} part */
const cutNote = (part) => part?.cut && h("p", { class: "warning" }, `Only the beginning of ${count(part.bytes, "byte")} is shown.`);

/** @type {(title: string, part: PartContent | null, pattern?: RegExp | null) => Child} */
const partView = (title, part, pattern) => [
  h("h3", {}, title, part && h("small", {}, `${formatName(part)}, ${bytes(part.stored_bytes)}`)),
  part?.error && h("p", { class: "bad" }, sentence(part.error)),
  part?.warning && h("p", { class: "bad" }, sentence(part.warning)),
  part?.format === "binary" && part.schema_id !== null && h("p", { class: "quiet" }, "It appears to use the schema registry wire format, but its schema is unknown here. To decode it, choose a format, or set schema.registry.url in the node's config."),
  content(part, pattern),
  cutNote(part),
];

/** Key, headers and value. @type {(record: RecordRow, marks?: Marks) => Child} */
export const recordParts = (record, marks = {}) => [
  partView("Key", record.key, marks.key),
  record.headers.length > 0 && [
    h("h3", {}, "Headers"),
    h("dl", { class: "headers" }, record.headers.map(({ key, value }) => h("div", {},
      h("dt", {}, marks.headerNames?.includes(key) ? h("mark", {}, key) : highlight([key], marks.headers)),
      h("dd", {}, content(value, marks.headers), cutNote(value))))),
    record.omitted_headers > 0 && h("p", { class: "warning" }, `Not shown: ${count(record.omitted_headers, "more header")}.`),
  ],
  partView("Value", record.value, marks.value),
];
