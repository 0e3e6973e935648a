//! Scheduled delivery: the leader of each partition of a topic with `deliver.to` runs its
//! [`Schedule`](vltava_schedule::Schedule), and keeps its state at a leader of `__schedule_state`.
//!
//! | module | contents |
//! |---|---|
//! | [`tasks`] | starts a task for each partition that this broker leads |
//! | [`delivery`] | that task: indexes the log, saves and sends steps |
//! | [`status`] | what waits and what is held up, for operators |
//! | [`target`] | the topic that gets the records, and appends at its leaders |
//! | [`log`] | reads committed batches for a schedule |
//! | [`state_requests`] | loads and stores states, at any broker |
//! | [`state_host`] | one partition of `__schedule_state` |
//! | [`records`] | states as they are sent and stored |

pub mod delivery;
pub mod log;
pub mod records;
pub mod state_host;
pub mod state_requests;
pub mod status;
pub mod target;
pub mod tasks;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use tokio::time::Instant;
use vltava_broker_core::state::BrokerState;
use vltava_broker_groups::coordinators::hosts::{self, Hosts};
use vltava_model::TopicPartition;
use vltava_model::locking::MutexExt;
use vltava_schedule::Summary;

use self::state_host::{StateHost, States, TOPIC};

vltava_model::send_and_sync! {
    pub struct Schedules {
        pub state: Arc<BrokerState>,
        hosts: Hosts<States>,
        /// Of the partitions that are led here, written by their tasks.
        statuses: Mutex<BTreeMap<TopicPartition, Status>>,
    }
}

#[derive(Clone, Default)]
struct Status {
    summary: Summary,
    /// Whether its leader has indexed the log that it has found.
    is_loaded: bool,
    /// Since when and why nothing is delivered.
    hold: Option<(Instant, String)>,
    /// Records that were delivered in this leadership.
    delivered: u64,
    /// Since when records have waited for the same open transaction.
    blocked_since: Option<Instant>,
}

impl Status {
    fn set_summary(&mut self, summary: Summary) {
        if summary.indexed_to != self.summary.indexed_to {
            self.blocked_since = None;
        }
        self.blocked_since = summary.blocked_due_ms.map(|_| self.blocked_since.unwrap_or_else(Instant::now));
        self.summary = summary;
    }

    /// Since when and why records that are due are not delivered.
    fn hold_at(&self, now_ms: i64) -> Option<(Instant, String)> {
        if self.hold.is_some() || self.summary.blocked_due_ms? > now_ms {
            return self.hold.clone();
        }
        let why = format!(
            "records that are due wait for the open transaction at offset {}: see `vltava transactions list`",
            self.summary.indexed_to
        );
        Some((self.blocked_since?, why))
    }
}

impl Schedules {
    pub fn new(state: Arc<BrokerState>) -> Self {
        Self { state, hosts: Hosts::default(), statuses: Mutex::default() }
    }

    fn statuses(&self) -> MutexGuard<'_, BTreeMap<TopicPartition, Status>> {
        self.statuses.locked()
    }

    /// Starts and stops the keepers of states as the leadership of `__schedule_state` changes.
    pub async fn keep_states(self: Arc<Self>) {
        let hosts = hosts::run(self.state.clone(), &TOPIC, self.hosts.clone(), StateHost::new);
        tokio::join!(hosts, TOPIC.keep_replicated(self.state.clone()));
    }
}
