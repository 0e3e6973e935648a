//! Machines that are replaced, remounted, cloned or reverted. Each unhealthy state ends with the remedy that health
//! prints for it.

use std::fs;
use std::path::{Path, PathBuf};

use vltava_client::{Admin, Client};
use vltava_cluster::free_port;
use vltava_kafka::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use vltava_model::ErrorCode;
use vltava_proto::v1::FetchRequest;
use vltava_tests::fixtures::api::Api;
use vltava_tests::fixtures::health::{wait_health, warnings};
use vltava_tests::fixtures::machines::{
    TOPIC, consume, produce, run_remedy, wait_healthy, wait_not_ready, wait_remedy,
};
use vltava_tests::fixtures::move_commands::ask;
use vltava_tests::fixtures::quorum::{directory, wait_quorum};
use vltava_tests::fixtures::store_identity::copy;
use vltava_tests::fixtures::support::{assert_replicas_agree, create, three};
use vltava_tests::kafka::Connection;
use vltava_tests::{Cluster, ClusterOptions, Role, machine};

use crate::disks::SmallDisk;

/// Node 1 is the controller, and nodes 2 to 4 have the replicas of [`TOPIC`].
fn with_dedicated_controller() -> Cluster {
    let nodes = vec![Role::Controller, Role::Broker, Role::Broker, Role::Broker];
    let cluster = Cluster::with(ClusterOptions { nodes, ..ClusterOptions::default() });
    create(&cluster, TOPIC, 1, 3, &["min.insync.replicas=2"]);
    cluster
}

fn create_on(cluster: &Cluster, topic: &str, broker: u32) {
    create(cluster, topic, 1, 1, &[]);
    cluster.cli(&["topics", "reassign", topic, "--partition", "0", "--to", &broker.to_string()]).ok();
    cluster.wait_partition(topic, 0, "the move", |it| {
        (it["replicas"] == serde_json::json!([broker])).then_some(())
    });
}

/// Copies the disk of a node, which may be running.
fn snapshot(cluster: &Cluster, id: u32) -> PathBuf {
    let path = cluster.scratch().join(format!("snapshot{id}"));
    let is_running = cluster.runs(id);
    if is_running {
        cluster.pause(id);
    }
    copy(&cluster.data(id), &path);
    if is_running {
        cluster.resume(id);
    }
    path
}

/// Boots a node on its empty mount point, and returns its volume.
fn boot_without_volume(cluster: &mut Cluster, id: u32) -> PathBuf {
    cluster.kill(id);
    let volume = snapshot(cluster, id);
    fs::remove_dir_all(cluster.data(id)).expect("its disk can be emptied");
    cluster.spawn(id);
    volume
}

fn boot_with(cluster: &mut Cluster, id: u32, volume: &Path) {
    if cluster.runs(id) {
        cluster.kill(id);
    }
    copy(volume, &cluster.data(id));
    cluster.spawn(id);
}

fn voter_directory(cluster: &Cluster, id: u32) -> String {
    directory(&wait_quorum(cluster, "the voter", |it| directory(it, id).is_some()), id)
        .expect("it is a voter")
}

fn wait_new_vote(cluster: &Cluster, id: u32, old: &str) -> String {
    wait_quorum(cluster, "a new directory to vote", |it| directory(it, id).is_some_and(|now| now != old));
    voter_directory(cluster, id)
}

#[test]
fn a_rebuild_outlasts_a_restart_and_can_be_waived() {
    let mut cluster = with_dedicated_controller();
    // Each start may copy a burst despite the throttle.
    for _ in 0..10 {
        cluster.cli_with(&["produce", TOPIC], "x".repeat(800_000).as_bytes()).ok();
    }
    ask(&cluster, "configs alter --cluster --add-config follower.rebuild.throttled.rate=1");
    boot_without_volume(&mut cluster, 4);
    wait_not_ready(&cluster, 4, "copying 1 of the 1 replicas");
    cluster.eventually("the progress", || {
        let status = ask(&cluster, "healing status");
        let repair = &status["repairs"][0];
        (repair["kind"] == "lost-replicas" && repair["node"] == 4)
            .then_some(())
            .ok_or_else(|| status.to_string())
    });

    // It serves meanwhile, and a new topic does not count.
    create_on(&cluster, "new", 4);
    assert_eq!(produce(&cluster, "new", "a"), consume(&cluster, "new"));
    assert_eq!(cluster.terminate(4), Some(0));
    cluster.spawn(4);
    wait_not_ready(&cluster, 4, "copying 1 of the 1 replicas");

    assert_eq!(ask(&cluster, "brokers waive-rebuild 4")["replicas"], 1);
    cluster.wait_ready_node(4);
    ask(&cluster, "configs alter --cluster --delete-config follower.rebuild.throttled.rate");
    wait_healthy(&mut cluster);
}

#[test]
fn a_node_waits_for_its_metadata_volume_and_runs_without_another() {
    if machine::has_passed_in_user_namespace() {
        return;
    }
    let extra = "log.journal.file.bytes = \"1MiB\"\nlog.dir.free.bytes.min = \"1MiB\"".to_owned();
    let options = ClusterOptions { nodes: vec![Role::Both], log_dirs: 2, extra, ..ClusterOptions::default() };
    let mut cluster = Cluster::prepare(options);
    let metadata = cluster.data(1).join("metadata");
    let second = cluster.log_dirs(1).remove(1);
    cluster.configure(1, &format!("mount.points = [{metadata:?}, {second:?}]"));
    cluster.spawn(1);
    wait_not_ready(&cluster, 1, "waiting for a volume to be mounted");
    let probe = cluster.cli(&["probe", "ready", "--pid", &cluster.pid(1).to_string()]);
    assert!(probe.err.contains(&format!("mounted at {}", metadata.display())), "{}", probe.err);
    assert!(!cluster.data(1).exists(), "it has written to the mount point");

    let Some(metadata_volume) = SmallDisk::mount(&metadata, "200m") else {
        return machine::skip("this user can't mount a tmpfs");
    };
    cluster.wait_ready();
    let remedy = wait_remedy(&cluster, "failed-directory", "its volume was not mounted");
    assert_eq!(remedy, "mount the volume, then restart the broker");
    assert!(!second.exists(), "it has written to the mount point");

    let second_volume = SmallDisk::mount(&second, "200m").expect("it worked before");
    cluster.restart(1);
    wait_healthy(&mut cluster);
    drop((cluster, metadata_volume, second_volume));
}

#[test]
fn a_node_remembers_its_volume_and_starts_afresh_only_on_a_mounted_one() {
    if machine::has_passed_in_user_namespace() {
        return;
    }
    let extra = "log.journal.file.bytes = \"1MiB\"\nlog.dir.free.bytes.min = \"1MiB\"".to_owned();
    let mut cluster =
        Cluster::prepare(ClusterOptions { nodes: vec![Role::Both], extra, ..ClusterOptions::default() });
    let point = cluster.data(1);
    let Some(volume) = SmallDisk::mount(&point, "200m") else {
        return machine::skip("this user can't mount a tmpfs");
    };
    cluster.spawn(1);
    cluster.wait_ready();
    cluster.kill(1);
    drop(volume);

    cluster.spawn(1);
    wait_not_ready(&cluster, 1, "waiting for a volume to be mounted");
    assert_eq!(fs::read_dir(&point).unwrap().count(), 0, "it has written to the mount point");
    let empty_volume = SmallDisk::mount(&point, "200m").expect("it worked before");
    cluster.wait_ready();
    drop((cluster, empty_volume));
}

#[test]
fn a_volume_that_returns_gets_its_vote_and_its_only_copies_back() {
    let mut cluster = three("");
    create_on(&cluster, TOPIC, 3);
    let records = produce(&cluster, TOPIC, "a");
    let original = voter_directory(&cluster, 3);

    let volume = boot_without_volume(&mut cluster, 3);
    let of_mount_point = wait_new_vote(&cluster, 3, &original);
    cluster.wait_ready();
    assert!(wait_remedy(&cluster, "new-directory", "controller 3").contains("mount.points"));
    let remedy = wait_remedy(&cluster, "leaderless", "without the log directory");
    assert!(remedy.starts_with("mount its volume and restart broker 3"), "{remedy}");

    boot_with(&mut cluster, 3, &volume);
    assert_ne!(wait_new_vote(&cluster, 3, &of_mount_point), original, "a retired identity votes");
    wait_healthy(&mut cluster);
    assert_eq!(consume(&cluster, TOPIC), records);
    cluster.kill(1);
    cluster.controller();
}

#[test]
fn a_partition_whose_only_volume_is_lost_starts_over_on_request() {
    let mut cluster = with_dedicated_controller();
    create_on(&cluster, "single", 4);
    produce(&cluster, "single", "lost");
    boot_without_volume(&mut cluster, 4);
    run_remedy(&cluster, &wait_remedy(&cluster, "leaderless", "without the log directory"));
    wait_healthy(&mut cluster);
    assert_eq!(produce(&cluster, "single", "new"), consume(&cluster, "single"));
}

#[test]
fn without_a_quorum_health_names_the_directory_that_restores_it() {
    let mut cluster = three("");
    create(&cluster, TOPIC, 1, 3, &["min.insync.replicas=2"]);
    let records = produce(&cluster, TOPIC, "a");
    let needed = voter_directory(&cluster, 2);
    cluster.pause(3);
    let volume = boot_without_volume(&mut cluster, 2);
    boot_without_volume(&mut cluster, 3);

    let remedy = wait_remedy(&cluster, "quorum", "controllers 2 and 3");
    assert!(remedy.starts_with("bring back the former metadata directories"), "{remedy}");
    let remedy = wait_remedy(&cluster, "controller", "controller 2");
    let line = format!("directory.id={needed}");
    let identity = fs::read_to_string(volume.join("metadata/identity")).expect("the remedy names this file");
    assert!(remedy.contains(&line) && identity.contains(&line), "{remedy}\n{identity}");

    boot_with(&mut cluster, 2, &volume);
    wait_healthy(&mut cluster);
    assert_eq!(consume(&cluster, TOPIC), records);
}

/// Runs a copy of a node that binds other ports and advertises the original ones. Returns its exit code.
fn run_clone(cluster: &Cluster, id: u32, listeners: &[&str]) -> Option<i32> {
    let disk = snapshot(cluster, id);
    let listeners: Vec<_> =
        listeners.iter().map(|name| format!("{name}://127.0.0.1:{}", free_port())).collect();
    let overrides = [
        format!("log.dirs={}", disk.join("log0").display()),
        format!("metadata.log.dir={}", disk.join("metadata").display()),
        format!("listeners={}", listeners.join(",")),
    ];
    let ran = cluster.try_server(id, &overrides);
    eprintln!("{}", ran.err);
    ran.code
}

#[test]
fn a_clone_of_the_active_controller_exits() {
    let mut cluster = three("");
    let active = cluster.controller();
    assert_eq!(run_clone(&cluster, active, &["CONTROLLER", "GRPC"]), Some(75));
    wait_remedy(&cluster, "duplicate-node", &format!("as node {active}"));
    create(&cluster, TOPIC, 1, 3, &[]);
    wait_healthy(&mut cluster);
}

#[test]
fn a_clone_of_a_broker_exits_and_a_broker_that_moves_is_no_duplicate() {
    let mut cluster = with_dedicated_controller();
    let records = produce(&cluster, TOPIC, "a");
    cluster.kill(3);
    cluster.move_node(3);
    cluster.spawn(3);
    wait_healthy(&mut cluster);
    assert!(!warnings(&ask(&cluster, "cluster health")).contains(&"duplicate-node"));

    assert_eq!(run_clone(&cluster, 2, &["GRPC"]), Some(75));
    wait_remedy(&cluster, "duplicate-node", "as node 2");
    wait_healthy(&mut cluster);
    assert_eq!(consume(&cluster, TOPIC), records);
}

/// Followers defend only the records that they know to be committed, and a second batch tells them so at once.
fn produce_defended(cluster: &Cluster, prefix: &str) -> String {
    produce(cluster, TOPIC, prefix) + &produce(cluster, TOPIC, "next")
}

/// Stops the followers and then the leader, which stays eligible. Returns the followers.
fn stop_with_leader_last(cluster: &mut Cluster, leader: u32) -> Vec<u32> {
    let followers: Vec<u32> = (2..=4).filter(|id| *id != leader).collect();
    for id in followers.iter().chain([&leader]) {
        assert_eq!(cluster.terminate(*id), Some(0));
    }
    followers
}

#[test]
fn a_disk_from_before_the_last_start_does_not_lead() {
    let mut cluster = with_dedicated_controller();
    let mut records = produce(&cluster, TOPIC, "old");
    assert_eq!(cluster.terminate(2), Some(0));
    let old = snapshot(&cluster, 2);
    cluster.spawn(2);
    wait_healthy(&mut cluster);
    records += &produce(&cluster, TOPIC, "new");

    let others = stop_with_leader_last(&mut cluster, 2);
    boot_with(&mut cluster, 2, &old);
    wait_remedy(&cluster, "reverted-disk", "broker 2");
    assert!(cluster.describe(TOPIC).expect("it exists")["partitions"][0]["leader"].is_null());
    others.into_iter().for_each(|id| cluster.spawn(id));
    wait_healthy(&mut cluster);
    assert_eq!(consume(&cluster, TOPIC), records);
    assert_replicas_agree(&mut cluster, "reverted disk", TOPIC, 1);
}

#[test]
fn a_disk_from_after_the_last_start_gives_up_its_leadership() {
    let mut cluster = with_dedicated_controller();
    let mut records = produce(&cluster, TOPIC, "old");
    let leader = cluster.leader(TOPIC, 0);
    let old = snapshot(&cluster, leader);
    wait_healthy(&mut cluster);
    records += &produce_defended(&cluster, "new");

    let others = stop_with_leader_last(&mut cluster, leader);
    boot_with(&mut cluster, leader, &old);
    assert_eq!(cluster.leader(TOPIC, 0), leader);
    others.into_iter().for_each(|id| cluster.spawn(id));
    wait_healthy(&mut cluster);
    assert_eq!(consume(&cluster, TOPIC), records);
    assert_replicas_agree(&mut cluster, "reverted disk", TOPIC, 1);
}

/// No follower has stored a high watermark for these records, so only the longer logs show what the leader lacks.
#[test]
fn a_leader_that_has_lost_its_last_seconds_hands_over_and_resets_no_consumer() {
    let mut cluster = with_dedicated_controller();
    let mut records = produce(&cluster, TOPIC, "old");
    let leader = cluster.leader(TOPIC, 0);
    let old = snapshot(&cluster, leader);
    wait_healthy(&mut cluster);
    records += &produce(&cluster, TOPIC, "new");
    let epoch = cluster.describe(TOPIC).expect("it exists")["partitions"][0]["leader_epoch"].as_i64();

    let others: Vec<u32> = (2..=4).filter(|id| *id != leader).collect();
    for id in &others {
        cluster.kill(*id);
        let checkpoint = cluster.log_dirs(*id)[0].join("high-watermark-checkpoint");
        if checkpoint.exists() {
            fs::remove_file(checkpoint).expect("it may be deleted");
        }
    }
    cluster.wait_isr(TOPIC, 0, 1);
    boot_with(&mut cluster, leader, &old);
    let offset = records.lines().count() as u64;
    let request = FetchRequest { topic: TOPIC.to_owned(), offset, ..FetchRequest::default() };
    let api = Api::new(cluster.node(leader).grpc_listens);
    let first = FetchRequest { offset: 0, ..request.clone() };
    cluster.eventually("the leader", || api.fetch(first.clone()).map_err(|error| error.to_string()));
    assert_eq!(
        api.fetch(request).map(drop).map_err(|error| error.code()),
        Err(ErrorCode::NotLeaderOrFollower)
    );
    let leader_epoch = epoch.expect("it has a leader epoch") as i32;
    let partitions = vec![OffsetForLeaderPartition { leader_epoch, ..Default::default() }];
    let topics = vec![OffsetForLeaderTopic { topic: TOPIC.to_owned(), partitions }];
    let mut connection = Connection::open(cluster.node(leader).kafka[0]).expect("it listens");
    let response = connection.call(4, &OffsetForLeaderEpochRequest { topics, ..Default::default() });
    let end = response.expect("it answers").topics[0].partitions[0].end_offset;
    assert!(end >= offset as i64, "a consumer that validates its position would go back to {end}");

    others.into_iter().for_each(|id| cluster.spawn(id));
    wait_healthy(&mut cluster);
    assert_eq!(consume(&cluster, TOPIC), records);
    assert_replicas_agree(&mut cluster, "lost last seconds", TOPIC, 1);
}

#[test]
fn a_replica_that_two_reverted_disks_outvote_halts_until_it_is_released() {
    let mut cluster = with_dedicated_controller();
    let mut records = produce(&cluster, TOPIC, "old");
    let old = [2, 3].map(|id| (id, snapshot(&cluster, id)));
    wait_healthy(&mut cluster);
    produce_defended(&cluster, "lost");
    for id in [4, 3, 2] {
        assert_eq!(cluster.terminate(id), Some(0));
    }
    for (id, disk) in &old {
        boot_with(&mut cluster, *id, disk);
    }
    cluster.leader(TOPIC, 0);
    cluster.wait_isr(TOPIC, 0, 2);
    records += &produce(&cluster, TOPIC, "new");

    cluster.spawn(4);
    let remedy = wait_remedy(&cluster, "halted-replica", "broker 4");
    for flags in [&[][..], &["--elect"]] {
        let other = cluster.cli(&[&["brokers", "release-replica", "2", "--topic", TOPIC], flags].concat());
        assert_eq!(other.code, Some(3), "{}{}", other.out, other.err);
    }
    run_remedy(&cluster, &remedy);
    wait_healthy(&mut cluster);
    assert_eq!(consume(&cluster, TOPIC), records);
    assert_replicas_agree(&mut cluster, "released replica", TOPIC, 1);
}

#[test]
fn a_deleted_topics_replica_is_removed_and_an_unknown_one_is_set_aside() {
    let mut cluster = with_dedicated_controller();
    produce(&cluster, TOPIC, "a");
    let topic = cluster.describe(TOPIC).expect("it exists");
    let log_dir = cluster.log_dirs(4).remove(0);
    let replica = log_dir.join(format!("{}-0", topic["topic_id"].as_str().expect("it has an id")));
    let unknown = log_dir.join(format!("{}-0", vltava_model::TopicId::new(7)));
    assert_eq!(cluster.terminate(4), Some(0));
    copy(&replica, &unknown);
    cluster.cli(&["topics", "delete", TOPIC, "--now", "--yes"]).ok();
    cluster.restart(1);

    cluster.spawn(4);
    let remedy = wait_remedy(&cluster, "unknown-data", "broker 4");
    let set_aside = unknown.with_extension("unknown");
    assert!(set_aside.exists() && !replica.with_extension("unknown").exists());
    cluster.eventually("the deletion", || {
        (!replica.exists()).then_some(()).ok_or_else(|| "it exists".to_owned())
    });
    cluster.restart(4);
    assert_eq!(wait_remedy(&cluster, "unknown-data", "broker 4"), remedy);

    run_remedy(&cluster, &remedy);
    wait_health(&cluster, "no warning", |health| !warnings(health).contains(&"unknown-data"));
    assert!(!set_aside.exists());
    wait_healthy(&mut cluster);
}

/// Follows the manual for a broker that has newer metadata than the controllers.
fn accept_older_metadata(cluster: &mut Cluster, id: u32) {
    const FILE: &str = "metadata-position-checkpoint";
    wait_not_ready(cluster, id, "accept the older metadata");
    cluster.kill(id);
    fs::remove_file(cluster.log_dirs(id)[0].join(FILE)).expect("the manual names this file");
    cluster.spawn(id);
}

#[test]
fn brokers_keep_their_records_when_the_only_controller_is_reverted() {
    let mut cluster = with_dedicated_controller();
    create_on(&cluster, "moved", 2);
    let old = snapshot(&cluster, 1);
    cluster.cli(&["topics", "reassign", "moved", "--partition", "0", "--to", "3"]).ok();
    cluster.wait_partition("moved", 0, "the move", |it| {
        (it["replicas"] == serde_json::json!([3])).then_some(())
    });
    let moved = produce(&cluster, "moved", "a");
    assert_eq!(cluster.terminate(3), Some(0));
    cluster.kill(1);
    let newest = cluster.scratch().join("newest");
    copy(&cluster.data(1), &newest);

    // Broker 3 has only its checkpoint, and the others have never stopped.
    boot_with(&mut cluster, 1, &old);
    cluster.spawn(3);
    (2..=4).for_each(|id| wait_not_ready(&cluster, id, "the controllers lack metadata"));
    let health = cluster.cli(&["cluster", "health", "--timeout", "15s"]);
    assert!(format!("{}{}", health.out, health.err).contains("newest disks"), "{}{}", health.out, health.err);
    boot_with(&mut cluster, 1, &newest);
    (2..=4).for_each(|id| cluster.restart(id));
    wait_healthy(&mut cluster);
    assert_eq!(consume(&cluster, "moved"), moved);

    // The logs get leader epochs that the old metadata does not reach by itself.
    for id in [2, 3, 4].repeat(2) {
        assert_eq!(cluster.terminate(id), Some(0));
        cluster.spawn(id);
        wait_healthy(&mut cluster);
    }
    let mut records = produce(&cluster, TOPIC, "a");
    boot_with(&mut cluster, 1, &old);
    accept_older_metadata(&mut cluster, 2);
    assert!(wait_remedy(&cluster, "broker", "broker 3 is refused").contains("newest disks"));
    (3..=4).for_each(|id| accept_older_metadata(&mut cluster, id));
    wait_remedy(&cluster, "unknown-data", "broker 3");
    wait_healthy(&mut cluster);
    records += &produce(&cluster, TOPIC, "b");
    assert_eq!(consume(&cluster, TOPIC), records);
    assert_replicas_agree(&mut cluster, "reverted controller", TOPIC, 1);
}

/// A stopped cluster in which node 1 was reverted, and node 2 has been down since that snapshot.
struct RevertedMajority {
    cluster: Cluster,
    records: String,
    /// The disk of node 1 before the revert.
    newest: PathBuf,
}

impl RevertedMajority {
    fn new() -> Self {
        let mut cluster = three("");
        create(&cluster, TOPIC, 1, 3, &["min.insync.replicas=2"]);
        let mut records = produce(&cluster, TOPIC, "old");
        cluster.kill(2);
        let old = snapshot(&cluster, 1);
        cluster.wait_isr(TOPIC, 0, 2);
        create(&cluster, "new", 1, 2, &[]);
        records += &produce_defended(&cluster, "newest");
        assert_eq!(cluster.terminate(3), Some(0));
        cluster.kill(1);
        let newest = cluster.scratch().join("newest");
        copy(&cluster.data(1), &newest);
        copy(&old, &cluster.data(1));
        Self { cluster, records, newest }
    }

    fn outvote_node_3(mut self) -> Self {
        (1..=2).for_each(|id| self.cluster.spawn(id));
        self.cluster.wait_ready();
        self.cluster.spawn(3);
        wait_remedy(&self.cluster, "broker", "broker 3 is refused");
        self.cluster.eventually("controller 3 to refuse its leader", || {
            let log = self.cluster.log(3);
            log.contains("the active controller lacks metadata").then_some(()).ok_or(log)
        });
        self
    }
}

#[test]
fn an_outvoted_node_keeps_its_records_and_can_be_elected() {
    let RevertedMajority { mut cluster, records, .. } = RevertedMajority::new().outvote_node_3();
    let health = wait_health(&cluster, "two healthy controllers", |it| it["controllers"]["healthy"] == 2);
    let problems = health["problems"].to_string();
    assert!(problems.contains("was outvoted") && !problems.contains("start broker 3"), "{problems}");
    cluster.kill(3);
    fs::remove_dir_all(cluster.data(3).join("metadata")).expect("the manual advises this");
    cluster.spawn(3);
    accept_older_metadata(&mut cluster, 3);
    assert!(wait_remedy(&cluster, "halted-replica", "broker 3").contains("--elect"));
    cluster.wait_partition(TOPIC, 0, "the halted replica to lead", |partition| {
        // A broker that is still fenced cannot be elected.
        cluster.cli(&["brokers", "release-replica", "3", "--topic", TOPIC, "--elect"]);
        (partition["leader"] == 3).then_some(())
    });
    wait_healthy(&mut cluster);
    assert_eq!(consume(&cluster, TOPIC), records);
    assert_replicas_agree(&mut cluster, "outvoted node", TOPIC, 1);
}

#[test]
fn an_outvoted_node_returns_with_the_newer_disk_of_the_reverted_one() {
    let RevertedMajority { mut cluster, records, newest } = RevertedMajority::new().outvote_node_3();
    cluster.kill(1);
    cluster.kill(3);
    boot_without_volume(&mut cluster, 2);
    boot_with(&mut cluster, 1, &newest);
    cluster.spawn(3);
    wait_healthy(&mut cluster);
    assert_eq!(consume(&cluster, TOPIC), records);
    assert!(cluster.describe("new").is_ok());
}

#[test]
fn after_a_cold_start_the_controller_with_the_longest_log_is_elected() {
    let RevertedMajority { mut cluster, .. } = RevertedMajority::new();
    // Node 3 is the last to start an election, but does so well within the 15 s for which the others defer to it.
    (1..=2).for_each(|id| cluster.configure(id, "controller.quorum.election.timeout.ms = 3000"));
    cluster.configure(3, "controller.quorum.election.timeout.ms = 5000");
    cluster.spawn(3);
    wait_not_ready(&cluster, 3, "quorum");
    (1..=2).for_each(|id| cluster.spawn(id));
    cluster.eventually("the newer metadata", || cluster.describe("new"));
}

#[test]
fn a_reverted_voter_waits_for_the_others_and_then_gets_a_new_vote() {
    let mut cluster = three("");
    let original = voter_directory(&cluster, 1);
    let old = snapshot(&cluster, 1);
    // The snapshot has the current broker epoch, so a replica on node 1 could lead, and would halt the others.
    cluster.cli(&["topics", "create", TOPIC, "--replica-assignment", "2:3"]).ok();
    let records = produce(&cluster, TOPIC, "a");
    let api = Api::new(cluster.node(1).grpc);
    let admin =
        Admin::new(api.run(async { Client::connect(&cluster.servers()) }).expect("the addresses are valid"));
    let voter = || api.run(admin.describe_quorum()).expect("there is a quorum").voters.remove(0);
    let end = voter().log_end_offset;
    // Progress is recorded only after further entries.
    create(&cluster, "later", 1, 3, &[]);
    cluster.eventually("its progress to be recorded", || {
        (voter().stored_offset >= end).then_some(()).ok_or_else(|| format!("{:?}", voter()))
    });
    // This shows that node 3 has applied that record too.
    create(&cluster, "last", 1, 3, &[]);
    cluster.kill(2);
    boot_with(&mut cluster, 1, &old);
    let remedy = wait_remedy(&cluster, "controller", "revert");
    assert!(remedy.starts_with("start all other voters, and restart those that run"), "{remedy}");
    cluster.spawn(2);
    cluster.restart(3);
    wait_new_vote(&cluster, 1, &original);
    wait_healthy(&mut cluster);
    assert_eq!(consume(&cluster, TOPIC), records);
}

#[test]
fn a_topic_of_the_first_broker_survives_its_disk_once_others_have_joined() {
    let nodes = vec![Role::Controller, Role::Broker, Role::Broker, Role::Broker];
    let mut cluster = Cluster::prepare(ClusterOptions { nodes, ..ClusterOptions::default() });
    cluster.spawn(1);
    cluster.spawn(2);
    cluster.wait_ready_node(2);
    cluster.cli(&["topics", "create", TOPIC]).ok();
    let records = produce(&cluster, TOPIC, "a");

    cluster.spawn(3);
    cluster.spawn(4);
    cluster.wait_ready();
    cluster.wait_partition(TOPIC, 0, "three replicas in sync", |it| {
        (it["isr"].as_array()?.len() == 3).then_some(())
    });
    boot_without_volume(&mut cluster, 2);
    wait_healthy(&mut cluster);
    assert_eq!(consume(&cluster, TOPIC), records);
}
