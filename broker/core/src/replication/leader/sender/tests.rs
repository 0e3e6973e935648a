//! Messages on a stream, and when they are sent.

use tokio::task::JoinHandle;
use vltava_commitlog::log::{IndexCache, Log, LogConfig, LogContext, RecoveryInput, TailBudget};
use vltava_model::batch::{Batch, BatchBuilder, Compression};
use vltava_model::{LeaderEpoch, NodeId, PartitionIndex, TopicId, TopicPartition};
use vltava_storage::{FilePool, MemoryStorage};

use super::*;
use crate::replication::leader::{JOIN_QUEUE, OUT_QUEUE};
use crate::shard::shared::{PartitionShared, ReadReplica, ReplicaRole};

const EPOCH: LeaderEpoch = LeaderEpoch::new(1);

/// Longer than any step of these tests takes.
const TIMEOUT: Duration = Duration::from_secs(20);

/// A partition that is led here, with one record that is not committed yet.
fn led(tail_bytes: usize) -> (Log, Arc<PartitionShared>) {
    let partition = TopicPartition::new(TopicId::new(7), PartitionIndex::new(0));
    let context = LogContext {
        files: FilePool::new(Arc::new(MemoryStorage::new()), 100, std::thread::sleep),
        dir: "/data/t-0".into(),
        partition,
        topic_name: "t".to_owned(),
        tail_budget: TailBudget::new(tail_bytes),
        index_cache: IndexCache::new(1 << 20),
    };
    let mut log = Log::open(context, LogConfig::default(), RecoveryInput::default()).unwrap();
    let mut builder = BatchBuilder::new(Compression::None);
    builder.append(1, None, Some(b"v"), &[]).unwrap();
    let batch = Batch::parse(builder.build()).unwrap().with_position(Offset::ZERO, EPOCH);
    log.append(&batch, 1).unwrap();
    let shared = Arc::new(PartitionShared::new(partition, "t".into(), Box::new(|_, _, _, _| ())));
    shared.set_role(ReplicaRole::Leading {
        epoch: EPOCH,
        epoch_start: Offset::ZERO,
        stable_at_start: Offset::ZERO,
        reader: log.reader(),
    });
    shared.set_offsets(Offset::ZERO, Offset::ZERO, log.log_end());
    (log, shared)
}

async fn next(responses: &mut mpsc::Receiver<Vec<Bytes>>) -> Option<LeaderMessage> {
    let message =
        tokio::time::timeout(TIMEOUT, responses.recv()).await.expect("a message arrives, or the stream ends");
    message.map(|pieces| prost::Message::decode(&pieces.concat()[..]).expect("the message decodes"))
}

/// A stream to a follower of that partition, in slot 3, which has the record but not the watermark.
struct TestStream {
    log: Log,
    shared: Arc<PartitionShared>,
    wake: Arc<WakeSet>,
    responses: mpsc::Receiver<Vec<Bytes>>,
    joins: mpsc::Sender<SenderCommand>,
    sending: JoinHandle<()>,
}

fn subscription(log: &Log, shared: &Arc<PartitionShared>) -> Subscription {
    Subscription {
        shared: shared.clone(),
        reader: log.reader(),
        epoch: EPOCH,
        next: Offset::ZERO,
        log_end: Offset::ZERO,
        sent_watermark: Offset::ZERO,
        sent_log_start: Offset::ZERO,
        last_sent: Instant::now(),
        copy_kind: (None, None),
        joining_until: None,
    }
}

#[track_caller]
fn assert_accepted(message: &LeaderMessage, slot: u32) {
    assert_eq!(message.replies, [FollowReply { slot, ..accepted() }]);
}

async fn start_stream() -> TestStream {
    let (log, shared) = led(1 << 20);
    let (out, mut responses) = mpsc::channel(OUT_QUEUE);
    let (joins, joined) = mpsc::channel(JOIN_QUEUE);
    let wake = Arc::new(WakeSet::default());
    let credit = Arc::new(Credit::default());
    credit.grant(1 << 20);
    let state = crate::testing::state(&MemoryStorage::new());
    let copier = Copier::new(state, NodeId::new(2), Arc::default());
    let sender = Sender::new(wake.clone(), credit, copier, out);
    let sending = tokio::spawn(sender.run(joined));
    assert!(joins.send(SenderCommand::Join(3, subscription(&log, &shared), accepted())).await.is_ok());
    // The reply precedes the first batch, which needs no mark.
    assert_accepted(&next(&mut responses).await.unwrap(), 3);
    let data = next(&mut responses).await.unwrap();
    assert_eq!((data.data.len(), data.data[0].slot, data.data[0].high_watermark), (1, 3, 0));
    TestStream { log, shared, wake, responses, joins, sending }
}

#[tokio::test]
async fn a_watermark_is_sent_without_more_data_and_without_a_wake() {
    let TestStream { log, shared, mut responses, joins, sending, .. } = start_stream().await;
    // Like a shard, which does not wake the stream for a watermark.
    shared.set_offsets(Offset::ZERO, log.log_end(), log.log_end());
    let sent = next(&mut responses).await.unwrap();
    assert!(sent.data.is_empty());
    let marks: Vec<_> = sent.watermarks.iter().map(|mark| (mark.slot, mark.high_watermark)).collect();
    assert_eq!(marks, [(3, log.log_end().get())]);

    drop(joins);
    assert!(next(&mut responses).await.is_none(), "it is sent once");
    sending.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_follower_with_readers_gets_a_watermark_without_a_delay() {
    let mut stream = start_stream().await;
    let replica = ReadReplica { node: NodeId::new(2), local_log_start: Offset::ZERO, has_readers: true };
    stream.shared.set_read_replicas(vec![replica]);
    let committed_at = Instant::now();
    stream.shared.set_offsets(Offset::ZERO, stream.log.log_end(), stream.log.log_end());
    stream.wake.mark(3);
    assert_eq!(next(&mut stream.responses).await.unwrap().watermarks[0].high_watermark, 1);
    assert_eq!(Instant::now(), committed_at, "the paused clock advanced to a timer");
}

/// Otherwise a follower that does not know the new leader yet would consider records committed that only it
/// has.
#[tokio::test]
async fn a_watermark_from_after_this_broker_led_is_not_sent() {
    let TestStream { log, shared, mut responses, joins, sending, .. } = start_stream().await;
    shared.set_role(ReplicaRole::Offline);
    shared.set_offsets(Offset::ZERO, log.log_end(), log.log_end());
    let sent = next(&mut responses).await.unwrap();
    assert!(sent.data.is_empty() && sent.watermarks.is_empty(), "{sent:?}");
    let [FollowReply { slot: 3, outcome: Some(follow_reply::Outcome::Error(detail)), .. }] =
        &sent.replies[..]
    else {
        panic!("the subscription is not ended: {sent:?}");
    };
    assert_eq!(status::code_of(detail), ErrorCode::NotLeaderOrFollower);
    drop(joins);
    assert!(next(&mut responses).await.is_none());
    sending.await.unwrap();
}

/// Otherwise a follower whose subscription was replaced or dropped would wait forever on a healthy stream.
#[tokio::test]
async fn the_follower_is_told_when_the_shard_ends_its_subscription() {
    let is_ended = |message: &LeaderMessage, of: u32| {
        let [FollowReply { slot, outcome: Some(follow_reply::Outcome::Error(detail)), .. }] =
            &message.replies[..]
        else {
            panic!("no subscription is ended: {message:?}");
        };
        assert_eq!((*slot, status::code_of(detail)), (of, ErrorCode::NotLeaderOrFollower));
    };
    let TestStream { log, shared, wake, mut responses, joins, sending } = start_stream().await;
    wake.end(3);
    is_ended(&next(&mut responses).await.unwrap(), 3);
    // The shard may end a subscription before the stream's reader has passed it to the sender.
    wake.end(4);
    assert!(joins.send(SenderCommand::Join(4, subscription(&log, &shared), accepted())).await.is_ok());
    assert_accepted(&next(&mut responses).await.unwrap(), 4);
    is_ended(&next(&mut responses).await.unwrap(), 4);
    wake.mark(4);
    drop(joins);
    assert!(next(&mut responses).await.is_none(), "nothing is sent for it");
    sending.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn data_restarts_the_watermark_timer() {
    let mut stream = start_stream().await;
    tokio::time::advance(Duration::from_millis(2)).await;
    let mut builder = BatchBuilder::new(Compression::None);
    builder.append(1, None, Some(b"v"), &[]).unwrap();
    let batch = Batch::parse(builder.build()).unwrap().with_position(Offset::new(1), EPOCH);
    stream.log.append(&batch, 1).unwrap();
    let end = stream.log.log_end();
    stream.shared.set_offsets(Offset::ZERO, Offset::ZERO, end);
    stream.wake.mark(3);
    assert_eq!(next(&mut stream.responses).await.unwrap().data.len(), 1);
    let sent_at = Instant::now();
    stream.shared.set_offsets(Offset::ZERO, end, end);
    assert_eq!(next(&mut stream.responses).await.unwrap().watermarks[0].high_watermark, 2);
    assert!(sent_at.elapsed() < 2 * WATERMARK_DELAY, "the paused clock advanced past an empty poll");
}

#[tokio::test]
async fn each_of_many_slots_that_are_behind_gets_its_data_from_disk_once() {
    let mut stream = start_stream().await;
    let (log, shared) = led(0);
    assert!(log.reader().tail_batches(Offset::ZERO, usize::MAX, log.log_end()).is_none());
    let mut behind: BTreeSet<u32> = (10..2000).collect();
    let join = |slot: &u32| SenderCommand::Join(*slot, subscription(&log, &shared), accepted());
    let commands: Vec<_> = behind.iter().map(join).collect();
    let joins = stream.joins.clone();
    tokio::spawn(async move {
        for command in commands {
            assert!(joins.send(command).await.is_ok());
        }
    });
    while !behind.is_empty() {
        for data in next(&mut stream.responses).await.unwrap().data {
            assert!(behind.remove(&data.slot), "slot {} got its batch twice", data.slot);
        }
    }
}

fn accepted() -> FollowReply {
    FollowReply {
        outcome: Some(follow_reply::Outcome::Accepted(Watermark::default())),
        ..FollowReply::default()
    }
}
