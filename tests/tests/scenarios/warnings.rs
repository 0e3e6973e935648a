//! Early warnings come with their cause and go with it, and `vltava cluster watch` passes that on. Those of
//! clocks and certificates are in `machine_warnings`, those of drained brokers, votes and spare replicas in
//! `health`, that of dead letters in `dead_letters`, and that of an upgrade needs an earlier release: `tests/upgrades/finalize`.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::process::{Child, Stdio};
use std::sync::mpsc;
use std::time::{SystemTime, UNIX_EPOCH};
use std::{fs, thread};

use serde_json::{Value, json};
use vltava_client::{Admin, Client};
use vltava_proto::v1::{NamedPartition, PartitionReassignment, ReassignPartitionsRequest, ReplicaAssignment};
use vltava_tests::fixtures::groups::Member;
use vltava_tests::fixtures::support::{RECOVERY, create};
use vltava_tests::fixtures::transactional_producer::{Producer, Protocol};
use vltava_tests::fixtures::warnings::{wait_cleared, wait_texts, wait_warned};
use vltava_tests::{Cluster, ClusterOptions, Role, cli, wait};

fn two_brokers(extra: &str) -> Cluster {
    let nodes = vec![Role::Both, Role::Broker];
    Cluster::with(ClusterOptions { nodes, extra: extra.into(), ..ClusterOptions::default() })
}

/// By the API, since the command refuses a broker that is down.
fn add_replica_on_broker_2(cluster: &Cluster, topic: &str) {
    let partition = Some(NamedPartition { topic: topic.into(), partition: 0 });
    let target = Some(ReplicaAssignment { brokers: vec![1, 2] });
    let partitions = vec![PartitionReassignment { partition, target }];
    let response = tokio::runtime::Runtime::new().expect("threads can be started").block_on(async {
        let admin = Admin::new(Client::connect(&cluster.servers()).expect("the addresses are well formed"));
        admin.reassign_partitions(ReassignPartitionsRequest { partitions, ..Default::default() }).await
    });
    assert_eq!(response.expect("the controller is there").results[0].error, None);
}

#[test]
fn each_warning_comes_with_its_cause_and_goes_with_it() {
    let mut cluster = two_brokers("transaction.state.log.replication.factor = 1");
    for (topic, broker) in [("near", "1"), ("far", "2")] {
        create(&cluster, topic, 1, 1, &[]);
        cluster.cli(&["topics", "reassign", topic, "--partition", "0", "--to", broker]).ok();
    }
    let hour_ago =
        SystemTime::now().duration_since(UNIX_EPOCH).expect("it is after 1970").as_millis() - 3_600_000;
    let old = json!({"value": "old", "timestamp_ms": hour_ago as u64}).to_string();
    cluster.cli_with(&["produce", "near", "--input", "json"], old.as_bytes()).ok();

    // First, since it takes longest to go.
    cluster.cli(&["quotas", "set", "--user-defaults", "producer_byte_rate=10KiB"]).ok();
    wait_texts(&cluster, "throttled", |texts, _| {
        if texts.is_empty() {
            cluster.cli_with(&["produce", "near"], &[b'x'; 50_000]).ok();
        }
        !texts.is_empty()
    });
    cluster.cli(&["quotas", "remove", "--user-defaults"]).ok();

    // Internal topics are created while broker 2 takes no replicas.
    cluster.cli(&["configs", "alter", "--broker", "2", "--add-config", "cordoned.log.dirs=*"]).ok();
    let mut member = Member::join(&cluster, "billing", "near", 1);
    member.commit("near", 0, 0);
    member.leave();
    let mut producer = Producer::with_timeout(&cluster, Protocol::V2, "pay", "far", 15_000);
    wait_warned(&cluster, "few-replicas", "__consumer_offsets has partitions with 1 of 2");
    wait_warned(&cluster, "abandoned-group", "billing");
    cluster.cli(&["groups", "delete", "billing"]).ok();
    cluster.cli(&["configs", "alter", "--broker", "2", "--delete-config", "cordoned.log.dirs"]).ok();
    wait_cleared(&cluster, "few-replicas");
    wait_cleared(&cluster, "abandoned-group");

    producer.write(&cluster, 1, "open");
    cluster.kill(2);
    add_replica_on_broker_2(&cluster, "near");
    wait_warned(&cluster, "held-up-move", "broker 2 is down: near-0");
    wait_warned(&cluster, "overdue-transaction", "pay");

    // Broker 2 comes back with half the room at which a disk counts as nearly full.
    let disk = rustix::fs::statvfs(cluster.scratch()).expect("the disk is there");
    let room = (disk.f_blocks * disk.f_frsize / 20).min(10 << 30) / 2;
    let reserved = (disk.f_bavail * disk.f_frsize).saturating_sub(room);
    cluster.configure(2, &format!("log.dir.free.bytes.min = {reserved}"));
    cluster.spawn(2);
    wait_warned(&cluster, "filling-disk", "of broker 2");
    wait_cleared(&cluster, "held-up-move");
    wait_cleared(&cluster, "overdue-transaction");
    cluster.configure(2, "");
    cluster.restart(2);
    // If this machine's disk does fill, both brokers say so.
    wait_texts(&cluster, "filling-disk", |texts, is_healthy| {
        let names = |broker| texts.iter().any(|text| text.contains(broker));
        is_healthy && (!names("of broker 2") || names("of broker 1"))
    });
    wait_cleared(&cluster, "throttled");
    cluster.assert_healthy();
}

/// A web server that answers its first request with an error; the bodies of the others.
fn serve_hook() -> (String, mpsc::Receiver<Value>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let url = format!("http://{}/hook?token=secret", listener.local_addr().expect("it is bound"));
    let (sender, bodies) = mpsc::channel();
    thread::spawn(move || {
        for (number, stream) in listener.incoming().map_while(Result::ok).enumerate() {
            let mut reader = BufReader::new(&stream);
            let head: Vec<_> =
                reader.by_ref().lines().map_while(Result::ok).take_while(|it| !it.is_empty()).collect();
            assert_eq!(head[0], "POST /hook?token=secret HTTP/1.1");
            let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            let body =
                serde_json::from_reader(reader.take(length.expect("it has a length"))).expect("it is JSON");
            let status = if number == 0 { "503 Busy" } else { "204 Done" };
            write!(&stream, "HTTP/1.1 {status}\r\n\r\n").expect("it waits for the answer");
            if number > 0 && sender.send(body).is_err() {
                return;
            }
        }
    });
    (url, bodies)
}

struct KilledOnDrop(Child);

impl Drop for KilledOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[test]
fn a_url_and_a_command_are_called_when_a_warning_begins_and_ends() {
    let mut cluster = two_brokers("");
    let (url, bodies) = serve_hook();
    let file = cluster.scratch().join("events").display().to_string();
    let flags = ["--url", &url, "--name", "shop $(id)", "--after", "0", "--interval", "300ms"];
    let hook = ["--", "sh", "-c", "echo \"$VLTAVA_CLUSTER: $VLTAVA_KIND $VLTAVA_EVENT\" >> \"$0\"", &file];
    cluster.cli(&["brokers", "drain", "2"]).ok();
    let mut watch = cli::command(&cluster.servers(), &[&["cluster", "watch"][..], &flags, &hook].concat());
    let _watch = KilledOnDrop(watch.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("it starts"));
    let next = |kind: &str, event: &str| loop {
        let body = bodies.recv_timeout(RECOVERY).unwrap_or_else(|_| panic!("no event that {kind} {event}"));
        if body["kind"] == kind && body["event"] == event {
            return body;
        }
    };
    let begun = next("drained", "begins");
    assert!(
        begun["text"].as_str().is_some_and(|it| it.contains("`vltava brokers drain 2 --undo`")),
        "{begun}"
    );
    cluster.cli(&["brokers", "drain", "2", "--undo"]).ok();
    next("drained", "ends");
    cluster.kill(1);
    cluster.kill(2);
    assert_eq!(next("unreachable", "begins")["severity"], "problem");
    let called = wait::until("the command to have had the same events", RECOVERY, || {
        let lines = fs::read_to_string(&file).unwrap_or_default();
        let has = |event| lines.contains(&format!("shop $(id): {event}\n"));
        ["drained begins", "drained ends", "unreachable begins"]
            .into_iter()
            .all(has)
            .then_some(())
            .ok_or(lines)
    });
    called.unwrap();

    let failing = cluster.cli(&["cluster", "watch", "--test", "--", "false"]);
    assert!(failing.code == Some(1) && failing.err.contains("false: exit status: 1"), "{failing:?}");
}

#[test]
fn the_limit_on_transactional_ids_is_reported_until_they_expire() {
    let extra = "transaction.state.log.num.partitions = 1\ntransactional.id.max.count = 2\n\
                 transactional.id.expiration.ms = 25000";
    let mut cluster = Cluster::with(ClusterOptions {
        nodes: vec![Role::Both],
        extra: extra.into(),
        ..ClusterOptions::default()
    });
    create(&cluster, "orders", 1, 1, &[]);
    for id in ["first", "second"] {
        Producer::begin(&cluster, Protocol::V2, id, "orders");
    }
    wait_warned(&cluster, "limit", "has reached the limit of 2 transactional ids");
    wait_cleared(&cluster, "limit");
    Producer::begin(&cluster, Protocol::V2, "third", "orders");
    cluster.assert_healthy();
}
