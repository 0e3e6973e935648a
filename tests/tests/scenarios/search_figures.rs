//! The speed of searches. `.ci/all` runs this with a release binary.

use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use vltava_model::batch::{BatchBuilder, Compression};
use vltava_tests::fixtures::requests;
use vltava_tests::fixtures::scheduled_delivery::{now_ms, single};
use vltava_tests::fixtures::support::create;
use vltava_tests::{Cluster, cli};

use crate::tier_figures::{PROBED, connect, produce_p99};

const MILLION: u64 = 1_000_000;
/// Of 16 KB, as producers make them by default.
const BATCH_RECORDS: u64 = 100;
const VALUE_BYTES: usize = 150;

fn order(n: u64) -> String {
    let (mixed, state) = (n.wrapping_mul(0x9e37_79b9_7f4a_7c15), ["paid", "failed", "sent"][n as usize % 3]);
    let text = format!(
        r#"{{"id":{n},"customer":{{"id":{}}},"state":"{state}","amount":{},"trace":"{mixed:x}","note":""#,
        mixed % 9973,
        mixed % 1000
    );
    format!("{text:.<0$}\"}}", VALUE_BYTES - 2)
}

/// One record a millisecond, up to `end_ms`.
fn fill(
    cluster: &Cluster,
    topic: &str,
    (records, batch_records): (u64, u64),
    compression: Compression,
    end_ms: i64,
    value: fn(u64) -> String,
) {
    create(cluster, topic, 1, 1, &[]);
    let mut connection = connect(cluster);
    for first in (0..records).step_by(batch_records as usize) {
        let mut batch = BatchBuilder::new(compression);
        for n in first..first + batch_records {
            batch
                .append(
                    end_ms - (records - n) as i64,
                    Some(n.to_string().as_bytes()),
                    Some(value(n).as_bytes()),
                    &[],
                )
                .expect("it fits");
        }
        let response =
            connection.call(9, &requests::produce(topic, [0; 16], 0, batch.build())).expect("it answers");
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }
    rustix::fs::sync();
}

fn median(mut run: impl FnMut()) -> Duration {
    let mut times = [(); 5].map(|()| {
        let began_at = Instant::now();
        run();
        began_at.elapsed()
    });
    times.sort_unstable();
    times[2]
}

/// With its start; it has to print so many lines.
fn time_of(cluster: &Cluster, arguments: &[&str], lines: usize) -> Duration {
    median(|| assert_eq!(cluster.cli(arguments).ok().lines().count(), lines, "{arguments:?}"))
}

fn report_produce_latency(cluster: &Cluster, topic: &str) {
    create(cluster, PROBED, 1, 1, &[]);
    let probe = || {
        let began_at = Instant::now();
        produce_p99(cluster, || began_at.elapsed() < Duration::from_secs(10))
    };
    let (quiet, is_done, servers) = (probe(), AtomicBool::new(false), cluster.servers());
    let busy = std::thread::scope(|scope| {
        for flags in [["--contains", "x4711"], ["--json", "id=-1"]] {
            let (is_done, servers) = (&is_done, &servers);
            scope.spawn(move || {
                while !is_done.load(Ordering::Relaxed) {
                    cli::run(servers, &[&["find", topic][..], &flags].concat(), b"").ok();
                }
            });
        }
        let busy = probe();
        is_done.store(true, Ordering::Relaxed);
        busy
    });
    eprintln!(
        "a producer's p99 is {quiet:.2?}, and {busy:.2?} beside two searches; the node had {} MB",
        cluster.peak_memory(1) >> 10
    );
}

/// Takes about a minute, and also runs with release 0.3.0 for comparison.
#[test]
#[ignore = "needs a release binary as VLTAVA_BIN"]
fn quick_comparison() {
    let cluster = single("");
    fill(&cluster, "orders", (MILLION, BATCH_RECORDS), Compression::None, now_ms(), order);
    fill(&cluster, "prices", (1_000, BATCH_RECORDS), Compression::None, now_ms(), order);
    for (arguments, lines) in [
        (&["find", "orders", "--contains", "x4711"][..], 0),
        (&["find", "orders", "--contains", "\"id\":471100,"], 2),
        (&["find", "orders", "--json", "customer.id=-1"], 0),
        (&["query", "select state, count(*) from orders group by 1"], 4),
        (&["query", "select value->>'state', count(*) from orders group by 1"], 4),
        (&["query", "select count(*) from orders where amount > 990"], 2),
        (&["query", "select count(*) from orders o join prices p on p.key = o.amount"], 2),
    ] {
        eprintln!("{:>9.2?}  {}", time_of(&cluster, arguments, lines), arguments.join(" "));
    }
    report_produce_latency(&cluster, "orders");
}

#[test]
#[ignore = "needs a release binary as VLTAVA_BIN, and 4 GB of disk"]
fn a_million_and_ten_million_records() {
    let (mut cluster, end_ms) = (single(""), now_ms());
    for (topic, records, compression) in [
        ("small", MILLION, Compression::None),
        ("large", 10 * MILLION, Compression::None),
        ("lz4", 10 * MILLION, Compression::Lz4),
    ] {
        fill(&cluster, topic, (records, BATCH_RECORDS), compression, end_ms, order);
        let time = time_of(&cluster, &["find", topic, "--contains", "\"id\":x4711"], 0);
        let rate = (records * VALUE_BYTES as u64) as f64 / 1e9 / time.as_secs_f64();
        eprintln!("{topic}: a text that is not there in {time:.0?}, {rate:.2} GB of values a second");
        let piped = median(|| {
            let mut consume =
                cli::command(&cluster.servers(), &["consume", topic, "--from-beginning", "--to-end"])
                    .stdout(Stdio::piped())
                    .stderr(Stdio::null())
                    .spawn()
                    .expect("it runs");
            let grep = std::process::Command::new("grep")
                .args(["-cF", "\"id\":x4711"])
                .stdin(consume.stdout.take().expect("it is piped"))
                .output();
            assert!(grep.expect("it runs").stdout == b"0\n" && consume.wait().expect("it ends").success());
        });
        eprintln!(
            "{topic}: consume with grep in {piped:.0?}, {:.1} times as long",
            piped.as_secs_f64() / time.as_secs_f64()
        );
    }
    for (sql, lines) in [
        ("value->>'state', count(*) from {} group by 1", 4),
        ("state, count(*) from {} group by 1", 4),
        ("count(*) from {} where amount > 990", 2),
    ] {
        let [small, large] = ["small", "large"].map(|topic| format!("select {}", sql.replace("{}", topic)));
        let (time, began_at) = (time_of(&cluster, &["query", &small], lines), Instant::now());
        cluster.cli(&["query", &large]).ok();
        eprintln!("{small}: {time:.2?}; with ten times the records {:.1?}", began_at.elapsed());
    }

    report_produce_latency(&cluster, "large");
    cluster.assert_healthy();
}

#[test]
#[ignore = "needs a release binary as VLTAVA_BIN, and 3 GB of disk"]
fn one_key_within_a_minute_among_a_hundred_million_records() {
    let (mut cluster, end_ms, records) = (single(""), now_ms(), 100 * MILLION);
    fill(&cluster, "long", (records, 1000), Compression::None, end_ms, |_| "{}".to_owned());
    let since = end_ms - (records / 2) as i64;
    let [key, since, until] =
        [(records / 2 + 30_000) as i64, since, since + 60_000].map(|number| number.to_string());
    let find = ["find", "long", "--output", "json", "--key", &key, "--since", &since, "--until", &until];
    let (exact, spanned) =
        (time_of(&cluster, &find, 1), time_of(&cluster, &[&find[..], &["--batch-span", "1m"]].concat(), 1));
    eprintln!("a key within a minute in the middle: {exact:.0?}, and {spanned:.0?} with --batch-span");
    cluster.assert_healthy();
}
