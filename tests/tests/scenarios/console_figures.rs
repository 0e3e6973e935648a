//! Produce latency while the console decodes records that expand from 20 KB to 9 MB.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use serde_json::json;
use vltava_tests::fixtures::scheduled_delivery::single;
use vltava_tests::fixtures::support::create;

use crate::tier_figures::{PROBED, produce_p99};

const PROBE_TIME: Duration = Duration::from_secs(8);

fn load_page(port: u16) {
    let fields: Vec<String> =
        (1..=50).map(|number| format!("string attribute_{number} = {number};")).collect();
    let basket = r#"syntax = "proto3"; message Basket { repeated Item items = 1; }"#;
    let schema = format!("{basket} message Item {{ {} }}", fields.concat());
    let body = json!({"value": {"name": "basket.proto", "text": schema, "message": "Basket"}}).to_string();
    let head = "POST /api/records?topic=baskets&value_format=file HTTP/1.0\r\nhost: localhost";
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("the console listens");
    write!(stream, "{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len()).expect("it reads");
    let mut page = String::new();
    stream.read_to_string(&mut page).expect("it responds");
    assert!(page.contains(r#""format":"protobuf""#), "{page:.500}");
}

#[test]
#[ignore = "needs a release binary as VLTAVA_BIN"]
fn produce_latency_during_decoding() {
    let mut cluster = single("");
    create(&cluster, PROBED, 1, 1, &[]);
    create(&cluster, "baskets", 1, 1, &[]);
    let records = format!("{}\n", json!({"value": "\n\0".repeat(10_000)})).repeat(50);
    cluster.cli_with(&["produce", "baskets", "--input", "json"], records.as_bytes()).ok();
    let port = cluster.node(1).http;
    let p99_with = |viewers: usize| {
        let deadline = Instant::now() + PROBE_TIME;
        std::thread::scope(|scope| {
            for _ in 0..viewers {
                scope.spawn(move || {
                    while Instant::now() < deadline {
                        load_page(port);
                    }
                });
            }
            produce_p99(&cluster, || Instant::now() < deadline)
        })
    };
    for _ in 0..3 {
        eprintln!("produce p99 is {:.2?} when idle, and {:.2?} with two viewers", p99_with(0), p99_with(2));
    }
    cluster.assert_healthy();
}
