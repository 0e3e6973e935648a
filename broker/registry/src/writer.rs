//! Runs changes on the leader of `_schemas`, one at a time.
//!
//! A change is planned on a copy that has applied the whole log, including earlier appends whose outcome was
//! unknown, and is appended in the same leader epoch. So two leaders never assign the same id.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};
use vltava_broker_core::requests::schema_log::{self, SchemaLeader};
use vltava_broker_core::requests::target;
use vltava_broker_core::state::BrokerState;
use vltava_broker_core::state::schema_cache::SchemaSnapshot;
use vltava_broker_groups::coordinators::log::StateLog;
use vltava_model::schema_registry::TOPIC;
use vltava_model::{ErrorCode, Offset, Refusal};
use vltava_registry::{Error, Plan, Record, Registry};

use super::decide::{self, ForeignTopic, Takeover, in_doubt};
use super::external::ExternalRegistry;
use super::topic;
use super::{SchemaRegistry, id_reservation};

/// The limit for replicating one batch, and for applying the log.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);

pub enum Change {
    /// A call of the REST API.
    Command(Bytes),
    /// A backup to merge.
    Merge(Arc<Registry>),
    /// Nothing but a pending [`Takeover`], and the values that compaction would lose.
    Takeover,
}

/// The outer error is a failure to run the change, and the inner one is the registry's rejection of it.
/// `NOT_LEADER_OR_FOLLOWER` guarantees that nothing of the change was written.
pub type Outcome = Result<Result<Bytes, Error>, Refusal>;

pub struct Job {
    pub change: Change,
    pub reply: oneshot::Sender<Outcome>,
}

pub struct Writer<'a> {
    registry: &'a SchemaRegistry,
    external: ExternalRegistry,
}

impl<'a> Writer<'a> {
    pub fn new(registry: &'a SchemaRegistry) -> Self {
        Self { registry, external: ExternalRegistry::default() }
    }

    pub async fn run(mut self, mut jobs: mpsc::Receiver<Job>) {
        while let Some(Job { change, reply }) = jobs.recv().await {
            // The client may give up at any time. A change that has begun is still completed.
            if !reply.is_closed() {
                let _ = reply.send(self.execute(change).await);
            }
        }
    }

    async fn execute(&mut self, change: Change) -> Outcome {
        let state = &self.registry.state;
        topic::check_writable(state)?;
        let mut log = LeaderLog::open(state)
            .await
            .map_err(|refusal| Refusal { code: ErrorCode::NotLeaderOrFollower, ..refusal })?;
        match topic::pending_takeover(state, log.leader.topic) {
            Some(takeover) => self.take_over(&mut log, takeover).await?,
            None => self.external.check_absent(state).await?,
        }
        let current = log.snapshot.registry.clone();
        let plan = match change {
            Change::Command(command) => {
                self.registry.api()?.planner.plan(&current, &command, state.clock.now_ms()).await
            }
            Change::Merge(backup) => {
                merge(state, current, backup).await.map(|records| Plan { records, response: Bytes::new() })
            }
            Change::Takeover => Ok(Plan { records: current.rewrite_records(&[]), response: Bytes::new() }),
        };
        match &plan {
            Ok(plan) if !plan.records.is_empty() => {
                id_reservation::extend(state, &log.snapshot.registry).await?;
                log.append(&plan.records).await?;
                // Imports and restores choose their own ids.
                id_reservation::extend(state, &log.snapshot.registry).await.map_err(in_doubt)?;
            }
            _ => log.confirm_leadership().await?,
        }
        Ok(plan.map(|plan| plan.response))
    }

    async fn take_over(&mut self, log: &mut LeaderLog, takeover: Takeover) -> Result<(), Refusal> {
        let state = &self.registry.state;
        self.external.confirm_absent(state).await?;
        if state.topic_config(log.leader.topic).schema_registry_owner.is_empty() {
            decide::check_adoptable(&ForeignTopic {
                has_other_records: log.snapshot.skipped_records > 0,
                has_schemas: log.snapshot.registry.counts().versions > 0,
                has_doubtful_offsets: log.snapshot.replay.has_doubtful_offsets(),
            })?;
        }
        if takeover.is_incomplete_copy {
            // The skip comes first: after a crash it is repeated rather than omitted.
            let skip = log.snapshot.registry.choose_skip(rand::random());
            let records = log.snapshot.registry.skip_ids(skip);
            log.append(&records).await?;
            tracing::info!("skipped {skip} schema ids, which the original of {TOPIC} may have assigned");
        }
        let reserved = id_reservation::current(state);
        if let Some(record) = log.snapshot.registry.skip_ids_through(reserved) {
            log.append(&[record]).await?;
            tracing::info!(
                "schema ids continue above {reserved}, because {TOPIC} may lack some that were assigned"
            );
        }
        topic::record_takeover(state, takeover).await
    }
}

/// The records that add a backup to the registry.
pub async fn merge(
    state: &BrokerState,
    current: Arc<Registry>,
    backup: Arc<Registry>,
) -> Result<Vec<Record>, Error> {
    // A mirrored registry assigns no ids, so a backup that it already contains needs no change.
    let skip = if topic::check_writable(state).is_ok() { backup.choose_skip(rand::random()) } else { 0 };
    let merged = vltava_threads::offload(move || current.merge(&backup, skip));
    vltava_threads::joined(merged).await
}

/// The log in one leader epoch, with the registry as of its end.
struct LeaderLog {
    log: StateLog,
    leader: SchemaLeader,
    snapshot: SchemaSnapshot,
}

impl LeaderLog {
    async fn open(state: &Arc<BrokerState>) -> Result<Self, Refusal> {
        let leader = SchemaLeader::find(&state.image())?.ok_or_else(|| Refusal::unknown_topic(TOPIC))?;
        let handle = schema_log::local_partition(state, leader.topic)?;
        let log = StateLog { state: state.clone(), handle, epoch: leader.epoch };
        check_leader(&log)?;
        let snapshot = apply_until(state, leader, log.handle.shared().log_end()).await?;
        Ok(Self { log, leader, snapshot })
    }

    /// Without an append, nothing else would keep a deposed leader from answering from its outdated copy.
    async fn confirm_leadership(&self) -> Result<(), Refusal> {
        schema_log::confirm_metadata(&self.log.state).await?;
        check_leader(&self.log)
    }

    /// Returns when the records are on all in-sync replicas, and applied here.
    async fn append(&mut self, records: &[Record]) -> Result<(), Refusal> {
        let state = &self.log.state;
        let mut end = self.snapshot.next_offset;
        let mut remaining = records;
        while !remaining.is_empty() {
            let expected = end;
            let before = remaining.len();
            let batch = decide::next_batch(&mut remaining, state.clock.now_ms())?;
            end = Offset::new(end.get() + (before - remaining.len()) as u64);
            if self.log.handle.shared().log_end() != expected {
                return Err(concurrent_write());
            }
            let appended =
                self.log.begin(batch, None, STEP_TIMEOUT).await.wait(state).await.map_err(in_doubt)?;
            if appended.base_offset != Some(expected) {
                return Err(concurrent_write());
            }
        }
        self.snapshot = apply_until(state, self.leader, end).await.map_err(in_doubt)?;
        Ok(())
    }
}

fn check_leader(log: &StateLog) -> Result<(), Refusal> {
    match log.handle.shared().check_leader(Some(log.epoch)) {
        Ok(_) => Ok(()),
        Err(_) => Err(target::explain(&log.state, log.handle.partition(), ErrorCode::NotLeaderOrFollower)),
    }
}

async fn apply_until(
    state: &BrokerState,
    leader: SchemaLeader,
    end: Offset,
) -> Result<SchemaSnapshot, Refusal> {
    tokio::time::timeout(STEP_TIMEOUT, leader.wait_until_applied(state, end)).await.unwrap_or_else(|_| {
        let message = format!("{TOPIC}-0 is still being loaded, or its last records are not replicated yet");
        Err(Refusal::new(ErrorCode::RequestTimedOut, message))
    })
}

fn concurrent_write() -> Refusal {
    Refusal::new(ErrorCode::RequestTimedOut, format!("another producer wrote to {TOPIC} during the change"))
}
