// Partitions being reassigned.

import { bytes, count, number } from "../format.js";
import { listPage } from "../list.js";
import { toTopic, warned } from "../parts.js";
import { brokersTabs } from "./brokers.js";

export const moves = listPage(/** @type {List<MoveRow, MovesAbout>} */ ({
  within: "brokers",
  title: "Reassignments",
  tabs: brokersTabs,
  from: () => "api/moves",
  filter: "Filter by topic or blocker",
  thing: "partition",
  empty: () => "No reassignment is in progress.",
  facts: (about) => [
    about.left_bytes > 0 && ["Left to copy", bytes(about.left_bytes)],
    about.held_up > 0 && ["Blocked", warned(count(about.held_up, "partition"), "warn")],
  ],
  key: (row) => `${row.topic}/${row.partition}`,
  columns: [
    { name: "topic", label: "Topic", width: "long", show: (row) => toTopic(row.topic) },
    { name: "partition", label: "Partition", show: (row) => number(row.partition), number: true },
    { label: "From brokers", show: (row) => row.from.join(", "), wide: 1 },
    { label: "To brokers", show: (row) => row.to.join(", ") },
    { name: "left_bytes", label: "Left to copy", show: (row) => bytes(row.left_bytes), number: true, wide: 2 },
    { name: "obstacles", label: "Waiting for", width: "long", show: (row) => (row.obstacles ? warned(row.obstacles, "warn") : progress(row)) },
    { label: "Repair", show: (row) => row.repair ?? "manual", has: (row) => row.repair !== null, wide: 1 },
  ],
}));

/** How far the new replicas are. @param {MoveRow} move */
function progress({ awaited, size_bytes: all }) {
  const share = (/** @type {number | null} */ has) => (has === null || !all ? "" : `, ${Math.min(99, Math.floor((has / all) * 100))} % copied`);
  return awaited.map(({ broker, copied_bytes: has }) => `Broker ${broker}${share(has)}`).join(", ");
}
