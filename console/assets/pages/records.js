// The records of a topic: from the newest, the oldest, an offset or a time on, of all partitions or one, with a key or any.

import { ask, refusal } from "../api.js";
import { h } from "../dom.js";
import { ZONE, count, local, number } from "../format.js";
import { advice } from "../parts.js";
import { recordTable } from "../record-table.js";
import { nameIn, withQuery } from "../route.js";
import { TOPIC } from "./topics.js";

/**
 * @typedef {object} Reading
 * @property {RecordRow[]} found
 * @property {string | null} more Where to read on.
 * @property {number} looked How many records were looked at.
 * @property {number | null} end The sum of the high watermarks at the first answer.
 * @property {number} newer
 * @property {boolean} busy
 * @property {import("../api.js").Refusal | null} error
 * @property {RecordsData | null} last
 */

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
  const page = { found: [], more: null, looked: 0, end: null, newer: 0, busy: false, error: null, last: null };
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

  queueMicrotask(read);
  const timer = start === "newest" ? setInterval(look, LOOK_MS) : undefined;
  signal.addEventListener("abort", () => clearInterval(timer));
  const table = recordTable(page, topic, signal, redraw);
  return () => page.error?.command ? h("div", { class: "empty", role: "alert" }, advice(page.error)) : [form(params, start, submit, change), status(page, params, read, change), table(), foot(page, read)];
}

/** For an input of a date and a time. @type {(params: URLSearchParams, name: string) => string} */
export const timeIn = (params, name) => (params.has(name) ? local(Number(params.get(name))).slice(0, 19).replace(" ", "T") : "");

/** @param {HTMLFormElement} element */
export const valuesOf = (element) => /** @type {Values} */ (Object.fromEntries(new FormData(element)));

/** @type {(params: URLSearchParams, start: string, submit: unknown, change: Context["change"]) => Child} */
function form(params, start, submit, change) {
  const at = {
    offset: () => h("input", { key: "offset", name: "at", type: "number", min: "0", value: params.get("offset") ?? "", "aria-label": "Offset", placeholder: "0" }),
    time: () => h("input", { key: "time", name: "at", type: "datetime-local", step: "1", value: timeIn(params, "time"), "aria-label": `Time (${ZONE})`, required: true }),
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

/** @type {(page: Reading, read: () => void) => Child} */
function foot(page, read) {
  if (page.busy || page.error || !page.last) return null;
  if (page.more) return h("p", { class: "foot" }, h("button", { onclick: read }, "Show more"));
  return h("p", { class: "foot quiet" }, page.found.length ? "There are no more." : "There are no such records.");
}
