//! A shard responds to every request, whichever of its threads runs it. Shuttle reports a missing response as a
//! deadlock.

mod worker;

use std::sync::{Arc, Weak};

use shuttle::thread;
use vltava_model::{LeaderEpoch, Offset, TopicPartition};
use vltava_storage::MemoryStorage;

// The product's `threads.rs` imports its types from modules with these names.
use self::{worker as command, worker as group, worker as handle};

use self::worker::{Action, Command, ShardHandle, Worker};
use crate::durability::{JournalError, JournalObserver};
use crate::sync::{Mutex, mpsc};
use crate::{explore, journal};

include!(concat!(env!("OUT_DIR"), "/relief.rs"));

/// Commits hang while this is locked, because the committing thread reports to the observer.
#[derive(Default)]
struct CommitGate(Mutex<()>);

impl JournalObserver for CommitGate {
    fn synced(&self, _: TopicPartition, _: Offset, _: Option<LeaderEpoch>) {
        drop(self.0.lock());
    }

    fn save_durable_ends(&self) {}

    fn failed(&self, error: &JournalError) {
        panic!("{error}");
    }
}

fn send(shard: &ShardHandle, action: Action) -> mpsc::Receiver<()> {
    let (response, receiver) = mpsc::channel();
    shard.queue.send(Command { action, response }).unwrap();
    receiver
}

fn call(shard: &ShardHandle, action: Action) {
    send(shard, action).recv().unwrap();
}

fn ping_inline(shard: &ShardHandle) {
    let runner = shard.runner.get().and_then(Weak::upgrade).unwrap();
    let (response, receiver) = mpsc::channel();
    if let Some(command) = runner.try_run(Command { action: Action::Ping, response }) {
        shard.queue.send(command).unwrap();
    }
    receiver.recv().unwrap();
}

fn with_shard(test: fn(&ShardHandle, &CommitGate)) {
    let gate = Arc::new(CommitGate::default());
    let journal = Arc::new(journal::start(&MemoryStorage::new(), gate.clone()));
    let worker = Worker::new(journal.clone());
    let shard = worker.shard.clone();
    let primary = thread::spawn(move || worker.run());
    // The first commit always wakes the relief thread to set its alarm, which would hide a lost wake-up.
    call(&shard, Action::Append);
    test(&shard, &gate);
    // With a commit in progress, either thread may close the shard.
    let _in_flight = send(&shard, Action::Append);
    send(&shard, Action::Close);
    primary.join().unwrap();
}

#[test]
fn a_hung_commit_blocks_no_request() {
    explore(10, || {
        with_shard(|shard, gate| {
            let hang = gate.0.lock();
            let append = send(shard, Action::Append);
            call(shard, Action::Ping);
            call(shard, Action::Ping);
            assert!(append.try_recv().is_err());
            drop(hang);
            append.recv().unwrap();
        });
    });
}

#[test]
fn timers_fire_during_a_hung_commit() {
    explore(10, || {
        with_shard(|shard, gate| {
            let hang = gate.0.lock();
            let earlier_timer = send(shard, Action::SetTimer);
            let append = send(shard, Action::Append);
            earlier_timer.recv().unwrap();
            call(shard, Action::SetTimer);
            drop(hang);
            append.recv().unwrap();
        });
    });
}

#[test]
fn concurrent_requests_complete_while_the_shard_changes_threads() {
    explore(10, || {
        with_shard(|shard, _| {
            let producer = shard.clone();
            let producer = thread::spawn(move || {
                for action in [Action::Append, Action::SetTimer].repeat(2) {
                    call(&producer, action);
                }
            });
            ping_inline(shard);
            call(shard, Action::Truncate);
            call(shard, Action::SetTimer);
            producer.join().unwrap();
        });
    });
}
