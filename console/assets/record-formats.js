// The formats of keys and values: their names, the controls that choose them, and schema files from the user's computer.

import { ask, askWith } from "./api.js";
import { h } from "./dom.js";
import { nameIn, withQuery } from "./route.js";

/** Those in which a record can be sent. */
export const ENCODINGS = { string: "String", json: "JSON", int: "Int", long: "Long", double: "Double", uuid: "UUID", hex: "Hex", registry: "Registry" };
const CHOICES = { "": "Automatic", ...ENCODINGS, "connect-json": "Connect JSON", "file": "Schema file…" };
/** @type {Record<string, string>} */
const NAMES = { ...CHOICES, "avro": "Avro", "protobuf": "Protobuf", "json-schema": "JSON Schema", "consumer-offsets": "Group record", "binary": "Binary" };
/** Two files fit into one request. */
const FILE_BYTES_MAX = 400 * 1024;

/** By topic and part, until the console is reloaded. @type {Map<string, {name: string, text: string}>} */
const files = new Map();

/** @param {PartContent} part */
export const formatName = ({ format, schema_id: id }) => `${NAMES[format] ?? format}${id === null ? "" : ` #${id}`}`;

/** The parameters that the tabs Records and Search share. @param {URLSearchParams} params */
export const displayParams = (params) =>
  Object.fromEntries(["key_format", "value_format", "key_message", "value_message", "columns"].map((name) => [name, params.get(name)]));

/** Asks for records in the formats of the page. @type {(path: string, request: Params, context: Context) => Promise<any>} */
export function askForRecords(path, request, { params, signal }) {
  const [key, value] = ["key", "value"].map((part) => {
    const file = files.get(`${nameIn(params)}/${part}`);
    return file && params.get(`${part}_format`) === "file" ? { ...file, message: params.get(`${part}_message`) } : null;
  });
  const address = withQuery(path, { ...displayParams(params), ...request });
  return key || value ? askWith(address, { key, value }, signal) : ask(address, signal);
}

/** @type {(part: "key" | "value", title: string, context: Context) => Child} */
export function formatChoice(part, title, { params, change }) {
  const format = params.get(`${part}_format`) ?? "";
  const fileKey = `${nameIn(params)}/${part}`;
  const fileName = files.get(fileKey)?.name;
  /** @type {(name: string) => (event: {target: HTMLInputElement}) => void} */
  const setter = (name) => ({ target }) => change({ [`${part}_${name}`]: target.value.trim() });

  /** @param {{target: HTMLInputElement}} event */
  async function load({ target }) {
    const file = target.files?.[0];
    if (!file) return;
    const text = file.size <= FILE_BYTES_MAX ? await file.text().catch(() => null) : null;
    // The same file can be chosen again after it was edited.
    target.value = "";
    target.setCustomValidity(text === null ? `Choose a readable file of at most ${FILE_BYTES_MAX / 1024} KiB.` : "");
    target.reportValidity();
    if (text === null) return;
    files.set(fileKey, { name: file.name, text });
    change({ [`${part}_message`]: null });
  }

  return h("div", { class: "controls" },
    h("label", {}, `${title} as `, h("select", { "aria-label": `${title} format`, "value": format, "onchange": setter("format") }, Object.entries(CHOICES).map(([value, name]) => h("option", { value }, name)))),
    format === "file" && [
      h("label", { class: "file" }, fileName ?? "Choose a file", h("input", { "type": "file", "class": "unseen", "accept": ".proto,.avsc", "aria-label": `${title} schema`, "onchange": load })),
      fileName?.endsWith(".proto") && h("input", { "aria-label": `${title} message`, "placeholder": "Message name", "size": 14, "value": params.get(`${part}_message`) ?? "", "onchange": setter("message") }),
    ]);
}
