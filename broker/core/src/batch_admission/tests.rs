//! Scripted cases. A transcript has one command per line, and a blank line starts again with a new topic and its first leader.
//!
//! | command | meaning |
//! |---|---|
//! | `send SEQUENCE [records=1] [epoch=0] [time=0] [connection=1] [transactional] [queued] => VERDICT` | the producer's batch reaches the leader; a queued one arrived before the previous command |
//! | `refuse SEQUENCE CODE [records=1] [unresolved]` | a batch fails for another reason, also before its topic exists |
//! | `client legacy`, `client v2` | the [`ClientKind`], instead of `Pipelining` |
//! | `marker [epoch=0]` | the producer's transaction ends |
//! | `elect [takeover]` | this broker takes over from another one, or from another cluster |
//! | `recreate`, `forget` | the topic is replaced; the log forgets the producer |
//! | `compact` | compaction can have removed the producer's last batches |
//! | `expiration SECONDS`, `wait SECONDS` | `producer.id.expiration.ms`; time passes |

use std::str::FromStr;

use vltava_commitlog::log::{ProducerState, Producers};
use vltava_model::LeaderEpoch;
use vltava_model::batch::{Batch, BatchBuilder, Compression, EndMarker, TransactionResult};

use super::*;

const TOPIC: &str = "orders";
const PARTITION: PartitionIndex = PartitionIndex::new(0);
const PRODUCER: ProducerId = ProducerId::new(7);
/// A connection with a higher number was opened after the last refusal.
const OPEN_CONNECTIONS: u64 = 2;
const COMMAND_TIME: Duration = Duration::from_micros(1);

struct ScriptedLog {
    producers: Producers,
    end: Offset,
    epoch: LeaderEpoch,
    is_compacted: bool,
}

impl LogFacts for ScriptedLog {
    fn leader_epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    fn producer(&self, id: ProducerId) -> Option<&ProducerState> {
        self.producers.get(id)
    }

    fn may_lack_last_batches(&self, _: &ProducerState) -> bool {
        self.is_compacted
    }
}

impl ScriptedLog {
    fn new() -> Self {
        Self { producers: Producers::new(), end: Offset::ZERO, epoch: LeaderEpoch::ZERO, is_compacted: false }
    }

    fn append(&mut self, batch: Batch) {
        let batch = batch.with_position(self.end, self.epoch);
        self.producers.update(&batch, 0);
        self.end = batch.header().end_offset();
    }
}

struct Script {
    admission: BatchAdmission,
    log: ScriptedLog,
    leader: Leader<'static>,
    client: ClientKind,
    now: Instant,
}

fn option<T: FromStr>(words: &[&str], name: &str) -> Option<T> {
    let value = words.iter().find_map(|word| word.strip_prefix(name)?.strip_prefix('='))?;
    Some(value.parse().unwrap_or_else(|_| panic!("invalid {name}")))
}

fn batch(words: &[&str]) -> Batch {
    let stamp = ProducerStamp {
        id: PRODUCER,
        epoch: ProducerEpoch::new(option(words, "epoch").unwrap_or(0)),
        base_sequence: Sequence::new(words[1].parse().unwrap()),
    };
    let builder = BatchBuilder::new(Compression::None);
    let mut builder =
        if words.contains(&"transactional") { builder.transactional(stamp) } else { builder.producer(stamp) };
    for _ in 0..option(words, "records").unwrap_or(1) {
        builder.append(option(words, "time").unwrap_or(0), None, None, &[]).unwrap();
    }
    builder.build_batch()
}

impl Script {
    fn new() -> Self {
        let leader = Leader {
            topic: TopicId::new(1),
            topic_name: TOPIC,
            partition: PARTITION,
            took_over_at: None,
            producer_expiration: Duration::from_secs(86_400),
        };
        Self {
            admission: BatchAdmission::default(),
            log: ScriptedLog::new(),
            leader,
            client: ClientKind::Pipelining,
            now: Instant::now(),
        }
    }

    /// Returns the verdict of a `send`, and nothing for other commands.
    fn run(&mut self, words: &[&str]) -> String {
        self.now += COMMAND_TIME;
        match *words {
            ["send", ..] => {
                let queued = if words.contains(&"queued") { 2 * COMMAND_TIME } else { Duration::ZERO };
                let connection = option(words, "connection").unwrap_or(1);
                return self.send(batch(words), BatchAttempt { connection, arrived_at: self.now - queued });
            }
            ["refuse", _, name, ..] => {
                let code =
                    (1..200).filter_map(ErrorCode::from_number).find(|code| code.name() == name).unwrap();
                let topic = match words.contains(&"unresolved") {
                    true => TopicKey::unresolved(TOPIC),
                    false => TopicKey::Id(self.leader.topic),
                };
                self.refuse(topic, &batch(words), code);
            }
            ["client", "legacy"] => self.client = ClientKind::Legacy,
            ["client", "v2"] => self.client = ClientKind::TransactionsV2,
            ["marker", ..] => {
                let marker = EndMarker {
                    producer: PRODUCER,
                    epoch: ProducerEpoch::new(option(words, "epoch").unwrap_or(0)),
                    result: TransactionResult::Commit,
                    coordinator_epoch: LeaderEpoch::ZERO,
                };
                self.log.append(marker.to_batch(0));
            }
            ["elect"] => self.leader.took_over_at = Some(self.now),
            ["elect", "takeover"] => {
                self.leader.took_over_at = Some(self.now);
                self.log.epoch = LeaderEpoch::FIRST_TAKEOVER;
            }
            ["recreate"] => {
                self.leader = Leader { topic: TopicId::new(2), took_over_at: None, ..self.leader };
                self.log = ScriptedLog::new();
            }
            ["forget"] => self.log.producers = Producers::new(),
            ["compact"] => self.log.is_compacted = true,
            ["expiration", seconds] => {
                self.leader.producer_expiration = Duration::from_secs(seconds.parse().unwrap())
            }
            ["wait", seconds] => self.now += Duration::from_secs(seconds.parse().unwrap()),
            _ => panic!("unknown command {words:?}"),
        }
        String::new()
    }

    fn send(&mut self, batch: Batch, attempt: BatchAttempt) -> String {
        let check = self.log.producers.check_joined(batch.header(), Some(self.log.end));
        let position = Position::of(batch.header(), self.client, check, &self.log);
        let topic = TopicKey::Id(self.leader.topic);
        match self.admission.decide(position, attempt, &self.leader, self.now) {
            Verdict::Append => {
                self.log.append(batch);
                "append".to_owned()
            }
            Verdict::Duplicate { base_offset, .. } => format!("duplicate of {base_offset}"),
            Verdict::Retry => {
                self.refuse(topic, &batch, RETRY_CODE);
                "retry".to_owned()
            }
            Verdict::Reject(code) => {
                self.refuse(topic, &batch, code);
                code.name().to_owned()
            }
        }
    }

    fn refuse(&mut self, topic: TopicKey, batch: &Batch, code: ErrorCode) {
        let sequence = BatchSequence::of(batch.header()).unwrap();
        self.admission.record_refusal(topic, PARTITION, sequence, code, OPEN_CONNECTIONS, self.now);
    }
}

fn check(transcript: &str) {
    let mut script = Script::new();
    for (number, line) in (1..).zip(transcript.lines()) {
        if line.is_empty() {
            script = Script::new();
        } else if !line.starts_with('#') {
            let (command, expected) = line.split_once(" => ").unwrap_or((line, ""));
            let words: Vec<_> = command.split_whitespace().collect();
            assert_eq!(script.run(&words), expected, "line {number}: {command}");
        }
    }
}

#[test]
fn a_settled_leader() {
    check(include_str!("transcripts/settled-leader.txt"));
}

#[test]
fn batches_after_a_refusal() {
    check(include_str!("transcripts/refusals.txt"));
}

#[test]
fn a_new_leader() {
    check(include_str!("transcripts/new-leader.txt"));
}

#[test]
fn compacted_logs_and_transactions() {
    check(include_str!("transcripts/compaction-and-transactions.txt"));
}

#[test]
fn only_the_oldest_refusals_are_forgotten() {
    let mut script = Script::new();
    let refused = BatchSequence::of(batch(&["send", "4"]).header()).unwrap();
    let last = 2 * GENERATION_ENTRIES as u32;
    for partition in (0..=last).map(PartitionIndex::new) {
        let topic = TopicKey::Id(script.leader.topic);
        script.admission.record_refusal(topic, partition, refused, RETRY_CODE, OPEN_CONNECTIONS, script.now);
    }
    for (partition, expected) in [(last / 2, "retry"), (0, "append")] {
        script.leader.partition = PartitionIndex::new(partition);
        assert_eq!(script.run(&["send", "5"]), expected);
    }
}
