//! The memory pools of a broker that `queued.max.request.bytes` sizes. The pools themselves, their metrics, the check at
//! the start and the table in the manual all derive from this one.

/// The requests of one pool never wait for those of another.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MemoryPool {
    /// The label `pool` of its metrics.
    pub name: &'static str,
    /// Its size, in twelfths of `queued.max.request.bytes`.
    twelfths: u64,
    contents: &'static str,
}

const fn pool(name: &'static str, twelfths: u64, contents: &'static str) -> MemoryPool {
    MemoryPool { name, twelfths, contents }
}

pub const KAFKA_RECORDS: MemoryPool = pool("kafka-records", 6, "Produce requests of Kafka clients");
pub const KAFKA_RESULTS: MemoryPool = pool("kafka-results", 1, "Their results, if they have many partitions");
pub const KAFKA_FETCHES: MemoryPool =
    pool("kafka-fetches", 12, "Kafka's fetch requests, also while they wait for records");
pub const KAFKA_REQUESTS: MemoryPool = pool("kafka-requests", 3, "Kafka's other requests");
pub const GRPC_RECORDS: MemoryPool = pool("grpc-records", 6, "gRPC's `Produce` and `Append` requests");
pub const GRPC_WINDOWS: MemoryPool = pool("grpc-windows", 6, "The receive windows of gRPC streams");
pub const RESPONSES: MemoryPool = pool("responses", 12, "Unsent responses with records, in both protocols");
pub const UNREAD_RESPONSES: MemoryPool =
    pool("unread-responses", 12, "Those that their gRPC clients do not read");
pub const RELAY_RECORDS: MemoryPool = pool("relay-records", 4, "The requests of `PubSub` publishers");
pub const RELAY_PREFETCH: MemoryPool =
    pool("relay-prefetch", 4, "Records that are read ahead for subscribers and share groups");
pub const RELAY_RESPONSES: MemoryPool =
    pool("relay-responses", 4, "Unsent responses of `PubSub` and `Queue`");
pub const RELAY_UNREAD: MemoryPool =
    pool("relay-unread", 4, "The records of subscribers and workers that have stalled");

pub const ALL: [MemoryPool; 12] = [
    KAFKA_RECORDS,
    KAFKA_RESULTS,
    KAFKA_FETCHES,
    KAFKA_REQUESTS,
    GRPC_RECORDS,
    GRPC_WINDOWS,
    RESPONSES,
    UNREAD_RESPONSES,
    RELAY_RECORDS,
    RELAY_PREFETCH,
    RELAY_RESPONSES,
    RELAY_UNREAD,
];

impl MemoryPool {
    pub fn bytes(&self, queued_max_bytes: usize) -> usize {
        usize::try_from(queued_max_bytes as u128 * u128::from(self.twelfths) / 12).unwrap_or(usize::MAX)
    }
}

pub fn total_bytes(queued_max_bytes: usize) -> usize {
    ALL.iter().fold(0, |sum, pool| sum.saturating_add(pool.bytes(queued_max_bytes)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_has_the_table() {
        let default_bytes = 512 << 20;
        let row = |pool: &MemoryPool| {
            format!("| `{}` | {} | {} MiB |\n", pool.name, pool.contents, pool.bytes(default_bytes) >> 20)
        };
        let rows: String = ALL.iter().map(row).collect();
        let table = format!("{rows}| Total | | {} MiB |\n", total_bytes(default_bytes) >> 20);
        let manual = include_str!("../../../../docs/operating/overload.md");
        assert!(manual.contains(&table), "docs/operating/overload.md must have these rows:\n{table}");
    }
}
