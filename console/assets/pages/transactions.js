// Transactional ids, and the partitions of one's transaction.

import { NONE, duration, number } from "../format.js";
import { listPage } from "../list.js";
import { none, state, to, toBroker, toTopic, warned } from "../parts.js";
import { nameIn, withQuery } from "../route.js";

export const transactions = listPage(/** @type {List<TransactionRow>} */ ({
  title: "Transactions",
  from: () => "api/transactions",
  filter: "Filter by id or state",
  thing: "transactional id",
  empty: () => "There are no transactional ids yet. A producer with a transactional.id creates one.",
  key: (row) => row.id,
  columns: [
    { name: "id", label: "Transactional id", width: "long", show: (row) => to("transaction", { name: row.id }, row.id) },
    { name: "state", label: "State", show: (row) => state(row.state), width: "middle" },
    { name: "open_ms", label: "Open for", show: (row) => duration(row.open_ms), number: true },
    { name: "partition_count", label: "Partitions", show: (row) => number(row.partition_count), number: true, wide: 1 },
    { name: "producer_id", label: "Producer id", show: (row) => String(row.producer_id), number: true, wide: 2 },
    { name: "coordinator", label: "Coordinator", show: (row) => toBroker(row.coordinator), wide: 2 },
  ],
}));

export const transaction = listPage(/** @type {List<TransactionPartitionRow, TransactionAbout>} */ ({
  within: "transactions",
  subject: nameIn,
  title: "Partitions",
  from: (params) => withQuery("api/transaction", { name: nameIn(params) }),
  filter: "Filter by topic",
  thing: "partition",
  empty: () => "No transaction is open.",
  facts: (about) => [
    ["State", state(about.state)],
    ["Open for", duration(about.open_ms)],
    ["Timeout", duration(about.timeout_ms)],
    ["Producer id", String(about.producer_id)],
    ["Epoch", number(about.producer_epoch)],
    ["Coordinator", toBroker(about.coordinator)],
  ],
  key: (row) => `${row.topic}/${row.partition}`,
  columns: [
    { name: "topic", label: "Topic", width: "long", show: (row) => toTopic(row.topic) },
    { name: "partition", label: "Partition", show: (row) => number(row.partition), number: true },
    { name: "marker", label: "End marker", show: (row) => row.marker ?? NONE, wide: 1 },
    { name: "readers_wait_at", label: "Blocks consumers at", number: true, width: "middle", show: (row) => (row.readers_wait_at === null ? none() : warned(number(row.readers_wait_at), "warn")) },
  ],
}));
