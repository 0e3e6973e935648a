//! Commands that run between turns, on their sender's thread.

use vltava_partition::FollowerProgress;

use super::*;

#[test]
fn progress_commits_records_without_a_turn_but_overtakes_nothing() {
    let end = Offset::new(1);
    let epoch = LeaderEpoch::new(2);
    let mut replica = Follower::new(1);
    replica.assign(1);
    replica.agree();
    replica.get(0..1, 1);
    replica.wait_until_durable(1);
    replica.assign_led_by(ME, vec![LEADER, ME], 2);
    let follower =
        ReplicaIdentity { node: LEADER, broker_epoch: BrokerEpoch::new(9), directory: DirectoryId::new(9) };
    let (reply, _response) = tokio::sync::oneshot::channel();
    replica.take(Command::Subscribe(Box::new(Subscribe {
        partition: partition(),
        follower,
        stream: StreamNumber::new(1),
        epoch,
        log_start: Offset::ZERO,
        log_end: Offset::ZERO,
        durable_end: Offset::ZERO,
        last_epoch: None,
        recent_epochs: Default::default(),
        defended_end: Offset::ZERO,
        slot: 7,
        wake: Arc::default(),
        reply,
    })));
    let progress = || Command::FollowerProgress {
        partition: partition(),
        progress: FollowerProgress { follower, leader_epoch: epoch, log_end: end, durable_end: end },
        log_start: Offset::ZERO,
        reads: Default::default(),
    };
    let worker = &mut replica.worker;
    worker.next_tick = Instant::now() + 10 * TICK_IDLE;
    assert!(worker.run_inline(progress()).is_some(), "the shard must resume its ticks");
    worker.next_tick = Instant::now();
    assert!(worker.run_inline(Command::Maintain { retention: false }).is_some(), "it needs the disk");
    worker.shard.send(progress()).unwrap();
    assert!(worker.run_inline(progress()).is_some(), "a command is queued");
    assert!(worker.commands.try_recv().unwrap().is_some());
    assert_eq!(replica.shared.high_watermark(), Offset::ZERO);

    assert!(worker.run_inline(progress()).is_none());
    assert_eq!(replica.shared.high_watermark(), end);
    assert!(worker.groups.is_empty(), "nothing is left for a turn");
}
