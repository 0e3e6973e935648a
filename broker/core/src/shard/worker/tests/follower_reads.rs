//! What a follower serves to consumers, and when a leader redirects them. The test plays the other broker.

use futures_util::FutureExt;
use vltava_commitlog::log::Caching;
use vltava_metadata::{BrokerImage, BrokerState as BrokerStatus, Endpoint, Image, record};
use vltava_model::{ClusterId, IncarnationId, Level, MetadataOffset};
use vltava_partition::FollowerProgress;

use super::transactions::{end, part};
use super::*;
use crate::options::BrokerOptions;
use crate::requests::read::{self, Isolation, Limits, Position, ReadRole};
use crate::requests::read_routing::{self, ClientLocation, Route};
use crate::shard::handle::PartitionHandle;
use crate::shard::shared::ReadStatus;
use crate::testing::options;

/// The other broker, whichever role it has.
const PEER: NodeId = LEADER;
const NEAR_ME: ClientLocation<'_> = ClientLocation { rack: "a", listener: "KAFKA" };
const NEAR_PEER: ClientLocation<'_> = ClientLocation { rack: "b", ..NEAR_ME };
const READABLE: ReadStatus = ReadStatus { is_readable: true, has_readers: false };

fn image(isr: &[NodeId], peer_state: BrokerStatus) -> Arc<Image> {
    let broker = |node_id, client: ClientLocation<'_>, state| {
        record::broker(&BrokerImage {
            node_id,
            broker_epoch: BrokerEpoch::new(9),
            incarnation: IncarnationId::new(1),
            endpoints: vec![Endpoint {
                listener: client.listener.into(),
                host: "broker.invalid".into(),
                port: 1,
            }],
            rack: Some(client.rack.into()),
            directories: Vec::new(),
            state,
            stored_epochs: Default::default(),
            reverted_directories: Vec::new(),
        })
    };
    let replicas = PartitionImage {
        replicas: vec![PEER, ME],
        isr: isr.to_vec(),
        leader: Some(isr[0]),
        directories: vec![None; 2],
        ..PartitionImage::default()
    };
    let records = [
        record::cluster(ClusterId::new(5)),
        record::level(Level::HIGHEST),
        broker(ME, NEAR_ME, BrokerStatus::Active),
        broker(PEER, NEAR_PEER, peer_state),
        record::partition(partition(), &replicas),
        record::topic_of_kind(partition().topic, "t", false),
    ];
    Arc::new(Image::empty().replayed(MetadataOffset::ZERO, &records).unwrap())
}

fn state_in_rack(storage: &MemoryStorage) -> Arc<BrokerState> {
    let options = BrokerOptions { rack: Some(NEAR_ME.rack.into()), ..options(storage) };
    let state = BrokerState::new(options, Arc::new(open(storage))).unwrap();
    state.image.store(image(&[PEER, ME], BrokerStatus::Active));
    Arc::new(state)
}

/// An in-sync follower in epoch 1.
fn follower_on(storage: MemoryStorage) -> Follower {
    let mut follower = Follower::on(storage, state_in_rack, 1);
    follower.assign(1);
    follower.worker.state.directories.replay_done();
    follower.agree();
    follower
}

/// With five records, of which three are committed.
fn follower() -> Follower {
    let mut follower = follower_on(MemoryStorage::new());
    follower.get(0..5, 1);
    follower.wait_until_durable(5);
    follower.commit(3);
    follower
}

impl Follower {
    fn commit(&mut self, end: u64) {
        self.respond(LeaderResponse::Watermark { high_watermark: Offset::new(end), log_start: Offset::ZERO });
    }

    fn position(&self, offset: u64) -> Position {
        Position {
            handle: PartitionHandle::new(self.shared.clone(), self.worker.shard.clone()),
            offset: Offset::new(offset),
            max_bytes: 1 << 20,
            epoch: None,
            isolation: Isolation::ReadCommitted,
            role: ReadRole::Leader,
        }
    }

    fn route(&self, client: ClientLocation<'_>, offset: u64) -> Route {
        read_routing::route(&self.worker.state, client, &mut self.position(offset)).unwrap()
    }

    #[track_caller]
    fn local_position(&self, offset: u64) -> Position {
        let mut position = self.position(offset);
        assert_eq!(read_routing::route(&self.worker.state, NEAR_ME, &mut position).unwrap(), Route::Local);
        position
    }

    /// The offset after the records that a consumer in this rack gets.
    #[track_caller]
    fn served_until(&self, offset: u64) -> u64 {
        self.runtime
            .block_on(read::read(&self.worker.state, &self.local_position(offset)))
            .unwrap()
            .next
            .get()
    }
}

#[test]
fn a_follower_serves_only_committed_records() {
    plant_bug();
    let mut follower = follower();
    assert_eq!([0, 3, 4, 5].map(|offset| follower.served_until(offset)), [3, 3, 4, 5]);
    assert_eq!(follower.route(NEAR_ME, 6), Route::ToLeader(PEER));
    follower.commit(5);
    assert_eq!(follower.served_until(3), 5);
}

#[test]
fn a_follower_serves_nothing_until_its_log_matches() {
    plant_bug();
    let mut follower = follower();
    let begun_before = follower.local_position(0);
    follower.assign(2);
    assert_eq!(follower.route(NEAR_ME, 0), Route::ToLeader(PEER));
    follower.diverge(1, 4);
    assert_eq!(follower.served_until(0), 3);
    assert_eq!(begun_before.check_readable().err(), Some(ErrorCode::NotLeaderOrFollower));
}

/// Redpanda 31580: after a seek to the leader's end, a follower's errors caused a storm of retries.
#[test]
fn a_read_above_the_watermark_waits_until_it_is_served_or_the_follower_stops_serving() {
    let changes: [fn(&mut Follower); 5] = [
        |follower| follower.commit(5),
        |follower| follower.take(Command::StreamLost { partition: partition(), epoch: LeaderEpoch::new(1) }),
        |follower| follower.assign_led_by(PEER, vec![PEER], 1),
        |follower| follower.worker.fail_directory(follower.worker.state.directories.working()[0]),
        |follower| follower.shared.set_topic("t".into(), true),
    ];
    let outcomes = changes.map(|change| {
        let mut follower = follower();
        let state = follower.worker.state.clone();
        let runtime = follower.runtime.handle().clone();
        let _entered = runtime.enter();
        let positions = [follower.local_position(4)];
        let deadline = tokio::time::Instant::now() + Duration::from_secs(20);
        let limits = Limits { min_bytes: 1, max_bytes: 1 << 20, deadline };
        let mut read = Box::pin(read::read_any(&state, &positions, limits, |bytes| bytes));
        assert!(read.as_mut().now_or_never().is_none());
        change(&mut follower);
        let result = follower.runtime.block_on(read).remove(0);
        assert!(tokio::time::Instant::now() < deadline, "the read was not woken");
        result.map(|slice| slice.next.get()).map_err(|_| read_routing::fallback(&state, &positions[0]))
    });
    assert_eq!(outcomes, [Ok(5), Err(Some(PEER)), Err(Some(PEER)), Err(Some(PEER)), Err(None)]);
}

/// librdkafka 4616: after OFFSET_OUT_OF_RANGE from a follower, the client skipped records that the leader had.
#[test]
fn an_offset_below_the_followers_log_goes_to_the_leader() {
    let mut follower = follower();
    let begun_before = follower.local_position(1);
    follower.respond(LeaderResponse::Watermark { high_watermark: Offset::new(3), log_start: Offset::new(2) });
    for is_tiered in [false, true] {
        follower.shared.tier().set_enabled(is_tiered);
        assert_eq!(follower.route(NEAR_ME, 1), Route::ToLeader(PEER));
        assert_eq!(follower.served_until(2), 3);
        let refusal =
            follower.runtime.block_on(read::read(&follower.worker.state, &begun_before)).unwrap_err();
        assert_eq!(refusal.code, ErrorCode::NotLeaderOrFollower);
    }
}

/// With a committed transactional record at offset 0, and its uncommitted abort marker.
fn follower_with_uncommitted_marker() -> Follower {
    let mut follower = follower_on(MemoryStorage::new());
    for (offset, (batch, _)) in (0..).zip([part(0, 0, None), end(1, 7)]) {
        follower.get_batch(batch.with_position(Offset::new(offset), LeaderEpoch::new(1)));
    }
    follower.wait_until_durable(2);
    follower.commit(1);
    assert_eq!(follower.served_until(0), 0);
    follower
}

#[test]
fn a_restarted_follower_does_not_expose_a_transaction_whose_marker_is_uncommitted() {
    let mut follower = follower_on(follower_with_uncommitted_marker().survivor(CrashMode::Kill));
    follower.commit(1);
    assert_eq!(follower.route(NEAR_ME, 0), Route::ToLeader(PEER));
    follower.commit(2);
    let slice =
        follower.runtime.block_on(read::read(&follower.worker.state, &follower.local_position(0))).unwrap();
    assert_eq!((slice.next.get(), slice.aborted.len()), (2, 1));
}

#[test]
fn a_transaction_is_open_again_when_its_marker_is_truncated() {
    let running = follower_with_uncommitted_marker();
    let restarted = follower_on(running.survivor(CrashMode::Kill));
    for mut follower in [running, restarted] {
        follower.assign(2);
        follower.diverge(1, 1);
        follower.commit(1);
        assert_eq!(follower.served_until(0), 0);
        follower.get(1..3, 2);
        follower.commit(3);
        assert_eq!(follower.served_until(0), 0);
    }
}

/// A leader in epoch 2 with five records, of which three are committed, and its follower's stream.
struct Leader {
    shard: Follower,
    wake: Arc<WakeSet>,
}

impl Leader {
    const EPOCH: LeaderEpoch = LeaderEpoch::new(2);
    const SLOT: u32 = 7;

    fn peer() -> ReplicaIdentity {
        ReplicaIdentity { node: PEER, broker_epoch: BrokerEpoch::new(9), directory: DirectoryId::new(9) }
    }

    fn new() -> Self {
        let mut shard = follower();
        shard.assign_led_by(ME, vec![ME, PEER], Self::EPOCH.get());
        let wake = Arc::new(WakeSet::default());
        let (reply, mut response) = tokio::sync::oneshot::channel();
        shard.take(Command::Subscribe(Box::new(Subscribe {
            partition: partition(),
            follower: Self::peer(),
            stream: StreamNumber::new(1),
            epoch: Self::EPOCH,
            log_start: Offset::ZERO,
            log_end: Offset::new(3),
            durable_end: Offset::new(3),
            last_epoch: Some(LeaderEpoch::new(1)),
            recent_epochs: Default::default(),
            defended_end: Offset::ZERO,
            slot: Self::SLOT,
            wake: wake.clone(),
            reply,
        })));
        assert!(matches!(response.try_recv(), Ok(SubscribeOutcome::Accepted { .. })));
        Self { shard, wake }
    }

    fn receive_progress(&mut self, log: std::ops::Range<u64>, reads: ReadStatus) {
        let log_end = Offset::new(log.end);
        let progress = FollowerProgress {
            follower: Self::peer(),
            leader_epoch: Self::EPOCH,
            log_end,
            durable_end: log_end,
        };
        let log_start = Offset::new(log.start);
        self.shard.take(Command::FollowerProgress { partition: partition(), progress, log_start, reads });
        self.shard.worker.resources.notify_peers(&self.shard.worker.state);
    }
}

#[test]
fn a_leader_redirects_only_to_a_follower_that_can_serve_the_read() {
    let mut leader = Leader::new();
    leader.receive_progress(1..3, ReadStatus::default());
    assert_eq!(leader.shard.route(NEAR_PEER, 1), Route::Local, "a follower of an earlier release");
    leader.receive_progress(1..3, READABLE);
    let Leader { mut shard, wake } = leader;
    let redirect = Route::ToFollower(PEER);
    assert_eq!(
        [0, 1, 3, 4].map(|offset| shard.route(NEAR_PEER, offset)),
        [Route::Local, redirect, redirect, Route::Local]
    );
    for client in [
        NEAR_ME,
        ClientLocation { rack: "z", ..NEAR_PEER },
        ClientLocation { listener: "EXTERNAL", ..NEAR_PEER },
    ] {
        assert_eq!(shard.route(client, 1), Route::Local, "{client:?}");
    }
    for (image, expected) in [
        // KAFKA-14372: a replica outside the ISR was chosen.
        (image(&[ME], BrokerStatus::Active), Route::Local),
        (image(&[ME, PEER], BrokerStatus::Fenced), Route::Local),
        (image(&[ME, PEER], BrokerStatus::Active), redirect),
    ] {
        shard.worker.state.image.store(image);
        assert_eq!(shard.route(NEAR_PEER, 1), expected);
    }
    shard.take(Command::FollowerGone { partition: partition(), slot: Leader::SLOT, wake });
    assert_eq!(shard.route(NEAR_PEER, 1), Route::Local);
}

#[test]
fn a_new_watermark_wakes_only_the_stream_of_a_follower_with_readers() {
    let mut leader = Leader::new();
    for (end, has_readers) in [(4, false), (5, true)] {
        leader.receive_progress(0..end, ReadStatus { has_readers, ..READABLE });
        assert_eq!(leader.shard.shared.high_watermark().get(), end);
        assert_eq!(leader.wake.take().contains(&Leader::SLOT), has_readers);
    }
}

#[test]
fn a_follower_reports_its_readers() {
    let mut follower = follower();
    let report = |follower: &mut Follower, log_start| {
        let log_start = Offset::new(log_start);
        follower.respond(LeaderResponse::Watermark { high_watermark: Offset::new(3), log_start });
        follower.worker.resources.reports.pop().map(|(_, _, report)| report.reads)
    };
    assert_eq!(report(&mut follower, 1), Some(READABLE));
    follower.served_until(3);
    assert_eq!(report(&mut follower, 2), Some(ReadStatus { has_readers: true, ..READABLE }));
}

#[test]
fn only_a_follower_that_nobody_reads_gives_up_its_cached_pages() {
    let caching_after = |change: fn(&mut Follower)| {
        let mut replica = follower();
        change(&mut replica);
        replica.worker.replicas.get_mut(&partition()).unwrap().log().caching()
    };
    assert_eq!(caching_after(|_| ()), Caching::Tail);
    let changes: [fn(&mut Follower); 4] = [
        |replica| replica.assign_led_by(ME, vec![ME], 2),
        |replica| {
            replica.config.cleanup.compact = true;
            replica.assign(1);
        },
        |replica| {
            let assign =
                Assign { is_internal: true, ..replica.assignment(&replica.shared, PEER, vec![PEER, ME]) };
            replica
                .take(Command::Assign { partitions: vec![assign], done: tokio::sync::oneshot::channel().0 });
        },
        |replica| {
            replica.local_position(0);
            replica.get(5..6, 1);
            replica.wait_until_durable(6);
        },
    ];
    assert_eq!(changes.map(caching_after), [Caching::ForConsumers; 4]);
}
