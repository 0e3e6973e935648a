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
mod transactions;
#[cfg(feature = "cluster")]
mod wal;

/// One decoder, or several that take the same bytes.
pub struct Target {
    /// Its name, and its corpus's.
    pub name: &'static str,
    /// Takes any bytes; panics when a promise is broken.
    pub run: fn(&[u8]),
    /// Inputs that lead into the code: good ones.
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// Bytes that the target reads besides its input.
    pub given: usize,
    /// Bytes that a single allocation may have for each byte of the input.
    pub growth: usize,
}

/// What a buffer takes that grows as it is filled.
const DOUBLED: usize = 2;
/// Two bytes make an empty part of a message, and a list that grows has room for twice its parts: this is the largest part. How
/// long a message may be bounds what it takes.
const PARTS: usize = 512;

/// The same for Kafka's messages, whose smallest structs with strings and arrays have three bytes; shown as text they grow no less.
const KAFKA_PARTS: usize = 64;

/// The same for JSON, whose shortest values have two bytes with their comma.
const JSON_PARTS: usize = 64;

/// All of them.
pub const TARGETS: &[Target] = &[
    Target { name: "batch", run: batch::run, seeds: batch::seeds, given: 0, growth: DOUBLED },
    Target {
        name: "checkpoint",
        run: checkpoint::run,
        seeds: checkpoint::seeds,
        given: 1 << 10,
        growth: DOUBLED,
    },
    #[cfg(feature = "cluster")]
    Target { name: "config", run: config::run, seeds: config::seeds, given: 0, growth: DOUBLED },
    #[cfg(feature = "cluster")]
    Target { name: "groups", run: groups::run, seeds: groups::seeds, given: 0, growth: PARTS },
    Target { name: "history", run: history::run, seeds: history::seeds, given: 0, growth: PARTS },
    Target { name: "journal", run: journal::run, seeds: journal::seeds, given: 32 << 10, growth: DOUBLED },
    Target { name: "kafka", run: kafka::run, seeds: kafka::seeds, given: 0, growth: KAFKA_PARTS },
    Target { name: "log", run: log::run, seeds: log::seeds, given: 16 << 10, growth: DOUBLED },
    Target { name: "logins", run: logins::run, seeds: logins::seeds, given: 0, growth: JSON_PARTS },
    #[cfg(feature = "cluster")]
    Target { name: "messages", run: messages::run, seeds: messages::seeds, given: 0, growth: PARTS },
    #[cfg(feature = "cluster")]
    Target { name: "metadata", run: metadata::run, seeds: metadata::seeds, given: 0, growth: PARTS },
    #[cfg(feature = "cluster")]
    Target { name: "raft", run: raft::run, seeds: raft::seeds, given: 0, growth: PARTS },
    #[cfg(feature = "cluster")]
    Target {
        name: "transactions",
        run: transactions::run,
        seeds: transactions::seeds,
        given: 0,
        growth: PARTS,
    },
    #[cfg(feature = "cluster")]
    Target { name: "wal", run: wal::run, seeds: wal::seeds, given: 64 << 10, growth: DOUBLED },
];
