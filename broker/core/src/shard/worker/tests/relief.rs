//! A shard on its real threads, while the primary one is blocked in an fsync.

use tokio::sync::oneshot;

use super::*;

const TIMEOUT: Duration = Duration::from_secs(20);

fn wait_for<T>(mut poll: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(found) = poll() {
            return found;
        }
        assert!(Instant::now() < deadline, "timed out");
        std::thread::yield_now();
    }
}

#[test]
fn commands_and_timers_run_during_a_hung_commit() {
    let mut alone = Follower::new(1);
    alone.config.min_insync_replicas = 1;
    alone.assign_led_by(ME, vec![ME], 1);
    let mut worker = alone.worker;
    let shard = worker.shard.clone();
    let broker = worker.state.clone();
    let journal = broker.directories.journal(worker.replicas[&partition()].directory()).unwrap();
    drop(wait_for(|| journal.claim()));
    worker.next_tick = Instant::now() + TIMEOUT;
    let produce = |timeout: Duration| {
        let (reply, response) = oneshot::channel();
        let request = Produce {
            partition: partition(),
            batch: batch(),
            acks: vltava_partition::Acks::All,
            deadline: Instant::now() + timeout,
            expected_epoch: None,
            origin: AppendOrigin::plain(),
            timer: crate::slow_writes::WriteTimer::unreported(),
            reply,
        };
        shard.send(Command::Produce(Box::new(request))).unwrap();
        response
    };

    let paused = alone.storage.pause_syncs("journal");
    let mut expiring = produce(TICK);
    let primary = std::thread::spawn(move || worker.run());
    // Only a timer can end this request.
    assert!(wait_for(|| expiring.try_recv().ok()).is_err());
    assert!(shard.relief().is_active());
    let _pending = produce(TIMEOUT);
    wait_for(|| (alone.shared.log_end() == Offset::new(2)).then_some(()));
    assert_eq!(alone.shared.durable_end(), Offset::ZERO);

    // The relief thread now holds the worker and waits for the primary thread's group.
    let (done, mut closed) = oneshot::channel();
    shard.send(Command::Close { done }).unwrap();
    wait_for(|| (shard.depth() == 0).then_some(()));
    drop(paused);
    wait_for(|| closed.try_recv().ok());
    primary.join().unwrap();
}
