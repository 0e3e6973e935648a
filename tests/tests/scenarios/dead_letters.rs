//! `vltava dead-letters`: each record is redriven once, for its own group, also when a step of that is interrupted.

use std::time::{Duration, Instant};

use serde_json::json;
use vltava_client::{Admin, Client, ClientError, ErrorCode};
use vltava_model::key_hash::partition_of_key;
use vltava_proto::v1::RedriveDeadLettersRequest;
use vltava_proto::v1::dead_letters_client::DeadLettersClient;
use vltava_tests::fixtures::dead_letters::{
    COPY, FAILED, TOPIC_NAME, create_dead_letter_topic, produce, read, reject, run, wait_count,
};
use vltava_tests::fixtures::share_groups::{JOBS, WORKERS, configure, single, wait_position};
use vltava_tests::fixtures::support::{PATIENT, RECOVERY, create, three, wait_in_sync};
use vltava_tests::{Cluster, Role, cli, wait};

#[test]
fn originals_are_read_at_a_rate_and_those_that_are_lost_or_refused_stay() {
    let cluster = single("");
    create_dead_letter_topic(&cluster);
    produce(&cluster, &(0..32).map(|at| format!("k{at}:v{at}\n")).collect::<String>());
    configure(&cluster, WORKERS, &[TOPIC_NAME]);
    reject(&cluster, WORKERS, 32);
    wait_count(&cluster, 32);
    cluster.cli(&["topics", "delete-records", JOBS, "--partition", "0", "--before-offset", "2"]).ok();
    assert_eq!(run(&cluster, "list", &["--key", "k5"])["count"], 1);
    let lost = &run(&cluster, "show", &[])["dead_letters"][0]["record_error"];
    assert!(lost.as_str().unwrap().contains("offset 0 of jobs-0 was deleted"), "{lost}");

    create(&cluster, "tiny", 1, 1, &["max.message.bytes=70"]);
    let refused = cluster.cli(&["dead-letters", "redrive", WORKERS, "--key", "k5", "--to", "tiny"]);
    assert!(refused.code == Some(1) && refused.err.contains("max.message.bytes"), "{refused:?}");

    let began_at = Instant::now();
    let redriven = cluster.cli(&["dead-letters", "redrive", WORKERS, "--rate", "20"]);
    assert!(began_at.elapsed() >= Duration::from_millis(1_400));
    assert!(
        redriven.code == Some(1) && redriven.err.contains("2 dead letters could not be handled"),
        "{redriven:?}"
    );
    let expected: Vec<_> =
        (2..32).map(|at| format!("k{at}=v{at} trace=7,redriven-for=workers@jobs")).collect();
    assert_eq!(read(&cluster, JOBS)[30..], expected);
    assert_eq!(run(&cluster, "list", &[])["count"], 2);
}

#[test]
fn a_step_that_has_no_result_is_repeated_without_duplicates() {
    let cluster = interrupted_redrive(&[TOPIC_NAME, COPY]);
    cluster.cli(&["topics", "delete", JOBS, "--yes"]).ok();
    let refused = cluster.cli(&["dead-letters", "redrive", WORKERS]);
    assert!(refused.err.contains("vltava topics undelete jobs"), "{refused:?}");
    cluster.cli(&["topics", "undelete", JOBS]).ok();

    assert_eq!(run(&cluster, "redrive", &[])["done"], 3);
    let keys: String = read(&cluster, JOBS).iter().map(|line| &line[..1]).collect();
    assert_eq!(keys, "abcabc");
    assert_eq!(run(&cluster, "list", &[])["count"], 0);
}

#[test]
fn a_repeated_step_that_lost_an_original_appends_nothing_twice() {
    let cluster = interrupted_redrive(&[TOPIC_NAME]);
    cluster.cli(&["topics", "delete-records", JOBS, "--partition", "0", "--before-offset", "1"]).ok();
    let redriven = cluster.cli(&["dead-letters", "redrive", WORKERS]);
    let keys: String = read(&cluster, JOBS).iter().map(|line| &line[..1]).collect();
    assert_eq!(keys, "bcabc", "{redriven:?}");
}

/// Of the dead letters a, b and c, the first two were appended in a step whose result the coordinator never got.
fn interrupted_redrive(configs: &[&str]) -> Cluster {
    let mut cluster = single(&format!("{PATIENT}\noffsets.topic.replication.factor = 1"));
    create_dead_letter_topic(&cluster);
    produce(&cluster, "a:1\nb:2\nc:3\n");
    configure(&cluster, WORKERS, configs);
    reject(&cluster, WORKERS, 3);
    wait_count(&cluster, 3);
    let follower = cluster.add_node(Role::Broker);
    cluster.restart(follower);
    cluster.wait_ready_node(follower);
    cluster.cli(&["topics", "reassign", JOBS, "--partition", "0", "--to", &format!("1,{follower}")]).ok();
    let coordinator = format!("127.0.0.1:{}", cluster.node(1).grpc);

    cluster.pause(follower);
    let in_doubt = tokio::runtime::Runtime::new().expect("threads can be started").block_on(async {
        let described = Admin::new(Client::connect(&coordinator).expect("the address is valid"))
            .describe_dead_letters(WORKERS)
            .await;
        let partition = described.expect("the group exists").ranges.remove(0).partition;
        let request =
            RedriveDeadLettersRequest { partition, offsets: vec![0, 1], target_topic: String::new() };
        DeadLettersClient::connect(format!("http://{coordinator}"))
            .await
            .expect("the node is running")
            .redrive_dead_letters(request)
            .await
    });
    assert_eq!(
        ClientError::from(in_doubt.expect_err("the follower is paused")).code(),
        ErrorCode::RequestTimedOut
    );
    cluster.resume(follower);
    let is_committed = || Some(read(&cluster, JOBS)).filter(|it| it.len() == 5).ok_or("not yet".to_owned());
    wait::until("the records of that step", RECOVERY, is_committed).expect("the step is committed");
    assert_eq!(cluster.terminate(1), Some(0));
    cluster.restart(1);

    wait_count(&cluster, 3);
    cluster
}

#[test]
fn a_dead_letter_that_was_written_twice_counts_once() {
    let cluster = single("");
    create_dead_letter_topic(&cluster);
    produce(&cluster, "a:1\n");
    configure(&cluster, WORKERS, &[TOPIC_NAME]);
    reject(&cluster, WORKERS, 1);
    wait_count(&cluster, 1);
    // As a new leader writes it, behind many dead letters of another group.
    let mut letter =
        cluster.cli(&["consume", FAILED, "--from-beginning", "--to-end", "--output", "json"]).json();
    letter["headers"].as_array_mut().unwrap().push(json!({"key": "__dlq.errors.repeated", "value": "true"}));
    let others = format!("{}\n", letter.to_string().replace(WORKERS, "others")).repeat(3_000);
    cluster.cli_with(&["produce", FAILED, "--input", "json"], format!("{others}{letter}\n").as_bytes()).ok();
    assert_eq!(run(&cluster, "list", &[])["count"], 1);
    assert_eq!(run(&cluster, "discard", &[])["done"], 1);
    assert_eq!(run(&cluster, "list", &[])["count"], 0);

    // The same record that fails again is another matter.
    wait_position(&cluster, WORKERS, (1, 0));
    cluster.cli(&["groups", "reset-offsets", WORKERS, "--topic", JOBS, "--to-earliest"]).ok();
    reject(&cluster, WORKERS, 1);
    wait_count(&cluster, 1);
}

/// The number of each record's key with its partition, by those numbers.
fn partitions_of_keys(cluster: &Cluster, topic: &str) -> Vec<(u32, u32)> {
    let read = cluster.cli(&["consume", topic, "--from-beginning", "--to-end", "--format", "%k %p\\n"]).ok();
    let parse = |line: &str| {
        let (key, partition) = line.split_once(' ')?;
        key.parse().ok().zip(partition.parse().ok())
    };
    let mut found: Vec<_> = read.lines().map(|line| parse(line).expect("it has two numbers")).collect();
    found.sort_unstable();
    found
}

#[test]
fn a_redrive_reaches_the_partitions_of_other_brokers_once_while_one_is_killed() {
    const RECORDS: u32 = 120;
    let mut cluster = three("offsets.topic.num.partitions = 3");
    create(&cluster, JOBS, 3, 3, &[]);
    create(&cluster, FAILED, 3, 3, &["errors.deadletterqueue.group.enable=true"]);
    create(&cluster, "wider", 5, 3, &[]);
    produce(&cluster, &(0..RECORDS).map(|at| format!("{at}:job\n")).collect::<String>());
    configure(&cluster, WORKERS, &[TOPIC_NAME]);
    reject(&cluster, WORKERS, RECORDS as usize);
    wait_count(&cluster, RECORDS.into());
    let originals = partitions_of_keys(&cluster, JOBS);

    let (elsewhere, back) = originals.split_at(12);
    for (key, _) in elsewhere {
        assert_eq!(run(&cluster, "redrive", &["--key", &key.to_string(), "--to", "wider"])["done"], 1);
    }
    let by_key = |(key, _): &(u32, u32)| (*key, partition_of_key(key.to_string().as_bytes(), 5).get());
    assert_eq!(partitions_of_keys(&cluster, "wider"), Vec::from_iter(elsewhere.iter().map(by_key)));

    let mut running = cli::command(&cluster.servers(), &["dead-letters", "redrive", WORKERS, "--rate", "30"])
        .spawn()
        .expect("the binary runs");
    let has_begun = || (read(&cluster, JOBS).len() > originals.len()).then_some(()).ok_or("none".to_owned());
    wait::until("the first records", RECOVERY, has_begun).unwrap();
    let killed = cluster.leader(JOBS, 2);
    cluster.kill(killed);
    let ended = running.wait().expect("it ends");
    cluster.restart(killed);
    wait_in_sync(&cluster, JOBS, 3, 3);
    assert!(ended.success(), "{ended}\n{}", cluster.logs());
    wait_count(&cluster, 0);
    let mut expected = [&originals[..], back].concat();
    expected.sort_unstable();
    assert_eq!(partitions_of_keys(&cluster, JOBS), expected);
    cluster.assert_healthy();
}
