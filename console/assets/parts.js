// What several pages are made of.

import { cluster } from "./cluster.js";
import { h } from "./dom.js";
import { NONE, bytes, inBothZones, local, number } from "./format.js";
import { link } from "./route.js";

/** @type {(page: string, params: Params, text: string) => Described} */
export const to = (page, params, text) => h("a", { href: link(page, params), title: text.length > 20 ? text : null }, text);
/** @param {string} name */
export const toTopic = (name) => to("topic", { name }, name);
/** @param {number} id */
export const toBroker = (id) => to("broker", { id }, `Broker ${id}`);

export const none = () => h("span", { class: "none" }, NONE);
/** @type {(text: string, level?: Level) => Described} */
export const warned = (text, level = "bad") => h("span", { class: level }, text);
/** Replicas that are not in sync because they are new: that is as it should be. @param {number} replicas */
export const moving = (replicas) => (replicas ? h("a", { class: "quiet", href: link("moves") }, `${number(replicas)} moving`) : none());

/** What is not named here is neither good nor bad. @type {Record<string, Level>} */
const LEVELS = {
  active: "good", Stable: "good", leader: "good", fenced: "bad", Dead: "bad", stopping: "warn", PreparingRebalance: "warn",
  CompletingRebalance: "warn", Assigning: "warn", Reconciling: "warn", NotReady: "warn",
  PrepareCommit: "warn", PrepareAbort: "warn",
  following: "good", paused: "warn", stopped: "warn", failed: "bad",
};
/** A state with its colour. @param {string} text */
export const state = (text) => h("span", { class: `state ${LEVELS[text] ?? "plain"}` }, text);

/** The time of day, with the date and UTC in its tooltip. @param {number} ms */
export const clock = (ms) => h("time", { title: inBothZones(ms) }, local(ms).slice(11, 19));

/** How full a disk is. @param {Room} disk */
export function room({ disk_bytes: all, free_bytes: free, min_free_bytes: least, failed }) {
  if (failed) return warned("failed");
  const level = free < least ? "bad" : free < all / 10 ? "warn" : "";
  return h("span", { class: "room" }, h("progress", { max: all, value: all - free, class: level, "aria-label": "Used" }), ` ${bytes(free)} free`);
}

/** A line from zero to the largest value. @type {(values: number[], label: string) => Described} */
export function sparkline(values, label) {
  const most = Math.max(...values);
  const line = values.map((value, at) => `${at},${most ? (20 - (19 * value) / most).toFixed(1) : 20}`).join(" ");
  const end = values.length - 1;
  return h("svg", { class: "sparkline", viewBox: `0 0 ${Math.max(end, 1)} 21`, preserveAspectRatio: "none", role: "img", "aria-label": label },
    most > 0 && [h("path", { class: "area", d: `M0,21 ${line} ${end},21Z` }), h("path", { d: `M${line}` })]);
}

/** @param {number} value */
export const perSecond = (value) => `${bytes(value)}/s`;

/** Bytes per second with their last ten minutes. @type {(traffic: Traffic | null, kind: "written" | "read") => Child} */
function rate(traffic, kind) {
  if (!traffic) return none();
  const [now, history = []] = [traffic[`${kind}_bytes`], traffic[`${kind}_history`]];
  const label = `Up to ${perSecond(Math.max(now, ...history))} in the last ten minutes`;
  return h("span", { class: `flow ${kind}`, title: history.length > 0 && label }, sparkline(history, label), h("span", { class: now ? null : "none" }, perSecond(now)));
}

/** @type {Column<Rated>} */
export const WRITTEN = { name: "written", label: "Written", number: true, width: "rate", show: (row) => rate(row.traffic, "written") };
/** @type {Column<Rated>} */
export const READ = { name: "read", label: "Read", number: true, width: "rate", wide: 1, show: (row) => rate(row.traffic, "read") };

/** @type {(about: Rated) => Fact[]} */
export const rateFacts = ({ traffic }) => [["Written", rate(traffic, "written")], ["Read", rate(traffic, "read")]];

/** Facts beside each other. @param {(Fact | false)[]} pairs */
export function facts(pairs) {
  const shown = pairs.filter((pair) => pair !== false);
  return shown.length > 0 && h("dl", { class: "facts" }, shown.map(([name, value]) => h("div", { key: name }, h("dt", {}, name), h("dd", {}, value))));
}

/** Code in a text stands between backticks. @param {string} text */
export const code = (text) => text.split("`").map((part, at) => (at % 2 ? h("code", {}, part) : part));

/** The same, and each command can be copied. Only for texts in which the node has quoted users' names. @param {string} text */
export const remedy = (text) => text.split("`").map((part, at) => (at % 2 ? command(part) : part));

/** A command line, and a button that copies it with this cluster's address. @param {string} line */
export function command(line) {
  const server = cluster.outline?.server;
  const asksCluster = /^vltava (?!security |server |dev )/.test(line);
  const address = server?.includes("[") ? `'${server}'` : server;
  return copyable(line, asksCluster && address ? line.replace("vltava", () => `vltava --server ${address}`) : line);
}

/** @type {(shown: string, copied?: string) => Described} */
export const copyable = (shown, copied = shown) => h("span", { class: "command" }, h("code", {}, shown),
  h("button", { type: "button", title: copied, onclick: (/** @type {Event} */ event) => copy(/** @type {HTMLElement} */ (event.currentTarget), copied) }, "Copy"));

/** @type {(button: HTMLElement, text: string) => Promise<void>} */
export async function copy(button, text) {
  try {
    await navigator.clipboard.writeText(text);
    button.dataset.outcome = "✓";
  } catch {
    // Browsers have `navigator.clipboard` only with TLS and on localhost.
    const field = Object.assign(document.createElement("textarea"), { value: text, className: "unseen" });
    button.after(field);
    field.select();
    button.dataset.outcome = document.execCommand("copy") ? "✓" : "failed";
    field.remove();
    button.focus();
  }
  setTimeout(() => delete button.dataset.outcome, 2000);
}

/** @type {(name: string, parts: string[], type: string) => void} */
export function download(name, parts, type) {
  const href = URL.createObjectURL(new Blob(parts, { type }));
  Object.assign(document.createElement("a"), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}

/** A message, with the command that helps if there is one. @param {{message: string, command?: string}} problem */
export const advice = ({ message, command: line }) => [
  h("p", {}, code(message)),
  line && h("p", {}, "An administrator can allow it: ", command(line)),
];
