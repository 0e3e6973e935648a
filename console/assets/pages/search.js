// A search in a topic, which the brokers run. Its conditions are in the address.

import { ask, refusal } from "../api.js";
import { h } from "../dom.js";
import { ZONE, count, number } from "../format.js";
import { advice } from "../parts.js";
import { recordTable } from "../record-table.js";
import { nameIn, withQuery } from "../route.js";
import { timeIn, valuesOf } from "./records.js";
import { TOPIC } from "./topics.js";

/**
 * @typedef {object} Searching
 * @property {RecordRow[]} found
 * @property {SearchData | null} last
 * @property {number} searched Offsets.
 * @property {Set<string>} remarks
 * @property {boolean} busy
 * @property {import("../api.js").Refusal | null} error
 */

const ROWS = 50;
/** An input hides the member of its form that has its name, such as `contains`. */
const TEXTS = [["text", "Text", "in key or value"], ["key", "Key", "any"], ["header", "Header", "name=value"], ["json", "JSON field", "customer.id=17"], ["also", "Also in", "other topics"]];
const TIMES = [["since", "Since"], ["until", "Until"]];
const SWITCHES = [["any_case", "Ignore case"], ["oldest", "Oldest first"], ["committed", "Committed only"]];
const CONDITIONS = ["text", "key", "header", "json", "since", "until"];

/** @type {OwnPage} */
export const search = { ...TOPIC, title: "Search", open };

/** @param {Context} context */
function open({ params, signal, redraw, change }) {
  const topic = nameIn(params);
  const request = { ...Object.fromEntries(params), name: null, also: null, topics: `${topic},${params.get("also") ?? ""}` };
  /** @type {Searching} */
  const page = { found: [], last: null, searched: 0, remarks: new Set(), busy: false, error: null };
  let isStopped = false;

  /** Searches on until there are as many more hits as fit on a screen. */
  async function run() {
    const wanted = page.found.length + ROWS;
    Object.assign(page, { busy: true, error: null });
    isStopped = false;
    try {
      do {
        redraw();
        /** @type {SearchData} */
        const answer = await ask(withQuery("api/search", { ...request, limit: wanted - page.found.length, at: page.last?.more }), signal);
        page.found.push(...answer.records);
        page.searched += answer.searched_offsets;
        for (const remark of answer.remarks) page.remarks.add(remark);
        page.last = answer;
      } while (!isStopped && page.last.more && page.found.length < wanted);
    } catch (error) {
      if (signal.aborted) return;
      page.error = refusal(error);
    }
    page.busy = false;
    redraw();
  }

  /** @param {Event & {target: HTMLFormElement}} event */
  function submit(event) {
    event.preventDefault();
    const values = valuesOf(event.target);
    const times = TIMES.map(([name]) => [name, values[name] ? new Date(values[name]).getTime() : null]);
    change({ ...Object.fromEntries(SWITCHES.map(([name]) => [name, null])), ...values, ...Object.fromEntries(times) });
  }

  const isAsked = CONDITIONS.some((name) => params.get(name));
  if (isAsked) queueMicrotask(run);
  const table = recordTable(page, topic, signal, redraw);
  const stop = () => { isStopped = true; };
  return () => page.error?.command ? h("div", { class: "empty", role: "alert" }, advice(page.error)) : [
    form(params, submit),
    h("p", { class: "status", role: "status" }, isAsked ? status(page, run, stop) : "A record is found if it meets all conditions."),
    isAsked && table(),
    !page.busy && !page.error && page.last?.more && h("p", { class: "foot" }, h("button", { onclick: run }, "Continue")),
    page.remarks.size > 0 && h("p", { class: "foot quiet" }, [...page.remarks].join(" ")),
  ];
}

/** @type {(params: URLSearchParams, submit: unknown) => Child} */
const form = (params, submit) => h("form", { class: "tools", key: String(params), onsubmit: submit },
  TEXTS.map(([name, label, placeholder]) => h("label", {}, `${label} `, h("input", { name, type: "text", placeholder, value: params.get(name) ?? "" }))),
  TIMES.map(([name, label]) => h("label", { title: ZONE }, `${label} `, h("input", { name, type: "datetime-local", step: "1", value: timeIn(params, name) }))),
  SWITCHES.map(([name, label]) => h("label", {}, h("input", { name, type: "checkbox", checked: params.has(name) }), ` ${label}`)),
  h("button", {}, "Search"));

/** @type {(page: Searching, run: () => void, stop: () => void) => Child} */
function status({ error, last, found, searched, busy }, run, stop) {
  if (error) return [h("span", { class: "bad" }, error.message), " ", h("button", { onclick: run }, "Try again")];
  if (!last) return "Searching…";
  const part = last.more ? `${number(searched)} of ${count(searched + last.offsets_left, "offset")}` : `all ${count(searched, "offset")}`;
  return [`${count(found.length, "hit")} in ${part}`, busy && [" ", h("button", { onclick: stop }, "Stop")]];
}
