// The records of a topic: from the newest, the oldest, an offset or a time on, of all partitions or one, with a key or any.

import { ask } from "../api.js";
import { h } from "../dom.js";
import { ZONE, count, local, number } from "../format.js";
import { advice } from "../parts.js";
import { RecordFeed } from "../record-feed.js";
import { askForRecords } from "../record-formats.js";
import { recordTable } from "../record-table.js";
import { recordTools, statusLine } from "../record-tools.js";
import { linesIn, nameIn, withQuery } from "../route.js";
import { TOPIC } from "./topics.js";

/**
 * @typedef {object} Reading
 * @property {number} looked How many records were looked at.
 * @property {number | null} end The sum of the high watermarks when the newest records were read.
 * @property {number} newer
 * @property {RecordsData | null} last
 */

/** How often it is looked whether there are newer records. */
const LOOK_MS = 3000;
const STARTS = { newest: "Newest first", oldest: "Oldest first", offset: "From offset", time: "From time" };

/** @type {OwnPage} */
export const records = { ...TOPIC, title: "Records", open };

/** @param {Context} context */
function open(context) {
  const { params, signal, redraw, change } = context;
  const topic = nameIn(params);
  const start = Object.keys(STARTS).find((name) => name === params.get("start")) ?? "newest";
  /** @type {Reading} */
  const page = { looked: 0, end: null, newer: 0, last: null };
  const feed = new RecordFeed(context, linesIn(params, "columns"), async (more) => {
    /** @type {RecordsData} */
    const answer = await askForRecords("api/records", { ...Object.fromEntries(params), name: null, topic, start, ...more }, context);
    page.looked += answer.looked_at;
    // Later pages omit a partition that could not be read, so its warning has to stay.
    const skipped = more.at ? page.last?.unread ?? [] : [];
    const isNew = (/** @type {{partition: number}} */ { partition }) => !skipped.some((it) => it.partition === partition);
    page.last = { ...answer, unread: [...skipped, ...answer.unread.filter(isNew)] };
    if (!more.at) Object.assign(page, { end: answer.end, newer: 0 });
    return answer;
  });

  async function look() {
    if (page.end === null || feed.isLoading || feed.live || document.hidden) return;
    try {
      const { end } = await ask(withQuery("api/records", { topic, partition: page.last?.key_partition ?? params.get("partition"), limit: 0 }), signal);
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

  queueMicrotask(feed.load);
  const timer = start === "newest" ? setInterval(look, LOOK_MS) : undefined;
  signal.addEventListener("abort", () => clearInterval(timer));
  return () => feed.failure?.error.command ? h("div", { class: "empty", role: "alert" }, advice(feed.failure.error)) : [
    form(params, start, submit, change), recordTools(feed, start === "newest"), statusLine(feed, summary(page, feed)), recordTable(feed), foot(feed),
  ];
}

/** For an input of a date and a time. @type {(params: URLSearchParams, name: string) => string} */
const timeIn = (params, name) => (params.has(name) ? local(Number(params.get(name))).slice(0, 19).replace(" ", "T") : "");

/** @param {HTMLFormElement} element */
const valuesOf = (element) => /** @type {Values} */ (Object.fromEntries(new FormData(element)));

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
 * @type {(page: Reading, feed: Feed) => Child}
 */
function summary({ last, newer, looked }, { records: found, live, context: { params, change } }) {
  if (newer > 0 && !live) return h("button", { onclick: () => change({}) }, `Show ${count(newer, "newer record")}`);
  if (!last) return "Reading…";
  /** @type {Child[]} */
  const parts = [params.get("key") ? `${count(found.length, "record")} with this key among ${number(looked)}` : count(found.length, "record")];
  if (last.key_partition !== null) {
    parts.push(`, in partition ${last.key_partition}, where Kafka's clients put it. `, h("button", { onclick: () => change({ everywhere: true }) }, "Look in all partitions"));
  }
  if (last.unread.length) parts.push(" ", h("span", { class: "bad" }, `Not read: ${last.unread.map(({ partition, why }) => `partition ${partition} (${why})`).join(", ")}`));
  return parts;
}

/** @param {Feed} feed */
function foot(feed) {
  if (feed.isLoading || feed.failure || feed.tail === null || feed.live || feed.hasDroppedRows) return null;
  if (feed.more) return h("p", { class: "foot" }, h("button", { onclick: feed.load }, "Show more"));
  return h("p", { class: "foot quiet" }, feed.records.length ? "There are no more records." : "No records match.");
}
