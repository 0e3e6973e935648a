// Lays out keys and values of records: JSON with a line for each member, bytes that are no text as a hex dump.

import { h } from "./dom.js";
import { highlight } from "./highlight.js";

/** Longer texts are shown as they are: an element for each word of them would make the page slow. */
const LAID_OUT_MAX = 300_000;
/** Without a limit, deeply nested JSON would grow with the square of its size. */
const INDENTS_MAX = 40;
/** Characters before the first hit in a preview. */
const HIT_CONTEXT = 20;

/** The same width as in `style.css`. */
export const PHONE = matchMedia("(max-width: 640px)");

/** A key or a value. @type {(part: Content | null, pattern?: RegExp | null) => Child} */
export function content(part, pattern) {
  if (part === null) return h("p", { class: "none" }, "null");
  if (part.base64 !== undefined) return h("pre", { class: "text dump" }, dump(part.base64));
  const { text } = part;
  return h("pre", { class: "text", tabindex: "0" }, highlight(text.length <= LAID_OUT_MAX && isJson(text) ? laidOut(text, part.times) : [text], pattern));
}

/** A key or a value on one line, from its beginning or its first hit. @type {(part: Content | null, pattern?: RegExp | null) => Child} */
export function preview(part, pattern) {
  if (part === null) return h("span", { class: "none" }, "null");
  if (part.base64 !== undefined) return h("span", { class: "none" }, `${part.bytes} bytes: ${hex(decoded(part.base64).subarray(0, 16))}`);
  const hit = pattern ? part.text.search(pattern) : 0;
  const start = hit > HIT_CONTEXT + 5 ? hit - HIT_CONTEXT : 0;
  const text = part.text.slice(start, start + 1800);
  return [start > 0 && "…", highlight([(/^\s*[{[]/.test(part.text) ? readable(text) : text).slice(0, 300)], pattern)];
}

/**
 * JSON with `á` for `\u00e1`, which Python writes. ASCII and what is invisible stay escaped.
 * @param {string} json
 */
function readable(json) {
  return json.replace(/\\ud[89ab][\da-f]{2}\\ud[c-f][\da-f]{2}|\\u[\da-f]{4}|\\./gi, (escape) => {
    const char = escape.length > 2 && escape[1] === "u" ? JSON.parse(`"${escape.toLowerCase()}"`) : "";
    return /^[^\p{ASCII}\p{C}\p{Z}]$/u.test(char) ? char : escape;
  });
}

/** @param {string} text */
export function isJson(text) {
  if (!/^\s*[{[]/.test(text)) return false;
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

/** The text itself with other blanks, not what a parser makes of it: long numbers keep their digits, and repeated names stay. @type {(text: string, times: Content["times"]) => Leaf[]} */
function laidOut(text, times) {
  /** @type {Leaf[]} */
  const out = [];
  let depth = 0;
  const line = () => out.push(`\n${"  ".repeat(Math.min(depth, INDENTS_MAX))}`);
  const matches = [...text.matchAll(/"(?:[^"\\]|\\.)*"|[{}[\],:]|[^\s{}[\],:"]+/g)];
  const words = matches.map(([word]) => word);
  words.forEach((word, at) => {
    const next = words[at + 1];
    if (word === "{" || word === "[") {
      out.push(word);
      depth += 1;
      if (next !== "}" && next !== "]") line();
    } else if (word === "}" || word === "]") {
      depth -= 1;
      if (words[at - 1] !== "{" && words[at - 1] !== "[") line();
      out.push(word);
    } else if (word === ",") {
      out.push(word);
      line();
    } else if (word === ":") out.push(": ");
    else out.push(h("span", { class: next === ":" ? "name" : word[0] === '"' ? "string" : "literal", "data-time": times?.[matches[at].index] }, readable(word)));
  });
  return joined(out);
}

/** Neighbouring texts as one. @param {Leaf[]} parts */
function joined(parts) {
  /** @type {Leaf[]} */
  const out = [];
  for (const part of parts) {
    if (typeof part === "string" && typeof out.at(-1) === "string") out.push(`${out.pop()}${part}`);
    else out.push(part);
  }
  return out;
}

/** @param {string} base64 */
const decoded = (base64) => Uint8Array.from(atob(base64), (char) => char.charCodeAt(0));
/** @param {Uint8Array} bytes */
const hex = (bytes) => Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join(" ");

/** Without spaces, as the format `hex` has it. @param {string} base64 */
export const hexOf = (base64) => hex(decoded(base64)).replaceAll(" ", "");

/** @param {string} base64 */
function dump(base64) {
  const width = PHONE.matches ? 8 : 16;
  const bytes = decoded(base64);
  const lines = [];
  for (let at = 0; at < bytes.length; at += width) {
    const row = bytes.subarray(at, at + width);
    const text = Array.from(row, (byte) => (byte >= 0x20 && byte < 0x7f ? String.fromCharCode(byte) : "·")).join("");
    lines.push(`${at.toString(16).padStart(4, "0")}  ${hex(row).padEnd(3 * width - 1)}  ${text}`);
  }
  return lines.join("\n");
}
