//! Share groups while something changes under their members: sessions, leaders, logs and the feature level. And
//! the memory that they take.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;

use serde_json::{Value, json};
use vltava_kafka::client::{Call, decode_response, frame_request};
use vltava_kafka::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use vltava_kafka::messages::produce_response::ProduceResponse;
use vltava_kafka::messages::share_acknowledge_request::ShareAcknowledgeRequest;
use vltava_kafka::messages::share_fetch_request::{AcknowledgementBatch, FetchPartition, ShareFetchRequest};
use vltava_kafka::messages::share_fetch_response::ShareFetchResponse;
use vltava_model::ErrorCode;
use vltava_model::batch::{BatchBuilder, Compression};
use vltava_tests::fixtures::requests;
use vltava_tests::fixtures::share_groups::{JOBS, configure};
use vltava_tests::fixtures::share_member::{
    ACCEPT, Delivered, REJECT, RELEASE, ShareMember, delivered, result,
};
use vltava_tests::fixtures::support::{RECOVERY, create, three};
use vltava_tests::fixtures::transactional_producer::{GROUP, ask, coordinator};
use vltava_tests::kafka::Connection;
use vltava_tests::{Cluster, ClusterOptions, Role, wait};

const WORKERS: &str = "workers";

/// Members send no heartbeats here, and no lock ends.
const CONFIG: &str = "offsets.topic.num.partitions = 1\ngroup.share.session.timeout.ms = 3600000\n\
    group.share.record.lock.duration.ms = 3600000\n";

/// A fetch that waits this long has missed what should have ended it.
const LONG_WAIT: Duration = Duration::from_secs(30);

/// One node, which stays the coordinator when brokers are added. It has no topic yet but the groups' own.
fn single(extra: &str, group_configs: &[&str]) -> Cluster {
    let extra = format!("{CONFIG}offsets.topic.replication.factor = 1\n{extra}");
    let cluster =
        Cluster::with(ClusterOptions { nodes: vec![Role::Both], extra, ..ClusterOptions::default() });
    configure(&cluster, WORKERS, group_configs);
    eventually(&cluster, "a coordinator", || coordinator(&cluster, GROUP, WORKERS));
    cluster
}

fn add_broker(cluster: &mut Cluster) -> u32 {
    let id = cluster.add_node(Role::Broker);
    cluster.spawn(id);
    cluster.wait_ready();
    id
}

fn eventually<T>(cluster: &Cluster, what: &str, check: impl FnMut() -> Result<T, String>) -> T {
    wait::until(what, RECOVERY, check).unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()))
}

fn connect(cluster: &Cluster, node: u32) -> Connection {
    Connection::open(cluster.node(node).kafka[0]).expect("it listens")
}

fn call<R: Call>(connection: &mut Connection, version: i16, request: &R) -> R::Response {
    connection.call(version, request).expect("it answers")
}

/// Writes one batch to partition 0.
pub fn produce(cluster: &Cluster, topic: &str, values: impl IntoIterator<Item = impl AsRef<str>>) {
    let mut batch = BatchBuilder::new(Compression::None);
    for value in values {
        batch.append(1, None, Some(value.as_ref().as_bytes()), &[]).expect("it fits");
    }
    let request = requests::produce(topic, [0; 16], 0, batch.build());
    let code = |answer: &ProduceResponse| answer.responses[0].partition_responses[0].error_code;
    let leader = cluster.leader(topic, 0);
    assert_eq!(result(code(&ask(cluster, || Ok(leader), 9, &request, code))), Ok(()));
}

fn jobs(count: usize) -> impl Iterator<Item = String> {
    (0..count).map(|offset| format!("job {offset}"))
}

fn offsets(records: &[Delivered]) -> Vec<i64> {
    records.iter().map(|it| it.offset).collect()
}

/// Waits until the group's start offset and lag in partition 0 of a topic are as expected.
fn wait_position(cluster: &Cluster, topic: &str, expected: (u64, u64)) {
    eventually(cluster, &format!("the position {expected:?}"), || {
        let described = cluster.cli(&["groups", "describe", WORKERS, "--output", "json"]);
        let described: Value = serde_json::from_str(&described.out).map_err(|_| described.err)?;
        let is_there = |at: &Value| {
            [&at["topic"], &at["partition"], &at["committed_offset"], &at["lag"]]
                == [&json!(topic), &json!(0), &json!(expected.0), &json!(expected.1)]
        };
        let mut partitions = described["groups"][0]["partitions"].as_array().into_iter().flatten();
        if partitions.any(is_there) { Ok(()) } else { Err(described.to_string()) }
    });
}

/// Has a member accept records until it has had the one at `last`, but those that it is to keep. Returns all.
fn work(
    cluster: &Cluster,
    member: &mut ShareMember,
    last: i64,
    keeps: impl Fn(i64) -> bool,
) -> Vec<Delivered> {
    let mut all: Vec<Delivered> = Vec::new();
    while all.last().is_none_or(|it| it.offset < last) {
        let records = member.fetch(cluster);
        let accepted = offsets(&records).into_iter().filter(|it| !keeps(*it)).map(|it| (it, ACCEPT));
        assert_eq!(member.acknowledge(accepted), Ok(()));
        all.extend(records);
    }
    all
}

/// A fetch with a long wait that acknowledges records, as Java's consumer does by default.
pub fn acknowledging_fetch(member: &ShareMember, epoch: i32, all: &[(i64, i8)]) -> ShareFetchRequest {
    let batch = |(offset, kind): &(i64, i8)| AcknowledgementBatch {
        first_offset: *offset,
        last_offset: *offset,
        acknowledge_types: vec![*kind],
    };
    let mut request = member.fetch_request(epoch, LONG_WAIT);
    request.topics[0].partitions[0].acknowledgement_batches = all.iter().map(batch).collect();
    request
}

/// A fetch that the broker has begun to handle.
struct WaitingFetch(Connection);

impl WaitingFetch {
    /// The member's session goes on over a second connection, as that of franz-go does.
    fn begin(cluster: &Cluster, member: &mut ShareMember, leader: u32) -> Self {
        let (mut connection, epoch) = member.session.take().expect("it has fetched before");
        let frame = frame_request(2, 0, None, &member.fetch_request(epoch, LONG_WAIT));
        connection.send(&frame.into_vec().concat()).expect("it is connected");
        let mut second = connect(cluster, leader);
        let next = ShareAcknowledgeRequest {
            group_id: Some(member.group.clone()),
            member_id: Some(member.id.clone()),
            share_session_epoch: epoch + 1,
            ..ShareAcknowledgeRequest::default()
        };
        eventually(cluster, "the fetch to use up its epoch", || {
            result(call(&mut second, 2, &next).error_code).map_err(|code| code.to_string())
        });
        member.session = Some((second, epoch + 2));
        Self(connection)
    }

    fn answer(&mut self) -> ShareFetchResponse {
        decode_response::<ShareFetchRequest>(2, self.0.receive().expect("it answers")).expect("it decodes").1
    }
}

#[test]
fn a_session_outlives_the_connection_of_the_one_that_it_replaced() {
    let mut cluster = single("", &[]);
    create(&cluster, JOBS, 1, 1, &[]);
    let mut member = ShareMember::join(&cluster, WORKERS, "a", JOBS);
    assert_eq!(member.try_fetch(&cluster, Duration::ZERO), Ok(Vec::new()));
    let (mut former, _) = member.session.take().expect("it has fetched");
    produce(&cluster, JOBS, ["only"]);
    assert_eq!(member.fetch_one(&cluster), ("only".to_owned(), 1));
    assert!(former.end(RECOVERY));
    assert_eq!(member.try_fetch(&cluster, Duration::from_millis(100)), Ok(Vec::new()));
    assert_eq!(member.acknowledge([(0, ACCEPT)]), Ok(()));
    cluster.assert_healthy();
}

#[test]
fn a_waiting_fetch_ends_with_a_release_with_its_leadership_and_with_its_topic() {
    let mut cluster = single("", &[]);
    create(&cluster, JOBS, 1, 1, &[]);
    let other = add_broker(&mut cluster);
    produce(&cluster, JOBS, ["only"]);
    let mut member = ShareMember::join(&cluster, WORKERS, "a", JOBS);
    assert_eq!(member.fetch_one(&cluster), ("only".to_owned(), 1));

    let mut released = WaitingFetch::begin(&cluster, &mut member, 1);
    assert_eq!(member.acknowledge([(0, RELEASE)]), Ok(()), "it does not wait for the fetch");
    let again = Delivered { offset: 0, deliveries: 2, value: "only".to_owned() };
    assert_eq!(delivered(&released.answer()), Ok(vec![again.clone()]));

    let mut moved = WaitingFetch::begin(&cluster, &mut member, 1);
    cluster.cli(&["topics", "reassign", JOBS, "--partition", "0", "--to", &other.to_string()]).ok();
    let answer = moved.answer();
    let partition = &answer.responses[0].partitions[0];
    assert_eq!(result(partition.error_code), Err(ErrorCode::NotLeaderOrFollower), "{answer:?}");
    assert_eq!(member.acknowledge([(0, ACCEPT)]), Err(ErrorCode::NotLeaderOrFollower));
    assert_eq!(member.fetch(&cluster), [again], "the attempt at the former leader does not count");

    let mut deleted = WaitingFetch::begin(&cluster, &mut member, other);
    cluster.cli(&["topics", "delete", JOBS, "--yes"]).ok();
    let answer = deleted.answer();
    // Clients look the topic up after either. The partition is closed before its deletion is published.
    let error = result(answer.responses[0].partitions[0].error_code);
    assert!(matches!(error, Err(ErrorCode::UnknownTopicId | ErrorCode::NotLeaderOrFollower)), "{answer:?}");
    cluster.assert_healthy();
}

#[test]
fn a_fetch_gets_the_room_that_its_own_acknowledgements_make() {
    let mut cluster = single("", &["share.partition.max.record.locks=100"]);
    create(&cluster, JOBS, 1, 1, &[]);
    produce(&cluster, JOBS, jobs(400));
    let mut member = ShareMember::join(&cluster, WORKERS, "a", JOBS);
    work(&cluster, &mut member, 32, |_| false);
    let held = offsets(&member.fetch(&cluster));
    assert_eq!(held, Vec::from_iter(33..133), "they fill the window");

    let (mut connection, epoch) = member.session.take().expect("it has fetched");
    let accepted: Vec<_> = held.into_iter().map(|offset| (offset, ACCEPT)).collect();
    let answer = call(&mut connection, 2, &acknowledging_fetch(&member, epoch, &accepted));
    assert_eq!(result(answer.responses[0].partitions[0].acknowledge_error_code), Ok(()));
    assert_eq!(delivered(&answer).map(|it| offsets(&it)), Ok(Vec::from_iter(133..233)));
    cluster.assert_healthy();
}

#[test]
fn locks_and_progress_survive_a_new_epoch_of_the_same_leader() {
    let mut cluster = single("", &[]);
    let follower = add_broker(&mut cluster);
    cluster
        .cli(&[
            "topics",
            "create",
            JOBS,
            "--replica-assignment",
            &format!("1:{follower}"),
            "--config",
            "min.insync.replicas=1",
        ])
        .ok();
    produce(&cluster, JOBS, ["held"]);
    let [mut holder, mut other] = ["a", "b"].map(|id| ShareMember::join(&cluster, WORKERS, id, JOBS));
    assert_eq!(holder.fetch_one(&cluster).0, "held");
    cluster
        .cli(&["topics", "reassign", JOBS, "--partition", "0", "--to", "1", "--allow-fewer-replicas"])
        .ok();
    produce(&cluster, JOBS, ["of the new epoch", "last"]);
    assert_eq!(other.fetch_one(&cluster).0, "of the new epoch");
    assert_eq!([holder.acknowledge([(0, ACCEPT)]), other.acknowledge([(1, ACCEPT)])], [Ok(()); 2]);
    cluster.restart(1);
    cluster.wait_ready();
    assert_eq!(other.fetch_one(&cluster), ("last".to_owned(), 1));
    cluster.assert_healthy();
}

#[test]
fn kafkas_policy_delivers_a_whole_batch_at_once_and_waits_for_min_bytes() {
    const WAIT: Duration = Duration::from_millis(300);
    let cluster = single("group.share.acquire.policy = \"kafka\"\n", &[]);
    create(&cluster, JOBS, 1, 1, &[]);
    produce(&cluster, JOBS, jobs(5));
    configure(&cluster, "careful", &["share.acquire.policy=adaptive"]);
    assert_eq!(ShareMember::join(&cluster, "careful", "a", JOBS).fetch(&cluster).len(), 1);
    let mut member = ShareMember::join(&cluster, WORKERS, "a", JOBS);
    assert_eq!(member.fetch(&cluster).len(), 5);

    produce(&cluster, JOBS, jobs(5));
    let (mut connection, epoch) = member.session.take().expect("it has fetched");
    let exact =
        ShareFetchRequest { max_records: 2, share_acquire_mode: 1, ..member.fetch_request(epoch, WAIT) };
    assert_eq!(delivered(&call(&mut connection, 2, &exact)).map(|it| offsets(&it)), Ok(vec![5, 6]));
    let patient =
        ShareFetchRequest { max_records: 1, min_bytes: 10_000, ..member.fetch_request(epoch + 1, WAIT) };
    let sent_at = std::time::Instant::now();
    assert_eq!(delivered(&call(&mut connection, 2, &patient)).map(|it| offsets(&it)), Ok(vec![7, 8, 9]));
    assert!(sent_at.elapsed() >= WAIT);
}

#[test]
fn a_waiting_fetch_gets_nothing_after_read_is_denied() {
    for resource in [["--topic", JOBS], ["--group", WORKERS]] {
        let cluster = single(
            "authorizer.class.name = \"StandardAuthorizer\"\nallow.everyone.if.no.acl.found = true\n",
            &[],
        );
        create(&cluster, JOBS, 1, 1, &[]);
        let rule = |effect, operation| {
            cluster
                .cli(
                    &[&["acls", "add", effect, "User:ANONYMOUS", "--operation", operation][..], &resource]
                        .concat(),
                )
                .ok()
        };
        rule("--allow", "all");
        let mut member = ShareMember::join(&cluster, WORKERS, "a", JOBS);
        assert_eq!(member.try_fetch(&cluster, Duration::ZERO), Ok(Vec::new()));
        let mut waiting = WaitingFetch::begin(&cluster, &mut member, 1);
        rule("--deny", "read");
        produce(&cluster, JOBS, ["secret"]);
        assert_eq!(delivered(&waiting.answer()), Ok(Vec::new()), "{resource:?}");
    }
}

#[test]
fn jobs_in_an_added_partition_count_as_lag_and_are_delivered() {
    let cluster = single("", &[]);
    create(&cluster, JOBS, 1, 1, &[]);
    produce(&cluster, JOBS, ["before the subscription"]);
    ShareMember::join(&cluster, "latest", "a", JOBS).leave(&cluster);
    cluster.cli(&["topics", "alter", JOBS, "--partitions", "2"]).ok();
    cluster.cli_with(&["produce", JOBS, "--partition", "1"], b"a\nb\n").ok();
    let described = cluster.cli(&["groups", "describe", "latest", "--output", "json"]).json();
    assert_eq!(described["groups"][0]["lag"], 2, "{described}");
    assert_eq!(
        cluster.cli(&["consume", JOBS, "--share-group", "latest", "--max-messages", "2"]).ok(),
        "a\nb\n"
    );
}

#[test]
fn undoing_a_reset_does_not_repeat_finished_records() {
    let cluster = single("", &[]);
    create(&cluster, JOBS, 1, 1, &[]);
    produce(&cluster, JOBS, jobs(10));
    let mut member = ShareMember::join(&cluster, WORKERS, "a", JOBS);
    work(&cluster, &mut member, 9, |offset| offset == 2 || offset == 7);
    member.leave(&cluster);
    let file = cluster.scratch().join("before.csv").display().to_string();
    cluster
        .cli(&["groups", "reset-offsets", WORKERS, "--topic", JOBS, "--to-earliest", "--save-to", &file])
        .ok();
    wait_position(&cluster, JOBS, (0, 10));
    cluster.cli(&["groups", "reset-offsets", WORKERS, "--from-file", &file]).ok();
    let mut next = ShareMember::join(&cluster, WORKERS, "b", JOBS);
    assert_eq!(offsets(&work(&cluster, &mut next, 7, |_| false)), [2, 7]);
    wait_position(&cluster, JOBS, (10, 0));
}

#[test]
fn a_window_that_is_full_of_retries_is_named() {
    let cluster = single(
        "",
        &[
            "share.partition.max.record.locks=100",
            "share.release.backoff.mode=fixed",
            "share.release.backoff.ms=3600000",
        ],
    );
    create(&cluster, JOBS, 1, 1, &[]);
    produce(&cluster, JOBS, jobs(101));
    let mut member = ShareMember::join(&cluster, WORKERS, "a", JOBS);
    let mut released = 0;
    while released < 100 {
        let records = member.fetch(&cluster);
        released += records.len();
        assert_eq!(member.acknowledge(records.iter().map(|it| (it.offset, RELEASE))), Ok(()));
    }
    let described = cluster.cli(&["groups", "describe", WORKERS]).ok();
    assert!(described.contains("later records wait: 100 in retry backoff"), "{described}");
}

/// Stores complete while fetches wait for them and sessions end: no order of these may block the others.
#[test]
fn members_that_fetch_acknowledge_and_reconnect_at_once_finish_every_record() {
    const RECORDS: usize = 1_000;
    let mut cluster = single("", &["share.partition.max.record.locks=100", "share.delivery.count.limit=25"]);
    create(&cluster, JOBS, 1, 1, &[]);
    produce(&cluster, JOBS, jobs(RECORDS));
    let accepted = Mutex::new(BTreeSet::new());
    let run_session = |member: &ShareMember| {
        let mut connection = connect(&cluster, 1);
        let mut outcomes = Vec::new();
        for epoch in 0..8 {
            let request =
                ShareFetchRequest { max_wait_ms: 20, ..acknowledging_fetch(member, epoch, &outcomes) };
            let answer = call(&mut connection, 2, &request);
            assert_eq!(result(answer.responses[0].partitions[0].acknowledge_error_code), Ok(()));
            for (offset, _) in outcomes.iter().filter(|(_, kind)| *kind == ACCEPT) {
                assert!(
                    accepted.lock().expect("no member has failed").insert(*offset),
                    "{offset} came again"
                );
            }
            let outcome = |it: &Delivered| {
                (it.offset, if it.offset % 5 == 0 && it.deliveries == 1 { RELEASE } else { ACCEPT })
            };
            outcomes = delivered(&answer).expect("the leader stays").iter().map(outcome).collect();
        }
    };
    let members = ["a", "b", "c", "d", "e", "f"].map(|id| ShareMember::join(&cluster, WORKERS, id, JOBS));
    std::thread::scope(|scope| {
        for member in &members {
            scope.spawn(|| {
                eventually(&cluster, "all records to be accepted", || {
                    run_session(member);
                    match accepted.lock().expect("no member has failed").len() {
                        RECORDS => Ok(()),
                        count => Err(format!("{count} are")),
                    }
                });
            });
        }
    });
    wait_position(&cluster, JOBS, (RECORDS as u64, 0));
    cluster.assert_healthy();
}

#[test]
fn a_new_leader_delivers_the_unfinished_records_of_a_batch_once() {
    let mut cluster = single("", &[]);
    create(&cluster, JOBS, 1, 1, &[]);
    produce(&cluster, JOBS, jobs(100));
    let is_kept = |offset| [5, 15, 16, 18].contains(&offset);
    let mut first = ShareMember::join(&cluster, WORKERS, "a", JOBS);
    let had = work(&cluster, &mut first, 18, is_kept).len() as i64;
    assert!(had < 100, "the window ends within the batch");
    cluster.restart(1);
    cluster.wait_ready();

    let mut second = ShareMember::join(&cluster, WORKERS, "b", JOBS);
    let unfinished = (0..100).filter(|offset| is_kept(*offset) || *offset >= had);
    let expected =
        unfinished.map(|offset| Delivered { offset, deliveries: 1, value: format!("job {offset}") });
    // It keeps one, so that the start offset stays within the batch.
    assert_eq!(work(&cluster, &mut second, 99, |offset| offset == 16), expected.collect::<Vec<_>>());
    assert_eq!(second.try_fetch(&cluster, Duration::ZERO), Ok(Vec::new()));
    wait_position(&cluster, JOBS, (16, 1));
    cluster.assert_healthy();
}

#[test]
fn the_first_queue_starts_without_one_broker_and_its_members_outlive_the_coordinator() {
    let mut cluster = three(CONFIG);
    create(&cluster, JOBS, 1, 3, &[]);
    configure(&cluster, WORKERS, &[]);
    cluster.kill(3);
    cluster.wait_isr(JOBS, 0, 2);
    produce(&cluster, JOBS, jobs(2));
    let mut member = ShareMember::join(&cluster, WORKERS, "a", JOBS);
    work(&cluster, &mut member, 0, |_| false);

    cluster.spawn(3);
    cluster.wait_ready();
    cluster.wait_isr(JOBS, 0, 3);
    cluster.wait_isr("__consumer_offsets", 0, 3);
    let former = eventually(&cluster, "the coordinator", || coordinator(&cluster, GROUP, WORKERS));
    let mut late = ShareMember::join(&cluster, WORKERS, "b", JOBS);
    let epoch = late.heartbeat(&cluster, 0);
    cluster.kill(former);
    // Clients never recover from GROUP_ID_NOT_FOUND.
    assert_eq!(late.heartbeat(&cluster, epoch), epoch);
    assert_eq!(late.fetch_one(&cluster), ("job 1".to_owned(), 1));
    cluster.assert_healthy();
}

#[test]
fn a_record_that_is_too_large_for_the_dead_letter_topic_gets_a_letter_without_it() {
    let dead_letters_on =
        ["errors.deadletterqueue.topic.name=failed", "errors.deadletterqueue.copy.record.enable=true"];
    let mut cluster = single("", &dead_letters_on);
    create(&cluster, JOBS, 1, 1, &[]);
    // The two of middle size fit one by one, and not in one batch.
    // Scrambled, so that compression does not make the large ones fit.
    let values = [10, 5_000, 1_200, 1_200, 5_000, 10].map(|bytes: u32| {
        (0..bytes)
            .map(|at| char::from(b'a' + (vltava_model::key_hash::murmur2(&at.to_be_bytes()) % 26) as u8))
            .collect::<String>()
    });
    produce(&cluster, JOBS, &values);
    let mut member = ShareMember::join(&cluster, WORKERS, "a", JOBS);
    let mut rejected = 0;
    while rejected < values.len() {
        let records = offsets(&member.fetch(&cluster));
        rejected += records.len();
        assert_eq!(member.acknowledge(records.into_iter().map(|offset| (offset, REJECT))), Ok(()));
    }
    // Only now, so that all are written in one go.
    create(&cluster, "failed", 1, 1, &["errors.deadletterqueue.group.enable=true", "max.message.bytes=2048"]);
    wait_position(&cluster, JOBS, (6, 0));

    let letters =
        cluster.cli(&["consume", "failed", "--from-beginning", "--to-end", "--output", "json"]).ok();
    assert_eq!(letters.lines().count(), values.len(), "{letters}");
    for (offset, (letter, value)) in letters.lines().zip(values).enumerate() {
        let letter: Value = serde_json::from_str(letter).expect("it is JSON");
        assert_eq!(letter["value"], json!(Some(value).filter(|it| it.len() < 2_048)));
        let header = json!({ "key": "__dlq.errors.offset", "value": offset.to_string() });
        assert!(letter["headers"].as_array().is_some_and(|all| all.contains(&header)), "{letter}");
    }
    cluster.assert_healthy();
}

#[test]
fn records_that_replace_finished_ones_after_an_unclean_election_are_delivered() {
    let mut cluster = single("", &[]);
    let [first, second] = [(); 2].map(|()| add_broker(&mut cluster));
    // With the number of records that both replicas get.
    let topics = [("behind", 2), ("empty", 0)];
    for (topic, common) in topics {
        let replicas = format!("{first}:{second}");
        let settings = ["--replica-assignment", &replicas, "--config", "min.insync.replicas=1"];
        cluster.cli(&[&["topics", "create", topic][..], &settings].concat()).ok();
        if common > 0 {
            produce(&cluster, topic, jobs(common));
        }
    }
    cluster.kill(second);
    let mut members = topics.map(|(topic, common)| {
        cluster.wait_isr(topic, 0, 1);
        produce(&cluster, topic, ["lost"; 3]);
        let mut member = ShareMember::join(&cluster, WORKERS, topic, topic);
        work(&cluster, &mut member, common as i64 + 2, |_| false);
        member
    });
    cluster.kill(first);
    cluster.spawn(second);
    cluster.wait_ready();

    for ((topic, common), member) in topics.into_iter().zip(&mut members) {
        cluster.wait_partition(topic, 0, "no leader", |it| it["leader"].is_null().then_some(()));
        cluster
            .cli(&["topics", "elect-leaders", topic, "--partition", "0", "--election-type", "unclean"])
            .ok();
        // More than were lost, and before the group is back: the log's end does not show the loss.
        produce(&cluster, topic, ["new"; 5]);
        let new = common as i64..common as i64 + 5;
        let expected = new.clone().map(|offset| Delivered { offset, deliveries: 1, value: "new".to_owned() });
        assert_eq!(work(&cluster, member, new.end - 1, |_| false), expected.collect::<Vec<_>>(), "{topic}");
        wait_position(&cluster, topic, (new.end as u64, 0));
    }
    cluster.assert_healthy();
}

#[test]
fn retention_waits_for_the_first_unfinished_record_of_a_share_group() {
    let mut cluster = single("log.retention.check.interval.ms = 100\n", &[]);
    let short = ["retention.ms=1", "segment.bytes=16384"];
    create(&cluster, "free", 1, 1, &short);
    create(&cluster, JOBS, 1, 1, &[&short[..], &["retention.until.consumed=workers"]].concat());
    // Ten records that fill a segment.
    let write = |topic| produce(&cluster, topic, vec!["x".repeat(1_500); 10]);
    let start = |topic| cluster.wait_partition(topic, 0, "its start", |it| it["log_start_offset"].as_u64());
    let wait_start = |topic, offset: u64| {
        cluster.wait_partition(topic, 0, "retention", |it| (it["log_start_offset"] == offset).then_some(()));
    };
    // Two deletions from the other topic show that retention has checked every partition.
    let start_after_retention = || {
        for _ in 0..2 {
            let before = start("free");
            write("free");
            wait_start("free", before + 10);
        }
        start(JOBS)
    };

    (0..5).for_each(|_| write(JOBS));
    let mut member = ShareMember::join(&cluster, WORKERS, "a", JOBS);
    assert_eq!(start_after_retention(), 0, "the group has not begun");
    assert_eq!(work(&cluster, &mut member, 49, |offset| offset == 25).len(), 50);
    wait_start(JOBS, 20);
    assert_eq!(member.acknowledge([(25, RELEASE)]), Ok(()));
    assert_eq!(start_after_retention(), 20);
    assert_eq!(offsets(&work(&cluster, &mut member, 25, |_| false)), [25]);
    wait_start(JOBS, 50);
    cluster.assert_healthy();
}

/// Has a group begin at offset 0 of partition 0.
fn reset_request(group: &str) -> AlterShareGroupOffsetsRequest {
    let partitions = vec![AlterShareGroupOffsetsRequestPartition { partition_index: 0, start_offset: 0 }];
    let topics = vec![AlterShareGroupOffsetsRequestTopic { topic_name: JOBS.to_owned(), partitions }];
    AlterShareGroupOffsetsRequest { group_id: group.to_owned(), topics }
}

/// A member like `model` in a new group at offset 0, with its session on this connection to the only node.
fn in_new_group(model: &ShareMember, group: &str, mut connection: Connection) -> ShareMember {
    let mut member = model.in_group(group);
    assert_eq!(result(call(&mut connection, 0, &reset_request(group)).error_code), Ok(()));
    assert_eq!(result(call(&mut connection, 1, &member.heartbeat_request(0)).error_code), Ok(()));
    member.session = Some((connection, 0));
    member
}

/// A fetch waits for all its partitions. What it has read of one must not stay with the others.
#[test]
fn fetches_that_are_answered_keep_no_records_in_memory() {
    const BATCH_KIB: u64 = 512;
    const FETCHES: u64 = 200;
    let mut cluster = single("", &[]);
    create(&cluster, JOBS, 2, 1, &[]);
    // Each fetch reads the whole batch, and is sent only the record that it acquires.
    produce(&cluster, JOBS, vec!["x".repeat(1_024); BATCH_KIB as usize]);
    let member = ShareMember::join(&cluster, WORKERS, "a", JOBS);
    let mut connection = connect(&cluster, 1);
    let mut held = Vec::new();
    let before = cluster.peak_memory(1);
    for epoch in 0..FETCHES as i32 {
        let mut request = ShareFetchRequest { max_records: 1, ..acknowledging_fetch(&member, epoch, &held) };
        request.topics[0].partitions.push(FetchPartition { partition_index: 1, ..Default::default() });
        let answer = call(&mut connection, 2, &request);
        let partition = &answer.responses[0].partitions[0];
        assert!(partition.records.as_ref().is_some_and(|it| (1_024..1_200).contains(&it.len())), "{epoch}");
        held = vec![(partition.acquired_records[0].first_offset, ACCEPT)];
    }
    let grown = cluster.peak_memory(1) - before;
    assert!(grown < FETCHES * BATCH_KIB / 3, "the node has grown by {grown} KiB");
    cluster.assert_healthy();
}

/// `.ci/all` runs it. By itself, with `VLTAVA_BIN` set to a release binary:
/// `cargo test --workspace --test scenarios -- --ignored --nocapture ten_thousand_share_groups`.
#[test]
#[ignore = "needs a release binary as VLTAVA_BIN"]
fn ten_thousand_share_groups_with_ten_records_in_progress_each_fit_one_node() {
    const GROUPS: usize = 10_000;
    const CONNECTIONS: usize = 50;
    const IN_PROGRESS: usize = 10;
    /// A member may hold several records after it has accepted one.
    const ACCEPTED: usize = 1;
    const GROWTH_MAX_MB: u64 = 170;
    let mut cluster = single(&format!("group.share.max.share.sessions = {GROUPS}\n"), &[]);
    create(&cluster, JOBS, 1, 1, &[]);
    produce(&cluster, JOBS, jobs(ACCEPTED + IN_PROGRESS));
    let model = ShareMember::join(&cluster, WORKERS, "a", JOBS);
    let before = cluster.peak_memory(1);
    // The connections stay open, since sessions end with theirs.
    let fill = |first: usize| {
        let mut connection = connect(&cluster, 1);
        let mut sessions = Vec::new();
        for group in (first..GROUPS).step_by(CONNECTIONS) {
            let mut member = in_new_group(&model, &format!("group-{group}"), connection);
            work(&cluster, &mut member, ACCEPTED as i64 - 1, |_| false);
            assert_eq!(member.fetch(&cluster).len(), IN_PROGRESS);
            let epoch;
            (connection, epoch) = member.session.take().expect("it has fetched");
            sessions.push((member, epoch));
        }
        (connection, sessions)
    };
    let filled: Vec<_> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..CONNECTIONS).map(|first| scope.spawn(move || fill(first))).collect();
        threads.into_iter().map(|thread| thread.join().expect("it has filled its groups")).collect()
    });
    let grown_mb = (cluster.peak_memory(1) - before) * 1_024 / 1_000_000;
    eprintln!("{GROUPS} share groups with {} records in progress: {grown_mb} MB", GROUPS * IN_PROGRESS);
    assert!(grown_mb <= GROWTH_MAX_MB, "the node has grown by {grown_mb} MB");

    // All of them were held until now.
    std::thread::scope(|scope| {
        for (mut connection, sessions) in filled {
            scope.spawn(move || {
                for (mut member, epoch) in sessions {
                    member.session = Some((connection, epoch));
                    let held = ACCEPTED..ACCEPTED + IN_PROGRESS;
                    assert_eq!(member.acknowledge(held.map(|offset| (offset as i64, ACCEPT))), Ok(()));
                    (connection, _) = member.session.take().expect("it has acknowledged");
                }
            });
        }
    });
    cluster.assert_healthy();
}
