//! Group members, by gRPC and by Kafka's protocol, share partitions while members and coordinators fail.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::process::Child;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use vltava_client::{
    Admin, Client, ClientError, Consumer, ConsumerOptions, Rebalance, Subscription, TopicPartition,
};
use vltava_history::event::PartitionRef;
use vltava_load::Topic;
use vltava_proto::v1::consumer_group_client::ConsumerGroupClient;
use vltava_proto::v1::log_client::LogClient;
use vltava_proto::v1::subscribe_request::Action;
use vltava_proto::v1::subscribe_response::Event;
use vltava_proto::v1::{
    CommitOffsets, JoinGroup, LeaveGroup, MetadataRequest, NewTopic, OffsetCommit, SubscribeRequest,
};
use vltava_tests::fixtures::api::Api;
use vltava_tests::fixtures::subscribers::single;
use vltava_tests::fixtures::support::{RECOVERY, create, three};
use vltava_tests::{Cluster, cli, wait};

use crate::kafka_member;

const TOPIC: &str = "shared";
const PARTITIONS: u32 = 6;
/// It maps to partition 39 of `__consumer_offsets`.
const GROUP: &str = "billing";
const GROUP_PARTITION: usize = 39;

/// How often each record was read, by partition and offset.
type ReadCounts = Arc<Mutex<BTreeMap<(u32, u64), u32>>>;

/// `vltava consume --group` in a process of its own.
struct Member {
    process: Child,
    /// The partitions that it last reported on stderr.
    reads: Arc<Mutex<String>>,
    readers: Vec<JoinHandle<()>>,
}

impl Member {
    fn start(cluster: &Cluster, seen: &ReadCounts) -> Self {
        let args = ["consume", TOPIC, "--group", GROUP, "--from-beginning", "--format", "%p:%o\\n"];
        let mut process = cli::command(&cluster.servers(), &args).spawn().expect("it runs");
        let (out, seen) = (process.stdout.take().expect("it is piped"), seen.clone());
        let records = std::thread::spawn(move || {
            for line in BufReader::new(out).lines().map_while(Result::ok) {
                let (partition, offset) = line.split_once(':').expect("it has the format");
                let at = (partition.parse().expect("a number"), offset.parse().expect("a number"));
                *seen.lock().expect("nobody panics with it").entry(at).or_default() += 1;
            }
        });
        let (said, reads) =
            (process.stderr.take().expect("it is piped"), Arc::new(Mutex::new(String::new())));
        let heard = reads.clone();
        let partitions = std::thread::spawn(move || {
            for line in BufReader::new(said).lines().map_while(Result::ok) {
                eprintln!("  {line}");
                if let Some((_, partitions)) = line.split_once(": reading ") {
                    *heard.lock().expect("nobody panics with it") = partitions.to_owned();
                }
            }
        });
        Self { process, reads, readers: vec![records, partitions] }
    }

    fn partitions(&self) -> usize {
        self.reads.lock().expect("nobody panics with it").split_whitespace().count()
    }

    fn end(mut self, signal: Signal) -> Option<i32> {
        kill_process(Pid::from_child(&self.process), signal).expect("it runs");
        let status = self.process.wait().expect("it ends");
        for reader in self.readers.drain(..) {
            reader.join().expect("it does not panic");
        }
        status.code()
    }
}

/// Writes `count` records, evenly over all partitions.
fn write(cluster: &Cluster, count: u32) {
    for partition in 0..PARTITIONS {
        let lines = "x\n".repeat((count / PARTITIONS) as usize);
        cluster.cli_with(&["produce", TOPIC, "--partition", &partition.to_string()], lines.as_bytes()).ok();
    }
}

/// Waits until all records were read, and returns how many were read more than once.
fn wait_read(cluster: &Cluster, seen: &ReadCounts, count: u32) -> usize {
    let all = wait::until("all records to be read", RECOVERY, || {
        let seen = seen.lock().expect("nobody panics with it");
        if seen.len() == count as usize { Ok(()) } else { Err(format!("{} of {count}", seen.len())) }
    });
    all.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    let seen = seen.lock().expect("nobody panics with it");
    let wanted = (0..PARTITIONS)
        .flat_map(|partition| (0..u64::from(count / PARTITIONS)).map(move |offset| (partition, offset)));
    assert!(wanted.eq(seen.keys().copied()), "each offset was read");
    seen.values().filter(|times| **times > 1).count()
}

fn wait_balanced<'a>(members: impl IntoIterator<Item = &'a Member>, each: usize) -> Duration {
    let (members, began): (Vec<_>, _) = (members.into_iter().collect(), Instant::now());
    let shared = wait::until("members to share the partitions", RECOVERY, || {
        let has: Vec<_> = members.iter().map(|member| member.partitions()).collect();
        if has.iter().all(|has| *has == each) { Ok(()) } else { Err(format!("{has:?}")) }
    });
    shared.expect("they do");
    began.elapsed()
}

#[test]
fn members_of_both_protocols_lose_nothing_when_one_of_them_or_the_coordinator_dies() {
    let mut cluster = three("");
    create(&cluster, TOPIC, PARTITIONS, 3, &[]);
    write(&cluster, 600);
    let seen = ReadCounts::default();
    let mut members: Vec<_> = (0..3).map(|_| Member::start(&cluster, &seen)).collect();
    wait_balanced(&members, 2);
    wait_read(&cluster, &seen, 600);

    write(&cluster, 600);
    let killed = members.remove(0);
    assert_eq!(killed.end(Signal::KILL), None);
    let took = wait_balanced(&members, 3);
    // Its session is over after 3 s, and machines that run tests are slow.
    assert!(took < Duration::from_secs(20), "nobody had the partitions of a killed member for {took:?}");
    // These records are read only after everything that the killed member had not committed was read again.
    write(&cluster, 6);
    let repeated = wait_read(&cluster, &seen, 1206);

    let ends = Arc::new(AtomicBool::new(false));
    let servers: Vec<_> = cluster.nodes.iter().map(|node| format!("127.0.0.1:{}", node.kafka[0])).collect();
    let described = cluster.describe(TOPIC).expect("it is there");
    let topic = Topic {
        name: TOPIC.to_owned(),
        id: described["topic_id"].as_str().expect("it has one").parse().expect("it is an id"),
        partitions: (0..PARTITIONS).map(PartitionRef::new).collect(),
    };
    let kafka = std::thread::spawn({
        let (seen, ends) = (seen.clone(), ends.clone());
        move || {
            kafka_member::run(&servers.join(","), GROUP, &topic, &ends, |partition, offset| {
                let at = (partition.get(), offset.get());
                *seen.lock().expect("nobody panics with it").entry(at).or_default() += 1;
            });
        }
    });
    wait_balanced(&members, 2);
    write(&cluster, 600);
    assert_eq!(
        wait_read(&cluster, &seen, 1806),
        repeated,
        "whoever gives partitions away commits them first"
    );

    let coordinator = cluster.leader("__consumer_offsets", GROUP_PARTITION);
    cluster.kill(coordinator);
    write(&cluster, 600);
    wait_read(&cluster, &seen, 2406);
    cluster.spawn(coordinator);
    cluster.wait_ready();
    // The next coordinator shuts down cleanly, although members have streams open to it.
    let (next, began) = (cluster.leader("__consumer_offsets", GROUP_PARTITION), Instant::now());
    assert_eq!(cluster.terminate(next), Some(0));
    eprintln!("a coordinator ended after {:?}", began.elapsed());
    write(&cluster, 600);
    let repeated = wait_read(&cluster, &seen, 3006);
    cluster.spawn(next);
    cluster.wait_ready();
    eprintln!("{repeated} of 3006 records were read more than once");

    ends.store(true, Ordering::Relaxed);
    kafka.join().expect("the member of Kafka's protocol does not panic");
    for member in members {
        assert_eq!(member.end(Signal::TERM), Some(0));
    }
    // Everything is committed: a new member reads only new records.
    write(&cluster, 6);
    let read = ["consume", TOPIC, "--group", GROUP, "--format", "%o ", "--max-messages", "6"];
    assert_eq!(cluster.cli(&read).ok(), "501 ".repeat(6));
    let none = cluster.cli(&["consume", TOPIC, "--group", GROUP, "--timeout-ms", "2s"]).ok();
    assert_eq!(none, "");
    cluster.assert_healthy();
}

#[test]
fn only_what_was_printed_is_committed() {
    let mut cluster = single();
    create(&cluster, "t", 1, 1, &[]);
    let lines: String = (0..10).map(|n| format!("{n}\n")).collect();
    cluster.cli_with(&["produce", "t"], lines.as_bytes()).ok();
    let read = |group: &str, flags: &[&str]| {
        let args = [&["consume", "t", "--format", "%s ", "--group", group], flags].concat();
        cluster.cli(&args).ok()
    };
    assert_eq!(read("all", &["--from-beginning", "--max-messages", "4"]), "0 1 2 3 ");
    assert_eq!(read("all", &["--max-messages", "3"]), "4 5 6 ", "it goes on where it has committed");
    assert_eq!(read("all", &["--from-beginning", "--timeout-ms", "1s"]), "7 8 9 ");
    // A group that starts at the log end commits that position, even if it reads nothing.
    assert_eq!(read("new", &["--timeout-ms", "1s"]), "");
    cluster.cli_with(&["produce", "t"], b"10\n").ok();
    assert_eq!(read("new", &["--from-beginning", "--max-messages", "1"]), "10 ");
    cluster.assert_healthy();
}

/// Polls all consumers until `look` accepts their assignments.
async fn poll_until(consumers: &mut [Consumer], what: &str, look: impl Fn(&[Vec<TopicPartition>]) -> bool) {
    let deadline = Instant::now() + RECOVERY;
    loop {
        for consumer in &mut *consumers {
            consumer.poll(Duration::from_millis(5)).await.expect("it can be read");
        }
        let all: Vec<_> = consumers.iter().map(Consumer::subscribed).collect();
        if look(&all) {
            return;
        }
        assert!(Instant::now() < deadline, "{what}: {all:?}");
    }
}

#[test]
fn a_static_member_gets_its_partitions_back() {
    let mut cluster = single();
    create(&cluster, "orders-a", 1, 1, &[]);
    create(&cluster, "orders-b", 1, 1, &[]);
    create(&cluster, "others", 1, 1, &[]);
    let (api, servers) = (Api::new(cluster.node(1).grpc), cluster.servers());
    api.run(async {
        let client = Client::connect(&servers).expect("it is an address");
        let member = |name: &str| {
            let mut consumer = Consumer::new(client.clone(), ConsumerOptions::default());
            let subscription = Subscription::matching("g", "orders-.*").member_name(name);
            let subscription = subscription.session_timeout(Duration::from_secs(4));
            consumer.subscribe(subscription).expect("it has no partitions");
            consumer
        };
        let mut members = vec![member("one"), member("two")];
        poll_until(&mut members, "each has one", |all| all.iter().all(|has| has.len() == 1)).await;
        let before = members[0].subscribed();
        members.remove(0).close().await.expect("nothing is to be committed");
        // Absent too briefly for the other member to get its partition.
        let away = Instant::now();
        while away.elapsed() < Duration::from_secs(1) {
            members[0].poll(Duration::from_millis(50)).await.expect("it can be read");
            assert_eq!(members[0].subscribed().len(), 1);
        }
        members.insert(0, member("one"));
        poll_until(&mut members, "it is back", |all| all[0].len() == 1).await;
        assert_eq!(members[0].subscribed(), before);

        // A topic that is created later is read, too.
        let new = NewTopic { name: "orders-c".into(), partition_count: 2, ..NewTopic::default() };
        Admin::new(client.clone()).create_topic(new).await.expect("there is none yet");
        poll_until(&mut members, "two each", |all| all.iter().all(|has| has.len() == 2)).await;
        // One that stays away loses them.
        members.remove(0).close().await.expect("nothing is to be committed");
        poll_until(&mut members, "the other one has all", |all| all[0].len() == 4).await;
    });
    cluster.assert_healthy();
}

#[test]
fn a_member_that_is_not_polled_loses_its_partitions_and_is_notified() {
    let mut cluster = single();
    create(&cluster, "t", 2, 1, &[]);
    let (api, servers) = (Api::new(cluster.node(1).grpc), cluster.servers());
    api.run(async {
        let client = Client::connect(&servers).expect("it is an address");
        let lost = Arc::new(Mutex::new(0));
        let member = || {
            let (mut consumer, lost) =
                (Consumer::new(client.clone(), ConsumerOptions::default()), lost.clone());
            let note = move |change: Rebalance<'_>| {
                if let Rebalance::Lost(partitions) = change {
                    *lost.lock().expect("nobody panics with it") += partitions.len();
                }
            };
            let subscription = Subscription::new("g", ["t"]).on_rebalance(note);
            let subscription = subscription.max_poll_interval(Duration::from_secs(1));
            consumer.subscribe(subscription).expect("it has no partitions");
            consumer
        };
        let mut busy = vec![member()];
        poll_until(&mut busy, "it has both", |all| all[0].len() == 2).await;
        let mut waiting = vec![member()];
        poll_until(&mut waiting, "the other one has both", |all| all[0].len() == 2).await;
        assert_eq!(*lost.lock().expect("nobody panics with it"), 0, "it has not been polled");
        let mut both = vec![busy.remove(0), waiting.remove(0)];
        poll_until(&mut both, "they share", |all| all.iter().all(|has| has.len() == 1)).await;
        assert_eq!(*lost.lock().expect("nobody panics with it"), 2);
    });
    cluster.assert_healthy();
}

/// Commits of a client that does not read the responses. With this long a topic name, they are three times
/// what a connection's buffers hold.
const UNREAD: u64 = 40_000;
const LONG_NAME: usize = 200;

#[test]
fn a_client_that_does_not_read_its_stream_is_slowed_down() {
    let (mut cluster, topic) = (single(), "t".repeat(LONG_NAME));
    create(&cluster, &topic, 1, 1, &[]);
    let api = Api::new(cluster.node(1).grpc);
    let say = |action| SubscribeRequest { action: Some(action) };
    api.run(async {
        let join = JoinGroup { group_id: "g".into(), topics: vec![topic.clone()], ..JoinGroup::default() };
        let commit = |correlation_id| {
            let offset =
                OffsetCommit { topic: topic.clone(), offset: correlation_id, ..OffsetCommit::default() };
            say(Action::Commit(CommitOffsets { correlation_id, partitions: vec![offset] }))
        };
        let mut group = ConsumerGroupClient::new(api.channel());
        // The first attempts find no coordinator, and cause the offsets topic to be created.
        let (mut responses, requests) = loop {
            let (requests, sent) = mpsc::unbounded_channel();
            requests.send(say(Action::Join(join.clone()))).expect("it is open");
            match group.subscribe(UnboundedReceiverStream::new(sent)).await {
                Ok(opened) => break (opened.into_inner(), requests),
                Err(status) => assert!(ClientError::from(status).is_retriable()),
            }
        };
        let mut next = async || responses.message().await.expect("it goes on").and_then(|told| told.event);
        assert!(matches!(next().await, Some(Event::Joined(_))));
        assert!(matches!(next().await, Some(Event::Assigned(_))));
        (0..UNREAD).for_each(|id| requests.send(commit(id)).expect("it is open"));
        // The connection serves other calls meanwhile, for longer than a member's session timeout.
        for _ in 0..40 {
            let mut log = LogClient::new(api.channel());
            log.metadata(MetadataRequest::default()).await.expect("the connection lives");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        let described = cluster.cli(&["groups", "describe", "g", "--output", "json"]).json();
        let committed = described["groups"][0]["partitions"][0]["committed_offset"].as_u64();
        assert!(committed.is_some_and(|offset| offset < UNREAD - 1), "nothing slows it down: {described}");
        for id in 0..UNREAD {
            match next().await {
                Some(Event::Committed(committed)) => {
                    assert_eq!((committed.correlation_id, &committed.partitions[0].error), (id, &None));
                }
                other => panic!("{other:?}"),
            }
        }
        requests.send(say(Action::Leave(LeaveGroup {}))).expect("it is open");
        assert_eq!(next().await, None);
    });
    cluster.assert_healthy();
}
