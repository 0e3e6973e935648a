// Consumer groups with their lag, and the partitions and members of one.

import { resetOffsets } from "../changes.js";
import { changeButton } from "../dialog.js";
import { h } from "../dom.js";
import { NONE, count, duration, number } from "../format.js";
import { listPage } from "../list.js";
import { none, state, to, toBroker, toTopic, warned } from "../parts.js";
import { nameIn, withQuery } from "../route.js";
import { TOPIC } from "./topics.js";

/** @type {Omit<Frame, "title"> & {facts(about: GroupAbout): (Fact | false)[]}} */
const GROUP = {
  within: "groups",
  subject: nameIn,
  tabs: (params) => [["group", "Partitions", { name: nameIn(params) }], ["members", "Members", { name: nameIn(params) }]],
  actions: (params) => changeButton("Reset offsets", () => resetOffsets(nameIn(params))),
  facts: (about) => [
    ["State", state(about.state)],
    ["Lag", `${count(about.lag, "record")}, ${about.lag_ms === null ? "time unknown" : duration(about.lag_ms)}`],
    Boolean(about.lag_reason ?? about.trend) && ["Reason", heldUpBy(about)],
    ...queueFacts(about),
    about.type === "share" && ["Failed records", to("dead-letters", { name: about.group }, "Dead letters")],
    ["Members", number(about.members)],
    ["Assignor", about.protocol || NONE],
    ["Type", about.type],
    ["Coordinator", toBroker(about.coordinator)],
  ],
};

/** @type {(about: GroupAbout) => (Fact | false)[]} */
const queueFacts = ({ lag, queue }) => (queue ? [
  ["Waiting", `${number(lag === null ? null : Math.max(0, lag - queue.in_progress - queue.given_up))}${queue.delayed ? `, ${number(queue.delayed)} between attempts` : ""}`],
  ["In progress", number(queue.in_progress)],
  ["Attempts", number(queue.attempts)],
  ["Rejections", number(queue.rejections)],
  queue.expiries > 0 && ["Expired", number(queue.expiries)],
  queue.blocked !== null && ["Waiting for", warned(queue.blocked, "warn")],
] : []);

/** What holds a group up, and where its lag goes. @param {Pick<Lag, "lag_reason" | "trend">} row */
export const heldUpBy = ({ lag_reason: reason, trend }) => (reason ? [warned(reason, "warn"), trend && h("small", {}, trend)] : trend || none());

/** @type {Column<Lag>[]} */
const LAG = [
  { name: "lag", label: "Lag", show: (row) => number(row.lag), number: true },
  { name: "lag_ms", label: "Time lag", show: (row) => (row.lag && row.lag_ms === null ? "unknown" : duration(row.lag_ms)), number: true, wide: 1 },
  { name: "lag_reason", label: "Reason", show: heldUpBy, width: "why" },
];

/** @type {Pick<List<GroupRow>, "filter" | "thing" | "key" | "columns">} */
const GROUPS = {
  filter: "Filter groups",
  thing: "group",
  key: (row) => row.group,
  columns: [
    { name: "group", label: "Group", show: (row) => to("group", { name: row.group }, row.group), width: "long" },
    { name: "state", label: "State", show: (row) => state(row.state), width: "middle", wide: 1 },
    { name: "members", label: "Members", show: (row) => number(row.members), number: true, wide: 2 },
    ...LAG,
  ],
};

export const groups = listPage({ ...GROUPS, title: "Groups", from: () => "api/groups", empty: () => "There are no consumer groups yet. A consumer with a group.id creates one." });

export const readers = listPage({ ...TOPIC, ...GROUPS, title: "Groups", from: (params) => withQuery("api/groups", { topic: nameIn(params) }), empty: () => "No group reads this topic." });

export const group = listPage(/** @type {List<GroupPartitionRow, GroupAbout>} */ ({
  ...GROUP,
  title: "Partitions",
  from: (params) => withQuery("api/group", { name: nameIn(params) }),
  filter: "Filter by topic or member",
  thing: "partition",
  empty: () => "This group has no committed offsets or assigned partitions.",
  key: (row) => `${row.topic}/${row.partition}`,
  columns: [
    { name: "topic", label: "Topic", width: "long", show: (row) => toTopic(row.topic) },
    { name: "partition", label: "Partition", show: (row) => number(row.partition), number: true },
    { name: "committed_offset", label: "Committed", show: (row) => number(row.committed_offset), number: true, wide: 1 },
    { name: "log_end_offset", label: "Next offset", show: (row) => number(row.log_end_offset), number: true, wide: 2 },
    ...LAG,
    { name: "member", label: "Member", show: (row) => row.member ?? NONE, wide: 2, width: "long" },
  ],
}));

export const members = listPage(/** @type {List<MemberRow, GroupAbout>} */ ({
  ...GROUP,
  title: "Members",
  from: (params) => withQuery("api/members", { name: nameIn(params) }),
  filter: "Filter members",
  thing: "member",
  empty: () => "This group has no active members.",
  key: (row) => row.member,
  columns: [
    { name: "client", label: "Client", show: (row) => row.client, width: "long" },
    { name: "host", label: "Host", show: (row) => row.host, wide: 1, width: "middle" },
    { name: "member", label: "Member", show: (row) => row.member, width: "long", wide: 2 },
    { name: "instance", label: "Instance", show: (row) => row.instance ?? NONE, wide: 2 },
    { name: "partition_count", label: "Partitions", number: true, show: (row, params) => to("group", { name: nameIn(params), filter: row.member }, number(row.partition_count)) },
  ],
}));
