//! Transactions: this broker coordinates those whose partition of `__transaction_state` it leads.
//!
//! | module | contents |
//! |---|---|
//! | [`host`] | one partition's transactional ids: loads them, runs requests on them, stores what changes |
//! | [`markers`] | ends transactions in their partitions, on all brokers |
//! | [`marker_messages`] | the marker requests between brokers |
//! | [`job`] | a request to transactional ids |
//! | [`listing`] | all transactional ids of the cluster, for administrators |
//! | [`partitions`] | the open transactions of partitions, and their owners |
//! | [`hanging`] | ends a transaction that no coordinator knows of |
//! | [`admission`] | verifies that partitions are part of a transaction before its first batches |
//! | `announcements` | tells leaders which partitions to verify ahead of their batches |
//! | [`requests`] | requests to transactional ids that are coordinated here |
//! | [`group_offsets`] | offsets that a consumer group commits in a transaction |
//! | [`connection_fence`] | refuses requests that may belong to a producer's earlier transaction |
//! | [`holds`] | delays new transactions in topics that a mirror's reversal is about to stop |
//! | [`open`] | open transactions, for monitors and the log |
//! | [`records`] | stored records, in Kafka's format |

pub mod admission;
mod announcements;
pub mod connection_fence;
mod deleted_topics;
pub mod group_offsets;
pub mod hanging;
pub mod holds;
pub mod host;
pub mod job;
pub mod listing;
pub mod marker_messages;
pub mod markers;
pub mod open;
pub mod partitions;
pub mod records;
pub mod requests;

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use tokio::sync::Semaphore;
use vltava_broker_core::options::BrokerOptions;
use vltava_broker_core::state::BrokerState;
use vltava_coordinator::transactions::holds::Holds;
use vltava_coordinator::transactions::{Settings, Transactions};
use vltava_metadata::TopicImage;
use vltava_model::Refusal;

use self::connection_fence::ConnectionFence;
use self::host::TransactionHost;
use self::markers::InFlightRequests;
use self::open::OpenTransactionStats;
use crate::coordinators::hosts::{self, Hosts};
use crate::coordinators::topic::{InternalTopic, MESSAGE_MAX, TopicSpec, record_max};
use crate::groups::GroupCoordinators;
use crate::groups::topic::OFFSETS;

/// Upper bound on a partition's size in a record, in bytes: numbers, and the topic's name if it is that
/// topic's only partition.
const PARTITION_BYTES: usize = 260;

/// `__transaction_state`.
pub static TOPIC: InternalTopic = InternalTopic { name: "__transaction_state", spec };

fn spec(options: &BrokerOptions) -> TopicSpec {
    let options = &options.transactions;
    TopicSpec {
        partitions: options.topic_partitions,
        replicas: options.topic_replicas,
        configs: vec![
            ("cleanup.policy", "compact".to_owned()),
            ("min.insync.replicas", options.topic_min_isr.to_string()),
            ("segment.bytes", options.topic_segment_bytes.to_string()),
            ("max.message.bytes", MESSAGE_MAX.to_string()),
        ],
    }
}

/// Checks that transactions may write to a topic. Of the internal topics only `__consumer_offsets` qualifies:
/// in the others a marker would be read as a coordinator's record.
pub fn check_topic(topic: &TopicImage) -> Result<(), Refusal> {
    match !topic.is_internal || *topic.name == *OFFSETS.name {
        true => Ok(()),
        false => Err(Refusal::internal_topic(&topic.name)),
    }
}

vltava_model::send_and_sync! {
    /// The transactions that this broker coordinates.
    pub struct TransactionCoordinators {
        pub state: Arc<BrokerState>,
        /// They receive the offsets that groups commit in transactions.
        pub groups: Arc<GroupCoordinators>,
        pub hosts: Hosts<Transactions>,
        /// Marker requests to other brokers and to this one.
        in_flight: InFlightRequests,
        /// Numbers the marker requests. It is not in the state machine, which can be reloaded within an epoch.
        marker_attempts: AtomicU64,
        announcement_permits: Arc<Semaphore>,
        holds: Arc<Mutex<Holds>>,
        /// For EndTxn. It is not in the state machine, so that it outlasts a reload.
        end_fence: Arc<ConnectionFence>,
        /// For TxnOffsetCommit.
        offsets_fence: Arc<ConnectionFence>,
        /// As of the last scan.
        pub open: ArcSwap<OpenTransactionStats>,
    }
}

impl TransactionCoordinators {
    pub fn new(groups: Arc<GroupCoordinators>) -> Self {
        let state = groups.state.clone();
        Self {
            state,
            groups,
            hosts: Hosts::default(),
            in_flight: InFlightRequests::default(),
            marker_attempts: AtomicU64::new(0),
            announcement_permits: Arc::new(Semaphore::new(announcements::IN_FLIGHT_MAX)),
            holds: Arc::default(),
            end_fence: Arc::default(),
            offsets_fence: Arc::default(),
            open: ArcSwap::default(),
        }
    }

    /// Starts and stops coordinators as leadership changes.
    pub async fn run(self: Arc<Self>) {
        let settings = &self.state.options.transactions.settings;
        let partitions_max = settings.partitions_max.min(record_max(&self.state.options) / PARTITION_BYTES);
        let settings = Arc::new(Settings { partitions_max, ..settings.clone() });
        let new = |log| TransactionHost::new(self.clone(), log, settings.clone());
        hosts::run(self.state.clone(), &TOPIC, self.hosts.clone(), new).await;
    }
}
