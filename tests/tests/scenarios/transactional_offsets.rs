//! Read-process-write programs that commit their offsets in transactions, while their groups' coordinators
//! are killed.

use vltava_kafka::messages::add_offsets_to_txn_request::AddOffsetsToTxnRequest;
use vltava_kafka::messages::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
use vltava_kafka::messages::join_group_request::{JoinGroupRequest, JoinGroupRequestProtocol};
use vltava_kafka::messages::offset_fetch_request::{OffsetFetchRequest, OffsetFetchRequestTopic};
use vltava_kafka::messages::sync_group_request::SyncGroupRequest;
use vltava_kafka::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use vltava_kafka::messages::txn_offset_commit_response::TxnOffsetCommitResponse;
use vltava_model::ErrorCode;
use vltava_tests::fixtures::support::{RECOVERY, create, three, wait_in_sync};
use vltava_tests::fixtures::transactional_producer::{
    GROUP, Producer, Protocol, ask, committed, coordinator, count_committed,
};
use vltava_tests::kafka::Connection;
use vltava_tests::{Cluster, cli, wait};

const INPUT: &str = "orders";
const OUTPUT: &str = "invoices";
/// The internal topics of groups and transactions, each with few partitions.
const INTERNAL: [&str; 2] = ["__consumer_offsets", "__transaction_state"];
const INTERNAL_PARTITIONS: u32 = 2;
const CONFIG: &str = "offsets.topic.num.partitions = 2\ntransaction.state.log.num.partitions = 2\n\
                      group.initial.rebalance.delay.ms = 0\n";

/// A member of a group as requests name it: its id, and its generation or epoch.
type Member<'a> = (&'a str, i32);

/// No membership, as old clients send it in transactions.
const NOBODY: Member<'static> = ("", -1);

/// A program with a producer and a group of its own, both named after it.
struct Program {
    producer: Producer,
}

impl Program {
    fn begin(cluster: &Cluster, protocol: Protocol, name: &str) -> Self {
        Self { producer: Producer::begin(cluster, protocol, name, OUTPUT) }
    }

    fn end(&mut self, cluster: &Cluster, committed: bool) {
        self.producer.end(cluster, committed);
    }

    /// Commits the group's offset in the transaction, and returns the error code.
    fn try_commit(&self, cluster: &Cluster, member: Member<'_>, offset: i64) -> i16 {
        let Producer { protocol, id, identity: (producer_id, producer_epoch), .. } = &self.producer;
        if *protocol == Protocol::V1 {
            let request = AddOffsetsToTxnRequest {
                transactional_id: id.clone(),
                producer_id: *producer_id,
                producer_epoch: *producer_epoch,
                group_id: id.clone(),
            };
            let added = self.producer.ask(cluster, 3, &request, |answer| answer.error_code);
            assert_eq!(added.error_code, 0, "{}", cluster.logs());
        }
        let request = self.commit_request(member, offset);
        let find = || coordinator(cluster, GROUP, id);
        let code = |answer: &TxnOffsetCommitResponse| answer.topics[0].partitions[0].error_code;
        code(&ask(cluster, find, self.producer.version((3, 5)), &request, code))
    }

    fn commit_request(&self, (member, generation): Member<'_>, offset: i64) -> TxnOffsetCommitRequest {
        let Producer { id, identity: (producer_id, producer_epoch), .. } = &self.producer;
        let partition = TxnOffsetCommitRequestPartition {
            committed_offset: offset,
            committed_leader_epoch: -1,
            ..TxnOffsetCommitRequestPartition::default()
        };
        let topic = TxnOffsetCommitRequestTopic {
            name: INPUT.to_owned(),
            partitions: vec![partition],
            ..TxnOffsetCommitRequestTopic::default()
        };
        TxnOffsetCommitRequest {
            transactional_id: id.clone(),
            group_id: id.clone(),
            producer_id: *producer_id,
            producer_epoch: *producer_epoch,
            generation_id_or_member_epoch: generation,
            member_id: member.to_owned(),
            topics: vec![topic],
            ..TxnOffsetCommitRequest::default()
        }
    }

    fn commit(&self, cluster: &Cluster, offset: i64) {
        assert_eq!(self.try_commit(cluster, NOBODY, offset), 0, "{}", cluster.logs());
    }

    /// The group's committed offset (-1 if none), or the error code.
    fn read_to(&self, cluster: &Cluster, require_stable: bool) -> Result<i64, i16> {
        let topic = OffsetFetchRequestTopic { name: INPUT.to_owned(), partition_indexes: vec![0] };
        let request = OffsetFetchRequest {
            group_id: self.producer.id.clone(),
            topics: Some(vec![topic]),
            require_stable,
            ..OffsetFetchRequest::default()
        };
        let find = || coordinator(cluster, GROUP, &self.producer.id);
        let answer = ask(cluster, find, 7, &request, |answer| answer.error_code);
        assert_eq!(answer.error_code, 0, "{}", cluster.logs());
        let partition = &answer.topics[0].partitions[0];
        if partition.error_code == 0 { Ok(partition.committed_offset) } else { Err(partition.error_code) }
    }

    /// Processes the next record in a transaction that stays open. Returns the committed and the pending
    /// offset.
    fn process(&mut self, cluster: &Cluster, input: &[String]) -> (i64, i64) {
        let before = self.wait_stable_offset(cluster);
        let next = before.max(0);
        let value = format!("{} for {}", self.producer.id, input[next as usize]);
        self.producer.write(cluster, 1, &value);
        self.commit(cluster, next + 1);
        self.assert_pending(cluster, before);
        (before, next + 1)
    }

    fn assert_pending(&self, cluster: &Cluster, before: i64) {
        let unstable = ErrorCode::UnstableOffsetCommit.number();
        assert_eq!(self.read_to(cluster, true), Err(unstable), "{}", cluster.logs());
        assert_eq!(self.read_to(cluster, false), Ok(before), "{}", cluster.logs());
    }

    /// The committed offset once no transaction is open. As in Kafka, EndTxn is acknowledged when the outcome
    /// is decided: the offsets stay unstable until the group's coordinator has the marker, and no older
    /// offset is returned meanwhile.
    fn wait_stable_offset(&self, cluster: &Cluster) -> i64 {
        let unstable = ErrorCode::UnstableOffsetCommit.number();
        let settled = wait::until("a stable offset", RECOVERY, || match self.read_to(cluster, true) {
            Err(code) if code == unstable => Err("a transaction is open".to_owned()),
            told => Ok(told.expect("there is no other error")),
        });
        settled.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()))
    }

    fn assert_read_to(&self, cluster: &Cluster, offset: i64) {
        assert_eq!(self.wait_stable_offset(cluster), offset, "{}", cluster.logs());
    }
}

/// Kills the coordinator of a group and returns its node id.
fn kill_coordinator(cluster: &mut Cluster, group: &str) -> u32 {
    for topic in INTERNAL {
        wait_in_sync(cluster, topic, INTERNAL_PARTITIONS, 3);
    }
    wait_in_sync(cluster, OUTPUT, 1, 3);
    let node = coordinator(cluster, GROUP, group).expect("it is there");
    cluster.kill(node);
    node
}

fn revive(cluster: &mut Cluster, node: u32) {
    cluster.spawn(node);
    cluster.wait_ready();
}

/// Each record is processed exactly once, despite aborts and the loss of the group's coordinator.
#[test]
fn offsets_are_committed_if_and_only_if_their_transaction_is() {
    let mut cluster = three(CONFIG);
    create(&cluster, INPUT, 1, 3, &[]);
    create(&cluster, OUTPUT, 1, 3, &[]);
    let input: Vec<_> = (0..6).map(|number| format!("order {number}")).collect();
    cluster.cli_with(&["produce", INPUT], input.join("\n").as_bytes()).ok();
    assert_eq!(committed(&cluster, INPUT), input);
    for protocol in [Protocol::V1, Protocol::V2] {
        let name = format!("{protocol:?}");
        let mut program = Program::begin(&cluster, protocol, &name);
        for commits in [false, true, false, true] {
            let (before, after) = program.process(&cluster, &input);
            program.end(&cluster, commits);
            program.assert_read_to(&cluster, if commits { after } else { before });
        }

        // The next coordinator knows the pending offsets, and accepts more in the same transaction.
        for commits in [false, true] {
            let (before, after) = program.process(&cluster, &input);
            let node = kill_coordinator(&mut cluster, &name);
            program.assert_pending(&cluster, before);
            program.commit(&cluster, after);
            program.end(&cluster, commits);
            program.assert_read_to(&cluster, if commits { after } else { before });
            revive(&mut cluster, node);
        }

        // The coordinator is killed right after the response to EndTxn.
        for commits in [true, false] {
            let (before, after) = program.process(&cluster, &input);
            program.end(&cluster, commits);
            let node = kill_coordinator(&mut cluster, &name);
            program.assert_read_to(&cluster, if commits { after } else { before });
            revive(&mut cluster, node);
        }

        // A newer producer with the same id aborts the older one's open transaction.
        let (before, _) = program.process(&cluster, &input);
        let mut program = Program::begin(&cluster, protocol, &name);
        program.assert_read_to(&cluster, before);
        while program.wait_stable_offset(&cluster) < input.len() as i64 {
            program.process(&cluster, &input);
            program.end(&cluster, true);
        }
    }
    let each = |order: &String| ["V1", "V2"].map(|name| (format!("{name} for {order}"), 1));
    assert_eq!(
        count_committed(&cluster, OUTPUT),
        input.iter().flat_map(each).collect(),
        "{}",
        cluster.logs()
    );
    cluster.assert_healthy();
}

/// Joins a group as its only member with the classic protocol. Returns its id and generation.
fn join_classic(cluster: &Cluster, group: &str) -> (String, i32) {
    let find = || coordinator(cluster, GROUP, group);
    let protocol = JoinGroupRequestProtocol { name: "range".to_owned(), ..Default::default() };
    let join = JoinGroupRequest {
        group_id: group.to_owned(),
        session_timeout_ms: 60_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "consumer".to_owned(),
        protocols: vec![protocol],
        ..JoinGroupRequest::default()
    };
    let joined = ask(cluster, find, 3, &join, |answer| answer.error_code);
    assert_eq!(joined.error_code, 0, "{}", cluster.logs());
    let (group_id, member_id, generation_id) =
        (group.to_owned(), joined.member_id.clone(), joined.generation_id);
    let sync = SyncGroupRequest { group_id, member_id, generation_id, ..SyncGroupRequest::default() };
    assert_eq!(ask(cluster, find, 2, &sync, |answer| answer.error_code).error_code, 0);
    (joined.member_id, joined.generation_id)
}

/// Joins a group as its only member with the protocol of KIP-848. Returns its id and epoch.
fn join_consumer(cluster: &Cluster, group: &str) -> (String, i32) {
    let request = ConsumerGroupHeartbeatRequest {
        group_id: group.to_owned(),
        member_id: "reader".to_owned(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec![INPUT.to_owned()]),
        topic_partitions: Some(Vec::new()),
        ..ConsumerGroupHeartbeatRequest::default()
    };
    let find = || coordinator(cluster, GROUP, group);
    let joined = ask(cluster, find, 1, &request, |answer| answer.error_code);
    assert_eq!(joined.error_code, 0, "{joined:?}\n{}", cluster.logs());
    ("reader".to_owned(), joined.member_epoch)
}

/// A member that was replaced, and does not know it yet, changes nothing.
#[test]
fn offsets_of_former_members_are_refused_in_transactions() {
    let mut cluster = three(CONFIG);
    create(&cluster, INPUT, 1, 3, &[]);
    let stale = ErrorCode::IllegalGeneration.number();
    let unknown = ErrorCode::UnknownMemberId.number();
    for protocol in [Protocol::V1, Protocol::V2] {
        for (kind, join) in
            [("classic", join_classic as fn(&Cluster, &str) -> _), ("consumer", join_consumer)]
        {
            let name = format!("{protocol:?} {kind}");
            let mut program = Program::begin(&cluster, protocol, &name);
            assert_eq!(program.try_commit(&cluster, ("former", 1), 9), stale, "{name}: there is no group");
            let (member, generation) = join(&cluster, &name);
            assert_eq!(program.try_commit(&cluster, (&member, generation), 1), 0, "{name}");
            for (of, code) in [
                ((&*member, generation - 1), stale),
                ((&*member, generation + 1), stale),
                (("former", generation), unknown),
            ] {
                assert_eq!(program.try_commit(&cluster, of, 9), code, "{name}: {of:?}");
            }
            program.end(&cluster, true);
            program.assert_read_to(&cluster, 1);
        }
    }
    cluster.assert_healthy();
}

/// A gRPC member waits for an open transaction's offsets, and starts after the records that it processed.
#[test]
fn members_by_grpc_wait_for_offsets_of_open_transactions() {
    let mut cluster = three(CONFIG);
    create(&cluster, INPUT, 1, 3, &[]);
    cluster.cli_with(&["produce", INPUT], b"first\nsecond\nthird").ok();
    let mut program = Program::begin(&cluster, Protocol::V2, "billing");
    program.commit(&cluster, 2);
    let args = ["consume", INPUT, "--group", "billing", "--from-beginning", "--max-messages", "1"];
    let servers = cluster.servers();
    let read = std::thread::scope(|scope| {
        let reader = scope.spawn(|| cli::run(&servers, &args, b""));
        let assigned = wait::until("the member to be assigned the partition", RECOVERY, || {
            let described = cluster.cli(&["groups", "describe", "billing", "--output", "json"]).json();
            let owned = &described["groups"][0]["members"][0]["partitions"][INPUT][0];
            if *owned == 0 { Ok(()) } else { Err(described.to_string()) }
        });
        assigned.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
        program.end(&cluster, true);
        reader.join().expect("it does not panic").ok()
    });
    assert_eq!(read, "third\n", "{}", cluster.logs());
    cluster.assert_healthy();
}

/// A proxy holds back a request until the client has retried it, and has sent the offsets of its next transaction.
#[test]
fn delayed_offsets_do_not_join_the_next_transaction() {
    let cluster = three(CONFIG);
    create(&cluster, INPUT, 1, 3, &[]);
    let mut program = Program::begin(&cluster, Protocol::V1, "delayed");
    program.commit(&cluster, 1);
    let node = coordinator(&cluster, GROUP, &program.producer.id).expect("it was there");
    let mut abandoned = Connection::open(cluster.node(node).kafka[0]).expect("it listens");
    let delayed = program.commit_request(NOBODY, 1);
    abandoned.call(3, &delayed).expect("it is the latest connection");
    program.end(&cluster, true);

    program.commit(&cluster, 2);
    assert!(abandoned.call(3, &delayed).is_err(), "the connection is closed");
    program.end(&cluster, true);
    assert_eq!(program.wait_stable_offset(&cluster), 2);
}
