//! Divides a node's memory: how much requests, responses, replication and compaction may take.
//!
//! The rest is for connections, metadata, memory that the allocator keeps, and the page cache.

use vltava_model::batch::MAX_BATCH_BYTES;
use vltava_model::configs::TopicConfig;

use super::Config;
use super::build::ConfigBuilder;
use crate::memory_pools;

/// The fraction of the memory for `queued.max.request.bytes`, which sizes all [`memory_pools`].
const REQUEST_DIVISOR: u64 = 8;

/// The fraction of the memory for each of the smaller uses.
const OTHER_DIVISOR: u64 = 32;

/// The minimum for each use. With less a node could not work.
const BUDGET_MIN: u64 = 4 << 20;

/// The maximum size of recent changes that a controller keeps for brokers.
const FEED_BYTES: u64 = 32 << 20;

/// The maximum size of the newest batches that a broker keeps in memory.
const TAIL_BYTES: u64 = 64 << 20;

/// A node has one connection for this much memory, of which an idle connection uses about a tenth.
const MEMORY_PER_CONNECTION: u64 = 128 << 10;

/// The number of connections that any node accepts, if its limit of open files allows it.
const CONNECTIONS_MIN: u64 = 50_000;

/// Bytes in a request in addition to the largest batch.
const REQUEST_OVERHEAD: u64 = 1 << 20;

const QUEUED: &str = "queued.max.request.bytes";
const REQUEST: &str = "socket.request.max.bytes";
const CLEANER: &str = "log.cleaner.dedupe.buffer.size";
const INDEXES: &str = "log.index.cache.bytes";
const REPLICA: &str = "replica.fetch.response.max.bytes";
const BATCH: &str = "message.max.bytes";

/// The limits for requests.
pub(super) struct RequestBudgets {
    /// `queued.max.request.bytes`.
    pub queued_max_bytes: usize,
    /// `socket.request.max.bytes`.
    pub request_max_bytes: usize,
}

impl ConfigBuilder {
    /// `log.cleaner.dedupe.buffer.size`.
    pub(super) fn cleaner_buffer_bytes(&self) -> u64 {
        self.budget(CLEANER, OTHER_DIVISOR)
    }

    /// `log.index.cache.bytes`.
    pub(super) fn index_cache_bytes(&self) -> u64 {
        self.budget(INDEXES, OTHER_DIVISOR)
    }

    /// See [`super::LimitsConfig::connections_max`].
    pub(super) fn connections_max(&self) -> usize {
        let connections = self.memory.unwrap_or(0) / MEMORY_PER_CONNECTION;
        usize::try_from(connections.max(CONNECTIONS_MIN)).unwrap_or(usize::MAX)
    }

    /// `replica.fetch.response.max.bytes`.
    pub(super) fn replica_window_bytes(&self) -> u64 {
        self.budget(REPLICA, OTHER_DIVISOR)
    }

    /// See [`super::ControllerConfig::feed_bytes`].
    pub(super) fn feed_bytes(&self) -> u64 {
        self.capped_share(FEED_BYTES, OTHER_DIVISOR)
    }

    /// See [`super::LimitsConfig::tail_bytes`].
    pub(super) fn tail_bytes(&self) -> u64 {
        self.capped_share(TAIL_BYTES, OTHER_DIVISOR)
    }

    /// The limits for requests. Those that the file does not set depend on each other and on the memory.
    pub(super) fn request_budgets(
        &mut self,
        topics: &TopicConfig,
        warnings: &mut Vec<String>,
    ) -> RequestBudgets {
        let largest_batch = topics.max_message_bytes.min(MAX_BATCH_BYTES as u64);
        let [is_queued_set, is_request_set] = [QUEUED, REQUEST].map(|name| self.values.contains_key(name));
        let queued = self.budget(QUEUED, REQUEST_DIVISOR);
        let request = match self.budget(REQUEST, REQUEST_DIVISOR) {
            bytes if is_request_set => bytes,
            bytes => bytes.min(queued).max(largest_batch + REQUEST_OVERHEAD),
        };
        let queued = if is_queued_set { queued } else { queued.max(request) };
        if queued < request {
            let other = if is_request_set { REQUEST } else { BATCH };
            let problem = format!("{queued} bytes are less than the largest request ({request})");
            self.reject(QUEUED, problem, format!("raise it, or lower `{other}`"));
        }
        let (wanted, allowed) = (topics.max_message_bytes, request.min(MAX_BATCH_BYTES as u64));
        if wanted > allowed && self.values.contains_key(BATCH) {
            let reason = match allowed == request {
                true => format!("no request may be larger (`{REQUEST}`)"),
                false => "that is the maximum batch size".to_owned(),
            };
            warnings.push(format!("`{BATCH}` is {wanted}, and batches may have {allowed} bytes: {reason}"));
        }
        let bytes = |bytes| usize::try_from(bytes).unwrap_or(usize::MAX);
        RequestBudgets { queued_max_bytes: bytes(queued), request_max_bytes: bytes(request) }
    }

    /// The memory for one use: the value of its property, or by default a fraction of the memory if that is
    /// less.
    fn budget(&self, name: &'static str, divisor: u64) -> u64 {
        let bytes = self.unsigned(name);
        if self.values.contains_key(name) { bytes } else { self.capped_share(bytes, divisor) }
    }

    /// Replaces each budget that exceeds the node's memory by its default, which fits. It is no error, because
    /// release 0.2.0 started with such a file.
    pub(super) fn lower_oversized_budgets(&mut self, warnings: &mut Vec<String>) {
        let Some(memory) = self.memory else { return };
        for name in [QUEUED, REQUEST, CLEANER, INDEXES, REPLICA] {
            let bytes = self.unsigned(name);
            if bytes > memory && self.values.remove(name).is_some() {
                warnings.push(format!(
                    "`{name}` is {bytes} bytes, more than the {memory} bytes of memory that this node may \
                     use, so it is lowered to its default for that memory: lower or remove the setting, or \
                     give the node more memory"
                ));
            }
        }
    }

    fn capped_share(&self, max: u64, divisor: u64) -> u64 {
        self.memory.map_or(max, |memory| max.min((memory / divisor).max(BUDGET_MIN)))
    }
}

/// Warns if all uses together may take more memory than there is, though each one fits.
pub(super) fn check_sum(config: &Config, memory: Option<u64>) -> Option<String> {
    let requests = memory_pools::total_bytes(config.limits.queued_max_bytes) as u64;
    let others = config.storage.cleaner_buffer_bytes + 2 * config.broker.replica_fetch_response_max_bytes;
    let sum = requests.saturating_add(others);
    let memory = memory.filter(|memory| sum > *memory)?;
    let mib = |bytes| bytes >> 20;
    Some(format!(
        "requests, responses, replication and compaction may use {} MiB together, but this node is limited \
         to {} MiB: lower `{QUEUED}`, `{REQUEST}`, `{BATCH}` or `log.cleaner.dedupe.buffer.size`, or give \
         it more memory",
        mib(sum),
        mib(memory)
    ))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use crate::config::{Config, ConfigErrors, Environment, Setting};

    const MIB: usize = 1 << 20;

    /// The smallest file with these lines, on a node with so much memory.
    fn config(memory: usize, settings: &[(&str, i64)]) -> Result<Config, ConfigErrors> {
        let mut all = vec![
            ("node.id".to_owned(), Setting::from(1)),
            ("log.dirs".to_owned(), Setting::from("d")),
            ("controller.quorum.voters".to_owned(), Setting::from("1@127.0.0.1:7093")),
        ];
        all.extend(settings.iter().map(|(name, value)| ((*name).to_owned(), Setting::from(*value))));
        let environment = Environment { memory: Some(memory as u64), variables: Vec::new() };
        Config::from_settings("f", Path::new("/"), all, &environment)
    }

    #[test]
    fn default_budgets_scale_with_the_memory() {
        let large = config(64 << 30, &[]).unwrap();
        assert_eq!((large.limits.queued_max_bytes, large.limits.request_max_bytes), (512 * MIB, 100 * MIB));
        assert_eq!(large.storage.cleaner_buffer_bytes, 128 << 20);
        for mib in [128, 256, 1000, 4000] {
            let small = config(mib * MIB, &[]).unwrap();
            assert_eq!(small.limits.queued_max_bytes, mib * MIB / 8);
            assert!(small.limits.request_max_bytes <= small.limits.queued_max_bytes);
            assert!(small.storage.cleaner_buffer_bytes <= (mib * MIB / 8) as u64);
            assert_eq!(small.warnings, Vec::<String>::new());
        }
    }

    #[test]
    fn a_budget_beyond_the_memory_is_lowered_and_a_sum_beyond_it_is_a_warning() {
        for name in [super::QUEUED, super::REQUEST, super::CLEANER, super::REPLICA] {
            let lowered = config(256 * MIB, &[(name, 512 << 20)]).unwrap();
            let [warning] = &lowered.warnings[..] else { panic!("{:?}", lowered.warnings) };
            assert!(warning.contains(name) && warning.contains("268435456 bytes of memory"), "{warning}");
            assert_eq!(lowered.limits.queued_max_bytes, 32 * MIB);
            assert_eq!(lowered.storage.cleaner_buffer_bytes, 8 << 20);
        }
        let warnings = config(256 * MIB, &[("queued.max.request.bytes", 64 << 20)]).unwrap().warnings;
        assert!(warnings[0].contains("is limited to 256 MiB"), "{warnings:?}");
    }

    #[test]
    fn requests_have_room_for_the_largest_batch() {
        let large = config(64 << 30, &[("message.max.bytes", 50_000_000)]).unwrap();
        assert_eq!(large.limits.request_max_bytes, 100 * MIB);
        let small = config(390 * MIB, &[("message.max.bytes", 52_000_000)]).unwrap();
        assert!(small.limits.request_max_bytes > 52_000_000);
        assert!(small.limits.queued_max_bytes >= small.limits.request_max_bytes);
        assert_eq!(small.warnings, Vec::<String>::new());
        let refused = [("message.max.bytes", 50_000_000), ("queued.max.request.bytes", 20 << 20)];
        let error = config(64 << 30, &refused).unwrap_err().to_string();
        assert!(error.contains("lower `message.max.bytes`"), "{error}");
    }

    #[test]
    fn an_unreachable_batch_limit_is_a_warning() {
        let warnings = |settings| config(64 << 30, settings).unwrap().warnings.join("\n");
        let of_request = [("message.max.bytes", 50_000_000), ("socket.request.max.bytes", 20 << 20)];
        assert!(warnings(&of_request).contains("may have 20971520 bytes: no request may be larger"));
        assert!(warnings(&[("message.max.bytes", 100 << 20)]).contains("the maximum batch size"));
        assert_eq!(warnings(&[("socket.request.max.bytes", 1 << 20)]), "");
    }
}
