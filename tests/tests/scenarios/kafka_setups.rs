//! Nodes that take Kafka's place: its data directories, its variables and its cluster ids.

use std::fs;

use vltava_cluster::free_port;
use vltava_tests::cli::{self, CommandOutput, KillOnDrop};
use vltava_tests::fixtures::backups::{assert_fails, numbered, produce, records};
use vltava_tests::fixtures::mirror_cutover::{Sites, catch_up, reverse_command, run};
use vltava_tests::fixtures::support::create;
use vltava_tests::{Cluster, ClusterOptions, Role};

fn single_node(extra: &str) -> Cluster {
    Cluster::prepare(ClusterOptions {
        nodes: vec![Role::Both],
        extra: extra.to_owned(),
        ..ClusterOptions::default()
    })
}

fn start(cluster: &mut Cluster) {
    cluster.spawn(1);
    cluster.wait_ready();
}

#[test]
fn a_directory_with_kafkas_data_is_not_touched() {
    let mut cluster = single_node("");
    let dir = cluster.log_dirs(1).remove(0);
    let marker = dir.join("meta.properties");
    fs::create_dir_all(&dir).unwrap();
    fs::write(&marker, "version=1\n").unwrap();
    assert_fails(cluster.try_server(1, &[]), 2, "with a mirror");
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);

    // Earlier releases started next to such files.
    fs::remove_file(&marker).unwrap();
    start(&mut cluster);
    cluster.kill(1);
    fs::write(&marker, "version=1\n").unwrap();
    start(&mut cluster);
}

#[test]
fn variables_of_another_node_stop_only_a_node_without_data() {
    let mut cluster = single_node("variables.identity.check.enable = true\n");
    let config = cluster.config(1).display().to_string();
    let servers = cluster.servers();
    let check = || {
        let mut command = cli::command(&servers, &["server", "--check", "--config", &config]);
        CommandOutput::from(command.env("KAFKA_NODE_ID", "2").output().unwrap())
    };
    assert_fails(check(), 2, "KAFKA_NODE_ID: node.id: is 2, but the built-in config file has 1");
    start(&mut cluster);
    assert!(check().ok().contains("KAFKA_NODE_ID is ignored"));
}

#[test]
fn a_broker_that_has_started_alone_refuses_other_voters() {
    let dir = tempfile::tempdir().unwrap();
    let [kafka, grpc, controller, http] = std::array::from_fn(|_| free_port());
    let properties = format!(
        "broker.id=1\nzookeeper.connect=localhost:2181\noffsets.topic.replication.factor=1\nlog.dirs=data\n\
         listeners=PLAINTEXT://127.0.0.1:{kafka},GRPC://127.0.0.1:{grpc},CONTROLLER://127.0.0.1:{controller},HTTP://127.0.0.1:{http}"
    );
    fs::write(dir.path().join("server.properties"), properties).unwrap();
    let servers = format!("127.0.0.1:{grpc}");
    let server = |flags: &[&str]| {
        let mut command =
            cli::command(&servers, &[&["server", "--config", "server.properties"], flags].concat());
        command.current_dir(&dir);
        command
    };
    let voters = format!("controller.quorum.voters=1@127.0.0.1:{controller},2@127.0.0.1:1,3@127.0.0.1:2");
    let check = || CommandOutput::from(server(&["--check", "--override", &voters]).output().unwrap());
    check().ok();
    let node = KillOnDrop(server(&[]).spawn().unwrap());
    cli::run(&servers, &["cluster", "health", "--wait"], b"").ok();
    drop(node);
    assert_fails(check(), 2, "this broker has formed alone");
}

#[test]
fn a_mirror_refuses_a_source_with_the_same_cluster_id() {
    let sites = Sites::with_config(1, "cluster.id.text = \"same\"\n");
    assert_fails(run(&sites.west, "mirror create east --topics .*"), 1, "with another cluster id");
    let source = sites.sources.path().join("east.properties");
    let check = format!("mirror check {} --target", source.display());
    assert_fails(run(&sites.west, &check), 1, "both have the id same");
}

#[test]
fn clusters_with_kafkas_ids_mirror_each_other_and_reverse() {
    let sources = tempfile::tempdir().unwrap();
    let [east, west] = ["east", "west"].map(|id| {
        let mut cluster =
            single_node(&format!("cluster.id.text = {id:?}\nmirror.sources.dir = {:?}\n", sources.path()));
        start(&mut cluster);
        cluster
    });
    let sites = Sites { east, west, sources };
    let Sites { east, west, .. } = &sites;
    sites.write_source("east", east);
    sites.write_source("west", west);
    create(east, "orders", 1, 1, &[]);
    produce(east, "orders", numbered(0..5));
    run(west, "mirror create east --topics .*").ok();
    catch_up(west, "east");
    run(west, &reverse_command("east", east, "west")).ok();
    produce(west, "orders", numbered(5..10));
    catch_up(east, "west");
    assert_eq!(records(east, "orders").len(), 10);
    run(east, &format!("mirror verify {}", sites.sources.path().join("west.properties").display())).ok();
}
