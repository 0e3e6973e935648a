// Topics, deleted ones, and the partitions and configs of one.

import { createTopic, deleteTopic, restoreTopic, sendRecord } from "../changes.js";
import { mayChange } from "../cluster.js";
import { changeButton } from "../dialog.js";
import { h } from "../dom.js";
import { ZONE, bytes, count, duration, inBothZones, local, number } from "../format.js";
import { listPage } from "../list.js";
import { READ, WRITTEN, command, moving, none, rateFacts, to, toBroker, toTopic, warned } from "../parts.js";
import { displayParams } from "../record-formats.js";
import { link, nameIn, withQuery } from "../route.js";
import { configValue, configsPage } from "./configs.js";

/** What the pages of one topic share. @type {Omit<Frame, "title">} */
export const TOPIC = {
  within: "topics",
  subject: nameIn,
  tabs(params) {
    const named = { name: nameIn(params) };
    const shown = { ...named, ...displayParams(params) };
    return [["topic", "Partitions", named], ["records", "Records", shown], ["search", "Search", shown], ["readers", "Groups", named], ["configs", "Configs", named]];
  },
  actions: (params) => [
    changeButton("Send a record", () => sendRecord(nameIn(params))),
    changeButton("Delete topic", () => deleteTopic(nameIn(params)), { class: "bad" }),
  ],
};

/** @returns {Tab[]} */
export const topicsTabs = () => [["topics", "In use"], ["deleted", "Deleted"], ["mirrored-topics", "Mirrored"], ["mirrored-groups", "Mirrored groups"]];

/** @param {number | null} at */
const moment = (at) => (at === null ? none() : h("time", { title: inBothZones(at) }, local(at).slice(0, 19)));

/** @type {(schedule: Schedule | null) => (Fact | false)[]} */
const scheduleFacts = (schedule) => (schedule ? [
  ["Waiting", `${schedule.is_complete ? "" : "at least "}${number(schedule.waiting)}`],
  [`Next due (${ZONE})`, moment(schedule.next_due_ms)],
  [`Last due (${ZONE})`, moment(schedule.last_due_ms)],
  schedule.refused > 0 && ["Refused by the target", warned(number(schedule.refused), "warn")],
  schedule.hold !== null && ["Held back", warned(schedule.hold, "warn")],
] : []);

/** @type {(remote: RemoteTotals | null) => Fact[]} */
const remoteFacts = (remote) => (remote ? [
  ["In the remote store", `${bytes(remote.bytes)} in ${count(remote.segments, "segment")}`],
  ["Pending upload", remote.unsaved_bytes ? `${bytes(remote.unsaved_bytes)}, for ${duration(remote.unsaved_age_ms)}` : "nothing"],
] : []);

/** Brokers never require more replicas than a topic has. @param {TopicAbout} about */
const minInSync = ({ min_insync_replicas: configured, replication_factor: replicas }) =>
  (configured !== null && configured > replicas ? [number(replicas), h("span", { class: "quiet" }, ` (${configured} with more replicas)`)] : number(configured));

/** @param {PartitionRow} row */
const isTiered = (row) => row.local_log_start_offset !== null;

export const topics = listPage(/** @type {List<TopicRow>} */ ({
  title: "Topics",
  tabs: topicsTabs,
  actions: () => changeButton("Create a topic", createTopic),
  from: () => "api/topics",
  filter: "Filter topics",
  thing: "topic",
  empty: () => ["There are no topics yet. To create one: ", command("vltava topics create orders")],
  key: (row) => row.name,
  columns: [
    { name: "name", label: "Topic", width: "long", show: (row) => [toTopic(row.name), row.internal && h("small", {}, "internal")] },
    WRITTEN,
    READ,
    { name: "partition_count", label: "Partitions", show: (row) => number(row.partition_count), number: true, wide: 1 },
    { name: "replication_factor", label: "Replicas", show: (row) => number(row.replication_factor), number: true, wide: 2 },
    { name: "size_bytes", label: "Size", show: (row) => bytes(row.size_bytes), number: true, wide: 1 },
    {
      name: "not_in_sync", label: "Out of sync", number: true,
      show: (row) => (row.not_in_sync ? warned(`${number(row.not_in_sync)} of ${number(row.partition_count)}`, row.leaderless ? "bad" : "warn") : moving(row.arriving)),
    },
  ],
}));

export const deleted = listPage(/** @type {List<DeletedRow>} */ ({
  within: "topics",
  title: "Deleted topics",
  tabs: topicsTabs,
  from: () => "api/deleted-topics",
  filter: "Filter deleted topics",
  thing: "topic",
  empty: () => "There are no restorable topics.",
  key: (row) => row.topic_id,
  columns: [
    { name: "name", label: "Topic", width: "long", show: (row) => [row.name, row.is_name_taken && h("small", {}, "name taken")] },
    { name: "partition_count", label: "Partitions", show: (row) => number(row.partition_count), number: true, wide: 1 },
    {
      name: "deleted_at_ms", label: `Deleted (${ZONE})`, width: "room", number: true, wide: 1,
      show: (row) => moment(row.deleted_at_ms),
    },
    { name: "time_left_ms", label: "Purged in", show: (row) => duration(row.time_left_ms), number: true },
    { label: "", number: true, show: (row) => mayChange() && changeButton("Restore", () => restoreTopic(row), { class: "small", "aria-label": `Restore ${row.name}` }) },
  ],
}));

export const topic = listPage(/** @type {List<PartitionRow, TopicAbout>} */ ({
  ...TOPIC,
  title: "Partitions",
  from: (params) => withQuery("api/topic", { name: nameIn(params) }),
  thing: "partition",
  empty: () => "This topic has no partitions.",
  facts: (about) => [
    ...rateFacts(about),
    ...scheduleFacts(about.schedule),
    ["Records", number(about.records)],
    ["Size", bytes(about.size_bytes)],
    ...remoteFacts(about.remote),
    ["Replicas", number(about.replication_factor)],
    ["Minimum in-sync replicas", minInSync(about)],
    (about.min_insync_racks ?? 1) > 1 && ["Minimum in-sync racks", number(about.min_insync_racks)],
    ...Object.entries(about.configs).map(([name, value]) => /** @type {Fact} */ ([name, configValue(name, value)])),
  ],
  key: (row) => row.partition,
  columns: [
    { name: "partition", label: "Partition", show: (row) => number(row.partition), number: true },
    { name: "leader", label: "Leader", show: (row) => (row.leader === null ? warned("none") : toBroker(row.leader)) },
    { label: "Replicas", show: (row) => row.replicas.join(", "), wide: 1 },
    { name: "not_in_sync", label: "Out of sync", number: true, show: behind },
    { name: "log_start_offset", label: "First offset", show: (row) => number(row.log_start_offset), number: true, wide: 2 },
    { label: "Remote below", has: isTiered, show: (row) => number(row.remote_end_offset), number: true, wide: 2 },
    { label: "Local from", has: isTiered, show: (row) => number(row.local_log_start_offset), number: true, wide: 2 },
    { name: "high_watermark", label: "Next offset", show: (row) => number(row.high_watermark), number: true, wide: 2 },
    { name: "records", label: "Records", show: (row, params) => to("records", { name: nameIn(params), partition: row.partition }, number(row.records)), number: true },
    { name: "size_bytes", label: "Size", show: (row) => bytes(row.size_bytes), number: true, wide: 1 },
  ],
}));

export const topicConfigs = configsPage(TOPIC, (params) => ({ topic: nameIn(params) }));

/** @param {PartitionRow} row */
function behind({ damaged, behind: brokers, arriving }) {
  if (damaged.length) return h("span", { class: "bad", title: damaged.map(({ broker, what }) => `Broker ${broker}: ${what}`).join("\n") }, `${brokers.join(", ")}, damaged`);
  if (brokers.length) return warned(`Broker ${brokers.join(", ")}`, "warn");
  return arriving.length ? h("a", { class: "quiet", href: link("moves") }, `${arriving.join(", ")} copying`) : none();
}
