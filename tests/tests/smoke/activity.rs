//! The main path of the `activity` scenarios.

use std::io::{Read, Write};
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use vltava_tests::fixtures::activity::{row, top, wait_for};
use vltava_tests::fixtures::groups::Member;
use vltava_tests::fixtures::support::{create, three, wait_in_sync};
use vltava_tests::{Cluster, cli};

/// The length of a step of the histories.
const STEP_SECONDS: f64 = 5.0;

/// The bytes that a history of rates stands for.
fn bytes(history: &Value) -> f64 {
    history.as_array().into_iter().flatten().filter_map(Value::as_f64).sum::<f64>() * STEP_SECONDS
}

#[test]
fn top_adds_up_the_brokers_and_says_why_a_group_is_behind() {
    let mut cluster = three("");
    create(&cluster, "orders", 3, 3, &[]);
    wait_in_sync(&cluster, "orders", 3, 3);
    let mut member = Member::join(&cluster, "billing", "orders", 3);
    member.commit("orders", 0, 0);
    member.leave();
    let megabyte = format!("{}\n", "x".repeat(999)).repeat(1_000);
    for partition in ["0", "1", "2"] {
        cluster.cli_with(&["produce", "orders", "--partition", partition], megabyte.as_bytes()).ok();
    }
    // A little more before each look keeps the topic among the active ones, however slow the machine is.
    let look = || {
        cluster.cli_with(&["produce", "orders", "--partition", "0"], b"more\n").ok();
        top(&cluster)
    };
    // A late sample is spread over whole steps, so the sum is not exact.
    let is_all = |bytes: f64| (1.5e6..6.5e6).contains(&bytes);
    let found = wait_for(&cluster, "three megabytes from three brokers", look, |top| {
        is_all(bytes(&row(&top["topics"], "topic", "orders")["written_history"]))
            && is_all(bytes(&top["total"]["written_history"]))
            && is_all(bytes(&top["clients"][0]["written_history"]))
            && row(&top["groups"], "group", "billing")["lag"].as_u64() >= Some(1_000)
    });
    assert_eq!(row(&found["groups"], "group", "billing")["reason"], "no members", "{found}");
    assert_eq!(found["clients"][0]["host"], "127.0.0.1", "{found}");
    assert_eq!(
        bytes(&row(&found["topics"], "topic", "orders")["read_history"]),
        0.0,
        "followers are no clients"
    );

    let filtered = cluster.cli(&["top", "--filter", "BILL", "--output", "json"]).json();
    assert_eq!((&filtered["topics"], &filtered["groups"][0]["group"]), (&json!([]), &json!("billing")));
    let steps = [
        ("billing", "/quiet"),
        ("No active group matches", "\x1bg"),
        ("billing", "\x1b[B"),
        ("\x1b[7mbilling", "\n"),
        ("COMMITTED", "\x1bb\n"),
        ("Broker: ", "q"),
    ];
    let drawn = on_terminal(&cluster, "top", &steps);
    assert!(drawn.contains("[q]uit") && drawn.contains("no members"), "{drawn}");
    assert!(drawn.ends_with("\x1b[?1049l"), "the screen is given back: {drawn:?}");

    cluster.kill(3);
    let look = || cluster.cli(&["top", "--output", "json"]).out.parse().unwrap_or_default();
    wait_for(&cluster, "the lost broker to be named", look, |top| top["missing_brokers"] == json!([3]));
}

/// Runs a command on a terminal, which `script` of util-linux makes, and in each step waits for a text and presses keys.
fn on_terminal(cluster: &Cluster, command: &str, steps: &[(&str, &str)]) -> String {
    let mut script = Command::new("timeout");
    let command = format!("stty rows 40 cols 120; \"$VLTAVA\" {command}");
    script.args(["100", "script", "--quiet", "--return", "--command", &command, "/dev/null"]);
    cli::set_environment(script.env("VLTAVA", cli::binary()), &cluster.servers());
    let mut script = script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("script runs");
    let mut keyboard = script.stdin.take().expect("it is piped");
    let mut screen = script.stdout.take().expect("it is piped");
    let mut shown = Vec::new();
    for (text, keys) in steps {
        let start = shown.len();
        while !String::from_utf8_lossy(&shown[start..]).contains(text) {
            let mut part = [0; 4096];
            let length = screen.read(&mut part).expect("it can be read");
            assert!(length > 0, "it has ended without `{text}`: {}", String::from_utf8_lossy(&shown));
            shown.extend(&part[..length]);
        }
        keyboard.write_all(keys.as_bytes()).expect("it reads");
    }
    screen.read_to_end(&mut shown).expect("it can be read");
    assert!(script.wait().expect("it ends").success());
    String::from_utf8_lossy(&shown).into_owned()
}
