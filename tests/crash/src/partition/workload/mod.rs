//! One run of a process: random calls like those of a broker's shards, on a disk that records every
//! operation.
//!
//! Keeps a [`History`] of every partition. Drives logs and journal in the same order as
//! `broker/core/src/shard/replica/effects.rs`. Crashes are injected afterwards, from the recording.

mod changes;

use std::collections::BTreeMap;
use std::time::Duration;

use vltava_commitlog::durability::{DurableEnd, EntryBody, JournalEntry, SyncPriority};
use vltava_commitlog::log::{SyncPoint, UnsavedEpochs};
use vltava_model::{BrokerEpoch, DirectoryId, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
use vltava_storage::MemoryStorage;
use vltava_threads::Notifier;
use vltava_threads::queue::{Receiver, Sender, unbounded};

use super::history::{Ack, Content, History};
use super::process::{Assignment, Process, Setup, audit};
use crate::random::Random;
use crate::threads;

/// What a process did, and which states are legal after it. Times are counted in disk operations.
pub struct Workload {
    /// The disk with its recording.
    pub storage: MemoryStorage,
    pub setup: Setup,
    /// One for every partition that the process ever had.
    pub histories: Vec<History>,
    pub directory: DirectoryId,
    /// When startup was complete.
    pub started: usize,
    pub clean_shutdown: Option<CleanShutdown>,
    /// At least as high as every leader epoch so far.
    pub epoch: u32,
    /// Damaged replicas that were recreated: partition, time issued, time completed.
    recreated: Vec<(TopicPartition, usize, usize)>,
    /// See [`Assignment::deleted_epoch`].
    deleted_epoch: BTreeMap<TopicPartition, u32>,
    /// The calls, each with its time.
    pub script: Vec<(usize, String)>,
}

/// How a run ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ending {
    /// At random: abruptly, or with a clean shutdown.
    Any,
    /// Killed when everything is synced, before a shard has taken note of the journal's checkpoints.
    BeforeMaintenance,
    /// Everything is synced, but no clean shutdown marker is written.
    Settled,
    /// A clean shutdown.
    Clean,
}

/// A clean shutdown: when it was issued and completed, and the epoch in its marker.
#[derive(Clone, Copy, Debug)]
pub struct CleanShutdown {
    pub issued: usize,
    pub done: usize,
    pub epoch: BrokerEpoch,
}

/// Whether appends are journaled.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Flush {
    /// `flush.messages=1`.
    Journal,
    /// Appends are left to the page cache.
    PageCache,
}

struct Replica {
    flush: Flush,
    /// The leader epoch of the last deleted record: no record committed later has an older one.
    deleted_epoch: u32,
    sequences: BTreeMap<u64, u32>,
}

/// A completed sync of a log that is not journaled.
struct SyncCompletion {
    partition: TopicPartition,
    point: SyncPoint,
}

/// A completed background save of a log's leader epochs.
struct EpochSaveCompletion {
    partition: TopicPartition,
    /// Identifies the save: the log may have been recreated meanwhile.
    number: u64,
    epochs: UnsavedEpochs,
}

/// Generates the calls of a run.
pub struct Driver<'a> {
    random: &'a mut Random,
    process: Process,
    workload: Workload,
    replicas: BTreeMap<TopicPartition, Replica>,
    entries: Vec<JournalEntry>,
    marks: BTreeMap<TopicPartition, Ack>,
    in_flight: usize,
    flushing: usize,
    done: (Sender<()>, Receiver<()>),
    flushed: (Sender<SyncCompletion>, Receiver<SyncCompletion>),
    saved: (Sender<EpochSaveCompletion>, Receiver<EpochSaveCompletion>),
    /// Logs whose epochs are being saved.
    saving: BTreeMap<TopicPartition, u64>,
    save_count: u64,
    topics: u64,
}

impl Workload {
    /// The cluster metadata at time `operations`.
    pub fn assignment(&self, operations: usize) -> Assignment {
        let serves = |history: &&History| {
            history.began() <= operations && history.must_exist(operations) == Some(true)
        };
        let served = self.histories.iter().filter(serves).map(|history| history.partition).collect();
        let given_up =
            self.recreated.iter().filter(|(_, issued, done)| (issued..done).contains(&&operations));
        let recreated = given_up.map(|(partition, ..)| *partition).collect();
        Assignment { served, recreated, deleted_epoch: self.deleted_epoch.clone() }
    }

    /// The last call issued at or before time `operations`.
    pub fn call_at(&self, operations: usize) -> &str {
        let last = self.script.iter().rev().find(|(when, _)| *when <= operations);
        last.map_or("starting", |(_, what)| what)
    }

    /// Runs `calls` random calls on a disk, which need not be empty. Fails if the process does not start.
    pub fn generate(
        storage: MemoryStorage,
        setup: Setup,
        mut assignment: Assignment,
        (epoch, calls, ending): (u32, usize, Ending),
        random: &mut Random,
    ) -> Result<Self, String> {
        threads::enter(random.below(u64::MAX));
        storage.record();
        if assignment.served.is_empty() {
            assignment.served.extend((0..1 + random.below(3) as u32).map(|index| partition(1, index)));
        }
        let process = Process::start(&storage, setup, &assignment)?;
        let started = storage.operations();
        let mut workload = Self {
            storage,
            setup,
            histories: Vec::new(),
            directory: process.directory,
            started,
            clean_shutdown: None,
            epoch: epoch + 1,
            recreated: Vec::new(),
            deleted_epoch: assignment.deleted_epoch,
            script: Vec::new(),
        };
        for (partition, log) in &process.logs {
            let found = audit(log).map_err(|error| format!("{error:?}"))?;
            workload.histories.push(History::new(*partition, found, started));
        }
        let mut driver = Driver::new(random, process, workload);
        for _ in 0..calls {
            driver.call();
        }
        Ok(driver.end(ending))
    }
}

pub fn partition(topic: u64, index: u32) -> TopicPartition {
    TopicPartition::new(TopicId::new(u128::from(topic)), PartitionIndex::new(index))
}

/// A partition's name without the leading zeroes of its topic id.
fn short(of: TopicPartition) -> String {
    of.to_string().trim_start_matches('0').to_owned()
}

impl<'a> Driver<'a> {
    fn new(random: &'a mut Random, process: Process, workload: Workload) -> Self {
        let mut driver = Self {
            random,
            replicas: BTreeMap::new(),
            entries: Vec::new(),
            marks: BTreeMap::new(),
            in_flight: 0,
            flushing: 0,
            done: unbounded(&Notifier::new()),
            flushed: unbounded(&Notifier::new()),
            saved: unbounded(&Notifier::new()),
            saving: BTreeMap::new(),
            save_count: 0,
            topics: 2 + workload.epoch as u64,
            process,
            workload,
        };
        let all: Vec<_> = driver.process.logs.keys().copied().collect();
        all.into_iter().for_each(|partition| driver.host(partition));
        driver
    }

    fn host(&mut self, partition: TopicPartition) {
        let flush = if self.random.percent(25) { Flush::PageCache } else { Flush::Journal };
        let deleted_epoch = self.workload.deleted_epoch.get(&partition).copied().unwrap_or_default();
        self.replicas.insert(partition, Replica { flush, deleted_epoch, sequences: BTreeMap::new() });
    }

    fn now(&self) -> usize {
        self.process.storage.operations()
    }

    fn history(&mut self, partition: TopicPartition) -> &mut History {
        let found = self.workload.histories.iter_mut().rfind(|history| history.partition == partition);
        found.expect("every partition has a history")
    }

    fn content(&mut self, partition: TopicPartition) -> Content {
        self.history(partition).now().clone()
    }

    fn note(&mut self, what: String) {
        let now = self.now();
        self.workload.script.push((now, what));
    }

    /// Makes one random call.
    fn call(&mut self) {
        self.take_flushed();
        let kind = self.random.below(100);
        if self.replicas.is_empty() {
            return self.create();
        }
        let partitions: Vec<_> = self.replicas.keys().copied().collect();
        let of = partitions[self.random.below(partitions.len() as u64) as usize];
        match kind {
            0..2 => self.append_burst(of),
            2..30 => self.append_as_leader(of),
            30..42 => self.replicate(of),
            42..55 => self.submit(),
            55..62 => self.settle(),
            62..67 => self.truncate(of),
            67..69 => self.start_at(of),
            69..73 => self.advance_log_start(of),
            73..76 => self.retain(of),
            76..79 => self.become_leader(of),
            79..86 => self.maintain(),
            86..89 => self.flush(of),
            89..91 => self.reconfigure(of),
            91 => self.process.logs[&of].release(),
            92 => self.compact(of),
            93 => self.create(),
            94 => self.delete(of),
            95 => self.recreate(of),
            _ => self.idle(),
        }
    }

    /// Lets the other threads work.
    fn idle(&mut self) {
        if let Some(threads) = vltava_threads::simulator() {
            for _ in 0..12 {
                threads.park(&|| false, Some(Duration::ZERO));
            }
        }
    }

    fn journal(&mut self, partition: TopicPartition, epoch: LeaderEpoch, body: EntryBody) {
        self.entries.push(JournalEntry { partition, leader_epoch: epoch, body });
    }

    /// Acknowledges the partition's steps so far once the next journal group is durable.
    fn mark(&mut self, partition: TopicPartition) {
        let ack = self.history(partition).ack();
        self.marks.insert(partition, ack);
    }

    /// Submits the pending entries to the journal as one group.
    fn submit(&mut self) {
        if self.entries.is_empty() {
            return;
        }
        let entries = std::mem::take(&mut self.entries);
        let marks = std::mem::take(&mut self.marks);
        self.note(format!("a group of {} is submitted", entries.len()));
        let done = self.done.0.clone();
        let storage = self.process.storage.clone();
        let journal =
            self.process.directories.journal(self.process.directory).expect("the disk has no faults");
        let submitted = journal.submit(
            entries,
            Box::new(move |outcome| {
                if outcome.is_ok() {
                    marks.values().for_each(|ack| ack.record(storage.operations()));
                }
                let _ = done.send(());
            }),
        );
        submitted.expect("the queue has room for a whole run");
        self.in_flight += 1;
    }

    /// Waits for all groups in flight.
    fn settle(&mut self) {
        self.submit();
        while self.in_flight > 0 {
            self.done.1.recv().expect("the driver holds a sender");
            self.in_flight -= 1;
        }
    }

    fn end(mut self, ending: Ending) -> Workload {
        let is_clean = ending == Ending::Clean || (ending == Ending::Any && self.random.percent(25));
        if is_clean || ending != Ending::Any {
            self.settle();
            while self.flushing > 0 {
                let flushed = self.flushed.1.recv().expect("the driver holds a sender");
                self.on_flushed(flushed);
            }
            loop {
                let before = self.now();
                self.idle();
                if ending == Ending::BeforeMaintenance {
                    self.take_saved();
                    self.process.save_points();
                } else {
                    self.maintain();
                }
                if self.now() == before && self.saving.is_empty() {
                    break;
                }
            }
        }
        if !is_clean {
            return self.workload;
        }
        let issued = self.now();
        let epoch = BrokerEpoch::new(u64::from(self.workload.epoch));
        self.note("clean shutdown".to_owned());
        let Self { process, mut workload, .. } = self;
        process.close(epoch).expect("the disk has no faults");
        workload.clean_shutdown = Some(CleanShutdown { issued, done: workload.storage.operations(), epoch });
        workload
    }

    /// Handles completed syncs.
    fn take_flushed(&mut self) {
        while let Ok(Some(flushed)) = self.flushed.1.try_recv() {
            self.on_flushed(flushed);
        }
    }

    fn on_flushed(&mut self, SyncCompletion { partition, point }: SyncCompletion) {
        self.flushing -= 1;
        let Some(log) = self.process.logs.get_mut(&partition) else { return };
        if self.process.points.iter().any(|(_, of, _)| *of == partition) {
            let points = std::mem::take(&mut self.process.points);
            self.process.directories.save_recovery_points(&points);
        }
        log.synced(&point).expect("the disk has no faults");
        self.process.points.push((self.process.directory, partition, log.recovery_point()));
    }

    fn flush(&mut self, of: TopicPartition) {
        if self.replicas[&of].flush == Flush::Journal {
            return;
        }
        self.note(format!("{} is synced", short(of)));
        let ack = self.history(of).ack();
        let log = self.process.logs.get_mut(&of).expect("the partition is served");
        let point = log.sync_point().expect("the disk has no faults");
        let journal =
            self.process.directories.journal(self.process.directory).expect("the disk has no faults");
        let sender = self.flushed.0.clone();
        let storage = self.process.storage.clone();
        let files = point.files.clone();
        let done = move |outcome: Result<(), _>| {
            if outcome.is_ok() {
                ack.record(storage.operations());
                drop(sender.send(SyncCompletion { partition: of, point }));
            }
        };
        journal
            .sync_files(files, SyncPriority::Urgent, Box::new(done))
            .expect("the queue has room for a whole run");
        self.flushing += 1;
    }

    /// Saves a log's leader epochs on the journal's thread.
    fn save_epochs(&mut self, of: TopicPartition) {
        if self.saving.contains_key(&of) {
            return;
        }
        let log = self.process.logs.get_mut(&of).expect("the partition is served");
        self.save_count += 1;
        let number = self.save_count;
        let epochs = log.epochs_to_save();
        let sender = self.saved.0.clone();
        self.saving.insert(of, number);
        let save = move || {
            epochs.save().expect("the disk has no faults");
            drop(sender.send(EpochSaveCompletion { partition: of, number, epochs }));
        };
        let journal =
            self.process.directories.journal(self.process.directory).expect("the disk has no faults");
        journal.run_in_background(Box::new(save)).expect("the queue has room for a whole run");
    }

    /// Handles completed saves of leader epochs.
    fn take_saved(&mut self) {
        while let Ok(Some(EpochSaveCompletion { partition, number, epochs })) = self.saved.1.try_recv() {
            if self.saving.get(&partition) != Some(&number) {
                continue;
            }
            self.saving.remove(&partition);
            self.process.logs.get_mut(&partition).expect("the partition is served").epochs_saved(epochs);
        }
    }

    /// A shard's periodic maintenance: advances recovery points to what the journal has synced.
    fn maintain(&mut self) {
        self.note("recovery points".to_owned());
        self.take_saved();
        self.process.save_points();
        let mut unsaved = Vec::new();
        for (partition, log) in &mut self.process.logs {
            let synced = self.process.directories.take_synced(self.process.directory, *partition, |end| {
                let waits = log.would_save_epochs(end);
                unsaved.extend(waits.then_some(*partition));
                !waits
            });
            let Some(end) = synced else { continue };
            log.advance_recovery_point(end).expect("the disk has no faults");
            self.process.points.push((self.process.directory, *partition, log.recovery_point()));
        }
        unsaved.into_iter().for_each(|partition| self.save_epochs(partition));
        self.process.save_points();
        self.save_evidence();
    }

    /// Every truncation here begins a new epoch, so all logs match their leaders' in the current one.
    fn save_evidence(&mut self) {
        let epoch = self.epoch();
        let is_all_durable = self.entries.is_empty() && self.in_flight == 0;
        for (partition, log) in &mut self.process.logs {
            log.mark_state().expect("the disk has no faults");
            if is_all_durable && self.replicas[partition].flush == Flush::Journal {
                let end = DurableEnd { epoch, offset: log.log_end() };
                self.process.directories.record_durable_end(self.process.directory, *partition, end);
            }
        }
        self.process.directories.save_watermarks();
    }

    fn epoch(&self) -> LeaderEpoch {
        LeaderEpoch::new(self.workload.epoch)
    }

    fn end_of(&self, of: TopicPartition) -> Offset {
        self.process.logs[&of].log_end()
    }
}
