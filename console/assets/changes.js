// The forms of the changes, and the requests that they make.

import { Refusal } from "./api.js";
import { hexOf } from "./content.js";
import { ZONE } from "./format.js";
import { headerList } from "./record-export.js";
import { ENCODINGS } from "./record-formats.js";
import { link } from "./route.js";

/** As hex, this fits into the 2 MiB of a request. */
const SENT_BYTES_MAX = 1_000_000;

/** @param {string | undefined} text */
const numberOrNull = (text) => (text ? Number(text) : null);

/** Lines of `NAME=VALUE`. @param {string | undefined} text */
const pairs = (text = "") => text.split("\n").filter((line) => line.trim()).map((line) => {
  const at = line.indexOf("=");
  if (at < 1) throw new Error(`“${line}” is not of the form NAME=VALUE.`);
  return [line.slice(0, at).trim(), line.slice(at + 1)];
});

/** @returns {ChangeForm} */
export const createTopic = () => ({
  kind: "create-topic",
  title: "Create a topic",
  action: "Create",
  fields: () => [
    { name: "name", label: "Name", required: true, hint: "Letters, digits, '.', '_' and '-'" },
    { name: "partitions", label: "Partitions", type: "number", min: 1, placeholder: "the cluster's default" },
    { name: "replicas", label: "Replicas", type: "number", min: 1, placeholder: "the cluster's default" },
    { name: "configs", label: "Configs", type: "textarea", placeholder: "retention.ms=7d", hint: "One per line" },
  ],
  request: ({ name, partitions, replicas, configs }) => ({
    name: name.trim(),
    partitions: numberOrNull(partitions),
    replication_factor: numberOrNull(replicas),
    configs: Object.fromEntries(pairs(configs).map(([config, value]) => [config, value.trim()])),
  }),
  next: ({ name }) => link("topic", { name: name.trim() }),
});

/** @type {(name: string) => ChangeForm} */
export const deleteTopic = (name) => ({
  kind: "delete-topic",
  title: `Delete topic ${name}`,
  action: "Delete",
  isDangerous: true,
  fields: () => [],
  request: () => ({ name }),
  next: () => link("deleted"),
});

/** @type {(topic: DeletedRow) => ChangeForm} */
export const restoreTopic = ({ name, topic_id: id, is_name_taken: isTaken }) => ({
  kind: "restore-topic",
  title: `Restore topic ${name}`,
  action: "Restore",
  values: { as: isTaken ? `${name}-restored` : name },
  fields: () => [{ name: "as", label: "Name", required: true, hint: isTaken ? "Another topic has its old name now." : undefined }],
  request: ({ as }) => ({ name, topic_id: id, new_name: as.trim() }),
  next: ({ as }) => link("topic", { name: as.trim() }),
});

/** @type {(owner: ConfigOwner, config: ConfigRow) => ChangeForm} */
export const editConfig = (owner, config) => ({
  kind: "config",
  title: config.name,
  action: "Change",
  values: { value: config.value ?? "" },
  fields: ({ clear }) => [
    !clear && { name: "value", label: "Value", hint: `${config.documentation.replaceAll("`", "")}${/\.(ms|bytes)$/.test(config.name) ? " Takes units, as in 7d or 512MiB." : ""}` },
    config.own && { name: "clear", label: "Reset to default", type: "checkbox" },
  ],
  request: ({ value, clear }) => ({ owner, name: config.name, value: clear ? null : value.trim() }),
});

/** @type {(group: string) => ChangeForm} */
export const resetOffsets = (group) => ({
  kind: "offsets",
  title: `Reset the offsets of ${group}`,
  action: "Reset",
  isDangerous: true,
  fileName: `${group.replace(/[^\w-]+/g, "_").slice(0, 100)}-offsets.csv`,
  values: { to: "earliest" },
  fields: ({ to }) => [
    { name: "topic", label: "Topic", placeholder: "all topics with committed offsets", hint: "Stop the group's members first." },
    { name: "to", label: "To", options: { earliest: "Earliest offset", latest: "Latest offset", time: "A time", offset: "An offset", shift: "Shift by a number of records" } },
    to === "time" && { name: "time", label: `Time (${ZONE})`, type: "datetime-local", required: true },
    to === "offset" && { name: "offset", label: "Offset", type: "number", min: 0, required: true },
    to === "shift" && { name: "shift", label: "Records", type: "number", required: true, hint: "A negative number moves each partition's offset backward." },
  ],
  request({ topic, to, ...values }) {
    const value = to === "time" ? new Date(values.time).getTime() : Number(values[to]);
    return { group, topic: topic?.trim() || null, to: to === "earliest" || to === "latest" ? to : { [to]: value } };
  },
});

/** One dead letter, or else those that the form selects. @type {(group: string, id: string | null, discard: boolean) => ChangeForm} */
export const handleDeadLetters = (group, id, discard) => ({
  kind: "dead-letters",
  title: `${discard ? "Discard" : "Redrive"} ${id ? `dead letter ${id}` : "dead letters"} of ${group}`,
  action: discard ? "Discard" : "Redrive",
  isDangerous: discard,
  fields: () => [
    !id && { name: "key", label: "Key", placeholder: "any" },
    !id && { name: "reason", label: "Reason contains", placeholder: "anything" },
    !id && { name: "since", label: `Dead-lettered since (${ZONE})`, type: "datetime-local" },
    !id && { name: "until", label: "Dead-lettered before", type: "datetime-local" },
    !discard && { name: "to", label: "To topic", placeholder: "the original topic, for this group only" },
    !id && { name: "rate", label: "Records per second", type: "number", min: 1, placeholder: "unlimited" },
  ],
  request: ({ key, reason, since, until, to, rate }) => ({
    group, id, discard,
    key: key || null,
    reason: reason || null,
    since_ms: since ? new Date(since).getTime() : null,
    until_ms: until ? new Date(until).getTime() : null,
    to: to?.trim() || null,
    rate: numberOrNull(rate),
  }),
  next: () => link("dead-letters", { name: group }),
});

/** A text and a format that give the stored bytes again. What a schema has decoded is repeated as hex. @param {PartContent | null} [part] */
function editable(part) {
  if (!part) return { text: "", format: "string" };
  if (part.stored_bytes > SENT_BYTES_MAX) throw new Refusal(413, "This record is too large to send from the console: use vltava produce.");
  if (part.base64 !== undefined) return { text: hexOf(part.stored_base64 ?? part.base64), format: "hex" };
  if (part.stored_base64 === undefined) return { text: part.text, format: "string" };
  const isReversible = ["int", "long", "double", "uuid"].includes(part.format) && !part.error;
  return isReversible ? { text: part.text, format: part.format } : { text: hexOf(part.stored_base64), format: "hex" };
}

/** @type {(part: string, title: string) => Field[]} */
const schemaFields = (part, title) => [
  { name: `${part}Subject`, label: `${title} subject`, placeholder: "the topic's subject", width: "major" },
  { name: `${part}Version`, label: `${title} version`, type: "number", min: 1, placeholder: "latest", width: "minor" },
  { name: `${part}Message`, label: `${title} message`, placeholder: "the first", hint: "Only for Protobuf" },
];

/** @type {(part: string, values: Values) => object} */
const schemaSelection = (part, values) =>
  ({ subject: values[`${part}Subject`] || null, version: numberOrNull(values[`${part}Version`]), message: values[`${part}Message`]?.trim() || null });

/** With `original`, the form begins with that record's content. @type {(topic: string, original?: RecordRow) => ChangeForm} */
export function sendRecord(topic, original) {
  const firstKey = editable(original?.key);
  const firstValue = editable(original?.value);
  const oldHeaders = original ? headerList(original) : [];
  return {
    kind: "record",
    title: `Send a record to ${topic}`,
    action: "Send",
    values: { key: firstKey.text, keyFormat: firstKey.format, value: firstValue.text, valueFormat: firstValue.format, tombstone: original?.value === null ? "on" : "", keepsHeaders: "on" },
    fields: ({ tombstone, keyFormat, valueFormat }) => [
      { name: "key", label: "Key", placeholder: "none", width: "major" },
      { name: "keyFormat", label: "Key format", options: ENCODINGS, width: "minor" },
      ...(keyFormat === "registry" ? schemaFields("key", "Key") : []),
      !tombstone && { name: "value", label: "Value", type: "textarea", width: "major" },
      !tombstone && { name: "valueFormat", label: "Value format", options: ENCODINGS, width: "minor" },
      ...(valueFormat === "registry" && !tombstone ? schemaFields("value", "Value") : []),
      { name: "tombstone", label: "Null, a tombstone", type: "checkbox" },
      oldHeaders.length > 0 && { name: "keepsHeaders", label: "Keep the original headers", type: "checkbox" },
      { name: "headers", label: "Headers", type: "textarea", placeholder: "trace=42", hint: "One per line" },
      { name: "partition", label: "Partition", type: "number", min: 0, placeholder: "chosen by key" },
    ],
    request: ({ key, keyFormat, value, valueFormat, tombstone, keepsHeaders, headers, partition, ...others }) => ({
      topic,
      partition: numberOrNull(partition),
      key_format: keyFormat,
      value_format: valueFormat,
      key_schema: schemaSelection("key", others),
      value_schema: schemaSelection("value", others),
      record: {
        key: key || (original?.key?.stored_bytes === 0 ? "" : null),
        value: tombstone ? null : value,
        headers: [...(keepsHeaders ? oldHeaders : []), ...pairs(headers).map(([name, text]) => ({ key: name, value: text }))],
      },
    }),
  };
}

/** @type {(broker: number) => ChangeForm} */
export const approveRepair = (broker) => ({
  kind: "approve-repair",
  title: `Rebuild the replicas of broker ${broker}`,
  action: "Approve",
  fields: () => [],
  request: () => ({ broker }),
});
