//! Chosen formats, registry settings and the limits of decoding, through the commands and the console.

use std::fs;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tokio::runtime::Runtime;
use vltava_tests::fixtures::record_formats::{CONSUME, assert_has, delimited, load, shell};
use vltava_tests::fixtures::scheduled_delivery::single;
use vltava_tests::fixtures::support::create;
use vltava_tests::{Cluster, wait};

/// Longer than other scenarios keep all cores busy.
const IDLE_CORE_TIMEOUT: Duration = Duration::from_secs(300);

/// Serves schemas with the ids 1, 2 and so on, until it is dropped.
struct Registry {
    url: String,
    _runtime: Runtime,
}

impl Registry {
    fn start(schemas: &[Value]) -> Self {
        let runtime = Runtime::new().expect("threads can be started");
        let listener =
            runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).expect("a port is free");
        let url = format!("http://{}", listener.local_addr().expect("it is bound"));
        let mut router = axum::Router::new();
        for (index, schema) in schemas.iter().enumerate() {
            let body = schema.to_string();
            router = router.route(
                &format!("/schemas/ids/{}", index + 1),
                axum::routing::get(move || std::future::ready(body.clone())),
            );
        }
        runtime.spawn(async move { axum::serve(listener, router).await });
        Self { url, _runtime: runtime }
    }
}

fn avro(field: &str, schema: Value) -> Value {
    json!({"schema": json!({"type": "record", "name": "R", "fields": [{"name": field, "type": schema}]}).to_string()})
}

fn framed(id: u8, payload: &[u8]) -> Vec<u8> {
    [&[0, 0, 0, 0, id], payload].concat()
}

/// A node's decoder runs at idle priority, and the console responds without the records that are not decoded in time.
#[track_caller]
pub fn wait_decoded(cluster: &Cluster, path: &str, text: &str) {
    let found = wait::until(&format!("{text} in {path}"), IDLE_CORE_TIMEOUT, || {
        let page = cluster.page(1, path).expect("the console responds within its time limit");
        if page.contains(text) { Ok(()) } else { Err(format!("{page:.2000}")) }
    });
    found.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
}

#[test]
fn the_registry_comes_from_flags_contexts_or_properties_and_its_outage_fails_a_search() {
    let registry = Registry::start(&[avro("id", json!("int"))]);
    let url = registry.url.clone();
    let cluster = single("");
    load(&cluster, 0, [framed(1, b"\x0e")]);
    fs::write(cluster.scratch().join("client.properties"), format!("schema.registry.url={url}")).unwrap();
    let run = |command: &str| shell(&cluster, &format!("$V {command}"));
    assert_has(&run(&format!("context add c --server $VLTAVA_SERVER --schema-registry {url}")), &["Added"]);
    let count = "query --output csv 'select count(*) as n from t where id = 7'";
    for flags in ["--context c", "--command-config client.properties"] {
        assert_eq!(run(&format!("{count} {flags}")), "n\n1\n");
    }
    let piped = format!("{CONSUME} --command-config client.properties");
    assert_eq!(run(&piped), "\0\0\0\0\x01\x0e\n");
    assert_eq!(run(&format!("{piped} --value-format auto")), "{\"id\":7}\n");
    let found = "find t --output json --command-config client.properties";
    assert_eq!(run(found), run("find t --output json"));
    assert_has(&run(&format!("{found} --value-format auto")), &[r#"{\"id\":7}"#]);
    let survivor = Registry::start(&[avro("id", json!("int"))]);
    drop(registry);
    assert_eq!(run(&format!("{count} --schema-registry {url},{}", survivor.url)), "n\n1\n");
    for command in [count, "find t --json id=7"] {
        assert_has(
            &run(&format!("{command} --schema-registry {url}")),
            &["exit status", url.trim_start_matches("http://")],
        );
    }
}

#[test]
fn records_beyond_the_limits_are_marked_within_bounded_memory_and_time() {
    let any =
        "syntax = 'proto3'; import 'google/protobuf/any.proto'; message M { google.protobuf.Any a = 2; }";
    let item =
        json!({"type": "record", "name": "Item", "fields": [{"name": "n".repeat(1000), "type": "null"}]});
    let registry = Registry::start(&[
        json!({"schemaType": "PROTOBUF", "schema": any}),
        avro("items", json!({"type": "array", "items": item})),
    ]);
    let mut cluster = single(&format!("schema.registry.url = {:?}", registry.url));
    let nested = (0..5000)
        .fold(Vec::new(), |inner, _| delimited(2, &[delimited(1, b"x/M"), delimited(2, &inner)].concat()));
    // The second record has a million items, which would be a gigabyte of JSON.
    load(
        &cluster,
        0,
        [framed(1, &[&[0], &nested[..]].concat()), framed(2, b"\x80\x89\x7a\0"), framed(2, b"\0")],
    );
    let expected = ["nested more than 256 levels", "expands to more than 16 MiB", "items"];
    for command in [CONSUME, "find t", "query --output csv 'select value from t'"] {
        let script = format!(
            "ulimit -c 0 -d 400000 -t 20; $V {command} --schema-registry {} && echo finished",
            registry.url
        );
        assert_has(&shell(&cluster, &script), &[&expected[..], &["finished"]].concat());
    }
    // One page each, because a page ends early when decoding is slow.
    for (offset, text) in expected.into_iter().enumerate() {
        let path = format!("/api/records?topic=t&partition=0&start=offset&offset={offset}&limit=1");
        wait_decoded(&cluster, &path, text);
    }
    cluster.assert_healthy();
}

#[test]
fn a_search_returns_each_greatly_expanded_record_once_and_in_order() {
    let item =
        json!({"type": "record", "name": "Item", "fields": [{"name": "n".repeat(100_000), "type": "null"}]});
    let registry = Registry::start(&[avro("items", json!({"type": "array", "items": item}))]);
    let cluster = single("");
    // One response holds all records, which expand to 600 MB.
    load(&cluster, 0, vec![framed(1, b"\x3c\0"); 200]);
    let query = "select offset from t where octet_length(value) > 3000000";
    let script =
        format!("ulimit -c 0 -d 500000; $V query '{query}' --output csv --schema-registry {}", registry.url);
    let expected: Vec<_> = (0..200).map(|offset| offset.to_string()).collect();
    assert_eq!(shell(&cluster, &script), format!("offset\n{}\n", expected.join("\n")));
}

#[test]
fn a_whole_file_round_trips_through_a_pipe_and_is_escaped_on_a_terminal() {
    let cluster = single("");
    create(&cluster, "t", 1, 1, &[]);
    let value = "{\r\n\u{1b}[2J\u{9b}\u{202e}\n}";
    cluster.cli_with(&["produce", "t", "--input", "whole", "--key", "\u{9b}"], value.as_bytes()).ok();
    assert_eq!(shell(&cluster, &format!("$V {CONSUME} --format %o:%s")), format!("0:{value}"));
    for flags in ["--print-key", "--output json", "--format %k%s"] {
        let shown = shell(&cluster, &format!("script -qec \"$V {CONSUME} {flags} 2> /dev/null\" /dev/null"));
        assert!(shown.contains("202e") && !shown.contains(['\u{1b}', '\u{9b}', '\u{202e}']), "{shown:?}");
    }
}

/// It uses no flag that is newer than 0.3.0, so that releases can be compared.
#[test]
#[ignore = "needs a release binary as VLTAVA_BIN"]
fn decoding_throughput() {
    const RECORDS: usize = 300_000;
    let fields = json!([{"name": "id", "type": "long"}, {"name": "state", "type": "string"}, {"name": "note", "type": "string"}]);
    let message = "syntax = 'proto3'; message R { int64 id = 1; string state = 2; string note = 3; }";
    let registry = Registry::start(&[
        json!({"schema": json!({"type": "record", "name": "R", "fields": fields}).to_string()}),
        json!({"schemaType": "PROTOBUF", "schema": message}),
        json!({"schemaType": "JSON", "schema": "{}"}),
    ]);
    let note = ".".repeat(60);
    for (format, value) in [
        ("Avro", framed(1, format!("\x0e\x08paid\x78{note}").as_bytes())),
        ("Protobuf", framed(2, format!("\0\x08\x07\x12\x04paid\x1a\x3c{note}").as_bytes())),
        ("JSON Schema", framed(3, json!({"id": 7, "state": "paid", "note": note}).to_string().as_bytes())),
    ] {
        let cluster = single("");
        load(&cluster, 0, std::iter::repeat_n(value, RECORDS));
        for (command, expected) in
            [("find t --json id=8", ""), ("query --output csv 'select sum(id) as n from t'", "n\n2100000\n")]
        {
            let times = (0..5).map(|_| {
                let start = Instant::now();
                assert_eq!(
                    shell(&cluster, &format!("$V {command} --schema-registry {}", registry.url)),
                    expected
                );
                start.elapsed()
            });
            eprintln!(
                "{format}, {command}: {:.0} records/s",
                RECORDS as f64 / times.min().unwrap().as_secs_f64()
            );
        }
    }
}
