// Brokers, and the replicas and configs of one.

import { cluster } from "../cluster.js";
import { h } from "../dom.js";
import { NONE, bytes, count, number } from "../format.js";
import { listPage } from "../list.js";
import { READ, WRITTEN, moving, none, rateFacts, room, state, toBroker, toTopic, warned } from "../parts.js";
import { withQuery } from "../route.js";
import { configsPage } from "./configs.js";

/** @returns {Tab[]} */
export const brokersTabs = () => [["brokers", "Brokers"], ["moves", "Reassignments"], ["healing", "Healing"], ["clients", "Clients"]];

/** @type {Omit<Frame, "title">} */
const BROKER = {
  within: "brokers",
  subject: (params) => `Broker ${params.get("id")}`,
  tabs: (params) => [["broker", "Replicas", { id: params.get("id") }], ["broker-configs", "Configs", { id: params.get("id") }]],
};

/** @param {BrokerRow} of */
const brokerState = (of) => [
  state(of.state),
  of.cordoned && h("small", { title: "This broker receives no new replicas." }, "cordoned"),
  of.drained && h("small", { class: "warn", title: "This broker leads a partition only if no other in-sync replica can." }, "drained"),
];

/** @param {string | null} name */
function rackHeading(name) {
  const rack = cluster.health?.racks?.racks.find((it) => it.name === name);
  // The rack itself may be what is down.
  const verdict = cluster.health?.state === "healthy" ? "may fail without an outage" : "clients do not depend on it now";
  return [
    h("strong", {}, name === null ? "No rack" : `Rack ${name}`),
    " ",
    rack?.may_fail === true && h("span", { class: "quiet" }, verdict),
    rack?.may_fail === false && h("span", { class: "warn", title: rack.reason }, "an outage if it fails"),
  ];
}

export const brokers = listPage(/** @type {List<BrokerRow>} */ ({
  title: "Brokers",
  tabs: brokersTabs,
  from: () => "api/brokers",
  filter: "Filter brokers",
  thing: "broker",
  empty: () => "No broker is registered.",
  key: (row) => row.id,
  groups: { of: (row) => row.rack, heading: rackHeading },
  columns: [
    { name: "id", label: "Broker", width: "long", show: (row) => [toBroker(row.id), h("small", { class: "wide2" }, row.rack ?? row.address)] },
    { name: "state", label: "State", show: brokerState },
    WRITTEN,
    { ...READ, wide: 2 },
    { name: "free_bytes", label: "Fullest disk", width: "room", wide: 1, show: (row) => (row.disk ? room(row.disk) : none()) },
    { name: "leaders", label: "Leaders", show: (row) => number(row.leaders), number: true, width: "short", wide: 2 },
    { name: "replicas", label: "Replicas", show: (row) => number(row.replicas), number: true, width: "short", wide: 2 },
    { name: "not_in_sync", label: "Out of sync", show: (row) => (row.not_in_sync ? warned(number(row.not_in_sync), "warn") : moving(row.arriving)), number: true },
  ],
}));

/** @param {Directory} of */
const directory = (of) => h("li", { key: of.path }, h("code", {}, of.path), room(of), h("span", { class: "quiet" }, `of ${bytes(of.disk_bytes)}; logs take ${bytes(of.log_bytes)}`));

/** @type {(of: RemoteRequests) => Fact} */
const remoteRequests = (of) => [
  `Remote store: ${of.kind}`,
  [count(of.requests, "request"), of.bytes > 0 && bytes(of.bytes), of.errors > 0 && `${number(of.errors)} failed`].filter(Boolean).join(", "),
];

export const broker = listPage(/** @type {List<ReplicaRow, BrokerAbout>} */ ({
  ...BROKER,
  title: "Replicas",
  from: (params) => withQuery("api/broker", { id: params.get("id") }),
  filter: "Filter by topic",
  thing: "replica",
  empty: () => "This broker has no replicas.",
  facts: (about) => [
    ["State", state(about.state)],
    about.cordoned && ["New replicas", "none: it is cordoned"],
    about.drained && ["New leaderships", warned("none: it is drained", "warn")],
    ...rateFacts(about),
    ["Leaders", count(about.leaders, "partition")],
    ["Rack", about.rack ?? NONE],
    ...about.endpoints.map(({ name, address }) => /** @type {Fact} */ ([name, address])),
    ...about.remote_requests.map(remoteRequests),
  ],
  more: (about) => about.directories && h("ul", { class: "disks" }, about.directories.map(directory)),
  key: (row) => `${row.topic}/${row.partition}`,
  columns: [
    { name: "topic", label: "Topic", width: "long", show: (row) => toTopic(row.topic) },
    { name: "partition", label: "Partition", show: (row) => number(row.partition), number: true },
    { name: "role", label: "Role", show: (row) => row.role },
    { name: "not_in_sync", label: "In sync", show: (row) => (row.arriving ? "copying" : row.not_in_sync ? warned("no", "warn") : "yes"), number: true },
    { name: "size_bytes", label: "Size", show: (row) => bytes(row.size_bytes), number: true, wide: 1 },
  ],
}));

export const brokerConfigs = configsPage(BROKER, (params) => ({ broker: Number(params.get("id")) }));
