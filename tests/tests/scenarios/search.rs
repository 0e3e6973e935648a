//! `vltava find` and `vltava query`, against a plain loop over what `vltava consume` prints.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::process::{Command, Stdio};
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use vltava_client::{Client, Record, TransactionalOptions, TransactionalProducer};
use vltava_tests::fixtures::scheduled_delivery::{eventually, now_ms, single};
use vltava_tests::fixtures::search::{CLOCK_MS, ORDERS, count_in, find, lines, produce, searched};
use vltava_tests::fixtures::support::{create, number, progress, rng, three, wait_in_sync};
use vltava_tests::fixtures::tiered_storage::{TIERED, TOPIC as TIERED_TOPIC, any_store, wait_remote};
use vltava_tests::load::{Load, LoadOptions};
use vltava_tests::{Cluster, cli};

use crate::record_formats::wait_decoded;

const COMMITTED: &[&str] = &["--isolation", "read_committed"];

fn by_offset(mut records: Vec<Value>) -> Vec<Value> {
    records.sort_by_key(|record| (record["partition"].as_u64(), record["offset"].as_u64()));
    records
}

#[track_caller]
fn consume(cluster: &Cluster, topic: &str, flags: &[&str]) -> Vec<Value> {
    by_offset(lines(
        &cluster
            .cli(&[&["consume", topic, "--from-beginning", "--to-end", "--output", "json"], flags].concat())
            .ok(),
    ))
}

/// Its clock goes back now and then, and some of its values are not JSON.
fn order(rng: &mut StdRng, n: i64, first_ms: i64) -> Value {
    let value = match rng.random_range(0..20) {
        0 => Value::Null,
        1 => "{\"customer\":".into(),
        _ => {
            json!({"id": n, "customer": {"id": rng.random_range(0..9)}, "amount": rng.random_range(0..1000)})
                .to_string()
                .into()
        }
    };
    let headers = json!([{"key": "trace", "value": rng.random_range(0..5).to_string()}]);
    json!({"key": format!("k{}", rng.random_range(0..200)), "value": value, "headers": headers, "timestamp_ms": first_ms + n - rng.random_range(0..300)})
}

/// Runs a command line in a shell in which `vltava` is the binary.
fn shell(cluster: &Cluster, script: &str) -> Command {
    let mut shell = Command::new("bash");
    shell.args(["-euc", &format!("vltava() {{ \"$0\" \"$@\"; }}\n{script}")]).arg(cli::binary());
    shell.env("VLTAVA_SERVER", cluster.servers()).env("VLTAVA_HOME", cluster.scratch());
    shell
}

fn run_shell(cluster: &Cluster, script: &str) -> (String, String) {
    let output = shell(cluster, script).output().expect("there is a shell");
    let [out, err] =
        [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).expect("it is text"));
    assert!(output.status.success(), "{script}\n{err}");
    (out, err)
}

fn command_that_goes_on(err: &str) -> Option<&str> {
    Some(err.split_once("To continue:\n")?.1.lines().next()?.trim())
}

/// The statements for which the brokers count or sort.
fn assert_counts_and_orders(cluster: &Cluster, topic: &str, flags: &[&str], all: &[Value]) {
    let query = |sql: String| cluster.cli(&[&["query", "--output", "json", &sql], flags].concat()).json();
    assert_eq!(query(format!("select count(*) as n from {topic}")), json!([{"n": all.len()}]));
    let columns =
        |it: &Value| json!({"partition": it["partition"], "offset": it["offset"], "key": it["key"]});
    let mut rows: Vec<_> = all.iter().map(columns).collect();
    for (direction, sign) in [("asc", 1), ("desc", -1)] {
        rows.sort_by_key(|it| (it["offset"].as_i64().map(|offset| sign * offset), it["partition"].as_u64()));
        let sql = format!("select partition, offset, key from {topic} order by offset {direction}");
        assert_eq!(query(format!("{sql} limit 7")), json!(rows[..7]), "{sql}");
        assert!(query(sql) == json!(rows), "all records of {topic}, {direction}");
    }
}

/// Each kind of condition from both ends, and in SQL.
fn assert_agreement(cluster: &Cluster, topic: &str, flags: &[&str], rng: &mut StdRng) {
    let all = consume(cluster, topic, flags);
    assert_counts_and_orders(cluster, topic, flags, &all);
    let of = |record: &Value| record["value"].as_str().and_then(|text| text.parse::<Value>().ok());
    let one = all
        .iter()
        .cycle()
        .skip(rng.random_range(0..all.len()))
        .find(|record| of(record).is_some())
        .expect("there is JSON");
    let (key, ms) =
        (one["key"].as_str().expect("it has one"), one["timestamp_ms"].as_i64().expect("it has one"));
    let (customer, text) = (
        of(one).expect("it is JSON")["customer"]["id"].clone(),
        format!("\"id\":{}", of(one).expect("it is JSON")["id"]),
    );
    let (field, times) = (format!("customer.id={customer}"), [ms, ms + 100].map(|ms| ms.to_string()));
    type Case<'a> = (Vec<&'a str>, String, Box<dyn Fn(&Value) -> bool + 'a>);
    let cases: [Case<'_>; 5] = [
        (vec!["--key", key], format!("key = '{key}'"), Box::new(|it| it["key"] == key)),
        (
            vec!["--contains", &text],
            format!("value like '%{text}%'"),
            Box::new(|it| it["value"].as_str().is_some_and(|value| value.contains(&text))),
        ),
        (
            vec!["--header", "trace=3"],
            "headers->>'trace' = '3'".into(),
            Box::new(|it| it["headers"][0]["value"] == "3"),
        ),
        (
            vec!["--json", &field],
            format!("customer->>'id' = {customer}"),
            Box::new(|it| of(it).is_some_and(|value| value["customer"]["id"] == customer)),
        ),
        (
            vec!["--since", &times[0], "--until", &times[1]],
            format!("timestamp >= {} and timestamp < {}", times[0], times[1]),
            Box::new(|it| it["timestamp_ms"].as_i64().is_some_and(|time| (ms..ms + 100).contains(&time))),
        ),
    ];
    for (conditions, sql, is_hit) in cases {
        let expected: Vec<Value> = all.iter().filter(|record| is_hit(record)).cloned().collect();
        for direction in [&[][..], &["--newest"]] {
            let found = find(cluster, topic, &[&conditions, direction, flags].concat());
            let (err, about) = (found.err.clone(), format!("{topic} {conditions:?} {direction:?}"));
            assert_eq!(by_offset(lines(&found.ok())), expected, "{about}");
            assert!(
                conditions[0] == "--since" || searched(&err) == all.len(),
                "{about}: {} records, but {err}",
                all.len()
            );
            let not_json = all.iter().filter(|it| !it["value"].is_null() && of(it).is_none()).count();
            assert!(
                conditions[0] != "--json" || not_json == 0 || count_in(&err, "not JSON: ") == not_json,
                "{about}: {err}"
            );
        }
        let rows = cluster
            .cli(
                &[
                    &[
                        "query",
                        "--output",
                        "json",
                        &format!("select partition, offset from {topic} where {sql}"),
                    ],
                    flags,
                ]
                .concat(),
            )
            .json();
        assert_eq!(
            rows,
            expected
                .iter()
                .map(|it| json!({"partition": it["partition"], "offset": it["offset"]}))
                .collect::<Value>(),
            "{sql}"
        );
    }
}

#[test]
fn hits_and_counts_agree_with_a_plain_loop_in_compressed_compacted_and_tiered_topics() {
    let ((_store, config), mut rng) = (any_store(), rng("search"));
    let mut cluster = single(&format!("{config}\nlog.cleaner.backoff.ms = 200"));
    create(&cluster, ORDERS, 5, 1, &["segment.bytes=65536", "retention.ms=-1"]);
    for (part, codec) in (0..).zip(["none", "lz4", "zstd", "gzip", "snappy"]) {
        produce(
            &cluster,
            ORDERS,
            (0..1500).map(|n| order(&mut rng, part * 1500 + n, CLOCK_MS)),
            &["--compression", codec],
        );
    }
    assert_agreement(&cluster, ORDERS, &[], &mut rng);

    create(&cluster, TIERED_TOPIC, 1, 1, TIERED);
    produce(&cluster, TIERED_TOPIC, (0..3000).map(|n| order(&mut rng, n, now_ms() - 60_000)), &[]);
    wait_remote(&cluster, 2000);
    assert_agreement(&cluster, TIERED_TOPIC, &[], &mut rng);

    create(
        &cluster,
        "latest",
        1,
        1,
        &["cleanup.policy=compact", "segment.bytes=16384", "min.cleanable.dirty.ratio=0.01"],
    );
    produce(&cluster, "latest", (0..3000).map(|n| order(&mut rng, n, now_ms())), &[]);
    eventually(&cluster, "compaction", || {
        Some(consume(&cluster, "latest", &[]).len()).filter(|count| *count < 600).ok_or("too many".into())
    });
    cluster.cli(&["configs", "alter", "--topic", "latest", "--add-config", "cleanup.policy=delete"]).ok();
    // The cleaner may be within a round.
    cluster.restart(1);
    cluster.wait_ready();
    assert_agreement(&cluster, "latest", &[], &mut rng);
    cluster.assert_healthy();
}

#[test]
fn aborted_records_are_left_out_and_a_marker_at_the_end_holds_nothing_up() {
    let (mut cluster, mut rng, runtime) =
        (single(""), rng("search in transactions"), Runtime::new().expect("threads can be started"));
    create(&cluster, ORDERS, 2, 1, &[]);
    let _entered = runtime.enter();
    let client = Client::connect(&cluster.servers()).expect("the addresses are sound");
    let mut producer = runtime
        .block_on(TransactionalProducer::new(client, TransactionalOptions::new("writer")))
        .expect("the node runs");
    let mut ends = [0, 0];
    for round in 0..6 {
        let mut transaction = runtime.block_on(producer.begin()).expect("the last one has ended");
        // One partition ends with a commit, and the other with an abort.
        let (partition, is_aborted) = (round % 2, round == 2 || round == 5);
        for n in 0..50 {
            let value =
                json!({"id": round * 50 + n, "customer": {"id": n % 4}, "aborted": is_aborted}).to_string();
            let record = Record::new(ORDERS).partition(partition).key(format!("k{}", n % 7)).value(value);
            runtime.block_on(transaction.send(record)).expect("there is room");
        }
        let end = &mut ends[partition as usize];
        *end += 50;
        cluster.wait_partition(ORDERS, partition as usize, "the records", |it| {
            (it["high_watermark"] == *end).then_some(())
        });
        if is_aborted {
            runtime.block_on(transaction.abort())
        } else {
            runtime.block_on(transaction.commit())
        }
        .expect("it ends");
        *end += 1;
        cluster.wait_partition(ORDERS, partition as usize, "the marker", |it| {
            (it["high_watermark"] == *end).then_some(())
        });
    }
    let mut open = runtime.block_on(producer.begin()).expect("the last one has ended");
    runtime
        .block_on(open.send(
            Record::new(ORDERS).partition(0).key("k0").value(r#"{"aborted":true,"customer":{"id":0}}"#),
        ))
        .expect("there is room");
    cluster
        .wait_partition(ORDERS, 0, "the open one", |it| (it["high_watermark"] == ends[0] + 1).then_some(()));
    let aborted = |flags: &[&str]| {
        lines(&find(&cluster, ORDERS, &[&["--json", "aborted=true"], flags].concat()).ok()).len()
    };
    assert_eq!((aborted(&[]), aborted(COMMITTED)), (101, 0));
    assert_agreement(&cluster, ORDERS, COMMITTED, &mut rng);
    cluster.assert_healthy();
}

#[test]
fn a_search_goes_on_where_it_stopped_while_leaders_change_and_records_are_deleted() {
    let (mut cluster, mut rng) = (three(""), rng("search under faults"));
    create(&cluster, ORDERS, 5, 3, &["min.insync.replicas=2", "retention.ms=-1"]);
    wait_in_sync(&cluster, ORDERS, 5, 3);
    produce(
        &cluster,
        ORDERS,
        (0..number("VLTAVA_RECORDS", 20_000) as i64).map(|n| order(&mut rng, n, CLOCK_MS)),
        &[],
    );
    let all = consume(&cluster, ORDERS, &[]);
    let newest = all.iter().rfind(|record| record["key"] == "k7").expect("some have this key");
    for _ in 0..10 {
        assert_eq!(
            lines(&find(&cluster, ORDERS, &["--key", "k7", "--newest", "--max-hits", "1"]).ok()),
            std::slice::from_ref(newest)
        );
    }

    for direction in ["", "--newest"] {
        let (mut command, mut hits) = (
            Some(format!(
                "vltava find {ORDERS} --header trace=3 --max-hits {} {direction} --output json",
                all.len() / 16
            )),
            Vec::new(),
        );
        while let Some((out, err)) = command.take().map(|command| run_shell(&cluster, &command)) {
            hits.extend(lines(&out));
            command = command_that_goes_on(&err).map(str::to_owned);
        }
        assert!(
            by_offset(hits).iter().eq(all.iter().filter(|it| it["headers"][0]["value"] == "3")),
            "{direction}"
        );
    }

    // While nobody reads its output, the search stands still.
    let mut running = cli::command(&cluster.servers(), &["find", ORDERS, "--output", "json"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("it runs");
    let mut out = BufReader::new(running.stdout.take().expect("it is piped"));
    out.fill_buf().expect("it prints");
    // Without its consumer, which must read every record from offset 0 and would race with the deletion.
    let load = Load::start(&cluster.servers(), &LoadOptions { watch: false, ..LoadOptions::new(ORDERS, 5) });
    progress(&cluster, &load, 100);
    let (deleted, leader) = (all.iter().filter(|it| it["partition"] == 0).count(), cluster.leader(ORDERS, 1));
    cluster
        .cli(&[
            "topics",
            "delete-records",
            ORDERS,
            "--partition",
            "0",
            "--before-offset",
            &deleted.to_string(),
        ])
        .ok();
    cluster.kill(leader);
    let mut text = String::new();
    out.read_to_string(&mut text).expect("it prints");
    let ended = running.wait_with_output().expect("it ends");
    let (found, err) = (by_offset(lines(&text)), String::from_utf8_lossy(&ended.stderr));
    assert!(ended.status.success(), "{err}");
    let in_time = deleted - count_in(&err, "before they were searched: ");
    assert!(
        found.iter().eq(all[..in_time].iter().chain(&all[deleted..])),
        "{} of {}: {err}",
        found.len(),
        all.len()
    );
    assert_eq!(searched(&err), found.len());
    drop(load.finish());
}

#[test]
fn bytes_that_are_read_count_for_the_quota_and_ctrl_c_says_how_to_go_on() {
    let (mut cluster, mut rng) = (single(""), rng("search and quota"));
    create(&cluster, ORDERS, 1, 1, &["retention.ms=-1"]);
    produce(&cluster, ORDERS, (0..30_000).map(|n| order(&mut rng, n, CLOCK_MS)), &[]);
    let expected = lines(&find(&cluster, ORDERS, &["--key", "k7"]).ok());
    cluster.cli(&["quotas", "set", "--user-defaults", "consumer_byte_rate=20000"]).ok();
    let mut running = cli::command(&cluster.servers(), &["find", ORDERS, "--key", "k7", "--output", "json"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("it runs");
    let mut out = BufReader::new(running.stdout.take().expect("it is piped"));
    out.fill_buf().expect("it prints");
    // Without the quota, the first line would be the summary.
    let (mut said, mut err) = (BufReader::new(running.stderr.take().expect("it is piped")), String::new());
    said.read_line(&mut err).expect("it prints");
    assert!(err.starts_with("vltava: "), "the search was not held up: {err}");
    kill_process(Pid::from_child(&running), Signal::INT).expect("it runs");
    let mut text = String::new();
    out.read_to_string(&mut text).and_then(|_| said.read_to_string(&mut err)).expect("it prints");
    let ended = running.wait().expect("it ends");
    assert_eq!(ended.code(), Some(130), "{err}");
    assert!(searched(&err) < 15_000, "{err}");
    cluster.cli(&["quotas", "remove", "--user-defaults"]).ok();
    text += &run_shell(&cluster, command_that_goes_on(&err).expect("it says so")).0;
    assert_eq!(lines(&text), expected);
    cluster.assert_healthy();
}

#[test]
fn a_partition_without_a_leader_is_an_error_and_not_an_empty_result() {
    let mut cluster = three("");
    create(&cluster, ORDERS, 3, 1, &[]);
    produce(&cluster, ORDERS, (0..90).map(|n| json!({"key": n.to_string(), "value": "x"})), &[]);
    let lost = cluster.leader(ORDERS, 1);
    cluster.kill(lost);
    for command in [&["find", ORDERS, "--contains", "x"][..], &["query", "select count(*) from orders"]] {
        let failed = cluster.cli(&[&["--timeout", "2s"], command].concat());
        assert!(failed.code == Some(5) && failed.out.is_empty(), "{failed:?}");
        assert!(!failed.err.contains("panicked"), "{failed:?}");
    }
    cluster.restart(lost);
    assert_eq!(lines(&find(&cluster, ORDERS, &["--contains", "x"]).ok()).len(), 90);
}

#[test]
fn the_manual_runs_as_printed() {
    let (cluster, page) = (single(""), include_str!("../../../docs/developing/search.md"));
    let (mut printed, mut compared) = (String::new(), 0);
    for block in page.split("```").skip(1).step_by(2) {
        match block.split_once('\n').expect("it names its kind") {
            ("sh", script) => printed = run_shell(&cluster, script).0,
            (_, expected) => {
                assert_eq!(printed, expected);
                compared += 1;
            }
        }
    }
    assert_eq!(compared, 4);
    for (arguments, code, words) in [
        (&["query", "select amout from orders"][..], 2, "did you mean amount?"),
        (&["query", "select * from orders where timestamp > '2026-13-01'"], 2, "is not a valid time"),
        (&["query", "select 1; attach 'x' as x"], 2, "only `select`"),
        (&["find", ORDERS, "--since", "soon"], 2, "is not a valid time"),
        (&["find", ORDERS, "--partition", "1"], 3, "there is no partition 1"),
        (&["find", "none"], 3, "none"),
        (&["topics", "list", "--output", "csv"], 2, "only `vltava query`"),
    ] {
        let output = cluster.cli(arguments);
        assert!(
            output.code == Some(code) && output.err.contains(words),
            "{arguments:?}: {:?} {}",
            output.code,
            output.err
        );
    }
    assert!(cluster.cli_with(&["query"], b"select 1;\npragma temp_store;").err.contains("only `select`"));
    cluster.cli_with(&["produce", "customers"], b"a\x1b[2J\xff\n").ok();
    assert!(cluster.cli(&["find", "customers", "--contains", "2J"]).ok().ends_with(" a\\u{1b}[2J\\xff\n"));
}

/// Answers with one Avro schema, whose id is 1.
fn registry() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let url = format!("http://{}", listener.local_addr().expect("it has one"));
    let schema = json!({"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}, {"name": "state", "type": "string"}]});
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            stream.set_read_timeout(Some(Duration::from_secs(10))).expect("it is open");
            let head: Vec<String> = BufReader::new(&stream)
                .lines()
                .map_while(Result::ok)
                .take_while(|line| !line.is_empty())
                .collect();
            let (status, body) = if head.first().is_some_and(|line| line.contains("/ids/1 ")) {
                (200, json!({"schema": schema.to_string()}).to_string())
            } else {
                (404, String::new())
            };
            // The console abandons a lookup when its time is over.
            let _ = write!(stream, "HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        }
    });
    url
}

#[test]
fn records_with_a_schema_are_shown_and_found_as_json() {
    let url = registry();
    let cluster = single(&format!("schema.registry.url = {url:?}"));
    create(&cluster, ORDERS, 1, 1, &[]);
    cluster.cli_with(&["produce", ORDERS], b"\0\0\0\0\x01\x0e\x08paid\n\0\0\0\0\x01\x10\x08lost\n\0\0\0\0\x02?\n{\"id\":9,\"state\":\"paid\"}\n").ok();
    let flags = ["--schema-registry", &url];
    let values = |records: Vec<Value>| {
        records.iter().map(|it| it["value"].as_str().unwrap_or("binary").to_owned()).collect::<Vec<_>>()
    };
    let shown = values(consume(&cluster, ORDERS, &flags));
    assert_eq!(shown[..2], [r#"{"id":7,"state":"paid"}"#, r#"{"id":8,"state":"lost"}"#]);
    assert!(
        shown[2].starts_with(r#"{"not_decoded":"schema 2: "#)
            && shown[2].ends_with(r#""base64":"AAAAAAI/"}"#),
        "{}",
        shown[2]
    );
    let found = find(&cluster, ORDERS, &[&["--contains", "\"state\":\"paid\""][..], &flags].concat());
    assert!(found.err.contains("Records that are not decoded: 1, the first for schema 2"), "{}", found.err);
    assert_eq!(values(lines(&found.ok())), [shown[0].clone(), shown[3].clone()]);
    let sum = cluster.cli(
        &[&["query", "select sum(id) as sum from orders where id > 7", "--output", "json"][..], &flags]
            .concat(),
    );
    assert_eq!(sum.json(), json!([{"sum": 17}]));
    for path in ["/api/records?topic=orders", "/api/search?topics=orders&json=id%3D8"] {
        wait_decoded(&cluster, path, r#"{\"id\":8,\"state\":\"lost\"}"#);
    }
}
