// The topics and groups that mirrors copy from other clusters.

import { h } from "../dom.js";
import { duration, number, sentence } from "../format.js";
import { listPage } from "../list.js";
import { code, none, state, to, toTopic, warned } from "../parts.js";
import { topicsTabs } from "./topics.js";

/** These texts come partly from the source, so they get no button that copies a command. @param {MirrorsAbout} about */
const findings = ({ problems, warnings }) => [
  ...problems.map((text) => h("p", { class: "bad" }, code(sentence(text)))),
  ...warnings.map((text) => h("p", { class: "warn" }, code(sentence(text)))),
];

/** @type {(row: MirroredTopicRow, value: number | null, format: (value: number) => string) => Child} */
function measured(row, value, format) {
  if (row.state === "promoted") return none();
  return value === null ? warned("unknown", "warn") : format(value);
}

/** @param {{reason: string}} row */
const note = ({ reason }) => (reason ? h("span", { title: reason }, reason) : none());

export const mirroredTopics = listPage(/** @type {List<MirroredTopicRow, MirrorsAbout>} */ ({
  within: "topics",
  title: "Mirrored topics",
  tabs: topicsTabs,
  from: () => "api/mirrored-topics",
  filter: "Filter by topic, mirror or state",
  thing: "topic",
  empty: () => code("No topic is mirrored. `vltava mirror create` copies topics from Kafka or from another Vltava cluster."),
  more: findings,
  key: (row) => row.name,
  columns: [
    { name: "name", label: "Topic", width: "long", show: (row) => toTopic(row.name) },
    { name: "mirror", label: "Mirror", show: (row) => row.mirror, wide: 1 },
    { name: "state", label: "State", show: (row) => state(row.state) },
    { name: "lag", label: "Lag", show: (row) => measured(row, row.lag, number), number: true },
    { name: "lag_ms", label: "Behind", show: (row) => measured(row, row.lag_ms, duration), number: true, wide: 1 },
    { name: "last_contact_ms", label: "Last contact", show: (row) => measured(row, row.last_contact_ms, (ms) => `${duration(ms)} ago`), number: true, wide: 2 },
    { label: "Note", width: "long", show: note, wide: 2 },
  ],
}));

export const mirroredGroups = listPage(/** @type {List<MirroredGroupRow, MirrorsAbout>} */ ({
  within: "topics",
  title: "Mirrored groups",
  tabs: topicsTabs,
  from: () => "api/mirrored-groups",
  filter: "Filter by group, mirror or state",
  thing: "group",
  empty: () => "No group's offsets are being mirrored.",
  more: findings,
  key: (row) => `${row.mirror}/${row.name}`,
  columns: [
    { name: "name", label: "Group", width: "long", show: (row) => to("group", { name: row.name }, row.name) },
    { name: "mirror", label: "Mirror", show: (row) => row.mirror, wide: 1 },
    { name: "state", label: "State", show: (row) => (row.can_move ? warned("ready to move", "good") : row.state) },
    { label: "Note", width: "long", show: note, wide: 1 },
  ],
}));
