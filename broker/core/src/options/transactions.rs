//! A broker's options for transactions.

use vltava_coordinator::transactions::Settings;
use vltava_node::config::TransactionsConfig;

/// The node's configs about transactions. The defaults are Kafka's, except for the segment size.
#[derive(Clone, Debug)]
pub struct TransactionOptions {
    pub settings: Settings,
    /// `transaction.state.log.num.partitions`.
    pub topic_partitions: u32,
    /// `transaction.state.log.replication.factor`; fewer where there are fewer brokers.
    pub topic_replicas: u32,
    /// `transaction.state.log.min.isr`.
    pub topic_min_isr: u32,
    /// `transaction.state.log.segment.bytes`.
    pub topic_segment_bytes: u64,
}

impl Default for TransactionOptions {
    fn default() -> Self {
        Self {
            settings: Settings::default(),
            topic_partitions: 50,
            topic_replicas: 3,
            topic_min_isr: 2,
            topic_segment_bytes: 16 << 20,
        }
    }
}

impl From<&TransactionsConfig> for TransactionOptions {
    fn from(config: &TransactionsConfig) -> Self {
        let TransactionsConfig {
            timeout_max,
            id_expiration,
            ids_max,
            topic_partitions,
            topic_replicas,
            topic_min_isr,
            topic_segment_bytes,
        } = *config;
        Self {
            settings: Settings { timeout_max, expiration: id_expiration, ids_max, ..Settings::default() },
            topic_partitions,
            topic_replicas,
            topic_min_isr,
            topic_segment_bytes,
        }
    }
}
