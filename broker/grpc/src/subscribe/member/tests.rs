//! A member whose coordinator is played by the test, which accepts or refuses each request.

use std::collections::VecDeque;

use tokio::sync::mpsc;
use vltava_broker_core::state::BrokerState;
use vltava_broker_groups::groups::GroupCoordinators;
use vltava_broker_groups::groups::cluster::ClusterView;
use vltava_broker_groups::groups::job::{Job, PendingGroupReplies, Turn};
use vltava_broker_groups::groups::topic::OFFSETS;
use vltava_broker_testing as testing;
use vltava_coordinator::{Context, Coordinator, Output};
use vltava_metadata::{Image, record};
use vltava_model::{ClusterId, Level, MetadataOffset, Time, TopicId};
use vltava_storage::MemoryStorage;

use super::*;

/// A cluster with one topic, and the offsets topic, which this broker leads.
fn image() -> (Image, TopicPartition) {
    let groups = TopicId::new(1);
    let read = TopicId::new(2);
    let first = |topic| TopicPartition::new(topic, PartitionIndex::new(0));
    let alone = testing::single_replica();
    let mut image = Image::empty();
    let records = [
        record::cluster(ClusterId::new(5)),
        record::level(Level::HIGHEST),
        record::partition(first(groups), &alone),
        record::topic_of_kind(groups, OFFSETS.name, true),
        record::partition(first(read), &alone),
        record::topic(read, "t"),
    ];
    image.apply(MetadataOffset::ZERO, &records).unwrap();
    (image, first(groups))
}

/// Runs requests, but refuses those with these numbers.
async fn coordinate(state: Arc<BrokerState>, mut queue: mpsc::Receiver<Job>, mut refused: VecDeque<usize>) {
    let mut groups = Coordinator::new(Arc::default());
    groups.set_cluster(ClusterView::new(&state.image(), &state.options.groups));
    let mut number = 0;
    let mut waiting = PendingGroupReplies::default();
    let mut reported_at = Time::default();
    while let Some(job) = queue.recv().await {
        number += 1;
        if refused.pop_front_if(|next| *next == number).is_some() {
            job.refuse(ErrorCode::CoordinatorNotAvailable);
            continue;
        }
        let mut random = rand::random;
        let context = Context { now: Time::default(), wall_ms: 0, random: &mut random, members: 0 };
        let mut output = Output::default();
        let groups = &mut groups;
        let waiting = &mut waiting;
        let reported_at = &mut reported_at;
        let output = &mut output;
        let markers = &mut Vec::new();
        let settle = job.run(&mut Turn { groups, context, output, waiting, markers, reported_at });
        settle.into_iter().for_each(|settle| settle(Ok(())));
    }
}

#[tokio::test]
async fn a_member_whose_offsets_can_not_be_read_gets_its_partitions_a_little_later() {
    let state = testing::state(&MemoryStorage::new());
    let (image, partition) = image();
    state.image.store(Arc::new(image));
    let groups = Arc::new(GroupCoordinators::new(state.clone()));
    let queue = groups.hosts.coordinate(partition);
    // The requests: look up the member, join, fetch the committed offsets.
    tokio::spawn(coordinate(state.clone(), queue, [3].into()));
    let join = JoinGroup { group_id: "g".into(), topics: vec!["t".into()], ..JoinGroup::default() };
    let joined = Member::join(groups, &Arc::default(), Caller::node(), join).await;
    let (mut member, _lease) = joined.unwrap_or_else(|refusal| panic!("it has joined: {refusal}"));
    assert!(matches!(member.outbox[..], [SubscribeResponse { event: Some(Event::Joined(_)) }]));
    assert!(member.next_heartbeat <= Instant::now() + RETRY_BACKOFF);

    member.regular_heartbeat().await.unwrap();
    let Some(SubscribeResponse { event: Some(Event::Assigned(assigned)) }) = member.outbox.last() else {
        panic!("{:?}", member.outbox);
    };
    assert_eq!(assigned.partitions.len(), 1);
}
