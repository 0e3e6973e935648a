//! Everything that a mirror does besides copying records, which [`mirror`](crate::mirror) does.
//!
//! | module | contents |
//! |---|---|
//! | [`service`] | the gRPC services `MirrorAdmin` and `MirrorPeer` |
//! | `decide` | the decisions of the modules below, without I/O |
//! | [`settings`] | creates, alters, pauses, resumes and deletes mirrors |
//! | [`describe`] | collects a mirror's status from all brokers |
//! | [`promotion`] | `promote` and `failover` |
//! | [`demotion`], [`resync`] | turn a primary's topics into a mirror's |
//! | [`undo`] | reopens a primary whose reversal was not completed |
//! | [`export`], `export_limits` | what a Vltava source tells its mirror, and how much of it a mirror accepts |
//! | [`rounds`], [`peer_tasks`] | the periodic rounds, and the tasks that other brokers request |
//! | `topic_sync` | copies topics, partitions and configs |
//! | `exclusions` | releases excluded topics, and forgets deleted ones |
//! | `late_writes` | finds and records writes at the source after a promotion |
//! | `log_starts` | finds copies that lack the oldest records of their source |
//! | `paused_ends` | how far paused topics are behind |
//! | `state_rounds`, `state_sync` | copy the state of groups and schedules, and then follow the log starts |
//! | [`local_status`] | this broker's partitions and problems |
//! | `transitions`, `brokers`, `source` | requests to the controller, to all local brokers, and to the source |
//! | [`view`] | a mirror and its topics in one metadata image |
//! | `memory` | what a broker keeps between rounds |

mod brokers;
mod decide;
pub mod demotion;
pub mod describe;
mod exclusions;
pub mod export;
mod export_limits;
mod late_writes;
pub mod local_status;
mod log_starts;
mod memory;
mod paused_ends;
pub mod peer_tasks;
pub mod promotion;
pub mod resync;
pub mod rounds;
pub mod service;
pub mod settings;
mod source;
mod state_rounds;
mod state_sync;
mod topic_sync;
mod transitions;
pub mod undo;
pub mod view;

use std::sync::Arc;

use vltava_broker_core::state::BrokerState;
use vltava_broker_groups::groups::GroupCoordinators;
use vltava_broker_groups::transactions::TransactionCoordinators;
use vltava_broker_queues::schedules::Schedules;

use self::memory::Memories;
use crate::mirror::Mirrors;

vltava_model::send_and_sync! {
    pub struct MirrorControl {
        state: Arc<BrokerState>,
        groups: Arc<GroupCoordinators>,
        transactions: Arc<TransactionCoordinators>,
        schedules: Arc<Schedules>,
        mirrors: Arc<Mirrors>,
        memories: Memories,
    }
}

impl MirrorControl {
    pub fn new(
        groups: Arc<GroupCoordinators>,
        transactions: Arc<TransactionCoordinators>,
        schedules: Arc<Schedules>,
        mirrors: Arc<Mirrors>,
    ) -> Self {
        Self {
            state: groups.state.clone(),
            groups,
            transactions,
            schedules,
            mirrors,
            memories: Memories::default(),
        }
    }
}
