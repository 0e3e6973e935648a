// The dead letters of a share group, and one of them with its record.

import { handleDeadLetters } from "../changes.js";
import { changeButton } from "../dialog.js";
import { h } from "../dom.js";
import { NONE, inBothZones, local, number, sentence } from "../format.js";
import { listPage } from "../list.js";
import { facts, to, toTopic, warned } from "../parts.js";
import { recordParts } from "../record-table.js";
import { nameIn, withQuery } from "../route.js";

/** @type {Omit<Frame, "title">} */
const FRAME = {
  within: "groups",
  subject: nameIn,
  actions: (params) => [false, true].map((discard) =>
    changeButton(discard ? "Discard" : "Redrive", () => handleDeadLetters(nameIn(params), params.get("id"), discard))),
};

/** @param {number} ms */
const time = (ms) => h("time", { title: inBothZones(ms) }, local(ms).slice(0, 19));

export const deadLetters = listPage(/** @type {List<DeadLetterRow, {dead_letter_topic: string | null}>} */ ({
  ...FRAME,
  title: "Dead letters",
  tabs: (params) => [["group", "Partitions", { name: nameIn(params) }], ["members", "Members", { name: nameIn(params) }], ["dead-letters", "Dead letters", { name: nameIn(params) }]],
  from: (params) => withQuery("api/dead-letters", { name: nameIn(params) }),
  filter: "Filter by key, reason or topic",
  thing: "dead letter",
  empty: () => "There are no dead letters, or all were redriven or discarded.",
  facts: ({ dead_letter_topic: topic }) => [["Dead-letter topic", topic ? toTopic(topic) : warned("None: failed records are skipped", "warn")]],
  key: (row) => row.id,
  columns: [
    { name: "id", label: "Id", show: (row, params) => to("dead-letter", { name: nameIn(params), id: row.id }, row.id) },
    { name: "timestamp_ms", label: "Dead-lettered", show: (row) => time(row.timestamp_ms), width: "middle", wide: 1 },
    { name: "topic", label: "Topic", show: (row) => toTopic(row.topic), width: "middle", wide: 2 },
    { name: "key", label: "Key", show: (row) => row.key ?? NONE, width: "long" },
    { name: "attempts", label: "Attempts", show: (row) => number(row.attempts), number: true, wide: 2 },
    { name: "reason", label: "Reason", show: (row) => row.reason, width: "long" },
  ],
}));

/** @type {DataPage<DeadLetterData>} */
export const deadLetter = {
  ...FRAME,
  title: "Dead letter",
  from: (params) => withQuery("api/dead-letter", { name: nameIn(params), id: params.get("id") }),
  view: (data, { params }) => data && [
    facts([
      ["Id", to("dead-letters", { name: nameIn(params) }, data.id)],
      ["Dead-lettered", time(data.timestamp_ms)],
      ["Reason", data.reason],
      ["Attempts", number(data.attempts)],
      ["Record", [toTopic(data.topic), `, partition ${data.partition}, offset ${number(data.offset)}`]],
    ]),
    data.record ? recordParts(data.record) : h("p", { class: "warn" }, sentence(data.record_error ?? "")),
  ],
};
