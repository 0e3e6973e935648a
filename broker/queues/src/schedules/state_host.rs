//! One partition of `__schedule_state`: hands each state to the leader of its partition, and accepts writes only
//! from that leader.

use std::collections::{BTreeSet, VecDeque};
use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use imbl::OrdMap;
use vltava_broker_core::options::BrokerOptions;
use vltava_broker_groups::coordinators::host::{Host, TurnResult};
use vltava_broker_groups::coordinators::job::{self, Job, PendingReplies, StateMachine};
use vltava_broker_groups::coordinators::log::{AppendOutcome, StateLog};
use vltava_broker_groups::coordinators::topic::{InternalTopic, MESSAGE_MAX, TopicSpec, record_max};
use vltava_coordinator::{LeaderFence, Owner, WriteVerdict};
use vltava_model::seeded::{SeededBug, seeded};
use vltava_model::{ErrorCode, LeaderEpoch, Refusal, TopicPartition};
use vltava_proto::v1::{ScheduleProgress, StoredScheduleState};

use super::records;

pub static TOPIC: InternalTopic = InternalTopic { name: "__schedule_state", spec };

/// Few, since each has its replicas and files in every cluster that schedules a record.
const PARTITIONS_MAX: u32 = 8;
/// A new leader reads about so much before deliveries go on.
const SEGMENT_BYTES: u64 = 16 << 20;
/// How often the states of topics that are gone for good are looked for.
const SWEEP_INTERVAL: Duration = Duration::from_secs(600);

fn spec(options: &BrokerOptions) -> TopicSpec {
    TopicSpec {
        partitions: options.groups.topic_partitions.min(PARTITIONS_MAX),
        replicas: options.groups.topic_replicas,
        configs: vec![
            ("cleanup.policy", "compact".to_owned()),
            ("segment.bytes", SEGMENT_BYTES.to_string()),
            ("max.message.bytes", MESSAGE_MAX.to_string()),
            // Whatever the cluster's defaults are: a step that is forgotten is delivered twice.
            ("flush.messages", "1".to_owned()),
            ("unclean.leader.election.enable", "false".to_owned()),
        ],
    }
}

#[derive(Clone, Default)]
pub struct States {
    stored: OrdMap<TopicPartition, StoredScheduleState>,
    /// In this turn.
    changed: BTreeSet<TopicPartition>,
}

impl StateMachine for States {
    type Turn<'a> = Self;
}

impl States {
    pub fn read(&self, partition: TopicPartition) -> StoredScheduleState {
        self.stored.get(&partition).cloned().unwrap_or_default()
    }

    /// Refuses every write of those who loaded the state before.
    pub fn load(
        &mut self,
        partition: TopicPartition,
        epoch: LeaderEpoch,
    ) -> Result<StoredScheduleState, Refusal> {
        let stored = self.read(partition);
        let generation = Owner::MIN.saturating_add(stored.generation);
        let fence = fence_of(&stored).taken_over(epoch, generation).ok_or_else(|| {
            let message = format!("a newer leader than that of epoch {epoch} delivers the records");
            Refusal::new(ErrorCode::FencedLeaderEpoch, message)
        })?;
        self.put(partition, fence, stored.progress);
        Ok(self.read(partition))
    }

    /// Refuses a step once the metadata has a later leader epoch than its writer. A new leader of a release before
    /// 0.7.0 acknowledges cancellations before its load fences the former one, which cannot know of them.
    pub fn check_step(&self, partition: TopicPartition, metadata_epoch: LeaderEpoch) -> Result<(), Refusal> {
        let is_stale =
            self.stored.get(&partition).is_some_and(|it| fence_of(it).leader_epoch < metadata_epoch);
        if is_stale && !seeded(SeededBug::StoresScheduleOfOldLeader) {
            let message = format!("the leader of epoch {metadata_epoch} is taking over the schedule");
            return Err(Refusal::new(ErrorCode::FencedStateEpoch, message));
        }
        Ok(())
    }

    pub fn store(
        &mut self,
        partition: TopicPartition,
        (generation, sequence): (u64, u64),
        progress: ScheduleProgress,
    ) -> Result<(), Refusal> {
        let fence = self.stored.get(&partition).map(fence_of).unwrap_or_default();
        let writer =
            if seeded(SeededBug::StoresScheduleOfOldLeader) { fence.owner } else { Owner::new(generation) };
        match writer.map_or(WriteVerdict::Fenced, |writer| fence.check_write(writer, sequence)) {
            WriteVerdict::Apply(fence) => self.put(partition, fence, Some(progress)),
            WriteVerdict::Superseded => {}
            WriteVerdict::Fenced => {
                let message = "another leader has taken over the schedule meanwhile";
                return Err(Refusal::new(ErrorCode::FencedStateEpoch, message));
            }
        }
        Ok(())
    }

    fn put(&mut self, partition: TopicPartition, fence: LeaderFence, progress: Option<ScheduleProgress>) {
        let stored = StoredScheduleState {
            leader_epoch: fence.leader_epoch.get(),
            generation: fence.owner.map_or(0, Owner::get),
            sequence: fence.sequence,
            progress,
        };
        self.stored.insert(partition, stored);
        self.changed.insert(partition);
    }
}

fn fence_of(stored: &StoredScheduleState) -> LeaderFence {
    LeaderFence {
        leader_epoch: LeaderEpoch::new(stored.leader_epoch),
        owner: Owner::new(stored.generation),
        sequence: stored.sequence,
    }
}

pub struct StateHost {
    log: StateLog,
    waiting: PendingReplies<Infallible>,
    /// Partitions whose topics the last sweep did not find. This broker may have yet to hear of a new one.
    missing: BTreeSet<TopicPartition>,
}

impl StateHost {
    pub fn new(log: StateLog) -> Self {
        Self { log, waiting: PendingReplies::default(), missing: BTreeSet::new() }
    }

    fn sweep(&mut self, states: &mut States) {
        let (state, image) = (&self.log.state, self.log.state.image());
        let is_missing = |it: &TopicPartition| image.stored_topic(it.topic).is_none();
        if state.check_current(&image).is_ok() {
            let missing: BTreeSet<_> = states.stored.keys().copied().filter(is_missing).collect();
            for gone in missing.intersection(&self.missing) {
                states.stored.remove(gone);
                states.changed.insert(*gone);
            }
            self.missing = missing;
        }
    }
}

impl Host for StateHost {
    type StateMachine = States;
    /// Every request completes with its turn.
    type Reply = Infallible;
    type Record = (Bytes, Option<Bytes>);
    type Effects = ();

    const WHAT: &'static str = "the states of schedules";

    fn log(&self) -> &StateLog {
        &self.log
    }

    async fn load(&self) -> Result<States, Refusal> {
        let mut states = States::default();
        let replay = |_: &_, record: vltava_model::batch::Record| {
            match records::decode(record.key, record.value)? {
                (partition, Some(stored)) => states.stored.insert(partition, stored),
                (partition, None) => states.stored.remove(&partition),
            };
            Ok::<_, records::UnreadableState>(())
        };
        self.log.read(replay).await?;
        Ok(states)
    }

    fn pending_replies(&mut self) -> &mut PendingReplies<Infallible> {
        &mut self.waiting
    }

    fn expiry_interval(&self) -> Duration {
        SWEEP_INTERVAL
    }

    fn turn(
        &mut self,
        states: &mut States,
        jobs: &mut VecDeque<Job<States>>,
        is_expiry_due: bool,
    ) -> TurnResult<Self> {
        let executed = job::run_all(jobs, states);
        if is_expiry_due {
            self.sweep(states);
        }
        let changed = std::mem::take(&mut states.changed).into_iter();
        let records = changed.map(|it| records::encode(it, states.stored.get(&it))).collect();
        TurnResult { records, executed, effects: () }
    }

    async fn append(&self, records: Vec<Self::Record>) -> AppendOutcome {
        let options = &self.log.state.options;
        self.log.store(records, record_max(options), options.groups.commit_timeout).await
    }
}

#[cfg(test)]
mod tests {
    use vltava_model::{PartitionIndex, TopicId};

    use super::*;

    #[test]
    fn only_the_last_load_stores_and_only_forwards() {
        vltava_model::seeded::plant(std::env::var(vltava_model::seeded::VARIABLE).ok().as_deref()).unwrap();
        let partition = TopicPartition::new(TopicId::new(7), PartitionIndex::new(0));
        let progress = |waiting| ScheduleProgress { waiting, ..ScheduleProgress::default() };
        let mut states = States::default();
        let old = states.load(partition, LeaderEpoch::new(1)).unwrap().generation;
        states.store(partition, (old, 2), progress(2)).unwrap();
        states.store(partition, (old, 1), progress(1)).unwrap();

        let new = states.load(partition, LeaderEpoch::new(2)).unwrap();
        assert_eq!(new.progress, Some(progress(2)), "the delayed write is ignored");
        assert_eq!(
            states.store(partition, (old, 3), progress(3)).unwrap_err().code,
            ErrorCode::FencedStateEpoch
        );
        assert_eq!(
            states.load(partition, LeaderEpoch::new(1)).unwrap_err().code,
            ErrorCode::FencedLeaderEpoch
        );
        states.store(partition, (new.generation, 1), progress(4)).unwrap();
        assert_eq!(states.read(partition).progress, Some(progress(4)));
    }

    #[test]
    fn a_former_leader_saves_no_step_before_its_successor_loads() {
        let partition = TopicPartition::new(TopicId::new(7), PartitionIndex::new(0));
        let mut states = States::default();
        states.load(partition, LeaderEpoch::new(2)).unwrap();
        let verdicts = [1, 2, 3]
            .map(|epoch| states.check_step(partition, LeaderEpoch::new(epoch)).map_err(|it| it.code));
        assert_eq!(verdicts, [Ok(()), Ok(()), Err(ErrorCode::FencedStateEpoch)]);

        states.load(partition, LeaderEpoch::new(3)).unwrap();
        states.check_step(partition, LeaderEpoch::new(3)).unwrap();
    }
}
