//! The accuracy of `vltava cluster health` while nodes come and go; drained brokers.

use std::fs;

use serde_json::json;
use vltava_tests::Cluster;
use vltava_tests::fixtures::health::{TOPIC, wait_health, warnings};
use vltava_tests::fixtures::support::{create, three, wait_in_sync};
use vltava_tests::fixtures::warnings::{wait_cleared, wait_warned};

/// The exit code and output of `--before-stop`.
fn before_stop(cluster: &Cluster, node: u32, more: &[&str]) -> (Option<i32>, String) {
    let node = node.to_string();
    let ran = cluster.cli(&[&["cluster", "health", "--before-stop", &node][..], more].concat());
    (ran.code, ran.out)
}

/// The commands of a remedy.
fn commands(remedy: &str) -> Vec<Vec<String>> {
    let quoted = remedy.split('`').skip(1).step_by(2);
    quoted.map(|command| command.split(' ').skip(1).map(str::to_owned).collect()).collect()
}

#[test]
fn a_voter_that_lost_its_disk_is_no_voter_until_its_remedy_was_run() {
    let mut cluster = three("self.healing.mode = \"advise\"");
    create(&cluster, TOPIC, 3, 3, &["min.insync.replicas=2"]);
    wait_in_sync(&cluster, TOPIC, 3, 3);
    // Until their first heartbeats, brokers have not agreed on the time, which is a warning.
    let well = wait_health(&cluster, "the cluster to be healthy, without warnings", |health| {
        health["state"] == "healthy" && warnings(health).is_empty()
    });
    assert_eq!(well["nodes_that_may_fail"], 1, "{well}");
    cluster.cli(&["cluster", "health", "--wait", "--brokers", "3"]).ok();
    let missing = cluster.cli(&["cluster", "health", "--brokers", "4"]);
    assert!(missing.code == Some(1) && missing.out.contains("only 3 of 4 expected brokers"), "{missing:?}");
    let active = cluster.controller();
    let wiped = cluster.ids().into_iter().find(|id| *id != active).expect("there are others");
    assert_eq!(before_stop(&cluster, wiped, &[]).0, Some(0));
    assert_eq!(before_stop(&cluster, 9, &[]).0, Some(3), "there is no such node");

    cluster.kill(wiped);
    let down = wait_health(&cluster, "the loss to be noticed", |health| health["brokers"]["healthy"] == 2);
    assert_eq!(
        (&down["state"], &down["writable_partitions"]),
        (&json!("reduced-redundancy"), &json!(3)),
        "{down}"
    );
    let (code, said) = before_stop(&cluster, active, &[]);
    assert!(code == Some(1) && said.contains("1 of 3 controllers would be left"), "{said}");

    fs::remove_dir_all(cluster.data(wiped).join("metadata")).expect("its disk can be emptied");
    cluster.spawn(wiped);
    wait_in_sync(&cluster, TOPIC, 3, 3);
    let lost = wait_health(&cluster, "the lost vote to be the only problem", |health| {
        health["problems"].as_array().is_some_and(|problems| problems.len() == 1)
            && health["controllers"] == json!({"all": 3, "healthy": 2})
    });
    assert_eq!((&lost["healthy"], &lost["nodes_that_may_fail"]), (&json!(false), &json!(0)), "{lost}");
    assert_eq!(before_stop(&cluster, active, &[]).0, Some(1), "who trusts it keeps the quorum");
    assert_eq!(before_stop(&cluster, wiped, &[]).0, Some(0), "this one is not missed");
    let remedy = lost["problems"][0]["remedy"].as_str().expect("it is a text");
    let commands = commands(remedy);
    let [remove, add] = &commands[..] else { panic!("{remedy}") };
    let run = |command: &[String]| cluster.cli(&command.iter().map(String::as_str).collect::<Vec<_>>()).ok();
    run(remove);
    wait_warned(&cluster, "no-vote", &format!("controller {wiped} has no vote"));
    run(add);
    wait_cleared(&cluster, "no-vote");
    cluster.cli(&["cluster", "health", "--wait", "--timeout", "60s"]).ok();
    assert_eq!(before_stop(&cluster, active, &["--wait", "--timeout", "60s"]).0, Some(0));
    cluster.assert_healthy();
}

#[test]
fn topics_without_a_replica_to_spare_are_named_before_a_broker_stops() {
    let cluster = three("");
    create(&cluster, "tight", 3, 2, &["min.insync.replicas=2"]);
    wait_in_sync(&cluster, "tight", 3, 2);
    let health = wait_health(&cluster, "the warning", |health| warnings(health) == ["min-insync"]);
    assert_eq!((&health["healthy"], &health["nodes_that_may_fail"]), (&json!(true), &json!(0)), "{health}");
    let holder = cluster.describe("tight").expect("it is there")["partitions"][0]["leader"].clone();
    let holder = u32::try_from(holder.as_u64().expect("it has a leader")).expect("it is a number");
    // Waiting would not help, so `--wait` fails at once.
    let (code, said) = before_stop(&cluster, holder, &["--wait"]);
    assert!(code == Some(1) && said.contains("tight-0") && said.contains("--accept-pauses"), "{said}");
    let (code, said) = before_stop(&cluster, holder, &["--accept-pauses"]);
    assert!(code == Some(0) && said.contains("Until it is back: "), "{said}");
    // The suggested remedy works.
    let mut warnings = health["warnings"].as_array().expect("it is a list").iter();
    let warning = warnings.find(|warning| warning["kind"] == "min-insync").expect("it is there");
    let remedy = warning["remedy"].as_str().expect("it is a text");
    let [command] = &commands(remedy)[..] else { panic!("{remedy}") };
    cluster.cli(&command.iter().map(String::as_str).collect::<Vec<_>>()).ok();
    wait_health(&cluster, "no warning", |health| self::warnings(health).is_empty());
    assert_eq!(before_stop(&cluster, holder, &["--wait", "--timeout", "60s"]).0, Some(0));
}
