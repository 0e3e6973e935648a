//! The flags of a producer, for all commands that write records.

use std::sync::Arc;
use std::time::Duration;

use clap::{Args, ValueEnum};
use vltava_client::producer::{Acks as ClientAcks, RackAware, Sticky};
use vltava_client::{Client, Producer, ProducerOptions};
use vltava_node::config::{parse_duration, parse_size};

const DEFAULT_BATCH_SIZE: usize = 64 * 1024;
const DEFAULT_LINGER: Duration = Duration::from_millis(5);
const DEFAULT_BACKLOG_LINGER: Duration = Duration::from_millis(100);

#[derive(Args, Clone, Debug)]
pub struct ProducerArgs {
    /// Send a batch when it reaches this size [default: 64KiB, growing up to --max-request-size under a backlog]
    #[arg(long, value_name = "BYTES", value_parser = parse_size)]
    pub batch_size: Option<u64>,

    /// Maximum time to wait for a batch to fill, in milliseconds [default: 5, or 100 while `produce` has more input at hand]
    #[arg(long, value_name = "MS", value_parser = parse_duration)]
    pub linger_ms: Option<Duration>,

    /// Compression codec
    #[arg(long, alias = "compression-codec", value_enum, default_value_t)]
    pub compression: Compression,

    /// Maximum size of a record
    #[arg(long, value_name = "BYTES", default_value = "1MiB", value_parser = parse_size)]
    pub max_request_size: u64,

    /// Maximum time to deliver a record including retries, in milliseconds
    #[arg(long, value_name = "MS", default_value = "120s", value_parser = parse_duration)]
    pub delivery_timeout_ms: Duration,

    /// Disable idempotence, so that retries can create duplicates
    #[arg(long)]
    pub no_idempotence: bool,

    /// Send records without a key to partitions whose leader has this broker.rack, if there are any
    #[arg(long, value_name = "RACK")]
    pub rack: Option<String>,
}

/// When a record counts as written.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, ValueEnum)]
pub enum Acks {
    /// Wait until every in-sync replica has the record on stable storage
    #[default]
    #[value(alias = "-1")]
    All,
    /// Wait for the leader only, if the topic allows that; otherwise as `all`
    #[value(name = "1", alias = "leader")]
    Leader,
    /// Do not wait; records can be lost
    #[value(name = "0", alias = "none")]
    None,
}

/// How batches are compressed.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, ValueEnum)]
#[allow(missing_docs)]
pub enum Compression {
    #[default]
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

impl From<Compression> for vltava_client::Compression {
    fn from(compression: Compression) -> Self {
        match compression {
            Compression::None => Self::None,
            Compression::Gzip => Self::Gzip,
            Compression::Snappy => Self::Snappy,
            Compression::Lz4 => Self::Lz4,
            Compression::Zstd => Self::Zstd,
        }
    }
}

impl ProducerArgs {
    pub fn linger(&self) -> Duration {
        self.linger_ms.unwrap_or(DEFAULT_LINGER)
    }

    /// For input that needs no waiting. Spread over many partitions, its batches would otherwise have a few records each.
    pub fn backlog_linger(&self) -> Duration {
        self.linger_ms.unwrap_or(DEFAULT_BACKLOG_LINGER)
    }

    /// A producer whose batches grow under a backlog, unless `--batch-size` is given.
    pub fn producer(&self, client: Client, options: ProducerOptions) -> Producer {
        let max_batch_size =
            if self.batch_size.is_some() { options.batch_size } else { options.max_request_size };
        let client = match &self.rack {
            Some(rack) => client.with_rack(rack),
            None => client,
        };
        Producer::with_max_batch_size(client, options, max_batch_size)
    }

    pub fn options(&self, acks: Acks) -> ProducerOptions {
        let bytes = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX);
        let defaults = ProducerOptions::default();
        let batch_size = self.batch_size.map_or(DEFAULT_BATCH_SIZE, bytes);
        ProducerOptions {
            acks: match acks {
                Acks::All => ClientAcks::All,
                Acks::Leader => ClientAcks::Leader,
                Acks::None => ClientAcks::None,
            },
            // Without acknowledgements there are no retries.
            idempotence: !self.no_idempotence && acks != Acks::None,
            batch_size,
            linger: self.linger(),
            compression: self.compression.into(),
            buffer_memory: defaults.buffer_memory.max(batch_size.saturating_mul(8)),
            max_request_size: bytes(self.max_request_size),
            delivery_timeout: self.delivery_timeout_ms,
            request_timeout: defaults.request_timeout.min(self.delivery_timeout_ms),
            partitioner: match self.rack {
                Some(_) => Arc::new(RackAware(Sticky::default())),
                None => defaults.partitioner.clone(),
            },
            ..defaults
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Flags {
        #[arg(long, value_enum, default_value_t)]
        acks: Acks,
        #[command(flatten)]
        batching: ProducerArgs,
    }

    fn options(flags: &[&str]) -> ProducerOptions {
        let flags = Flags::try_parse_from(["x"].iter().chain(flags)).unwrap();
        flags.batching.options(flags.acks)
    }

    #[test]
    fn flags_become_the_options_of_a_producer() {
        let options_of =
            ["--acks", "1", "--batch-size", "1MiB", "--linger-ms", "20", "--compression", "zstd"];
        let set = options(&options_of);
        assert_eq!(set.acks, ClientAcks::Leader);
        assert_eq!(set.batch_size, 1 << 20);
        assert_eq!(set.linger, Duration::from_millis(20));
        assert_eq!(set.compression, vltava_client::Compression::Zstd);
        assert!(set.idempotence);
        assert!(!options(&["--acks", "0"]).idempotence);
        assert_eq!(options(&["--acks=-1"]).acks, ClientAcks::All);
    }
}
