//! Transactional offsets on a real log: committed, ended, and loaded by the next coordinator.

use std::time::Duration;

use vltava_broker_core::requests::{Caller, Operation};
use vltava_broker_core::shard::command::Command;
use vltava_broker_core::shard::handle::PartitionHandle;
use vltava_broker_testing as testing;
use vltava_commitlog::log::EpochRule;
use vltava_coordinator::transactions::Producer;
use vltava_coordinator::{Commit, CommitOffset, GroupId, OffsetKey, VerificationGuard};
use vltava_model::batch::{EndMarker, TransactionResult};
use vltava_model::{ErrorCode, LeaderEpoch, Offset, PartitionIndex, ProducerEpoch, ProducerId};
use vltava_storage::MemoryStorage;

use super::*;
use crate::coordinators::host::Host;
use crate::coordinators::log::StateLog;
use crate::transactions::{TransactionCoordinators, markers};

const PRODUCER: ProducerId = ProducerId::new(3);

fn group() -> GroupId {
    "g".into()
}

fn key(partition: u32) -> OffsetKey {
    OffsetKey { topic: "t".into(), partition: PartitionIndex::new(partition) }
}

fn offset(partition: u32, offset: u64) -> CommitOffset {
    CommitOffset {
        key: key(partition),
        topic_id: None,
        offset: Some(Offset::new(offset)),
        leader_epoch: None,
        metadata: "".into(),
    }
}

/// A broker that coordinates all groups.
struct SingleBroker {
    groups: Arc<GroupCoordinators>,
    log: PartitionHandle,
}

impl SingleBroker {
    async fn start() -> Self {
        let (state, log) = testing::lead_internal(&MemoryStorage::new(), OFFSETS.name).await;
        let groups = Arc::new(GroupCoordinators::new(state));
        tokio::spawn(groups.clone().run());
        let broker = Self { groups, log };
        while broker.ask(|_| ()).await == Err(ErrorCode::CoordinatorLoadInProgress) {
            tokio::task::yield_now().await;
        }
        broker
    }

    async fn ask<T: Send + 'static>(
        &self,
        action: impl FnOnce(&mut job::Turn<'_>) -> T + Send + 'static,
    ) -> Result<T, ErrorCode> {
        let caller = Caller::node();
        let group = group();
        let response = requests::ask(&self.groups, &caller, Operation::Read, &group, action).await;
        response.map_err(|refusal| refusal.code)
    }

    /// Commits offsets; with an epoch, in a transaction that counts as verified.
    async fn commit(&self, epoch: Option<u16>, offsets: Vec<CommitOffset>) {
        let commit = Commit { member: None, instance: None, generation: None, retention: None, offsets };
        let results = self.ask(move |turn| match epoch.map(ProducerEpoch::new) {
            Some(epoch) => {
                let by: (Producer, Option<VerificationGuard>) =
                    (Producer { id: PRODUCER, epoch }, Some(turn.groups.guard()));
                turn.groups.commit_in_transaction(&mut turn.context, &group(), by, commit, turn.output)
            }
            None => turn.groups.commit(&mut turn.context, &group(), commit, turn.output),
        });
        assert!(results.await.unwrap().unwrap().iter().all(Result::is_ok));
    }

    async fn end(&self, epoch: u16, result: TransactionResult) -> Result<(), ErrorCode> {
        let epoch = ProducerEpoch::new(epoch);
        let coordinator_epoch = LeaderEpoch::ZERO;
        let marker = EndMarker { producer: PRODUCER, epoch, result, coordinator_epoch };
        let partition = self.log.partition();
        let timeout = Duration::from_secs(20);
        let ended = markers::end(
            &TransactionCoordinators::new(self.groups.clone()),
            partition.into(),
            markers::MarkerSpec { marker, rule: EpochRule::Raised, attempt: None },
            timeout,
        )
        .await;
        ended.map_err(|refusal| refusal.code)
    }

    /// The offsets of partitions 0 and 1, each with whether it is pending. Asserts that the next coordinator
    /// would load the same.
    async fn offsets(&self) -> [(Option<u64>, bool); 2] {
        fn all(groups: &Coordinator) -> [(Option<u64>, bool); 2] {
            [0, 1].map(|partition| {
                let at = groups.committed(&group(), &key(partition)).map(|committed| committed.offset.get());
                (at, groups.is_pending(&group(), &key(partition)))
            })
        }
        let now = self.ask(|turn| all(turn.groups)).await.unwrap();
        let log =
            StateLog { state: self.groups.state.clone(), handle: self.log.clone(), epoch: LeaderEpoch::ZERO };
        let next = GroupHost::new(log, Arc::default(), Arc::default()).load().await.unwrap();
        assert_eq!(now, all(&next), "the next coordinator loads other offsets");
        now
    }

    async fn close(self) {
        let (done, closed) = tokio::sync::oneshot::channel();
        self.log.send_waiting(Command::Close { done }).await;
        let _ = closed.await;
    }
}

#[tokio::test]
async fn transactional_offsets_are_visible_once_the_marker_is_acknowledged() {
    let broker = SingleBroker::start().await;
    broker.commit(None, vec![offset(0, 3)]).await;
    broker.commit(Some(0), vec![offset(0, 7), offset(1, 8)]).await;
    broker.commit(Some(0), vec![offset(1, 9)]).await;
    assert_eq!(broker.offsets().await, [(Some(3), true), (None, true)]);
    assert_eq!(broker.end(0, TransactionResult::Commit).await, Err(ErrorCode::InvalidProducerEpoch));
    broker.end(1, TransactionResult::Commit).await.unwrap();
    assert_eq!(broker.offsets().await, [(Some(7), false), (Some(9), false)]);
    broker.end(1, TransactionResult::Commit).await.expect("it may be repeated");
    broker.commit(Some(1), vec![offset(0, 5)]).await;
    broker.end(2, TransactionResult::Abort).await.unwrap();
    assert_eq!(broker.offsets().await, [(Some(7), false), (Some(9), false)]);
    broker.close().await;
}

#[tokio::test]
async fn commits_of_one_turn_keep_their_order_in_the_log() {
    let broker = SingleBroker::start().await;
    // All four are sent before the coordinator runs the first one.
    tokio::join!(
        broker.commit(None, vec![offset(0, 1), offset(1, 1)]),
        broker.commit(Some(0), vec![offset(0, 2), offset(1, 2)]),
        broker.commit(None, vec![offset(1, 3)]),
        broker.commit(Some(0), vec![offset(0, 4)]),
    );
    assert_eq!(broker.offsets().await, [(Some(1), true), (Some(3), false)]);
    broker.end(1, TransactionResult::Commit).await.unwrap();
    assert_eq!(broker.offsets().await, [(Some(4), false), (Some(3), false)]);
    broker.close().await;
}
