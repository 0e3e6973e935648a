// Records as JSON and CSV. JSON values are copied as text rather than parsed, so that long numbers keep their digits.

import { Refusal } from "./api.js";
import { hexOf, isJson } from "./content.js";
import { inUtc } from "./format.js";
import { download } from "./parts.js";

const FILE_CHARS_MAX = 128 << 20;
const CSV_HEADINGS = ["topic", "partition", "offset", "timestamp", "key", "value", "headers", "key_format", "value_format", "key_schema_id", "value_schema_id"];

/** Binary data becomes hex. @param {Content} part */
export const plainText = (part) => (part.base64 === undefined ? part.text : hexOf(part.base64));

/** A column's field, with a string unquoted. @param {Content} field */
export function fieldText(field) {
  // JSON may contain control characters for which the node sends base64.
  const json = field.base64 === undefined ? field.text : new TextDecoder().decode(Uint8Array.from(atob(field.base64), (char) => char.charCodeAt(0)));
  return json.startsWith('"') && isJson(`[${json}]`) ? String(JSON.parse(json)) : json;
}

/** As in `vltava consume --output json`. @param {RecordRow} record */
export const headerList = ({ headers }) =>
  headers.map(({ key, value }) => (value?.base64 === undefined ? { key, value: value?.text ?? null } : { key, value: null, value_base64: value.base64 }));

/** The members of an object, without its braces. @param {object} object */
const members = (object) => JSON.stringify(object).slice(1, -1);

/** @type {(name: string, part: PartContent | null) => string} */
function partMembers(name, part) {
  if (part === null) return `"${name}":null`;
  const about = members({ [`${name}_base64`]: part.base64, [`${name}_format`]: part.format, [`${name}_schema_id`]: part.schema_id ?? undefined, [`${name}_error`]: part.error ?? undefined });
  if (part.base64 !== undefined) return `"${name}":null,${about}`;
  return `"${name}":${part.format !== "string" && isJson(part.text) ? part.text : JSON.stringify(part.text)},${about}`;
}

/** @type {(record: RecordRow, topic: string) => string} */
export function recordJson(record, topic) {
  const place = members({ topic: record.topic ?? topic, partition: record.partition, offset: record.offset, timestamp_ms: record.timestamp_ms });
  return `{${place},${partMembers("key", record.key)},${partMembers("value", record.value)},${members({ headers: headerList(record) })}}`;
}

/** Null is an empty cell, and an empty text is quoted. @param {unknown} value */
function csvCell(value) {
  if (value == null) return "";
  const text = String(value);
  const isFormula = /^[=+\-@\t\r]/.test(text) && !/^-\d+(\.\d+)?(e[+-]?\d+)?$/i.test(text);
  const safe = isFormula ? `'${text}` : text;
  return /^$|[",;\t\r\n]/.test(safe) ? `"${safe.replaceAll('"', '""')}"` : safe;
}

/** @param {unknown[]} cells */
const csvLine = (cells) => `${cells.map(csvCell).join(",")}\r\n`;

/** @type {(record: RecordRow, topic: string) => string} */
function recordCsv(record, topic) {
  const { key, value, timestamp_ms: at } = record;
  return csvLine([
    record.topic ?? topic, record.partition, record.offset, at === null ? null : `${inUtc(at).replace(" ", "T")}Z`,
    key && plainText(key), value && plainText(value), JSON.stringify(headerList(record)),
    key?.format, value?.format, key?.schema_id, value?.schema_id,
    ...record.fields.map((field) => field && fieldText(field)),
  ]);
}

/** Saves the records that are shown. @type {(feed: Feed, format: string, onProgress: (text: string) => void) => Promise<void>} */
export async function downloadRecords(feed, format, onProgress) {
  const records = [...feed.records];
  const lines = [];
  let chars = 0;
  for (const record of records) {
    onProgress(`${lines.length} of ${records.length}`);
    const line = (format === "CSV" ? recordCsv : recordJson)(await feed.complete(record), feed.topic);
    chars += line.length;
    if (chars > FILE_CHARS_MAX) throw new Refusal(413, "These records are too large for a download: use vltava consume or vltava find.");
    lines.push(line);
  }
  if (format === "CSV") download(`${feed.topic}.csv`, [csvLine([...CSV_HEADINGS, ...feed.columns]), ...lines], "text/csv");
  else download(`${feed.topic}.json`, ["[\n", lines.join(",\n"), "\n]\n"], "application/json");
}
