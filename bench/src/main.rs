//! The hot paths as isolated functions, for counting their instructions.
//!
//! No clock, thread, disk or random number is used, so a binary executes the same instructions each time. The
//! cost of threads, sockets and the kernel shows only in the loads of `bench/compare`. Run by
//! `cargo xtask instructions`, which counts what happens within [`measured`].

mod memory;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use prost::Message;
use vltava_commitlog::log::{IndexCache, Log, LogConfig, LogContext, RecoveryInput, TailBudget};
use vltava_model::batch::{Batch, BatchBuilder, Compression, ProducerStamp};
use vltava_model::{
    BrokerEpoch, DirectoryId, LeaderEpoch, NodeId, Offset, PartitionEpoch, PartitionIndex, ProducerEpoch,
    ProducerId, Sequence, TopicId, TopicPartition,
};
use vltava_partition::{
    Acks, Assignment, Durability, Effect, Event, FollowerProgress, FollowerSubscribe, LeaderData,
    LeaderRecovery, LocalLog, Partition, PartitionSettings, PartitionState, Produce, ReplicaIdentity,
    RequestToken, StreamNumber, Time,
};
use vltava_proto::v1::{
    FetchResponse, LeaderMessage, ProduceRequest, ProduceResponse, ReplicaData, produce_request,
};
use vltava_storage::FilePool;

use memory::VecStorage;

/// Small, so that the logic dominates and not copying, which depends on the machine.
const VALUE_BYTES: usize = 1024;

const EPOCH: LeaderEpoch = LeaderEpoch::new(1);

/// A replica with its log.
struct Replica {
    log: Log,
    machine: Partition,
    effects: Vec<Effect>,
    tokens: u64,
}

fn identity(node: u32) -> ReplicaIdentity {
    let directory = DirectoryId::new(node.into());
    ReplicaIdentity { node: NodeId::new(node), broker_epoch: BrokerEpoch::new(node.into()), directory }
}

impl Replica {
    /// Opens one of three replicas; node 1 is the leader.
    fn open(node: u32) -> Self {
        let context = LogContext {
            files: FilePool::new(Arc::new(VecStorage::default()), 100, std::thread::sleep),
            dir: "/log/topic-0".into(),
            partition: TopicPartition::new(TopicId::new(7), PartitionIndex::new(0)),
            topic_name: "topic".to_owned(),
            tail_budget: TailBudget::new(64 << 20),
            index_cache: IndexCache::new(64 << 20),
        };
        // Replication reads from the in-memory tail, so it has to hold everything.
        let config = LogConfig { tail_bytes_max: 64 << 20, ..LogConfig::default() };
        let log = Log::open(context, config, RecoveryInput::default()).expect("an empty log opens");
        let local = LocalLog {
            log_start: Offset::ZERO,
            log_end: Offset::ZERO,
            durable_end: Offset::ZERO,
            high_watermark: Offset::ZERO,
            epochs: log.epochs().clone(),
        };
        let settings = PartitionSettings::new(2, Duration::from_secs(10), Durability::Synced);
        let machine = Partition::new(identity(node), local, settings);
        let mut replica = Self { log, machine, effects: Vec::new(), tokens: 0 };
        let nodes: Vec<NodeId> = (1..=3).map(NodeId::new).collect();
        let state = PartitionState {
            leader: Some(NodeId::new(1)),
            leader_epoch: EPOCH,
            partition_epoch: PartitionEpoch::new(1),
            replicas: nodes.clone(),
            adding: 0,
            isr: nodes,
            elr: Vec::new(),
            recovery: LeaderRecovery::Recovered,
            unclean_epoch: None,
        };
        let eligible = (1..=3).map(|node| (NodeId::new(node), identity(node).broker_epoch)).collect();
        replica.step(Event::Assigned(Assignment { state, eligible }));
        replica.log.assign_epoch(EPOCH, Offset::ZERO);
        replica
    }

    fn step(&mut self, event: Event) {
        self.effects.clear();
        self.machine.step(
            event,
            Time::new(Duration::ZERO),
            &vltava_partition::DiskLatencies::default(),
            &mut self.effects,
        );
    }

    fn token(&mut self) -> RequestToken {
        self.tokens += 1;
        RequestToken::new(self.tokens)
    }

    /// Appends a client's batch as a shard does, and leaves the state machine's effects in `effects`.
    fn append(&mut self, batch: Batch) {
        let base = self.log.log_end();
        let token = self.token();
        self.log.producers().check(batch.header());
        self.step(Event::Produce(Produce {
            token,
            records: batch.header().last_offset_delta + 1,
            acks: Acks::All,
            deadline: Time::new(Duration::from_secs(30)),
            expected_leader_epoch: Some(EPOCH),
        }));
        self.log.append(&batch.with_position(base, EPOCH), 0).expect("in-memory writes succeed");
    }

    fn durable(&mut self) {
        let position = self.machine.log_position();
        self.step(Event::Durable(position));
    }

    /// Subscribes a follower that is caught up.
    fn subscribe(&mut self, node: u32) {
        let token = self.token();
        let log_end = self.log.log_end();
        self.step(Event::FollowerSubscribe(FollowerSubscribe {
            token,
            follower: identity(node),
            stream: StreamNumber::default(),
            leader_epoch: EPOCH,
            log_start: Offset::ZERO,
            log_end,
            durable_end: log_end,
            last_epoch: None,
            recent_epochs: Default::default(),
            defended_end: Offset::ZERO,
            first_batch: Offset::ZERO,
        }));
    }

    fn progress(&mut self, node: u32) {
        let end = self.log.log_end();
        self.step(Event::FollowerProgress(FollowerProgress {
            follower: identity(node),
            leader_epoch: EPOCH,
            log_end: end,
            durable_end: end,
        }));
    }
}

/// An idempotent producer's `n`th batch, with one record.
fn batch(n: u32) -> Bytes {
    let stamp =
        ProducerStamp { id: ProducerId::new(5), epoch: ProducerEpoch::ZERO, base_sequence: Sequence::new(n) };
    let mut builder = BatchBuilder::new(Compression::None).producer(stamp);
    builder.append(1, None, Some(&[b'v'; VALUE_BYTES]), &[]).expect("a small record fits");
    builder.build()
}

fn parsed(n: u32) -> Batch {
    Batch::parse(batch(n)).expect("a built batch is valid")
}

/// Only instructions within this function are counted.
#[inline(never)]
fn measured<R>(work: impl FnOnce() -> R) -> R {
    std::hint::black_box(work())
}

/// Decodes a request, validates its batch, and encodes the response.
fn produce(times: u32) {
    let encoded: Vec<Bytes> = (0..times)
        .map(|n| {
            let request = ProduceRequest {
                correlation_id: n.into(),
                topic: "topic".to_owned(),
                acks: vltava_proto::v1::Acks::All.into(),
                timeout_ms: 30_000,
                leader_epoch: Some(EPOCH.get()),
                payload: Some(produce_request::Payload::Batch(batch(n))),
                ..ProduceRequest::default()
            };
            request.encode_to_vec().into()
        })
        .collect();
    let mut out = BytesMut::with_capacity(1 << 10);
    measured(|| {
        for bytes in encoded {
            let request = ProduceRequest::decode(bytes).expect("an encoded message decodes");
            let Some(produce_request::Payload::Batch(bytes)) = request.payload else { return };
            let batch = Batch::parse(bytes).expect("a built batch is valid");
            let base_offset = std::hint::black_box(batch).header().base_offset.get();
            let response = ProduceResponse {
                correlation_id: request.correlation_id,
                base_offset: Some(base_offset),
                ..ProduceResponse::default()
            };
            out.clear();
            response.encode(&mut out).expect("the buffer grows");
        }
    });
}

/// Takes a validated batch through the leader's state machine and log, up to the acknowledgement.
fn append(times: u32) {
    let mut leader = Replica::open(1);
    leader.subscribe(2);
    leader.subscribe(3);
    let batches: Vec<Batch> = (0..times).map(parsed).collect();
    measured(|| {
        for batch in batches {
            leader.append(batch);
            leader.durable();
            leader.progress(2);
            leader.progress(3);
        }
    });
    assert_eq!(leader.machine.offsets().high_watermark, Offset::new(times.into()), "all are acknowledged");
}

/// Four batches at a time: read from the leader's tail, encoded, decoded, validated, and appended by a
/// follower.
fn replicate(times: u32) {
    const BATCHES_PER_READ: u32 = 4;
    let mut leader = Replica::open(1);
    let mut follower = Replica::open(2);
    let zero = Offset::ZERO;
    follower.step(Event::LeaderWatermark { leader_epoch: EPOCH, high_watermark: zero, log_start: zero });
    for n in 0..times * BATCHES_PER_READ {
        leader.append(parsed(n));
    }
    let reader = leader.log.reader();
    let end = leader.log.log_end();
    measured(|| {
        while follower.log.log_end() < end {
            let next = follower.log.log_end();
            let limit = next.checked_add(BATCHES_PER_READ.into()).unwrap_or(end);
            let read = reader.tail_batches(next, 1 << 20, limit).expect("the tail holds all");
            let data = |batches| ReplicaData { slot: 1, batches, ..ReplicaData::default() };
            let message = LeaderMessage {
                data: read.batches.into_iter().map(data).collect(),
                ..LeaderMessage::default()
            };
            receive(&mut follower, message.encode_to_vec().into());
        }
    });
    assert_eq!(follower.machine.offsets().durable_end, end, "the follower has all");
}

fn receive(follower: &mut Replica, bytes: Bytes) {
    let message = LeaderMessage::decode(bytes).expect("an encoded message decodes");
    let mut batches = Vec::new();
    for data in message.data {
        batches.extend(Batch::split(data.batches, 1 << 20).expect("a built batch is valid"));
    }
    let first = batches[0].header();
    let last = batches[batches.len() - 1].header();
    follower.step(Event::LeaderData(LeaderData {
        leader_epoch: EPOCH,
        base_offset: first.base_offset,
        end_offset: last.end_offset(),
        batch_epochs: vec![(EPOCH, first.base_offset)],
        high_watermark: Offset::ZERO,
        log_start: Offset::ZERO,
    }));
    let mut rest = &batches[..];
    while !rest.is_empty() {
        rest = &rest[follower.log.append_run(rest, 0).expect("in-memory writes succeed").batches..];
    }
    follower.durable();
}

/// Eight batches at a time: read from the files, as for a lagging consumer, and encoded.
fn fetch(times: u32) {
    const BATCHES_PER_READ: u32 = 8;
    let mut leader = Replica::open(1);
    for n in 0..times * BATCHES_PER_READ {
        leader.append(parsed(n));
    }
    leader.log.trim_tail();
    let reader = leader.log.reader();
    let end = leader.log.log_end();
    let mut out = BytesMut::with_capacity(1 << 20);
    measured(|| {
        let mut next = Offset::ZERO;
        while next < end {
            let limit = next.checked_add(BATCHES_PER_READ.into()).unwrap_or(end);
            let read = reader.read(next, 1 << 20, limit).expect("in-memory reads succeed");
            next = read.end;
            let bytes = read.bytes.len() as u64;
            let response = FetchResponse { batches: read.bytes, bytes, ..FetchResponse::default() };
            out.clear();
            response.encode(&mut out).expect("the buffer grows");
        }
    });
}

fn main() -> ExitCode {
    let mut words = std::env::args().skip(1);
    let path = words.next().unwrap_or_default();
    let times = words.next();
    let Some(times) = times.and_then(|times| times.parse().ok()) else {
        eprintln!("usage: vltava-instructions produce|append|replicate|fetch TIMES");
        return ExitCode::from(2);
    };
    match path.as_str() {
        "produce" => produce(times),
        "append" => append(times),
        "replicate" => replicate(times),
        "fetch" => fetch(times),
        _ => {
            eprintln!("no path is named '{path}'");
            return ExitCode::from(2);
        }
    }
    ExitCode::SUCCESS
}
