//! Output of the command line while a cluster is unhealthy; topics that change while clients use them.

use std::time::{Duration, Instant};

use vltava_client::{Client, Consumer, ConsumerOptions, Producer, ProducerOptions, Record, StartAt};
use vltava_tests::cli::CommandOutput;
use vltava_tests::cluster::http_get;
use vltava_tests::fixtures::support::{RECOVERY, create, three, wait_in_sync};
use vltava_tests::{Cluster, wait};

const TOPIC: &str = "spoken";

/// The limit for an immediate response, allowing for a slow machine and the start of the process.
const AT_ONCE: Duration = Duration::from_secs(15);

fn timed(cluster: &Cluster, args: &[&str]) -> (CommandOutput, Duration) {
    let began = Instant::now();
    (cluster.cli(args), began.elapsed())
}

#[test]
fn the_version_names_the_commit_where_there_is_a_checkout() {
    let printed = vltava_tests::cli::run("", &["--version"], b"").ok();
    let rest = printed.trim().strip_prefix(concat!("vltava ", env!("CARGO_PKG_VERSION"))).expect(&printed);
    let is_checkout = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../.git").exists();
    if is_checkout {
        let commit = rest.strip_prefix(" (").and_then(|rest| rest.strip_suffix(')')).expect(&printed);
        assert!(commit.len() >= 7 && commit.bytes().all(|digit| digit.is_ascii_hexdigit()), "{printed}");
    }
}

#[test]
fn commands_explain_what_an_unhealthy_cluster_lacks() {
    let mut cluster = three("");
    create(&cluster, TOPIC, 2, 3, &["min.insync.replicas=3"]);
    wait_in_sync(&cluster, TOPIC, 2, 3);
    let health = cluster.cli(&["cluster", "health", "--wait", "--timeout", "60s", "--output", "json"]).json();
    assert_eq!((&health["healthy"], &health["partitions"]["all"]), (&true.into(), &2.into()), "{health}");
    cluster.cli_with(&["produce", TOPIC], &b"record\n".repeat(5000)).ok();
    let described = cluster.describe(TOPIC).expect("it is there");
    assert!(described["size_bytes"].as_u64() > Some(20_000), "{described}");
    assert!(cluster.cli(&["topics", "list"]).ok().contains("KiB"));
    let shown = wait::until("the sizes on the page", RECOVERY, || {
        let page = http_get(cluster.node(1).http, "/metrics")?;
        let has = |name: &str| page.lines().any(|line| line.starts_with(name) && !line.ends_with(" 0"));
        let named = format!("vltava_partition_log_bytes{{topic=\"{TOPIC}\",partition=\"0\"}} ");
        if has("vltava_directory_free_bytes{") && has(&named) { Ok(()) } else { Err(page) }
    });
    shown.unwrap_or_else(|error| panic!("{error}"));

    // A refused write is reported at once, and again in the final error.
    cluster.kill(3);
    cluster.wait_isr(TOPIC, 0, 2);
    cluster.wait_isr(TOPIC, 1, 2);
    let refused = cluster.cli_with(&["produce", TOPIC, "--timeout", "5s"], b"record\n");
    assert_eq!(refused.code, Some(5), "{}", refused.err);
    let lines: Vec<&str> = refused.err.lines().collect();
    let reason = "NOT_ENOUGH_REPLICAS";
    assert!(lines.iter().filter(|line| line.contains(reason)).count() > 1, "{}", refused.err);
    assert!(lines.last().is_some_and(|line| line.contains(reason)), "{}", refused.err);
    let (sick, _) = timed(&cluster, &["cluster", "health"]);
    assert_eq!(sick.code, Some(1), "{}", sick.err);
    for expected in ["controller 3 at ", "broker 3 does not run", "min.insync.replicas reject writes"] {
        assert!(sick.out.contains(expected), "{expected}\n{}", sick.out);
    }

    // Without a quorum, `quorum describe` reports at once what is missing.
    cluster.kill(2);
    let lost = wait::until("the loss to be noticed", RECOVERY, || {
        let (ran, took) = timed(&cluster, &["quorum", "describe"]);
        if ran.code == Some(5) { Ok((ran, took)) } else { Err(format!("{ran:?}")) }
    });
    let (ran, took) = lost.unwrap_or_else(|error| panic!("{error}"));
    assert!(took < AT_ONCE, "it took {took:?}");
    assert!(ran.err.contains("1 of 3 voters answer, 2 are needed"), "{}", ran.err);
    let (sick, took) = timed(&cluster, &["cluster", "health"]);
    assert!(sick.code == Some(1) && took < AT_ONCE, "{took:?}\n{}", sick.err);
    assert!(sick.out.contains("no controller is active: 1 of 3 answer, 2 are needed"), "{}", sick.out);
    let changed = cluster.cli(&["topics", "create", "another", "--timeout", "5s"]);
    assert_eq!(changed.code, Some(5), "{}", changed.err);
    assert!(changed.err.contains("no session with an active controller"), "{}", changed.err);
    cluster.spawn(2);
    cluster.spawn(3);
    cluster.cli(&["cluster", "health", "--wait", "--timeout", "60s"]).ok();
    cluster.assert_healthy();
}

#[test]
fn clients_adapt_to_topics_that_change() {
    let mut cluster = three("");
    // Partition 1 is on node 3 alone.
    cluster.cli(&["topics", "create", TOPIC, "--replica-assignment", "1,3"]).ok();
    let runtime = tokio::runtime::Runtime::new().expect("threads can be started");
    let client =
        |cluster: &Cluster| Client::connect(&cluster.servers()).expect("the addresses are well formed");
    runtime.block_on(async {
        let producer = Producer::new(client(&cluster), ProducerOptions::default());
        let write = async |partition: u32, count: u32| {
            let mut outcomes = Vec::new();
            for n in 0..count {
                let record = Record::new(TOPIC).partition(partition).value(format!("{n:05}"));
                outcomes.push(producer.send(record).await.expect("it is taken"));
            }
            for (n, outcome) in (0..).zip(outcomes) {
                let written = outcome.await.expect("it is written");
                assert_eq!(written.offset.map(|offset| offset.get() % u64::from(count)), Some(n));
            }
        };
        write(0, 1000).await;
        // Each record is below this limit; a full batch is far above it.
        cluster.cli(&["topics", "alter", TOPIC, "--config", "max.message.bytes=200"]).ok();
        write(0, 1000).await;

        let mut consumer = Consumer::new(client(&cluster), ConsumerOptions::default());
        consumer.assign_topic(TOPIC, StartAt::Latest).await.expect("it is there");
        cluster.cli(&["topics", "alter", TOPIC, "--partitions", "4"]).ok();
        write(3, 10).await;
        let (mut read, until) = (0, Instant::now() + RECOVERY);
        while read < 10 {
            assert!(Instant::now() < until, "{read} records of the new partition were read");
            let records = consumer.poll(Duration::from_secs(1)).await.expect("it can be read");
            assert!(records.iter().all(|record| record.partition.get() == 3));
            read += records.len();
        }
    });
    let lines = b"12345\n".repeat(3000);
    let summary = cluster.cli_with(&["produce", TOPIC, "--partition", "0"], &lines);
    assert!(summary.code == Some(0) && summary.err.contains("3,000"), "{}", summary.err);

    // A partition without a leader delays the others only briefly.
    cluster.kill(3);
    cluster.wait_partition(TOPIC, 1, "the leader to be gone", |partition| {
        partition["leader"].is_null().then_some(())
    });
    let began = Instant::now();
    let args = ["consume", TOPIC, "--from-beginning", "--max-messages", "5000"];
    let read = cluster.cli(&args);
    assert!(began.elapsed() < AT_ONCE, "it took {:?}", began.elapsed());
    assert_eq!(read.ok().lines().count(), 5000);
}
