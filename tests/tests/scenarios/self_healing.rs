//! Automatic repairs that wait, are approved or cancelled, and relieve full disks.

use std::fs;

use serde_json::{Value, json};
use vltava_tests::fixtures::move_commands::{ask, refused};
use vltava_tests::fixtures::support::{conclude, create, progress, wait_in_sync};
use vltava_tests::load::{Load, LoadOptions};
use vltava_tests::{Cluster, ClusterOptions, Role, machine};

use crate::disks::SmallDisk;

const TOPIC: &str = "healed";

/// Node 1 is the controller.
fn options(brokers: usize, extra: &str) -> ClusterOptions {
    let nodes = [vec![Role::Controller], vec![Role::Broker; brokers]].concat();
    ClusterOptions { nodes, extra: extra.to_owned(), ..ClusterOptions::default() }
}

fn wait_status(cluster: &Cluster, what: &str, is_reached: impl Fn(&Value) -> bool) {
    cluster.eventually(what, || {
        let ran = cluster.cli(&["healing", "status", "--output", "json"]);
        let status = serde_json::from_str(&ran.out).map_err(|_| ran.err)?;
        is_reached(&status).then_some(()).ok_or(ran.out)
    });
}

#[test]
fn an_outage_is_repaired_after_an_approval_that_survives_a_controller_restart() {
    let mut cluster = Cluster::with(options(5, "self.healing.disk.max.percent = 99"));
    create(&cluster, TOPIC, 5, 3, &[]);
    let load = Load::start(&cluster.servers(), &LoadOptions::new(TOPIC, 5));
    progress(&cluster, &load, 2000);
    ask(&cluster, "healing mode advise");
    ask(&cluster, "configs alter --cluster --add-config self.healing.broker.delay.ms=1000");
    ask(&cluster, "configs alter --cluster --add-config follower.replication.throttled.rate=1");
    wait_in_sync(&cluster, TOPIC, 5, 3);

    cluster.kill(5);
    wait_status(&cluster, "advice", |status| status["repairs"][0]["state"] == "advised");
    assert!(refused(&cluster, "healing approve", 1).contains("healing mode on"));
    cluster.kill(6);
    wait_status(&cluster, "an outage", |status| status["repairs"][1]["state"] == "needs-approval");
    ask(&cluster, "healing mode on");
    wait_status(&cluster, "an outage", |status| status["repairs"][0]["state"] == "needs-approval");
    ask(&cluster, "healing approve");
    wait_status(&cluster, "the rebuild", |status| status["repairs"][0]["state"] == "running");

    cluster.restart(1);
    wait_status(&cluster, "the controller", |status| status["mode"] == "on");
    ask(&cluster, "configs alter --cluster --delete-config follower.replication.throttled.rate");
    wait_status(&cluster, "the end", |status| status["repairs"] == json!([]));
    wait_in_sync(&cluster, TOPIC, 5, 3);
    assert!(cluster.log(1).contains("self_healing"), "the audit log lacks the moves\n{}", cluster.logs());
    progress(&cluster, &load, 200);
    conclude(&mut cluster, load, "outage", TOPIC, 5);
}

#[test]
fn a_full_disk_sheds_replicas_to_its_neighbour_and_to_another_broker() {
    const MIB: u64 = 1 << 20;
    if machine::has_passed_in_user_namespace() {
        return;
    }
    let extra =
        "log.journal.file.bytes = \"1MiB\"\nlog.dir.free.bytes.min = \"1MiB\"\nself.healing.mode = \"off\"";
    let mut cluster = Cluster::prepare(ClusterOptions { log_dirs: 2, ..options(2, extra) });
    let paths = [cluster.log_dirs(2), cluster.log_dirs(3)].concat();
    let Some(disks) = paths.iter().map(|path| SmallDisk::mount(path, "100m")).collect::<Option<Vec<_>>>()
    else {
        return machine::skip("this user can't mount a tmpfs");
    };
    cluster.ids().into_iter().for_each(|id| cluster.spawn(id));
    cluster.wait_ready();
    create(&cluster, TOPIC, 32, 1, &[]);
    let records = format!("{}\n", "x".repeat(100_000)).repeat(30);
    for partition in 0..32 {
        cluster.cli_with(&["produce", TOPIC, "--partition", &partition.to_string()], records.as_bytes()).ok();
    }
    // The second disk has room for some of the first one's excess, whether or not it counts as filling.
    for (at, free) in [(0, 10 * MIB), (1, 39 * MIB)] {
        let filler = vec![1; (disks[at].free_bytes() - free) as usize];
        fs::write(paths[at].join("filler"), filler).expect("it fits");
    }

    ask(&cluster, "healing mode on");
    wait_status(&cluster, "the relief", |status| {
        status["repairs"] == json!([])
            && status["recent"][0]["kind"] == "full-disk"
            && disks[0].free_bytes() >= 24 * MIB
    });
    let free: Vec<u64> = disks.iter().map(|disk| disk.free_bytes() / MIB).collect();
    assert!(free[0] < 32 && (23..38).contains(&free[1]), "{free:?} MiB are free\n{}", cluster.logs());
    assert_eq!(ask(&cluster, "cluster health --wait --timeout 1m")["healthy"], true);
    let consumed = cluster.cli(&["consume", TOPIC, "--from-beginning", "--max-messages", "960"]);
    assert!(consumed.out == records.repeat(32), "{}", consumed.err);
    cluster.assert_healthy();
    drop(cluster);
    drop(disks);
}
