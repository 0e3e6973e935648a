// Marks a search's text in keys and values. As for the brokers, JSON's escapes and the white space between its tokens do not count.

import { h } from "./dom.js";

/** Of a longer text, the beginning is marked. */
const PATTERN_CHARS_MAX = 500;
const MARKS_MAX = 1000;

/** @param {string} text */
const literal = (text) => text.replace(/[$()*+.?[\\\]^{|}]/g, "\\$&");

/** Every way in which JSON can write a UTF-16 code unit. @param {string} unit */
function spellings(unit) {
  const code = unit.charCodeAt(0).toString(16).padStart(4, "0");
  const short = unit === "/" ? "\\/" : JSON.stringify(unit).slice(1, -1);
  return `(?:${[...new Set([unit, short, `\\u${code}`, `\\u${code.toUpperCase()}`])].map(literal).join("|")})`;
}

/** @type {(text: string | null, ignoresCase?: boolean) => RegExp | null} */
export function textPattern(text, ignoresCase = false) {
  const tokens = text?.trim().slice(0, PATTERN_CHARS_MAX).replace(/\s*([{}[\]:,])\s*/g, "$1").match(/\\+|./gs);
  const parts = tokens?.map((token, at) => {
    const gap = at > 0 && /[{}[\]:,]/.test(tokens[at - 1] + token) ? "\\s*" : "";
    // A choice for each backslash of a run would take exponential time.
    return gap + (token[0] === "\\" ? `\\\\{${token.length},${2 * token.length}}` : spellings(token));
  });
  return parts ? new RegExp(parts.join(""), ignoresCase ? "gi" : "g") : null;
}

/** @param {Leaf} leaf */
const textOf = (leaf) => String(typeof leaf === "object" ? leaf.children[0] : leaf);

/** Takes texts, and elements with one text each. A hit may span several of them. @type {(leaves: Leaf[], pattern?: RegExp | null) => Child} */
export function highlight(leaves, pattern) {
  if (!pattern) return leaves;
  /** @type {{start: number, end: number}[]} */
  const hits = [];
  for (const hit of leaves.map(textOf).join("").matchAll(pattern)) {
    if (hits.push({ start: hit.index, end: hit.index + hit[0].length }) === MARKS_MAX) break;
  }
  let position = 0;
  return leaves.map((leaf) => {
    const text = textOf(leaf);
    const start = position;
    const parts = [];
    while (position < start + text.length) {
      const hit = hits[0] ?? { start: Infinity, end: Infinity };
      const isHit = hit.start <= position;
      const part = text.slice(position - start, (isHit ? hit.end : hit.start) - start);
      parts.push(isHit ? h("mark", {}, part) : part);
      position += part.length;
      if (position === hit.end) hits.shift();
    }
    return typeof leaf === "object" ? h(leaf.tag, leaf.attributes, parts) : parts;
  });
}
