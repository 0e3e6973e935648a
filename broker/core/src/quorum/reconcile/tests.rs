//! The order of the feed, and metadata that arrive while the broker shuts down.

use rand::SeedableRng;
use rand::rngs::StdRng;
use vltava_metadata::record;
use vltava_model::{ClusterId, Level, Offset, PartitionIndex};
use vltava_storage::{CrashMode, MemoryStorage};
use vltava_threads::{Notifier, queue};

use super::*;
use crate::shard::handle::ShardHandle;
use crate::state::BrokerState;
use crate::testing;

#[tokio::test]
async fn queued_records_are_merged_in_order() {
    let (events, mut feed) = mpsc::channel(9);
    let records = |base: u64, count: usize| FeedEvent::Records {
        base: MetadataOffset::new(base),
        records: vec![MetadataRecord::default(); count],
    };
    let registered = || FeedEvent::Registered { high_watermark: MetadataOffset::new(7) };
    // The last records overlap earlier ones, as after a new session.
    for event in [records(0, 2), records(2, 1), registered(), records(3, 1), records(2, 2)] {
        events.try_send(event).unwrap_or_else(|_| panic!("there is room"));
    }
    drop(events);
    let mut held = None;
    let mut seen = Vec::new();
    while let Some(event) = next(&mut held, &mut feed).await {
        seen.push(match event {
            FeedEvent::Records { base, records } => (base.get(), records.len()),
            FeedEvent::Registered { .. } | FeedEvent::Snapshot(_) => (0, 0),
        });
    }
    assert_eq!(seen, [(0, 3), (0, 0), (3, 1), (2, 2)]);
}

#[tokio::test]
async fn catching_up_after_the_shards_have_closed_keeps_the_journal() {
    let partition = TopicPartition::new(TopicId::new(1), PartitionIndex::new(0));
    let storage = MemoryStorage::new();
    let leader = testing::lead(&testing::state(&storage), partition, "orders").await;
    testing::produce(&leader, &[b"only in the journal"]).await;
    let disk = storage.survivor(&mut StdRng::seed_from_u64(1), CrashMode::LoseUnsynced);

    let state = Arc::new(BrokerState::new(testing::options(&disk), Arc::new(testing::open(&disk))).unwrap());
    let (closed_shard, _) = queue::bounded(&Notifier::new(), 1);
    let shards = Shards::new(vec![ShardHandle::new(closed_shard)]);
    let records = vec![
        record::cluster(ClusterId::new(5)),
        record::level(Level::HIGHEST),
        record::partition(partition, &testing::single_replica()),
        record::topic_of_kind(partition.topic, "orders", false),
    ];
    let (events, feed) = mpsc::channel(2);
    let high_watermark = MetadataOffset::new(records.len() as u64);
    events.send(FeedEvent::Registered { high_watermark }).await.unwrap();
    events.send(FeedEvent::Records { base: MetadataOffset::ZERO, records }).await.unwrap();
    drop(events);
    Reconciler::new(state.clone(), shards, mpsc::unbounded_channel().0).run(feed).await;
    state.directories.close(Some(BrokerEpoch::new(1)));

    let disk = disk.survivor(&mut StdRng::seed_from_u64(1), CrashMode::LoseUnsynced);
    let restarted =
        Arc::new(BrokerState::new(testing::options(&disk), Arc::new(testing::open(&disk))).unwrap());
    let leader = testing::lead(&restarted, partition, "orders").await;
    assert_eq!(leader.shared().log_end(), Offset::new(1));
}
