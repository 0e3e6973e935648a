//! Groups: this broker coordinates those whose partition of `__consumer_offsets` it leads.
//!
//! | module | contents |
//! |---|---|
//! | [`consumed`] | `retention.until.consumed`: committed offsets that retention waits for |
//! | [`host`] | one partition's groups: loads them, runs requests on them, stores what changes |
//! | [`job`] | the types of requests to them |
//! | [`requests`] | requests to groups that are coordinated here |
//! | [`offset_changes`] | offsets that are set or deleted from outside of a group |
//! | `offset_expiry` | which offsets of idle groups expire, by the starts of their logs |
//! | [`open_dead_letters`] | the count and age of open dead letters |
//! | [`lag`] | lag of groups, for monitors |
//! | [`reader`] | the member that reads a partition, and the reason for its lag |
//! | [`records`] | stored records, in Kafka's own formats, since tools read the topic themselves |
//! | [`store`] | appends the groups' changes |
//! | [`consumer_records`] | the records of consumer groups (KIP-848) |
//! | [`share_records`], [`share_requests`] | the records of share groups (KIP-932), and requests to them |
//! | [`streams_records`], [`streams_requests`] | the same for streams groups (KIP-1071) |
//! | [`cluster`] | the coordinators' view of the metadata |
//! | [`topic`] | `__consumer_offsets`: its name and configs |
//!
//! The code shared by all kinds of coordinators is in [`coordinators`](crate::coordinators).

pub mod cluster;
pub mod consumed;
pub mod consumer_records;
pub mod deleted_topics;
pub mod host;
pub mod job;
pub mod lag;
pub mod offset_changes;
mod offset_expiry;
pub mod open_dead_letters;
pub mod reader;
pub mod records;
pub mod requests;
pub mod share_records;
pub mod share_requests;
pub mod store;
pub mod streams_records;
pub mod streams_requests;
#[cfg(test)]
mod tests;
pub mod topic;

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use arc_swap::ArcSwap;
use tokio::sync::Semaphore;
use vltava_broker_core::state::BrokerState;
use vltava_coordinator::{Coordinator, Settings};

use self::host::GroupHost;
use self::lag::Lags;
use self::open_dead_letters::OpenDeadLetters;
use self::topic::OFFSETS;
use crate::coordinators::hosts::{self, Hosts};
use crate::coordinators::topic::record_max;

/// How many streams groups can have their internal topics created at once.
const TOPIC_CREATIONS_MAX: usize = 32;

vltava_model::send_and_sync! {
    /// The consumer groups that this broker coordinates.
    pub struct GroupCoordinators {
        pub state: Arc<BrokerState>,
        pub hosts: Hosts<Coordinator>,
        /// As of the last measurement.
        pub lags: ArcSwap<Lags>,
        pub open_dead_letters: ArcSwap<OpenDeadLetters>,
        /// The member count of all groups.
        members: Arc<AtomicUsize>,
        topic_creations: Semaphore,
    }
}

impl GroupCoordinators {
    pub fn new(state: Arc<BrokerState>) -> Self {
        Self {
            state,
            hosts: Hosts::default(),
            lags: ArcSwap::default(),
            open_dead_letters: ArcSwap::default(),
            members: Arc::default(),
            topic_creations: Semaphore::new(TOPIC_CREATIONS_MAX),
        }
    }

    /// Starts and stops coordinators as leadership changes.
    pub async fn run(self: Arc<Self>) {
        let options = &self.state.options;
        let settings = Settings { record_max: record_max(options), ..options.groups.settings.clone() };
        let settings = Arc::new(settings);
        let new = |log| GroupHost::new(log, settings.clone(), self.members.clone());
        hosts::run(self.state.clone(), &OFFSETS, self.hosts.clone(), new).await;
    }
}
