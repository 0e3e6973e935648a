//! The main path of the `pipes` scenarios.

use std::process::Stdio;

use serde_json::{Value, json};
use vltava_tests::fixtures::pipes::single;
use vltava_tests::fixtures::support::create;
use vltava_tests::{Cluster, cli};

/// All records of a topic as JSON, without topic, partition and offset.
fn records(cluster: &Cluster, topic: &str) -> Vec<Value> {
    let read = ["--output", "json", "consume", topic, "--from-beginning", "--to-end"];
    let lines = cluster.cli(&read).ok();
    let mut records: Vec<Value> =
        lines.lines().map(|line| serde_json::from_str(line).expect("each line is JSON")).collect();
    for record in &mut records {
        let record = record.as_object_mut().expect("an object");
        ["topic", "partition", "offset"].iter().for_each(|name| drop(record.remove(*name)));
    }
    records
}

#[test]
fn one_pipe_copies_a_topic() {
    let mut cluster = single();
    create(&cluster, "from", 1, 1, &[]);
    create(&cluster, "to", 1, 1, &[]);
    let now =
        std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).expect("after 1970").as_millis();
    let old = u64::try_from(now).expect("it fits") - 86_400_000;
    let written = [
        json!({"key": "k", "value": "v", "timestamp_ms": old, "headers": [{"key": "h", "value": "1"}, {"key": "n", "value": null}]}),
        json!({"key": null, "key_base64": "/wAK", "value": null, "value_base64": "gAoNCg==", "timestamp_ms": old + 1, "headers": []}),
        json!({"key": "k", "value": null, "timestamp_ms": old + 2, "headers": []}),
        json!({"key": null, "value": "", "timestamp_ms": old + 3, "headers": []}),
        json!({"key": "", "value": "two\nlines\r\n", "timestamp_ms": old + 4, "headers": [{"key": "b", "value": null, "value_base64": "/w=="}]}),
    ];
    let input: String = written.iter().map(|record| format!("{record}\n")).collect();
    cluster.cli_with(&["produce", "from", "--input", "json"], input.as_bytes()).ok();
    assert_eq!(records(&cluster, "from"), written);
    let read = ["--output", "json", "consume", "from", "--from-beginning", "--to-end"];
    let mut consume = cli::command(&cluster.servers(), &read).stderr(Stdio::null()).spawn().expect("it runs");
    let mut produce = cli::command(&cluster.servers(), &["produce", "to", "--input", "json"]);
    let output = produce.stdin(consume.stdout.take().expect("it is piped")).output().expect("it runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert!(consume.wait().expect("it ends").success());
    assert_eq!(records(&cluster, "to"), written);
    // A part of it, by offsets and by times.
    let values = |args: &[&str]| {
        let all: Vec<&str> = ["consume", "to", "--format", "%o:%K "].iter().chain(args).copied().collect();
        cluster.cli(&all).ok()
    };
    assert_eq!(values(&["--partition", "0", "--offset", "1", "--to-offset", "3"]), "1:3 2:1 ");
    let (from, until) = ((old + 1).to_string(), (old + 3).to_string());
    assert_eq!(values(&["--timestamp", &from, "--until", &until]), "1:3 2:1 ");
    assert_eq!(values(&["--timestamp", "-1h", "--until", "now"]), "");
    cluster.assert_healthy();
}
