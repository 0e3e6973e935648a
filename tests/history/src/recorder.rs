//! Records one run's history from many threads: assigns references, merges consecutive acks, and writes the
//! file.
//!
//! All times come from the caller, who must use one clock. A write error is remembered and returned by
//! [`Recorder::flush`] and [`Recorder::finish`]; later events are lost, and the history has no end event.

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use vltava_model::{Offset, PartitionIndex, TopicId};

use crate::event::{
    At, Begin, Client, ClientRef, Event, FaultBegins, FaultEnds, FaultRef, Outcome, Partition,
    PartitionIdentity, PartitionRef, Produce, Retention, Role, RunId, TransactionBegins, TransactionEnds,
};
use crate::format::Writer;

/// Acks may be merged if both their invocations and their completions are this close. This bounds the
/// precision of latencies.
const MERGE_WINDOW_NANOS: u64 = 1_000_000;

/// Records one history; shared by all clients.
pub struct Recorder {
    run: RunId,
    state: Mutex<RecorderState>,
}

struct RecorderState {
    writer: Writer<Box<dyn Write + Send>>,
    clients: u32,
    faults: u32,
    partitions: HashMap<(TopicId, PartitionIndex), PartitionRef>,
    places: Vec<PartitionIdentity>,
    /// Acks that later ones may be merged into. Ordered, so that equal runs write equal files.
    pending: BTreeMap<(ClientRef, PartitionRef), Produce>,
    error: Option<io::Error>,
}

/// The bytes of a history that is recorded in memory.
#[derive(Clone, Default)]
pub struct InMemoryHistory(Arc<Mutex<Vec<u8>>>);

impl InMemoryHistory {
    /// A copy of what a file would hold by now.
    pub fn bytes(&self) -> Vec<u8> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Write for InMemoryHistory {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Recorder {
    /// Replaces an existing file.
    pub fn create(path: &Path, begin: Begin) -> io::Result<Self> {
        Self::new(Box::new(File::create(path)?), begin)
    }

    /// Starts a history in memory, for simulations.
    pub fn in_memory(begin: Begin) -> (Self, InMemoryHistory) {
        let memory = InMemoryHistory::default();
        let recorder = Self::new(Box::new(memory.clone()), begin).expect("writing to memory can't fail");
        (recorder, memory)
    }

    fn new(out: Box<dyn Write + Send>, begin: Begin) -> io::Result<Self> {
        let run = begin.run;
        let mut writer = Writer::new(out)?;
        writer.append(&Event::Begin(begin))?;
        let state = RecorderState {
            writer,
            clients: 0,
            faults: 0,
            partitions: HashMap::new(),
            places: Vec::new(),
            pending: BTreeMap::new(),
            error: None,
        };
        Ok(Self { run, state: Mutex::new(state) })
    }

    /// The run's id, for payloads.
    pub fn run(&self) -> RunId {
        self.run
    }

    fn lock(&self) -> MutexGuard<'_, RecorderState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn client(&self, name: &str, role: Role) -> ClientRef {
        let mut state = self.lock();
        let client = ClientRef::new(state.clients);
        state.clients += 1;
        state.append(&Event::Client(Client { client, name: name.to_owned(), role }));
        client
    }

    /// Declares a partition. The same topic id and index give the same reference again.
    pub fn partition(
        &self,
        topic: TopicId,
        name: &str,
        index: PartitionIndex,
        retention: Retention,
    ) -> PartitionRef {
        let mut state = self.lock();
        if let Some(known) = state.partitions.get(&(topic, index)) {
            return *known;
        }
        let number = u32::try_from(state.places.len()).expect("there are fewer than 2^32 partitions");
        let partition = PartitionRef::new(number);
        state.partitions.insert((topic, index), partition);
        state.places.push(PartitionIdentity { run: self.run, topic, index, retention });
        let name = name.to_owned();
        state.append(&Event::Partition(Partition { partition, topic, name, index, retention }));
        partition
    }

    /// For [`crate::event::Poll::add_record`]. Panics if the partition was not declared with this recorder.
    pub fn partition_identity(&self, partition: PartitionRef) -> PartitionIdentity {
        self.lock().places[partition.get() as usize]
    }

    /// Records an event that has just completed.
    pub fn record(&self, event: Event) {
        let mut state = self.lock();
        match event {
            Event::Produce(produce) => state.add_produce(produce),
            Event::Poll(_) | Event::Commit(_) | Event::FetchedCommit(_) | Event::SentOffset(_) => {
                state.append(&event);
            }
            // Earlier sends belong to the previous transaction.
            Event::TransactionBegins(TransactionBegins { producer, .. })
            | Event::TransactionEnds(TransactionEnds { producer, .. }) => {
                state.write_pending_of(producer);
                state.append(&event);
            }
            _ => {
                state.write_pending();
                state.append(&event);
            }
        }
    }

    /// Replaces `begins.fault` with a new reference, and returns that.
    pub fn fault_begins(&self, mut begins: FaultBegins) -> FaultRef {
        let mut state = self.lock();
        let fault = FaultRef::new(state.faults);
        state.faults += 1;
        begins.fault = fault;
        state.write_pending();
        state.append(&Event::FaultBegins(begins));
        fault
    }

    pub fn fault_ends(&self, fault: FaultRef, at: At) {
        self.record(Event::FaultEnds(FaultEnds { fault, at }));
    }

    /// Writes everything recorded so far; does not sync. Also fails if an earlier write failed.
    pub fn flush(&self) -> io::Result<()> {
        self.lock().flush()
    }

    /// Ends the history. Every operation that was begun must have been recorded.
    pub fn finish(&self, at: At) -> io::Result<()> {
        self.record(Event::End { at });
        self.flush()
    }
}

impl Drop for Recorder {
    /// Keeps the history of a test that panics; the missing end event marks it as incomplete.
    fn drop(&mut self) {
        drop(self.flush());
    }
}

impl RecorderState {
    fn append(&mut self, event: &Event) {
        if self.error.is_none() {
            self.error = self.writer.append(event).err();
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.write_pending();
        if self.error.is_none() {
            self.error = self.writer.flush().err();
        }
        // The error is permanent, because all later events are missing.
        match &self.error {
            None => Ok(()),
            Some(error) => Err(io::Error::new(error.kind(), error.to_string())),
        }
    }

    fn add_produce(&mut self, produce: Produce) {
        let stream = (produce.producer, produce.partition);
        if let Some(pending) = self.pending.get_mut(&stream) {
            if can_merge(pending, &produce) {
                pending.count += produce.count;
                pending.invoked = pending.invoked.min(produce.invoked);
                pending.completed = pending.completed.max(produce.completed);
                return;
            }
            let previous = self.pending.remove(&stream).expect("the entry was just found");
            self.append(&Event::Produce(previous));
        }
        if matches!(produce.outcome, Outcome::Ok(Some(_))) {
            self.pending.insert(stream, produce);
        } else {
            self.append(&Event::Produce(produce));
        }
    }

    fn write_pending_of(&mut self, producer: ClientRef) {
        let all = (producer, PartitionRef::new(0))..=(producer, PartitionRef::new(u32::MAX));
        let streams: Vec<_> = self.pending.range(all).map(|(stream, _)| *stream).collect();
        for stream in streams {
            if let Some(produce) = self.pending.remove(&stream) {
                self.append(&Event::Produce(produce));
            }
        }
    }

    fn write_pending(&mut self) {
        for (_, produce) in std::mem::take(&mut self.pending) {
            self.append(&Event::Produce(produce));
        }
    }
}

/// Whether `next` continues `pending` without a gap in sequence numbers, offsets or time.
fn can_merge(pending: &Produce, next: &Produce) -> bool {
    let (Outcome::Ok(Some(first)), Outcome::Ok(Some(offset))) = (&pending.outcome, &next.outcome) else {
        return false;
    };
    let count = u64::from(pending.count);
    pending.acks == next.acks
        && first.get().checked_add(count).map(Offset::new) == Some(*offset)
        && pending.seq.checked_add(count) == Some(next.seq)
        && pending.count.checked_add(next.count).is_some()
        && pending.invoked.get().abs_diff(next.invoked.get()) <= MERGE_WINDOW_NANOS
        && pending.completed.get().abs_diff(next.completed.get()) <= MERGE_WINDOW_NANOS
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::Acks;
    use crate::format::Reader;

    fn begin() -> Begin {
        Begin {
            run: RunId::new(1),
            seed: 1,
            title: String::new(),
            version: String::new(),
            started_unix_ms: 0,
        }
    }

    fn ack(producer: ClientRef, partition: PartitionRef, seq: u64, offset: u64, millis: u64) -> Event {
        Event::Produce(Produce {
            producer,
            partition,
            seq,
            count: 1,
            acks: Acks::All,
            invoked: At::nanos(millis * 1_000_000),
            completed: At::nanos((millis + 5) * 1_000_000),
            outcome: Outcome::Ok(Some(Offset::new(offset))),
        })
    }

    fn produced(memory: &InMemoryHistory) -> Vec<(u64, u32)> {
        Reader::new(memory.bytes().as_slice())
            .unwrap()
            .filter_map(|event| match event.unwrap() {
                Event::Produce(produce) => Some((produce.seq, produce.count)),
                _ => None,
            })
            .collect()
    }

    #[test]
    fn simultaneous_acks_are_merged() {
        let (recorder, memory) = Recorder::in_memory(begin());
        let producer = recorder.client("p", Role::IdempotentProducer);
        let partition =
            recorder.partition(TopicId::new(1), "t", PartitionIndex::new(0), Retention::Everything);
        let other = recorder.partition(TopicId::new(1), "t", PartitionIndex::new(1), Retention::Everything);
        for (seq, offset, millis) in [(0, 10, 0), (1, 11, 1), (2, 12, 1), (3, 14, 1), (4, 15, 100)] {
            recorder.record(ack(producer, partition, seq, offset, millis));
            recorder.record(ack(producer, other, seq, seq, 0));
        }
        recorder.finish(At::nanos(1 << 40)).unwrap();
        let mut produced = produced(&memory);
        produced.sort_unstable();
        assert_eq!(produced, [(0, 3), (0, 5), (3, 1), (4, 1)]);
    }

    #[test]
    fn a_fault_is_written_after_earlier_acks() {
        let (recorder, memory) = Recorder::in_memory(begin());
        let producer = recorder.client("p", Role::IdempotentProducer);
        let partition =
            recorder.partition(TopicId::new(1), "t", PartitionIndex::new(0), Retention::Everything);
        recorder.record(ack(producer, partition, 0, 0, 0));
        let at = At::nanos(7_000_000);
        let begins = FaultBegins {
            fault: FaultRef::new(99),
            kind: "kill".to_owned(),
            nodes: Vec::new(),
            detail: String::new(),
            leads: Vec::new(),
            at,
        };
        let fault = recorder.fault_begins(begins);
        recorder.record(ack(producer, partition, 1, 1, 0));
        recorder.fault_ends(fault, at);
        recorder.finish(at).unwrap();
        let kinds: Vec<String> = Reader::new(memory.bytes().as_slice())
            .unwrap()
            .map(|event| format!("{:?}", event.unwrap()).split('(').next().unwrap().to_owned())
            .collect();
        let kinds: Vec<&str> = kinds.iter().map(String::as_str).collect();
        let expected = ["Begin", "Client", "Partition", "Produce", "FaultBegins", "Produce", "FaultEnds"];
        assert_eq!(kinds[..7], expected);
    }

    #[test]
    fn acks_of_two_transactions_are_not_merged() {
        let (recorder, memory) = Recorder::in_memory(begin());
        let producer = recorder.client("p", Role::TransactionalProducer);
        let partition =
            recorder.partition(TopicId::new(1), "t", PartitionIndex::new(0), Retention::Everything);
        let at = At::nanos(0);
        for seq in 0..4 {
            if seq % 2 == 0 {
                recorder.record(Event::TransactionBegins(TransactionBegins { producer, at }));
            }
            recorder.record(ack(producer, partition, seq, seq, 0));
        }
        recorder.finish(at).unwrap();
        assert_eq!(produced(&memory), [(0, 2), (2, 2)]);
    }

    #[test]
    fn a_write_error_is_returned_by_every_flush() {
        struct Full;
        impl Write for Full {
            fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
                if bytes.len() > 8 { Err(io::Error::other("disk full")) } else { Ok(bytes.len()) }
            }
            fn flush(&mut self) -> io::Result<()> {
                Ok(())
            }
        }
        let recorder = Recorder::new(Box::new(Full), begin()).unwrap();
        assert!(recorder.flush().is_err());
        recorder.client("p", Role::Consumer);
        assert!(recorder.flush().is_err(), "a write error must be permanent");
    }
}
