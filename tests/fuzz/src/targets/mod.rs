//! The targets, a file for each kind of bytes.

mod batch;
mod checkpoint;
#[cfg(feature = "cluster")]
mod config;
#[cfg(feature = "cluster")]
mod groups;
mod history;
mod journal;
mod kafka;
mod log;
mod logins;
#[cfg(feature = "cluster")]
mod messages;
#[cfg(feature = "cluster")]
mod metadata;
#[cfg(feature = "cluster")]
mod raft;
#[cfg(feature = "cluster")]
mod registry;
#[cfg(feature = "cluster")]
mod schedules;
#[cfg(feature = "cluster")]
mod schemas;
#[cfg(feature = "cluster")]
mod telemetry;
#[cfg(feature = "cluster")]
mod transactions;
#[cfg(feature = "cluster")]
mod wal;

pub struct Target {
    /// Also the name of its corpus.
    pub name: &'static str,
    /// Takes any bytes; panics when an invariant is broken.
    pub run: fn(&[u8]),
    /// Valid inputs to start from.
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// Bytes that the target reads besides its input.
    pub fixture_bytes: usize,
    /// Bytes that a single allocation may have for each byte of the input.
    pub growth: usize,
}

/// The growth factor of a buffer that doubles as it fills.
const BUFFER_GROWTH: usize = 2;
/// The growth factor for protobuf: two bytes encode an empty nested message, and a growing list has room for
/// twice its elements. This covers the largest element; the limit on message size bounds the total.
const PROTOBUF_GROWTH: usize = 512;

/// The growth factor for Kafka's messages, whose smallest structs with strings and arrays take three bytes.
/// Their debug text grows as much.
const KAFKA_GROWTH: usize = 64;

/// The growth factor for JSON, whose shortest values take two bytes with their comma.
const JSON_GROWTH: usize = 64;

pub const TARGETS: &[Target] = &[
    Target { name: "batch", run: batch::run, seeds: batch::seeds, fixture_bytes: 0, growth: BUFFER_GROWTH },
    Target {
        name: "checkpoint",
        run: checkpoint::run,
        seeds: checkpoint::seeds,
        fixture_bytes: 1 << 10,
        growth: BUFFER_GROWTH,
    },
    #[cfg(feature = "cluster")]
    Target {
        name: "config",
        run: config::run,
        seeds: config::seeds,
        fixture_bytes: 0,
        growth: BUFFER_GROWTH,
    },
    #[cfg(feature = "cluster")]
    Target {
        name: "groups",
        run: groups::run,
        seeds: groups::seeds,
        fixture_bytes: 0,
        growth: PROTOBUF_GROWTH,
    },
    Target {
        name: "history",
        run: history::run,
        seeds: history::seeds,
        fixture_bytes: 0,
        growth: PROTOBUF_GROWTH,
    },
    Target {
        name: "journal",
        run: journal::run,
        seeds: journal::seeds,
        fixture_bytes: 32 << 10,
        growth: BUFFER_GROWTH,
    },
    Target { name: "kafka", run: kafka::run, seeds: kafka::seeds, fixture_bytes: 0, growth: KAFKA_GROWTH },
    Target { name: "log", run: log::run, seeds: log::seeds, fixture_bytes: 16 << 10, growth: BUFFER_GROWTH },
    Target { name: "logins", run: logins::run, seeds: logins::seeds, fixture_bytes: 0, growth: JSON_GROWTH },
    #[cfg(feature = "cluster")]
    Target {
        name: "messages",
        run: messages::run,
        seeds: messages::seeds,
        fixture_bytes: 0,
        growth: PROTOBUF_GROWTH,
    },
    #[cfg(feature = "cluster")]
    Target {
        name: "metadata",
        run: metadata::run,
        seeds: metadata::seeds,
        fixture_bytes: 0,
        growth: PROTOBUF_GROWTH,
    },
    #[cfg(feature = "cluster")]
    Target { name: "raft", run: raft::run, seeds: raft::seeds, fixture_bytes: 0, growth: PROTOBUF_GROWTH },
    #[cfg(feature = "cluster")]
    Target {
        name: "registry",
        run: registry::run,
        seeds: registry::seeds,
        fixture_bytes: 16 << 10,
        growth: JSON_GROWTH,
    },
    #[cfg(feature = "cluster")]
    Target {
        name: "schedules",
        run: schedules::run,
        seeds: schedules::seeds,
        fixture_bytes: 0,
        growth: PROTOBUF_GROWTH,
    },
    #[cfg(feature = "cluster")]
    Target {
        name: "schemas_avro",
        run: schemas::run_avro,
        seeds: schemas::avro_seeds,
        fixture_bytes: schemas::OUTPUT_BYTES,
        growth: BUFFER_GROWTH,
    },
    #[cfg(feature = "cluster")]
    Target {
        name: "schemas_json",
        run: schemas::run_json,
        seeds: schemas::json_seeds,
        fixture_bytes: schemas::OUTPUT_BYTES,
        growth: BUFFER_GROWTH,
    },
    #[cfg(feature = "cluster")]
    Target {
        name: "schemas_protobuf",
        run: schemas::run_protobuf,
        seeds: schemas::protobuf_seeds,
        fixture_bytes: schemas::OUTPUT_BYTES,
        growth: BUFFER_GROWTH,
    },
    #[cfg(feature = "cluster")]
    Target {
        name: "telemetry",
        run: telemetry::run,
        seeds: telemetry::seeds,
        fixture_bytes: 0,
        growth: PROTOBUF_GROWTH,
    },
    #[cfg(feature = "cluster")]
    Target {
        name: "transactions",
        run: transactions::run,
        seeds: transactions::seeds,
        fixture_bytes: 0,
        growth: PROTOBUF_GROWTH,
    },
    #[cfg(feature = "cluster")]
    Target { name: "wal", run: wal::run, seeds: wal::seeds, fixture_bytes: 64 << 10, growth: BUFFER_GROWTH },
];
