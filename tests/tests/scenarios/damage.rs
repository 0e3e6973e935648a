//! Flipped bits on disks: detected, never served, never replicated, and repaired from a peer.

use std::fs;

use serde_json::Value;
use vltava_kafka::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use vltava_model::batch::Batch;
use vltava_tests::fixtures::damage::{
    CONFIGS, DamageSite, LINES, TOPIC, assert_intact, elect_preferred, files, fill, flip, flip_bit, metric,
    preferred, replica_dir, separate_roles, wait_repaired,
};
use vltava_tests::fixtures::support::{RECOVERY, assert_replicas_agree, wait_in_sync};
use vltava_tests::kafka::Connection;
use vltava_tests::{Cluster, ClusterOptions, Role, wait};

/// A controller and three brokers whose scrubbers run continuously.
fn with_scrubbers() -> Cluster {
    let nodes = vec![Role::Controller, Role::Broker, Role::Broker, Role::Broker];
    let extra = "log.scrubber.interval.ms = 300\nlog.scrubber.io.max.bytes.per.second = 100000000".to_owned();
    Cluster::with(ClusterOptions { nodes, extra, ..ClusterOptions::default() })
}

/// A bit flips in old records that nobody reads, first at a follower, then at the leader. The scrubber finds
/// it, and both replicas are copied anew.
#[test]
fn the_scrubber_finds_damage_in_unread_records() {
    let mut cluster = with_scrubbers();
    let lines = fill(&cluster, 3, CONFIGS);
    let leader = cluster.leader(TOPIC, 0);
    let follower = [2, 3, 4].into_iter().find(|id| *id != leader).expect("there are three");
    for victim in [follower, leader] {
        flip(&replica_dir(&cluster, victim), DamageSite::Sealed);
        wait_repaired(&cluster, victim, 1, 3);
    }
    assert_intact(&cluster, &lines, "after the repairs");
    let quarantined = replica_dir(&cluster, follower).with_extension("damaged");
    wait::until("the deletion of the corrupted files", RECOVERY, || {
        let is_deleted =
            cluster.log(follower).contains("deleting the files of a corrupted") && !quarantined.exists();
        is_deleted.then_some(()).ok_or_else(|| cluster.log(follower))
    })
    .unwrap();
    // The last in-sync replica reports its damage and keeps serving the rest.
    let left = cluster.leader(TOPIC, 0);
    [2, 3, 4].into_iter().filter(|id| *id != left).for_each(|id| cluster.kill(id));
    cluster.wait_isr(TOPIC, 0, 1);
    let (path, position) = flip(&replica_dir(&cluster, left), DamageSite::Sealed);
    wait::until("damage that is left", RECOVERY, || {
        match metric(&cluster, left, "vltava_scrubber_left_total")? {
            0 => Err("none was met".to_owned()),
            _ => Ok(()),
        }
    })
    .unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    assert!(
        cluster.log(left).contains("no other in-sync replica to rebuild it from"),
        "{}",
        cluster.log(left)
    );
    assert_eq!(cluster.leader(TOPIC, 0), left);
    flip_bit(&path, position);
    [2, 3, 4].into_iter().filter(|id| *id != left).for_each(|id| cluster.spawn(id));
    cluster.wait_ready();
    wait_in_sync(&cluster, TOPIC, 1, 3);
    assert_intact(&cluster, &lines, "restored");
    cluster.assert_healthy();
    assert_replicas_agree(&mut cluster, "scrubbed", TOPIC, 1);
}

/// The corruption is found while a response is streamed, when that can no longer carry an error code.
#[test]
fn a_kafka_consumer_that_is_disconnected_for_corruption_gets_intact_records_on_its_retry() {
    let cluster = Cluster::with(ClusterOptions::default());
    let lines = fill(&cluster, 3, CONFIGS);
    let victim = cluster.leader(TOPIC, 0);
    flip_bit(&files(&replica_dir(&cluster, victim), "log")[0], 3_800_000);
    let mut read = Vec::new();
    let mut fetch_offset = 0;
    let mut disconnections = 0;
    let finished = wait::until("all records", RECOVERY, || {
        let port = cluster.node(cluster.leader(TOPIC, 0)).kafka[0];
        let mut connection = Connection::open(port).map_err(|error| error.to_string())?;
        while fetch_offset < LINES as i64 {
            let partition =
                FetchPartition { fetch_offset, partition_max_bytes: 1 << 20, ..Default::default() };
            let topic =
                FetchTopic { topic: TOPIC.to_owned(), partitions: vec![partition], ..Default::default() };
            let response = connection.call(11, &FetchRequest { topics: vec![topic], ..Default::default() });
            disconnections += usize::from(response.is_err());
            let partition =
                response.map_err(|error| error.to_string())?.responses.remove(0).partitions.remove(0);
            let records = partition.records.filter(|records| !records.is_empty());
            let records =
                records.ok_or_else(|| format!("error {} at {fetch_offset}", partition.error_code))?;
            for batch in Batch::split(records, usize::MAX).expect("the checksums match") {
                batch.visit(|record| read.extend([record.value.unwrap(), b"\n"].concat())).unwrap();
                fetch_offset = batch.header().end_offset().get() as i64;
            }
        }
        Ok(())
    });
    finished.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    assert!(read == lines.as_bytes(), "the records differ");
    // Without the page cache, the response is not streamed, and has an error code instead.
    assert!(disconnections <= 1, "the retry was disconnected again");
    println!("{disconnections} disconnection(s)");
    wait_repaired(&cluster, victim, 1, 3);
}

/// Bits flip under a running leader; a consumer that reads from the beginning does not notice.
#[test]
fn a_leader_that_is_damaged_while_it_runs() {
    let mut cluster = separate_roles();
    let lines = fill(&cluster, 3, CONFIGS);
    for (times, place) in (1..).zip([DamageSite::Active, DamageSite::Sealed, DamageSite::LeaderEpoch]) {
        let leader = preferred(&cluster);
        elect_preferred(&cluster, leader);
        flip(&replica_dir(&cluster, leader), place);
        assert_intact(&cluster, &lines, &format!("{place:?}"));
        wait_repaired(&cluster, leader, times, 3);
        let log = cluster.log(leader);
        assert!(log.contains("the replica is corrupted"), "{log}");
    }
    assert_intact(&cluster, &lines, "after the repairs");
    cluster.assert_healthy();
    assert_replicas_agree(&mut cluster, "damaged leader", TOPIC, 1);
}

/// A leader detects its damage while it reads for a follower that has lost its disk; the third replica is
/// intact.
#[test]
fn a_leader_that_is_damaged_where_only_a_follower_reads() {
    let mut cluster = separate_roles();
    let lines = fill(&cluster, 3, CONFIGS);
    let leader = preferred(&cluster);
    elect_preferred(&cluster, leader);
    let other = [2, 3, 4].into_iter().find(|id| *id != leader).expect("there are three");
    cluster.kill(other);
    for dir in cluster.log_dirs(other) {
        fs::remove_dir_all(dir).expect("the disk can be emptied");
    }
    flip(&replica_dir(&cluster, leader), DamageSite::Sealed);
    cluster.spawn(other);
    cluster.wait_ready();
    wait_repaired(&cluster, leader, 1, 3);
    assert_intact(&cluster, &lines, "after the repair");
    cluster.assert_healthy();
    assert_replicas_agree(&mut cluster, "damage under a follower", TOPIC, 1);
}

/// The replicas are damaged one after the other, each in another place. The last one stays offline until an
/// intact replica returns.
#[test]
fn all_replicas_are_damaged_one_after_the_other() {
    let mut cluster = separate_roles();
    let lines = fill(&cluster, 3, CONFIGS);
    let replicas: Vec<u32> = (partition(&cluster)["replicas"].as_array().expect("it has replicas").iter())
        .filter_map(|id| u32::try_from(id.as_u64()?).ok())
        .collect();
    let [first, second, third] = replicas[..] else { panic!("{replicas:?} are not three") };
    elect_preferred(&cluster, first);
    flip(&replica_dir(&cluster, first), DamageSite::Sealed);
    assert_intact(&cluster, &lines, "the first is damaged");
    wait_repaired(&cluster, first, 1, 3);

    cluster.kill(first);
    assert_eq!(cluster.leader(TOPIC, 0), second);
    flip(&replica_dir(&cluster, second), DamageSite::Active);
    assert_intact(&cluster, &lines, "the second is damaged");
    wait_repaired(&cluster, second, 1, 2);

    cluster.kill(second);
    assert_eq!(cluster.leader(TOPIC, 0), third);
    flip(&replica_dir(&cluster, third), DamageSite::LeaderEpoch);
    let seen = cluster.cli(&["consume", TOPIC, "--from-beginning", "--timeout-ms", "3000"]).out;
    assert!(lines.starts_with(&seen) && seen.len() < lines.len(), "{} bytes were shown", seen.len());
    cluster.wait_partition(TOPIC, 0, "no leader", |partition| partition["leader"].is_null().then_some(()));
    // Only the second is known to have all acknowledged records; the first may lack some.
    cluster.spawn(first);
    cluster.wait_ready();
    assert!(partition(&cluster)["leader"].is_null(), "{}", cluster.logs());
    cluster.spawn(second);
    cluster.wait_ready();
    assert_intact(&cluster, &lines, "the third is damaged");
    wait_repaired(&cluster, third, 1, 3);
    elect_preferred(&cluster, first);
    assert_intact(&cluster, &lines, "all are back");
    cluster.assert_healthy();
    assert_replicas_agree(&mut cluster, "all damaged", TOPIC, 1);
}

/// A killed leader's journal is unreadable. What its logs lack is unknown, so they are all copied anew.
#[test]
fn a_damaged_journal_is_noticed_and_its_replicas_copied_anew() {
    let mut cluster = separate_roles();
    let lines = fill(&cluster, 3, CONFIGS);
    let victim = preferred(&cluster);
    cluster.kill(victim);
    let dir = cluster.log_dirs(victim)[0].join("journal");
    // Within the first group.
    flip_bit(&files(&dir, "journal")[0], 4096 + 100);
    cluster.spawn(victim);
    cluster.wait_ready();
    wait_repaired(&cluster, victim, 1, 3);
    assert!(cluster.log_dirs(victim)[0].join("journal.damaged").is_dir());
    elect_preferred(&cluster, victim);
    assert_intact(&cluster, &lines, "after the repair");
    cluster.assert_healthy();
    assert_replicas_agree(&mut cluster, "damaged journal", TOPIC, 1);
}

fn partition(cluster: &Cluster) -> Value {
    cluster.describe(TOPIC).expect("the topic is there")["partitions"][0].clone()
}

/// The only in-sync replica is damaged: it stays offline, across restarts too, until the file is restored.
#[test]
fn the_only_replica_stays_offline_until_it_is_restored() {
    let nodes = vec![Role::Controller, Role::Broker, Role::Broker];
    let mut cluster = Cluster::with(ClusterOptions { nodes, ..ClusterOptions::default() });
    let lines = fill(&cluster, 2, &["segment.bytes=12000000", "min.insync.replicas=1"]);
    let holder = cluster.leader(TOPIC, 0);
    let other = if holder == 2 { 3 } else { 2 };
    // The other one lacks the last record.
    cluster.kill(other);
    cluster.wait_isr(TOPIC, 0, 1);
    cluster.cli_with(&["produce", TOPIC], b"one has this\n").ok();
    let (path, position) = flip(&replica_dir(&cluster, holder), DamageSite::Sealed);
    let read = ["consume", TOPIC, "--from-beginning", "--timeout-ms", "3000"];
    let seen = cluster.cli(&read).out;
    assert!(lines.starts_with(&seen) && seen.len() < lines.len(), "{} bytes were shown", seen.len());
    cluster.wait_partition(TOPIC, 0, "no leader", |partition| partition["leader"].is_null().then_some(()));
    cluster.spawn(other);
    cluster.restart(holder);
    cluster.wait_ready();
    let now = partition(&cluster);
    let what = now["damaged"][0]["what"].as_str().unwrap_or_default().to_owned();
    assert_eq!(now["damaged"][0]["broker"], holder, "{now}");
    assert!(what.contains(&path.display().to_string()), "{now}");
    assert!(now["leader"].is_null() && now["isr"] == serde_json::json!([]), "{now}");
    wait::until("advice", RECOVERY, || match cluster.log(holder).contains("--election-type unclean") {
        true => Ok(()),
        false => Err("it is not in the log".to_owned()),
    })
    .unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    // Removing the marker without repairing the damage is detected.
    assert_eq!(cluster.terminate(holder), Some(0), "{}", cluster.logs());
    let mark = replica_dir(&cluster, holder).join("damaged");
    fs::remove_file(&mark).expect("the mark is there");
    cluster.spawn(holder);
    cluster.wait_ready();
    wait::until("the mark to be back", RECOVERY, || {
        if mark.exists() { Ok(()) } else { Err("it is not".to_owned()) }
    })
    .unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    assert!(partition(&cluster)["leader"].is_null());
    // Restored.
    assert_eq!(cluster.terminate(holder), Some(0), "{}", cluster.logs());
    flip_bit(&path, position);
    fs::remove_file(&mark).expect("the mark is there");
    cluster.spawn(holder);
    cluster.wait_ready();
    cluster.wait_isr(TOPIC, 0, 2);
    let seen = cluster.cli(&["consume", TOPIC, "--from-beginning", "--timeout-ms", "5000"]).out;
    assert!(seen == lines + "one has this\n", "{} bytes\n{}", seen.len(), cluster.logs());
    cluster.assert_healthy();
}

#[test]
fn the_only_replica_resumes_without_its_first_segment_once_the_loss_is_accepted() {
    let mut cluster = Cluster::with(ClusterOptions { nodes: vec![Role::Both], ..ClusterOptions::default() });
    let lines = fill(&cluster, 1, &["segment.bytes=12000000"]);
    let consume = ["consume", TOPIC, "--group", "g", "--from-beginning", "--max-messages", "1"];
    cluster.cli(&consume).ok();
    let dir = replica_dir(&cluster, 1);
    assert_eq!(cluster.terminate(1), Some(0), "{}", cluster.logs());
    fs::remove_file(&files(&dir, "log")[0]).unwrap();
    cluster.spawn(1);
    cluster.wait_partition(TOPIC, 0, "the corruption", |partition| {
        partition["damaged"].is_array().then_some(())
    });

    assert_eq!(cluster.terminate(1), Some(0), "{}", cluster.logs());
    fs::rename(dir.join("damaged"), dir.join("accept-lost-start")).unwrap();
    cluster.spawn(1);
    let start =
        cluster.wait_partition(TOPIC, 0, "the log start", |partition| partition["log_start_offset"].as_u64());
    let resumed = cluster.cli(&consume);
    assert_eq!(resumed.out.lines().next(), lines.lines().nth(start as usize), "{}", resumed.err);
    assert!(resumed.err.contains(&format!("skipped offsets 1 to {},", start - 1)), "{}", resumed.err);
}

/// Each broker is elected before the controller learns of its damage, which must not make the others delete theirs.
#[test]
fn no_replica_is_deleted_when_all_are_damaged() {
    let nodes = vec![Role::Controller, Role::Broker, Role::Broker, Role::Broker];
    let mut cluster = Cluster::with(ClusterOptions { nodes, ..ClusterOptions::default() });
    fill(&cluster, 3, &["segment.bytes=12000000", "min.insync.replicas=3"]);
    let dirs = [2, 3, 4].map(|id| replica_dir(&cluster, id));
    for (id, dir) in (2..).zip(&dirs) {
        assert_eq!(cluster.terminate(id), Some(0), "{}", cluster.logs());
        fs::remove_file(&files(dir, "log")[0]).unwrap();
    }
    let segments = || dirs.each_ref().map(|dir| files(dir, "log"));
    let before = segments();
    for id in [2, 3, 4] {
        cluster.spawn(id);
        cluster.wait_ready_node(id);
    }
    cluster.wait_partition(TOPIC, 0, "three corrupted replicas", |partition| {
        (partition["damaged"].as_array()?.len() == 3).then_some(())
    });
    assert_eq!(segments(), before);
}
