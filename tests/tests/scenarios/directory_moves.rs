//! Replicas that move to another log directory of their broker, or are rebuilt there.

use std::fs;
use std::path::Path;
use std::thread;
use std::time::Duration;

use rand::RngExt;
use tokio::time::{Instant, sleep, timeout};
use vltava_history::combined::{Feature, Features, Setup};
use vltava_kafka::messages::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
};
use vltava_kafka::messages::describe_log_dirs_request::DescribeLogDirsRequest;
use vltava_load::workload::combined::CombinedTopic;
use vltava_load::{Endpoints, RealTimeHarness, Run};
use vltava_tests::fixtures::support::{conclude, create, progress, rng, wait_in_sync};
use vltava_tests::fixtures::tiered_storage;
use vltava_tests::kafka::Connection;
use vltava_tests::load::{Load, LoadOptions};
use vltava_tests::{Cluster, ClusterOptions, Role, machine};

use crate::disks::Immutable;

const TOPIC: &str = "moved";
const SOME: u64 = 200;
/// Long enough for segments to roll, and to be compacted or uploaded.
const MOVE_INTERVAL: Duration = Duration::from_secs(2);
const RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

fn start(nodes: Vec<Role>, config: &str) -> Cluster {
    let extra =
        format!("self.healing.directory.delay.ms = 1000\nself.healing.disk.max.percent = 99\n{config}");
    Cluster::with(ClusterOptions { nodes, log_dirs: 2, extra, ..ClusterOptions::default() })
}

fn run(cluster: &Cluster, command: &str) -> String {
    cluster.cli(&command.split(' ').collect::<Vec<_>>()).ok()
}

/// Waits until a broker's directories have these folders of the topic, named without the topic id.
fn wait_for_folders(cluster: &Cluster, broker: u32, expected: [&[&str]; 2]) {
    cluster.eventually("the folders of the replicas", || {
        let described = cluster.describe(TOPIC)?;
        let prefix = format!("{}-", described["topic_id"].as_str().ok_or("no topic id")?);
        let list = |dir| {
            let entries = fs::read_dir(dir).expect("the directory exists").flatten();
            let mut names: Vec<String> = entries
                .filter_map(|it| Some(it.file_name().to_str()?.strip_prefix(&prefix)?.to_owned()))
                .collect();
            names.sort();
            names
        };
        let found: Vec<_> = cluster.log_dirs(broker).into_iter().map(list).collect();
        if found == expected { Ok(()) } else { Err(format!("{found:?} instead of {expected:?}")) }
    });
}

fn move_command(cluster: &Cluster, broker: u32, directory: usize) -> String {
    format!(
        "brokers move-replica {broker} --topic {TOPIC} --to {}",
        cluster.log_dirs(broker)[directory].display()
    )
}

#[test]
fn leaders_and_followers_move_under_load_and_survive_a_kill() {
    const ALL: &[&str] = &["0", "1", "2"];
    let mut cluster = start(vec![Role::Both; 3], "");
    create(&cluster, TOPIC, 3, 3, &[]);
    wait_in_sync(&cluster, TOPIC, 3, 3);
    let load = Load::start(&cluster.servers(), &LoadOptions::new(TOPIC, 3));
    let broker = cluster.leader(TOPIC, 0);
    for directory in [0, 1, 0] {
        progress(&cluster, &load, SOME);
        run(&cluster, &move_command(&cluster, broker, directory));
    }
    wait_for_folders(&cluster, broker, [ALL, &[]]);
    progress(&cluster, &load, SOME);
    eprintln!("during the moves: longest gap {:?}", load.longest_gap());

    run(&cluster, &format!("configs alter --broker {broker} --add-config {RATE}=1"));
    run(&cluster, &format!("{} --partition 0 --no-wait", move_command(&cluster, broker, 1)));
    wait_for_folders(&cluster, broker, [ALL, &["0.future"]]);
    cluster.kill(broker);
    cluster.spawn(broker);
    cluster.wait_ready();
    wait_for_folders(&cluster, broker, [ALL, &[]]);
    wait_in_sync(&cluster, TOPIC, 3, 3);
    assert!(!cluster.log(broker).contains("corrupted"), "{}", cluster.logs());
    conclude(&mut cluster, load, "directory moves", TOPIC, 3);
}

fn alter(cluster: &Cluster, broker: u32, path: &Path, partition: i32) -> i16 {
    let topics = vec![AlterReplicaLogDirTopic { name: TOPIC.into(), partitions: vec![partition] }];
    let request = AlterReplicaLogDirsRequest {
        dirs: vec![AlterReplicaLogDir { path: path.display().to_string(), topics }],
    };
    let response = Connection::open(cluster.node(broker).kafka[0]).and_then(|mut it| it.call(2, &request));
    response.expect("the broker responds").results[0].partitions[0].error_code
}

/// The directories that DescribeLogDirs lists with a future replica.
fn future_directories(cluster: &Cluster, broker: u32) -> Vec<String> {
    let request = DescribeLogDirsRequest { topics: None };
    let response = Connection::open(cluster.node(broker).kafka[0]).and_then(|mut it| it.call(4, &request));
    let mut results = response.expect("the broker responds").results;
    results.retain(|dir| dir.topics.iter().flat_map(|topic| &topic.partitions).any(|it| it.is_future_key));
    results.into_iter().map(|dir| dir.log_dir).collect()
}

/// With one replica, nothing could hide a lost record.
#[test]
fn a_kafka_client_moves_the_only_replica_and_places_a_new_one() {
    let mut cluster = start(vec![Role::Both, Role::Broker], "");
    create(&cluster, TOPIC, 1, 1, &[]);
    let load = Load::start(&cluster.servers(), &LoadOptions::new(TOPIC, 1));
    progress(&cluster, &load, SOME);
    let broker = cluster.leader(TOPIC, 0);
    let dirs = cluster.log_dirs(broker);
    assert_eq!(alter(&cluster, broker, Path::new("/elsewhere"), 0), 57);
    assert_eq!(alter(&cluster, broker, &dirs[0], -1), 3);
    assert_eq!(alter(&cluster, broker, &dirs[0], 0), 0);
    wait_for_folders(&cluster, broker, [&["0"], &[]]);

    run(&cluster, &format!("configs alter --broker {broker} --add-config {RATE}=1"));
    assert_eq!(alter(&cluster, broker, &dirs[1], 0), 0);
    assert_eq!(future_directories(&cluster, broker), [dirs[1].display().to_string()]);
    wait_for_folders(&cluster, broker, [&["0"], &["0.future"]]);
    assert_eq!(alter(&cluster, broker, &dirs[0], 0), 0);
    assert!(future_directories(&cluster, broker).is_empty());
    wait_for_folders(&cluster, broker, [&["0"], &[]]);

    assert_eq!(alter(&cluster, broker, &dirs[1], 0), 0);
    run(&cluster, &format!("configs alter --broker {broker} --delete-config {RATE}"));
    wait_for_folders(&cluster, broker, [&[], &["0"]]);
    progress(&cluster, &load, SOME);
    cluster.kill(broker);
    cluster.spawn(broker);
    cluster.wait_ready();
    progress(&cluster, &load, SOME);

    let other = 3 - broker;
    assert_eq!(alter(&cluster, other, &cluster.log_dirs(other)[1], 0), 9);
    run(&cluster, &format!("topics reassign {TOPIC} --partition 0 --to {broker},{other}"));
    wait_for_folders(&cluster, other, [&[], &["0"]]);
    wait_in_sync(&cluster, TOPIC, 1, 2);
    conclude(&mut cluster, load, "AlterReplicaLogDirs", TOPIC, 1);
}

#[test]
fn a_failed_directory_is_rebuilt_without_a_restart_and_may_return() {
    const ALL: &[&str] = &["0", "1", "2"];
    let mut cluster = start(vec![Role::Both; 3], "");
    create(&cluster, TOPIC, 3, 3, &[]);
    wait_in_sync(&cluster, TOPIC, 3, 3);
    run(&cluster, &move_command(&cluster, 2, 1));
    let load = Load::start(&cluster.servers(), &LoadOptions::new(TOPIC, 3));
    progress(&cluster, &load, SOME);
    let Some(failing) = Immutable::make(&cluster.log_dirs(2)[1]) else {
        return machine::skip("this user or file system has no immutable files");
    };
    wait_for_folders(&cluster, 2, [ALL, ALL]);
    wait_in_sync(&cluster, TOPIC, 3, 3);
    progress(&cluster, &load, SOME);
    cluster.assert_healthy();

    drop(failing);
    cluster.restart(2);
    cluster.wait_ready();
    wait_for_folders(&cluster, 2, [ALL, &[]]);
    wait_in_sync(&cluster, TOPIC, 3, 3);
    conclude(&mut cluster, load, "rebuilt directory", TOPIC, 3);
}

/// Moves every replica of broker 1, including those of internal topics, to its other directory.
fn exchange_directories(cluster: &Cluster) {
    let mut connection = Connection::open(cluster.node(1).kafka[0]).expect("the broker runs");
    let found = connection.call(4, &DescribeLogDirsRequest { topics: None }).expect("it responds").results;
    let dirs = found.iter().zip(found.iter().rev()).map(|(source, target)| {
        let topics = source.topics.iter().map(|topic| AlterReplicaLogDirTopic {
            name: topic.name.clone(),
            partitions: topic.partitions.iter().map(|it| it.partition_index).collect(),
        });
        AlterReplicaLogDir { path: target.log_dir.clone(), topics: topics.collect() }
    });
    let response =
        connection.call(2, &AlterReplicaLogDirsRequest { dirs: dirs.collect() }).expect("it responds");
    assert!(
        response.results.iter().flat_map(|it| &it.partitions).all(|it| it.error_code == 0),
        "{response:?}"
    );
    cluster.eventually("the end of the moves", || future_directories(cluster, 1).pop().map_or(Ok(()), Err));
}

/// Runs a checked workload until its features have been in effect for several moves, and returns its problems.
async fn check_features(servers: String, seed: u64, features: [Feature; 3]) -> Vec<String> {
    const TIMEOUT: Duration = Duration::from_secs(120);
    let name = format!("{:?}", features[0]);
    let features = Features::from(features);
    let setup = Setup {
        features: features.clone(),
        partitions: 1,
        has_record_copies: true,
        has_faults: true,
        ..Setup::default()
    };
    let harness = RealTimeHarness::new(&name);
    let run = Run::new(harness.clone(), Endpoints { grpc: servers, ..Endpoints::default() }, seed);
    let topic = CombinedTopic::new(run.clone(), name, setup);
    Box::pin(topic.create(1)).await.expect("the topics can be created");
    let supervise = async {
        while !topic.exercised().is_superset(&features) {
            sleep(Duration::from_millis(200)).await;
        }
        sleep(3 * MOVE_INTERVAL).await;
        run.stop();
    };
    let workload = async {
        tokio::join!(supervise, topic.run_clients(1), topic.run_clients(2), topic.administer(MOVE_INTERVAL))
    };
    let ended = timeout(TIMEOUT, Box::pin(workload)).await;
    assert!(ended.is_ok(), "{}; {}", topic.summary(), topic.last_errors());
    topic.finish(Instant::now() + TIMEOUT).await;
    assert!(topic.is_fully_checked(), "{}", topic.summary());
    println!("{}", topic.summary());
    harness.history.reported()
}

#[test]
fn other_features_work_while_their_only_replicas_keep_moving() {
    use Feature::{Compaction, Retention, Schedules, ShareGroup, Tiering, Transactions};
    let (_store, store_config) = tiered_storage::directory();
    let config = format!(
        "{store_config}\nlog.cleaner.backoff.ms = 200\ntransaction.state.log.num.partitions = 1\n\
         offsets.topic.num.partitions = 1"
    );
    let mut cluster = start(vec![Role::Both], &config);
    let seed: u64 = rng("directory_moves").random();
    let runtime = tokio::runtime::Runtime::new().expect("a runtime can be built");
    let checks = [
        [Compaction, Transactions, ShareGroup],
        [Tiering, Transactions, Schedules],
        [Retention, Transactions, Schedules],
    ]
    .map(|features| runtime.spawn(Box::pin(check_features(cluster.servers(), seed, features))));
    while !checks.iter().all(|check| check.is_finished()) {
        thread::sleep(MOVE_INTERVAL);
        exchange_directories(&cluster);
    }
    let problems = checks.map(|check| runtime.block_on(check).expect("the workload ends")).concat();
    assert!(problems.is_empty(), "{}", problems.join("\n\n"));
    let log = cluster.log(1);
    let moves = log.matches("moved the replica").count();
    println!("{moves} moves");
    assert!(moves > 0 && !log.contains("corrupted") && !log.contains("cannot move"), "{log}");
    cluster.assert_healthy();
}
