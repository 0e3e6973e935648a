//! Disks that fail and disks that are full.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::fs::{FallocateFlags, fallocate, statvfs};
use vltava_model::ErrorClass;
use vltava_proto::v1::FetchRequest;
use vltava_tests::fixtures::api::{Api, append};
use vltava_tests::fixtures::support::{
    RECOVERY, assert_replicas_agree, conclude, create, progress, wait_in_sync,
};
use vltava_tests::load::{Load, LoadOptions};
use vltava_tests::{Cluster, ClusterOptions, Role, cli, machine, wait};

const TOPIC: &str = "disks";
const SOME: u64 = 200;

/// The longest stall of writes while enough replicas are healthy, on a slow and busy machine; far below
/// `replica.lag.time.max.ms`.
const STALL_MAX: Duration = Duration::from_secs(4);

/// Files that even root can't write to, not even through open descriptors; undone when dropped.
pub struct Immutable(PathBuf);

impl Immutable {
    /// `None` where the file system or the user can't do that.
    pub fn make(path: &Path) -> Option<Self> {
        let made = Command::new("chattr").args(["-R", "+i"]).arg(path).output().ok()?;
        let immutable = Self(path.to_owned());
        made.status.success().then_some(immutable)
    }
}

impl Drop for Immutable {
    fn drop(&mut self) {
        // Harmless if setting the attribute failed.
        let _ = Command::new("chattr").args(["-R", "-i"]).arg(&self.0).output();
    }
}

/// One of a broker's two directories fails every write: its partitions fail over to other brokers, the other
/// directory keeps serving, and the process stays up.
#[test]
fn one_log_directory_fails_while_the_other_serves() {
    let partitions = 6;
    let mut cluster = Cluster::with(ClusterOptions { log_dirs: 2, ..ClusterOptions::default() });
    create(&cluster, TOPIC, partitions, 3, &[]);
    wait_in_sync(&cluster, TOPIC, partitions, 3);
    let load = Load::start(&cluster.servers(), &LoadOptions::new(TOPIC, partitions));
    progress(&cluster, &load, SOME);
    let controller = cluster.controller();
    let victim = cluster.ids().into_iter().find(|id| *id != controller).expect("there are others");
    let Some(failing) = Immutable::make(&cluster.log_dirs(victim)[1]) else {
        return machine::skip("this user or file system has no immutable files");
    };
    progress(&cluster, &load, SOME);
    // Replicas in the failed directory leave the ISR; those in the other one stay.
    let in_sync = |cluster: &Cluster| -> Result<usize, String> {
        let described = cluster.describe(TOPIC)?;
        let partitions = described["partitions"].as_array().ok_or("no partitions")?;
        let has = |partition: &&serde_json::Value| {
            partition["isr"].as_array().is_some_and(|isr| isr.iter().any(|id| *id == victim))
        };
        Ok(partitions.iter().filter(has).count())
    };
    let left = wait::until("half of the partitions to leave", RECOVERY, || match in_sync(&cluster)? {
        3 => Ok(()),
        other => Err(format!("node {victim} is in the ISR of {other} of {partitions}")),
    });
    left.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    load.longest_gap();
    progress(&cluster, &load, SOME * 5);
    eprintln!("with a failed directory: longest gap {:?}", load.longest_gap());
    assert_eq!(in_sync(&cluster), Ok(3), "{}", cluster.logs());
    cluster.assert_healthy();
    // The disk is repaired, the process started again: everything comes back.
    drop(failing);
    cluster.restart(victim);
    cluster.wait_ready();
    wait_in_sync(&cluster, TOPIC, partitions, 3);
    conclude(&mut cluster, load, "failed directory", TOPIC, partitions);
}

/// A node that was once started by root leaves files that its own user may not open. That must not be
/// reported as a failed disk.
#[test]
fn files_of_another_user_are_named_with_their_owner() {
    const USER: u32 = 65_534;
    if !rustix::process::geteuid().is_root() {
        return machine::skip("only root can run a node as another user");
    }
    let mut cluster = Cluster::with(ClusterOptions { nodes: vec![Role::Both], ..ClusterOptions::default() });
    create(&cluster, TOPIC, 1, 1, &[]);
    cluster.cli_with(&["produce", TOPIC], b"record\n").ok();
    assert_eq!(cluster.terminate(1), Some(0), "{}", cluster.logs());
    let chown = |path: &Path, user: &str| {
        let changed = Command::new("chown").args(["-R", user]).arg(path).status().expect("there is chown");
        assert!(changed.success());
    };
    chown(&cluster.data(1), &USER.to_string());
    let everybody =
        |path: &Path| fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("it is ours");
    everybody(cluster.scratch());
    let mut files = Vec::new();
    for dir in [cluster.log_dirs(1)[0].clone(), cluster.data(1).join("metadata")] {
        files_below(&dir, &mut files);
    }
    assert!(files.len() > 10, "{files:?}");
    let config = cluster.config(1);
    let refused = |file: &Path| {
        chown(file, "0");
        let check = Command::new(cli::binary()).args(["server", "--config"]).arg(&config).uid(USER).output();
        chown(file, &USER.to_string());
        let ran = check.expect("the binary runs");
        let said = String::from_utf8_lossy(&ran.stderr).into_owned();
        let names = |words: &str| said.contains(words);
        assert!(
            names(&file.display().to_string()) && names("belongs to root") && names("chown -R"),
            "{said}"
        );
        assert!(!names("disk"), "{said}");
    };
    // Every kind of file: locks, checkpoints, segments, the journal, the metadata log.
    files.iter().for_each(|file| refused(file));
    cluster.assert_healthy();
}

fn files_below(dir: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(dir).expect("it can be read").flatten() {
        if entry.path().is_dir() { files_below(&entry.path(), found) } else { found.push(entry.path()) }
    }
}

/// All of a broker's directories fail: it exits with the reason, and its partitions fail over.
#[test]
fn a_broker_whose_only_log_directory_fails_leaves() {
    let nodes = vec![Role::Controller, Role::Broker, Role::Broker, Role::Broker];
    let mut cluster = Cluster::with(ClusterOptions { nodes, ..ClusterOptions::default() });
    create(&cluster, TOPIC, 2, 3, &[]);
    let load = Load::start(&cluster.servers(), &LoadOptions::new(TOPIC, 2));
    progress(&cluster, &load, SOME);
    let leader = cluster.leader(TOPIC, 0);
    let Some(failing) = Immutable::make(&cluster.log_dirs(leader)[0]) else {
        return machine::skip("this user or file system has no immutable files");
    };
    let code = cluster.wait_end(leader);
    assert_eq!(code, Some(73), "{}", cluster.logs());
    assert!(cluster.log(leader).contains("every log directory has failed"), "{}", cluster.logs());
    progress(&cluster, &load, SOME);
    drop(failing);
    cluster.spawn(leader);
    cluster.wait_ready();
    wait_in_sync(&cluster, TOPIC, 2, 3);
    conclude(&mut cluster, load, "only directory", TOPIC, 2);
}

/// A small tmpfs; unmounted when dropped.
pub struct SmallDisk(PathBuf);

impl SmallDisk {
    pub fn mount(path: &Path, size: &str) -> Option<Self> {
        fs::create_dir_all(path).expect("a directory can be made");
        let size = format!("size={size}");
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &size, "vltava-test"])
            .arg(path)
            .output()
            .ok()?;
        mounted.status.success().then(|| Self(path.to_owned()))
    }

    /// Takes all free space with one file, and returns its path.
    pub fn fill(&self) -> PathBuf {
        let path = self.0.join("filler");
        let file = File::create(&path).expect("a file can be made");
        let mut taken = 0;
        // The node writes concurrently, so repeat until nothing is free.
        while let Ok(stat) = statvfs(&self.0)
            && stat.f_bavail > 0
        {
            let room = stat.f_bavail * stat.f_bsize;
            match fallocate(&file, FallocateFlags::empty(), taken, room) {
                Ok(()) => taken += room,
                Err(_) => std::thread::yield_now(),
            }
        }
        path
    }
}

impl SmallDisk {
    pub fn free_bytes(&self) -> u64 {
        statvfs(&self.0).map_or(0, |stat| stat.f_bavail * stat.f_bsize)
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).output();
    }
}

/// On a full disk, produce fails with a retriable error, reads continue, and writes resume once there is
/// space.
#[test]
fn a_full_disk_refuses_writes_serves_reads_and_recovers() {
    if machine::has_passed_in_user_namespace() {
        return;
    }
    let options = ClusterOptions {
        nodes: vec![Role::Both],
        extra: "log.journal.file.bytes = \"1MiB\"\nlog.dir.free.bytes.min = \"4MiB\"".to_owned(),
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::prepare(options);
    let Some(small) = SmallDisk::mount(&cluster.log_dirs(1)[0], "64m") else {
        return machine::skip("this user can't mount a tmpfs");
    };
    cluster.spawn(1);
    cluster.wait_ready();
    create(&cluster, TOPIC, 1, 1, &[]);
    let load = Load::start(&cluster.servers(), &LoadOptions::new(TOPIC, 1));
    progress(&cluster, &load, SOME);
    let filler = small.fill();
    let api = Api::new(cluster.node(1).grpc);
    let refused = wait::until("a refusal", RECOVERY, || match api.append(append(TOPIC, 0, &[b'x'; 1000])) {
        Ok(_) => Err("it is still written".to_owned()),
        Err(error) => Ok(error),
    });
    let refused = refused.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    eprintln!("a full disk says {refused}");
    assert_ne!(refused.class(), ErrorClass::GiveUp, "{refused}");
    let read = api.fetch(FetchRequest { topic: TOPIC.to_owned(), ..FetchRequest::default() });
    assert!(
        read.is_ok_and(|read| !read.records.is_empty()),
        "a full disk must serve reads\n{}",
        cluster.logs()
    );
    fs::remove_file(filler).expect("it can be removed");
    progress(&cluster, &load, SOME);
    let finished = load.finish();
    cluster.assert_healthy();
    // The test's own appends are foreign to the load, and are read twice.
    finished.verify(&cluster, TOPIC, 1, 20_000);
    // And after a crash on the disk that was full.
    cluster.restart(1);
    cluster.wait_ready();
    drop(cluster);
    drop(small);
}

/// A follower's disk fills up, then a leader's: the leader does not wait for the follower, and a full leader
/// steps down. With space again, both rejoin the ISR.
#[test]
fn one_full_disk_does_not_stall_a_replicated_partition() {
    if machine::has_passed_in_user_namespace() {
        return;
    }
    let options = ClusterOptions {
        nodes: vec![Role::Controller, Role::Broker, Role::Broker, Role::Broker],
        extra: "log.journal.file.bytes = \"1MiB\"\nlog.dir.free.bytes.min = \"4MiB\"".to_owned(),
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::prepare(options);
    let mut disks = BTreeMap::new();
    for id in cluster.ids() {
        let Some(small) = SmallDisk::mount(&cluster.log_dirs(id)[0], "96m") else {
            return machine::skip("this user can't mount a tmpfs");
        };
        disks.insert(id, small);
        cluster.spawn(id);
    }
    cluster.wait_ready();
    create(&cluster, TOPIC, 1, 3, &["min.insync.replicas=2"]);
    wait_in_sync(&cluster, TOPIC, 1, 3);
    let load = Load::start(&cluster.servers(), &LoadOptions::new(TOPIC, 1));
    progress(&cluster, &load, SOME);
    let leader = cluster.leader(TOPIC, 0);
    let follower = cluster.ids().into_iter().skip(1).find(|id| *id != leader).expect("there are three");
    for (victim, what) in [(follower, "following"), (leader, "leading")] {
        load.longest_gap();
        let filler = disks[&victim].fill();
        cluster.wait_isr(TOPIC, 0, 2);
        progress(&cluster, &load, SOME * 5);
        let gap = load.longest_gap();
        eprintln!("with the full disk of a replica that was {what}: longest gap {gap:?}");
        assert!(gap < machine::allow_for_load(STALL_MAX), "{gap:?} without an ack\n{}", cluster.logs());
        assert!(cluster.log(victim).contains(&format!("{what} is suspended")), "{}", cluster.logs());
        assert_ne!(cluster.leader(TOPIC, 0), victim, "{}", cluster.logs());
        fs::remove_file(filler).expect("it can be removed");
        wait_in_sync(&cluster, TOPIC, 1, 3);
        progress(&cluster, &load, SOME);
    }
    conclude(&mut cluster, load, "full disks", TOPIC, 1);
    drop(cluster);
    drop(disks);
}

/// Another program fills a node's only disk to the last byte, and the node is killed and restarted. Each way
/// to free space works, and nothing acknowledged is lost.
#[test]
fn a_node_that_starts_without_a_free_byte_can_be_emptied() {
    const MB: u64 = 1 << 20;
    if machine::has_passed_in_user_namespace() {
        return;
    }
    let options = ClusterOptions {
        nodes: vec![Role::Both],
        extra: "log.journal.file.bytes = \"1MiB\"\nlog.dir.free.bytes.min = \"1MiB\"".to_owned(),
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::prepare(options);
    let Some(small) = SmallDisk::mount(&cluster.data(1), "80m") else {
        return machine::skip("this user can't mount a tmpfs");
    };
    cluster.spawn(1);
    cluster.wait_ready();
    create(&cluster, TOPIC, 1, 1, &[]);
    let load = LoadOptions { pace: Duration::from_millis(5), ..LoadOptions::new(TOPIC, 1) };
    let load = Load::start(&cluster.servers(), &load);
    progress(&cluster, &load, SOME);
    let ways: [(&str, &[&str]); 3] = [
        ("old", &["configs", "alter", "--topic", "old", "--add-config", "retention.bytes=1048576"]),
        ("cut", &["topics", "delete-records", "cut", "--partition", "0", "--before-offset", "8"]),
        ("gone", &["topics", "delete", "gone"]),
    ];
    let api = Api::new(cluster.node(1).grpc);
    for (topic, _) in ways {
        create(&cluster, topic, 1, 1, &["segment.bytes=1048576"]);
        for _ in 0..10 {
            api.append(append(topic, 0, &[b'x'; 600_000])).expect("there is room");
        }
    }
    for (topic, way) in ways {
        cluster.kill(1);
        small.fill();
        assert_eq!(small.free_bytes(), 0);
        cluster.spawn(1);
        cluster.wait_ready();
        let began = small.free_bytes();
        assert!(began < MB, "{began} bytes are free");
        // The old connection ended with the process.
        let api = Api::new(cluster.node(1).grpc);
        let read = api.fetch(FetchRequest { topic: topic.to_owned(), ..FetchRequest::default() });
        let read = read.unwrap_or_else(|error| panic!("{topic}: {error}\n{}", cluster.logs()));
        assert!(!read.records.is_empty(), "{topic} can be read\n{}", cluster.logs());
        let refused = api.append(append(topic, 0, b"x")).expect_err("there is no room");
        assert_ne!(refused.class(), ErrorClass::GiveUp, "{refused}");
        cluster.cli(way).ok();
        let freed = wait::until("room", RECOVERY, || match small.free_bytes() {
            free if free > 2 * MB => Ok(free),
            free => Err(format!("{free} bytes are free after {way:?}")),
        });
        let freed = freed.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
        eprintln!("{}: {began} bytes were free, then {freed}", way.join(" "));
        progress(&cluster, &load, SOME);
    }
    assert!(!cluster.log(1).contains("goes offline"), "{}", cluster.logs());
    conclude(&mut cluster, load, "a start on a full disk", TOPIC, 1);
    drop(cluster);
    drop(small);
}

/// A follower starts on a completely full disk: it deletes what its leader deletes, and rejoins the ISR once
/// there is space.
#[test]
fn a_follower_without_a_free_byte_deletes_what_its_leader_has_deleted() {
    if machine::has_passed_in_user_namespace() {
        return;
    }
    let options = ClusterOptions {
        nodes: vec![Role::Controller, Role::Broker, Role::Broker, Role::Broker],
        extra: "log.journal.file.bytes = \"1MiB\"\nlog.dir.free.bytes.min = \"1MiB\"".to_owned(),
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::prepare(options);
    let mut disks = BTreeMap::new();
    for id in cluster.ids() {
        let Some(small) = SmallDisk::mount(&cluster.log_dirs(id)[0], "64m") else {
            return machine::skip("this user can't mount a tmpfs");
        };
        disks.insert(id, small);
        cluster.spawn(id);
    }
    cluster.wait_ready();
    create(&cluster, TOPIC, 1, 3, &["min.insync.replicas=2", "segment.bytes=1048576"]);
    wait_in_sync(&cluster, TOPIC, 1, 3);
    let leader = cluster.leader(TOPIC, 0);
    let api = Api::new(cluster.node(leader).grpc);
    for _ in 0..10 {
        api.append(append(TOPIC, 0, &[b'x'; 600_000])).expect("there is room");
    }
    let follower = cluster.ids().into_iter().skip(1).find(|id| *id != leader).expect("there are three");
    wait_in_sync(&cluster, TOPIC, 1, 3);
    cluster.kill(follower);
    let filler = disks[&follower].fill();
    api.append(append(TOPIC, 0, b"x")).expect("two are enough");
    cluster.spawn(follower);
    cluster.wait_ready();
    assert_eq!(cluster.leader(TOPIC, 0), leader, "{}", cluster.logs());
    cluster.cli(&["topics", "delete-records", TOPIC, "--partition", "0", "--before-offset", "8"]).ok();
    let freed = wait::until("room", RECOVERY, || match disks[&follower].free_bytes() {
        free if free > 2 << 20 => Ok(free),
        free => Err(format!("{free} bytes are free")),
    });
    freed.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    fs::remove_file(filler).expect("it can be removed");
    wait_in_sync(&cluster, TOPIC, 1, 3);
    cluster.assert_healthy();
    assert_replicas_agree(&mut cluster, "a follower on a full disk", TOPIC, 1);
    drop(cluster);
    drop(disks);
}
