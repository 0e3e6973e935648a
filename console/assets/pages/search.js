// A search in a topic, which the brokers run. Its conditions are in the address.

import { ask } from "../api.js";
import { h } from "../dom.js";
import { ZONE, count, local, number } from "../format.js";
import { textPattern } from "../highlight.js";
import { advice, code } from "../parts.js";
import { RecordFeed } from "../record-feed.js";
import { askForRecords } from "../record-formats.js";
import { recordTable } from "../record-table.js";
import { recordTools, statusLine } from "../record-tools.js";
import { linesIn, nameIn, withQuery } from "../route.js";
import { TOPIC } from "./topics.js";

/** @typedef {{ms: number, warning: string | null}} ResolvedTime */

const SWITCHES = { any_case: "Ignore case", in_headers: "Text in headers too", oldest: "Oldest first", committed: "Committed only" };
const PERIODS = { "-15m": "Last 15 minutes", "-1h": "Last hour", "-24h": "Last 24 hours" };
/** An input hides the member of its form that has its name, such as `contains`. */
const CONDITIONS = ["text", "key", "header", "json", "since", "until"];

/** @type {OwnPage} */
export const search = { ...TOPIC, title: "Search", open };

/** The node has the parser, and the browser knows its time zone. @type {(text: string | null, signal: AbortSignal) => Promise<ResolvedTime | null>} */
async function resolveTime(text, signal) {
  if (!text) return null;
  const offsetAt = (/** @type {number} */ ms) => Math.round(-60 * new Date(ms).getTimezoneOffset()) || 0;
  const askAt = (/** @type {number} */ ms) => ask(withQuery("api/time", { text, utc_offset: offsetAt(ms) }), signal);
  const time = await askAt(Date.now());
  // Daylight saving time may differ between now and then.
  return offsetAt(time.ms) === offsetAt(Date.now()) ? time : askAt(time.ms);
}

/** @param {URLSearchParams} params */
function marksOf(params) {
  const text = textPattern(params.get("text"), params.has("any_case"));
  return {
    key: params.get("key") ? /.+/gs : text,
    value: text,
    headers: params.has("in_headers") ? text : null,
    headerNames: linesIn(params, "header").map((condition) => condition.split("=")[0]),
    fields: linesIn(params, "json").flatMap((condition) => /^(?:"(?:[^"\\]|\\.)*"|[^"=<>])+?(?=!=|[=<>])/.exec(condition)?.[0].trim() || []),
  };
}

/** @param {Context} context */
function open(context) {
  const { params, signal } = context;
  const marks = marksOf(params);
  const columns = [...new Set([...linesIn(params, "columns"), ...marks.fields])];
  const request = { ...Object.fromEntries(params), name: null, also: null, topics: `${nameIn(params)},${params.get("also") ?? ""}`, columns: columns.join("\n") };
  /** Resolved once, so that a relative time does not move during the search. @type {(ResolvedTime | null)[]} */
  let times = [];
  let searched = 0;
  let left = 0;
  /** @type {Set<string>} */
  const remarks = new Set();
  const feed = new RecordFeed(context, columns, async (more) => {
    if (times.length === 0) times = await Promise.all(["since", "until"].map((name) => resolveTime(params.get(name), signal)));
    /** @type {SearchData} */
    const answer = await askForRecords("api/search", { ...request, since: times[0]?.ms, until: times[1]?.ms, ...more }, context);
    searched += answer.searched_offsets;
    if (!("after" in more)) left = answer.offsets_left;
    for (const remark of answer.remarks) remarks.add(remark);
    return answer;
  });
  const hasConditions = CONDITIONS.some((name) => params.get(name));

  function summary() {
    if (!hasConditions) return "A record must match all conditions.";
    if (feed.tail === null) return "Searching…";
    const all = searched + left + feed.skippedOffsets;
    return [
      `${count(feed.records.length, "hit")} in ${searched < all ? `${number(searched)} of` : "all"} ${count(all, "offset")}`,
      times.map((time, at) => time && `, ${at ? "until" : "since"} ${local(time.ms).slice(0, 19)}`),
    ];
  }

  if (hasConditions) queueMicrotask(feed.load);
  const form = searchForm(context);
  return () => feed.failure?.error.command ? h("div", { class: "empty", role: "alert" }, advice(feed.failure.error)) : [
    form(),
    recordTools(feed, !params.has("oldest")),
    statusLine(feed, summary()),
    times.map((time) => time?.warning && h("p", { class: "warning" }, code(time.warning))),
    hasConditions && recordTable(feed, marks),
    !feed.isLoading && !feed.failure && !feed.live && feed.more && h("p", { class: "foot" }, h("button", { onclick: feed.load }, "Continue")),
    remarks.size > 0 && h("p", { class: "foot quiet" }, [...remarks].join(" ")),
  ];
}

/** Returns what draws the form. @type {(context: Context) => () => Child} */
function searchForm({ params, change, redraw }) {
  /** The conditions that can be repeated. @type {Record<string, string[]>} */
  const lists = Object.fromEntries(["json", "header"].map((name) => [name, (params.get(name) ?? "").split("\n")]));
  const names = [...CONDITIONS, "also", ...Object.keys(SWITCHES)];
  // What is being typed stays when only a format or a column changes.
  const key = JSON.stringify(names.map((name) => params.get(name)));

  /** @param {SubmitEvent & {target: HTMLFormElement}} event */
  function submit(event) {
    event.preventDefault();
    const data = new FormData(event.target);
    const since = event.submitter?.dataset.since;
    change({ ...Object.fromEntries(names.map((name) => [name, data.getAll(name).filter(Boolean).join("\n")])), ...(since && { since, until: null }) });
  }

  /** @type {(name: string, label: string, placeholder: string, title?: string) => Child} */
  const field = (name, label, placeholder, title) => h("div", { class: `for-${name}` },
    h("label", { for: `${name}-0` }, label),
    lists[name] && h("button", { "type": "button", "aria-label": `Add a condition: ${label}`, "onclick": () => { lists[name].push(""); redraw(); } }, "+ Add"),
    (lists[name] ?? [params.get(name) ?? ""]).map((value, at) =>
      h("input", { "id": `${name}-${at}`, "aria-label": at > 0 && `${label} ${at + 1}`, "spellcheck": "false", "autocapitalize": "off", name, placeholder, title, value })));

  return () => h("form", { class: "search", key, onsubmit: submit },
    field("text", "Text", "in the key or the value"),
    field("key", "Key", "any"),
    field("header", "Header", "name=value"),
    field("json", "JSON field", "order.amount >= 100", "Compare with =, !=, <, <=, > or >="),
    field("since", "Since", "-2h, 2026-12-01 10:00", ZONE),
    field("until", "Until", "now", ZONE),
    field("also", "Also in", "other topics"),
    h("footer", { class: "tools" },
      h("div", { class: "controls" }, h("button", { class: "primary" }, "Search"), Object.entries(PERIODS).map(([since, label]) => h("button", { "data-since": since }, label))),
      Object.entries(SWITCHES).map(([name, label]) => h("label", { class: "check" }, h("input", { name, type: "checkbox", checked: params.has(name) }), label))));
}
