// The records of a topic: from the newest, the oldest, an offset or a time on, of all partitions or one, with a key or any.

import { ask, refusal } from "../api.js";
import { content, preview } from "../content.js";
import { h } from "../dom.js";
import { NONE, ZONE, count, inBothZones, inUtc, local, number } from "../format.js";
import { advice } from "../parts.js";
import { nameIn, withQuery } from "../route.js";
import { TOPIC } from "./topics.js";

/**
 * @typedef {object} Reading
 * @property {RecordRow[]} found
 * @property {Set<string>} open The rows that show their whole record.
 * @property {string | null} more Where to read on.
 * @property {number} looked How many records were looked at.
 * @property {number | null} end The sum of the high watermarks at the first answer.
 * @property {number} newer
 * @property {boolean} busy
 * @property {import("../api.js").Refusal | null} error
 * @property {RecordsData | null} last
 */

/** @typedef {(record: RecordRow) => void} OnRecord */

const ROWS = 50;
/** How often it is looked whether there are newer records. */
const LOOK_MS = 3000;
const STARTS = { newest: "Newest first", oldest: "Oldest first", offset: "From offset", time: "From time" };

/** @type {OwnPage} */
export const records = { ...TOPIC, title: "Records", open };

/** @param {Context} context */
function open({ params, signal, redraw, change }) {
  const topic = nameIn(params);
  const start = Object.keys(STARTS).find((name) => name === params.get("start")) ?? "newest";
  /** @type {Reading} */
  const page = { found: [], open: new Set(), more: null, looked: 0, end: null, newer: 0, busy: false, error: null, last: null };
  /** @type {(more: Params) => Promise<RecordsData>} */
  const query = (more) => ask(withQuery("api/records", { ...Object.fromEntries(params), name: null, topic, start, ...more }), signal);

  /** Reads on until there are as many more records as fit on a screen. A search for a key takes many answers. */
  async function read() {
    const wanted = page.found.length + ROWS;
    Object.assign(page, { busy: true, error: null });
    redraw();
    try {
      do {
        const answer = await query({ limit: wanted - page.found.length, at: page.more });
        page.found.push(...answer.records);
        page.looked += answer.looked_at;
        page.end ??= answer.end;
        Object.assign(page, { more: answer.more, last: answer });
        redraw();
      } while (page.busy && page.more && page.found.length < wanted);
    } catch (error) {
      if (signal.aborted) return;
      page.error = refusal(error);
    }
    page.busy = false;
    redraw();
  }

  async function look() {
    if (page.end === null || page.busy || document.hidden) return;
    try {
      const { end } = await query({ limit: 0 });
      page.newer = end - page.end;
      redraw();
    } catch {
      // The head of the page says that nobody answers.
    }
  }

  /** @param {Event & {target: HTMLFormElement}} event */
  function submit(event) {
    event.preventDefault();
    const { start: from, at, partition, key } = valuesOf(event.target);
    const offset = from === "offset" ? at || "0" : null;
    change({ start: from, offset, time: from === "time" && at ? new Date(at).getTime() : null, partition, key, everywhere: null });
  }

  /** Puts a record there whole that was cut. @param {RecordRow} record */
  async function complete(record) {
    const { partition, offset } = record;
    try {
      const answer = await ask(withQuery("api/records", { topic, partition, start: "offset", offset, limit: 1 }), signal);
      page.found = page.found.map((one) => (one === record ? answer.records[0] ?? one : one));
    } catch (error) {
      if (signal.aborted) return;
      page.error = refusal(error);
    }
    redraw();
  }

  queueMicrotask(read);
  const timer = start === "newest" ? setInterval(look, LOOK_MS) : undefined;
  signal.addEventListener("abort", () => clearInterval(timer));
  /** @type {OnRecord} */
  const toggle = (record) => {
    if (!page.open.delete(keyOf(record))) page.open.add(keyOf(record));
    redraw();
  };
  return () => page.error?.command ? h("div", { class: "empty", role: "alert" }, advice(page.error)) : [form(params, start, submit, change), status(page, params, read, change), table(page, toggle, complete), foot(page, read)];
}

/** @param {RecordRow} record */
const keyOf = ({ partition, offset }) => `${partition}/${offset}`;

/** @param {HTMLFormElement} element */
const valuesOf = (element) => /** @type {Values} */ (Object.fromEntries(new FormData(element)));

/** @type {(params: URLSearchParams, start: string, submit: unknown, change: Context["change"]) => Child} */
function form(params, start, submit, change) {
  const at = {
    offset: () => h("input", { key: "offset", name: "at", type: "number", min: "0", value: params.get("offset") ?? "", "aria-label": "Offset", placeholder: "0" }),
    time: () => h("input", { key: "time", name: "at", type: "datetime-local", step: "1", value: params.has("time") ? local(Number(params.get("time"))).slice(0, 19).replace(" ", "T") : "", "aria-label": `Time (${ZONE})`, required: true }),
  }[start];
  /** @param {{target: {form: HTMLFormElement}}} event */
  const choose = ({ target }) => {
    const { start: value, partition, key } = valuesOf(target.form);
    change({ start: value, offset: null, time: value === "time" ? Date.now() - 3_600_000 : null, partition, key });
  };
  return h("form", { class: "tools", onsubmit: submit },
    h("label", {}, "Start ", h("select", { name: "start", value: start, onchange: choose }, Object.entries(STARTS).map(([value, text]) => h("option", { value }, text)))),
    at?.(),
    h("label", {}, "Partition ", h("input", { name: "partition", type: "number", min: "0", placeholder: "all", class: "short", value: params.get("partition") ?? "" })),
    h("label", {}, "Key ", h("input", { name: "key", type: "text", placeholder: "any", value: params.get("key") ?? "" })),
    h("button", {}, "Show"),
  );
}

/**
 * One line, however much there is to say: the records below stay where they are.
 * @type {(page: Reading, params: URLSearchParams, read: () => void, change: Context["change"]) => Child}
 */
function status(page, params, read, change) {
  const { error, last, newer, busy } = page;
  const say = (/** @type {Child[]} */ ...parts) => h("p", { class: "status", role: "status" }, parts);
  if (error) return say(h("span", { class: "bad" }, error.message), " ", h("button", { onclick: read }, "Try again"));
  if (newer > 0) return say(h("button", { onclick: () => change({}) }, `Show ${count(newer, "newer record")}`));
  if (!last) return say("Reading…");
  /** @type {Child[]} */
  const parts = [params.get("key") ? `${count(page.found.length, "record")} with this key among ${number(page.looked)}` : count(page.found.length, "record")];
  if (last.key_partition !== null) {
    parts.push(`, in partition ${last.key_partition}, where Kafka's clients put it. `, h("button", { onclick: () => change({ everywhere: true }) }, "Look in all partitions"));
  }
  if (last.unread.length) parts.push(" ", h("span", { class: "bad" }, `Not read: ${last.unread.map(({ partition, why }) => `partition ${partition} (${why})`).join(", ")}`));
  if (busy) parts.push(" ", h("button", { onclick: () => { page.busy = false; } }, "Stop"));
  return say(parts);
}

/** @type {(page: Reading, toggle: OnRecord, complete: OnRecord) => Child} */
function table(page, toggle, complete) {
  return h("table", { class: "records" },
    h("caption", { class: "unseen" }, "Records"),
    h("thead", {}, h("tr", {},
      h("th", { scope: "col", class: "time" }, `Time (${ZONE})`),
      h("th", { scope: "col", class: "number wide1" }, "Partition"),
      h("th", { scope: "col", class: "number wide1" }, "Offset"),
      h("th", { scope: "col", class: "middle" }, "Key"),
      h("th", { scope: "col", class: "long" }, "Value"))),
    h("tbody", {}, page.found.map((record) => row(record, page, toggle, complete))));
}

/** @type {(record: RecordRow, page: Reading, toggle: OnRecord, complete: OnRecord) => Child} */
function row(record, page, toggle, complete) {
  const key = keyOf(record);
  const isOpen = page.open.has(key);
  const at = record.timestamp_ms;
  const [day, clock] = (at === null ? NONE : local(at)).split(" ");
  return [
    h("tr", { key, onclick: (/** @type {{target: Element}} */ { target }) => { if (!target.closest("button") && !getSelection()?.toString()) toggle(record); } },
      h("td", { class: "time", title: at !== null && inBothZones(at) }, h("button", { class: "opens", "aria-expanded": String(isOpen), "aria-label": `Record ${record.offset} of partition ${record.partition}`, onclick: () => toggle(record) }, isOpen ? "▾" : "▸"),
        clock ? [h("span", { class: "day" }, `${day} `), clock] : day),
      h("td", { class: "number wide1" }, number(record.partition)),
      h("td", { class: "number wide1" }, number(record.offset)),
      h("td", { class: "text" }, preview(record.key)),
      h("td", { class: "text" }, preview(record.value))),
    isOpen && h("tr", { key: `${key}/open`, class: "opened" }, h("td", { colspan: "5" }, details(record, complete))),
  ];
}

/** @type {(record: RecordRow, complete: OnRecord) => Child} */
function details(record, complete) {
  const isCut = [record.key, record.value, ...record.headers.map(({ value }) => value)].some((part) => part?.cut && part.base64 === undefined);
  return [
    h("p", { class: "quiet" }, `Partition ${record.partition}, offset ${number(record.offset)}`, record.timestamp_ms !== null && `, ${inUtc(record.timestamp_ms)} UTC`, isCut && [" ", h("button", { onclick: () => complete(record) }, "Show all of it")]),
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

/** @type {(page: Reading, read: () => void) => Child} */
function foot(page, read) {
  if (page.busy || page.error || !page.last) return null;
  if (page.more) return h("p", { class: "foot" }, h("button", { onclick: read }, "Show more"));
  return h("p", { class: "foot quiet" }, page.found.length ? "There are no more." : "There are no such records.");
}
