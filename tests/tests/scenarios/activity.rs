//! `vltava top` and `vltava connections`: who is connected, and what each one does.

use std::io::{Read, Write};
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use vltava_kafka::messages::metadata_request::MetadataRequest;
use vltava_load::connection::Connection;
use vltava_tests::{Cluster, ClusterOptions, cli, wait};

use crate::groups::Member;
use crate::support::{RECOVERY, create, three, wait_in_sync};

/// The length of a step of the histories.
const STEP_SECONDS: f64 = 5.0;

#[track_caller]
fn wait_for(
    cluster: &Cluster,
    what: &str,
    mut look: impl FnMut() -> Value,
    is_wanted: impl Fn(&Value) -> bool,
) -> Value {
    let found = wait::until(what, RECOVERY, || {
        let found = look();
        if is_wanted(&found) { Ok(found) } else { Err(found.to_string()) }
    });
    found.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()))
}

fn top(cluster: &Cluster) -> Value {
    cluster.cli(&["top", "--output", "json"]).json()
}

fn row<'a>(list: &'a Value, field: &str, name: &str) -> &'a Value {
    list.as_array().and_then(|rows| rows.iter().find(|row| row[field] == name)).unwrap_or(&Value::Null)
}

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
    script.env("VLTAVA", cli::binary()).env("VLTAVA_SERVER", cluster.servers());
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

#[test]
fn connections_are_listed_and_closed_by_those_who_may() {
    let cluster = Cluster::with(ClusterOptions { closed: true, ..ClusterOptions::default() });
    for topic in ["hers", "secret"] {
        create(&cluster, topic, 1, 3, &[]);
    }
    cluster.cli_with(&["users", "create", "alice"], b"a long password").ok();
    cluster.cli(&["acls", "add", "--allow", "alice", "--operation", "read", "--topic", "hers"]).ok();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("it starts");
    let security = cluster.kafka_security("alice", "a long password");
    let is_open =
        |connection: &Connection| runtime.block_on(connection.call(12, &MetadataRequest::default())).is_ok();
    let log_in = |id, client_id| {
        let address = format!("127.0.0.1:{}", cluster.node(id).kafka[0]);
        let opened = wait::until("the broker to know the user", RECOVERY, || {
            runtime
                .block_on(Connection::open(&address, client_id, &security))
                .map_err(|error| error.to_string())
        });
        let connection = opened.unwrap();
        assert!(is_open(&connection));
        connection
    };
    let shops = [log_in(1, "shop"), log_in(3, "shop")];
    let other = log_in(3, "other\x1b[2J");

    let list =
        |flags: &[&str]| cluster.cli(&[&["connections", "list", "--output", "json"], flags].concat()).json();
    let hers = wait_for(&cluster, "her connections", || list(&["--user", "alice"]), |it| it["count"] == 3);
    let shop = row(&hers["connections"], "client_id", "shop");
    assert_eq!((&shop["listener"], &shop["is_encrypted"]), (&json!("KAFKA"), &json!(true)), "{shop}");
    assert!(shop["received_bytes"].as_u64() > Some(0) && shop["sent_bytes"].as_u64() > Some(0), "{shop}");
    assert!(!cluster.cli(&["connections", "list"]).ok().contains('\x1b'));
    let has_brokers =
        |all: &Value| all["connections"].as_array().unwrap().iter().any(|it| it["is_broker"] == true);
    assert!(has_brokers(&list(&["--with-brokers"])) && !has_brokers(&list(&[])));

    let login = cluster.login("alice", "a long password");
    let as_alice = |args: &[&str]| cluster.cli_as(Some(&login), args, b"");
    let look = || {
        for topic in ["hers", "secret"] {
            cluster.cli_with(&["produce", topic], b"record\n").ok();
        }
        json!({"hers": as_alice(&["top", "--output", "json"]).json(), "all": top(&cluster)})
    };
    let seen = wait_for(&cluster, "the rates of both topics", look, |it| {
        it["all"]["active_topics"] == 2 && it["hers"]["active_topics"] != 0
    });
    assert_eq!(
        (&seen["hers"]["active_topics"], &seen["hers"]["topics"][0]["topic"]),
        (&json!(1), &json!("hers"))
    );
    assert!(seen["hers"]["total"].is_null() && seen["hers"]["clients"] == json!([]), "{seen}");
    let is_refusal = |line: &str| ["refused", "User:alice", "operation="].iter().all(|it| line.contains(it));
    let was_refused = || cluster.ids().into_iter().any(|id| cluster.log(id).lines().any(is_refusal));
    assert!(!was_refused(), "{}", cluster.logs());
    assert_eq!(as_alice(&["connections", "list"]).code, Some(1));
    wait_for(&cluster, "her refusal in the audit log", || json!(was_refused()), |it| *it == true);
    assert_eq!(as_alice(&["connections", "close", "--client-id", "shop"]).code, Some(1));

    assert_eq!(cluster.cli(&["connections", "close"]).code, Some(2), "nothing is not everything");
    cluster.cli(&["connections", "close", "--client-id", "shop", "--dry-run"]).ok();
    assert!(shops.iter().all(is_open));
    // The exit code is another one if a busy broker is slow to respond, but it closes them all the same.
    cluster.cli(&["connections", "close", "--client-id", "shop"]);
    wait_for(
        &cluster,
        "them to be closed",
        || list(&["--user", "alice", "--listener", "kafka"]),
        |it| it["count"] == 1 && it["missing_brokers"] == json!([]),
    );
    assert!(!shops.iter().any(is_open) && is_open(&other));
    assert!(
        cluster.ids().into_iter().any(|id| cluster.log(id).contains("CloseConnections")),
        "{}",
        cluster.logs()
    );
}
