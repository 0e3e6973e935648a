// Every page, each with a text that shows that its data are there.
"use strict";

/** The names are those of a topic, a group and a transactional id that exist. */
const allPages = ({ topic, group, transaction }) => [
  ["overview", {}, "Busiest topics"],
  ["topics", {}, /^[\d,]+ topics?$/],
  ["deleted", {}, /^\d+ topics?$/],
  ["topic", { name: topic }, /^\d+ partitions?$/],
  ["records", { name: topic }, /^\d+ records?$/],
  ["search", { name: topic, since: 1 }, /^\d+ hits? in /],
  ["readers", { name: topic }, /^\d+ groups?$/],
  ["configs", { name: topic }, "retention.ms"],
  ["groups", {}, /^\d+ groups?$/],
  ["group", { name: group }, /^\d+ partitions?$/],
  ["members", { name: group }, /^\d+ members?$/],
  ["schemas", {}, "schema registry is off"],
  ["brokers", {}, /^\d+ brokers?$/],
  ["broker", { id: 1 }, /^[\d,]+ replicas?$/],
  ["broker-configs", { id: 1 }, "node.id"],
  ["mirrored-topics", {}, /^\d+ topics?$/],
  ["mirrored-groups", {}, /^\d+ groups?$/],
  ["moves", {}, /^\d+ partitions?$/],
  ["healing", {}, /^Mode$/],
  ["controllers", {}, /^\d+ controllers?$/],
  ["transactions", {}, /^\d+ transactional ids?$/],
  ...(transaction ? [["transaction", { name: transaction }, "Timeout"]] : []),
];

module.exports = { allPages };
