//! `vltava work` with other workers, during maintenance, and when it or its surroundings fail.

use std::fs::{self, File};
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use vltava_tests::fixtures::scheduled_delivery::eventually;
use vltava_tests::fixtures::share_groups::{
    CONFIG, JOBS, WORKERS, configure, produce, single, wait_position,
};
use vltava_tests::fixtures::support::{create, three, wait_in_sync};
use vltava_tests::fixtures::transactional_producer::{Producer, Protocol};
use vltava_tests::fixtures::workers::{Pool, dead_letters, lines};
use vltava_tests::{Cluster, cli};

/// Jobs named `long` run until [`release`].
const SCRIPT: &str = "job=$(cat); echo $job $VLTAVA_RECORD_ATTEMPT >> begun
    while [ $job = long ] && [ ! -e go ]; do sleep 0.05; done; echo $job >> done";

fn release(cluster: &Cluster) {
    File::create(cluster.scratch().join("go")).expect("there is room");
}

fn produce_to(cluster: &Cluster, partition: usize, lines: &str) {
    cluster.cli_with(&["produce", JOBS, "--partition", &partition.to_string()], lines.as_bytes()).ok();
}

fn wait_in_progress(cluster: &Cluster) {
    eventually(cluster, "a locked job", || {
        let described = cluster.cli(&["groups", "describe", WORKERS, "--output", "json"]).out;
        described.replace(' ', "").contains(r#""in_progress":1"#).then_some(()).ok_or(described)
    });
}

fn wait_ended(cluster: &Cluster, pid: &str) {
    eventually(cluster, "the process to end", || match fs::read_to_string(format!("/proc/{pid}/stat")) {
        Ok(state) if !state.contains(") Z") => Err(state),
        _ => Ok(()),
    });
}

/// Waits until the members have so many partitions each, in ascending order.
fn wait_assigned(cluster: &Cluster, expected: &[usize]) {
    eventually(cluster, "the assignment", || {
        let described = cluster.cli(&["groups", "describe", WORKERS, "--output", "json"]).json();
        let members = described["groups"][0]["members"].as_array().into_iter().flatten();
        let mut counts: Vec<_> =
            members.map(|it| it["partitions"][JOBS].as_array().map_or(0, Vec::len)).collect();
        counts.sort_unstable();
        if counts == expected { Ok(()) } else { Err(described.to_string()) }
    });
}

#[test]
fn an_idle_worker_takes_the_jobs_of_a_busy_one_which_drains_after_a_hangup() {
    let cluster = single("group.share.heartbeat.interval.ms = 200\n");
    cluster.cli(&["topics", "alter", JOBS, "--partitions", "2"]).ok();
    produce_to(&cluster, 0, "long\n");
    let busy = Pool::start(&cluster, &[], SCRIPT);
    lines(&cluster, "begun", 1);
    let _idle = Pool::start(&cluster, &[], SCRIPT);
    (0..2).for_each(|partition| produce_to(&cluster, partition, "short\n"));
    assert_eq!(lines(&cluster, "done", 2), ["short"; 2]);
    wait_assigned(&cluster, &[2, 2]);
    kill_process(Pid::from_child(&busy.child), Signal::HUP).expect("it runs");
    wait_assigned(&cluster, &[0, 2]);
    release(&cluster);
    assert_eq!(busy.end(&cluster).0, Some(0));
    wait_position(&cluster, WORKERS, (2, 0));
    assert_eq!(lines(&cluster, "begun", 3).len(), 3);
}

#[test]
fn programs_end_with_their_worker_and_have_their_whole_input() {
    let cluster = single("");
    produce(&cluster, &"x".repeat(500_000));
    // A process in a session of its own escapes, and reads the value after the worker's death.
    let script = "exec 3<&0; sleep 100 & echo $! >> pids; echo $$ >> pids; echo forwarded >&2
        setsid timeout 100 sh -c 'echo >> escaped; until [ -e go ]; do sleep 0.05; done; wc -c > size' <&3 & wait";
    let pool = Pool::start(&cluster, &[], script);
    lines(&cluster, "escaped", 1);
    // The worker registers a program with its reaper after starting it, and before forwarding its standard error.
    pool.wait_for_output(&cluster, "forwarded");
    drop(pool);
    release(&cluster);
    assert_eq!(lines(&cluster, "size", 1), ["500000"]);
    lines(&cluster, "pids", 2).iter().for_each(|pid| wait_ended(&cluster, pid));
}

#[test]
fn a_job_that_kills_its_worker_is_dead_lettered_without_its_neighbours() {
    let cluster = three(CONFIG);
    create(&cluster, JOBS, 3, 3, &[]);
    configure(&cluster, WORKERS, &["share.delivery.count.limit=2"]);
    for (partition, jobs) in ["poison\na\n", "b\n", "c\n"].into_iter().enumerate() {
        produce_to(&cluster, partition, jobs);
    }
    let first = Pool::start(&cluster, &["--parallel", "4"], "echo >> begun; sleep 100");
    lines(&cluster, "begun", 4);
    drop(first);
    let script =
        "job=$(cat); sleep 0.2; [ $job != poison ] || kill -9 $PPID $$; sleep 0.3; echo $job >> done";
    assert_eq!(Pool::start(&cluster, &["--parallel", "4"], script).end(&cluster).0, None);
    let _last = Pool::start(&cluster, &["--parallel", "4"], script);
    lines(&cluster, "done", 3);
    wait_position(&cluster, WORKERS, (2, 0));
    assert_eq!(dead_letters(&cluster).into_iter().map(|(job, _)| job).collect::<Vec<_>>(), ["poison"]);
}

#[test]
fn a_rolling_restart_neither_repeats_a_running_job_nor_counts_an_attempt() {
    // A preferred leader election could coincide with the job's end, and a job that ends without a lock runs again.
    let mut cluster = three(&format!("{CONFIG}auto.leader.rebalance.enable = false\n"));
    create(&cluster, JOBS, 1, 3, &[]);
    produce(&cluster, "long\n");
    let pool = Pool::start(&cluster, &["--parallel", "4"], &format!("{SCRIPT}; exit 65"));
    lines(&cluster, "begun", 1);
    for node in cluster.ids() {
        wait_in_sync(&cluster, JOBS, 1, 3);
        wait_in_sync(&cluster, "__consumer_offsets", 2, 3);
        assert_eq!(cluster.terminate(node), Some(0));
        cluster.spawn(node);
        cluster.wait_ready();
        wait_in_progress(&cluster);
    }
    release(&cluster);
    wait_position(&cluster, WORKERS, (1, 0));
    pool.interrupt();
    let (_, output) = pool.end(&cluster);
    assert!(output.contains("attempt 1: rejected"), "{output}");
    assert_eq!(lines(&cluster, "begun", 1), ["long 1"]);
}

#[test]
fn with_key_order_a_job_is_killed_when_its_leader_moves() {
    let cluster = three(CONFIG);
    cluster.cli(&["topics", "create", JOBS, "--replica-assignment", "1"]).ok();
    configure(&cluster, WORKERS, &["share.key.order=true"]);
    cluster.cli_with(&["produce", JOBS, "--key-separator", ":"], b"k:long\nk:next\n").ok();
    let _pools = [(); 2].map(|()| Pool::start(&cluster, &[], &format!("echo $$ >> pids; {SCRIPT}")));
    lines(&cluster, "begun", 1);
    cluster.cli(&["topics", "reassign", JOBS, "--partition", "0", "--to", "2"]).ok();
    wait_ended(&cluster, &lines(&cluster, "pids", 2)[0]);
    release(&cluster);
    assert_eq!(lines(&cluster, "done", 2), ["long", "next"]);
    assert_eq!(lines(&cluster, "begun", 3), ["long 1", "long 1", "next 1"]);
}

#[test]
fn a_record_that_causes_exit_code_127_stops_only_as_many_workers_as_it_has_attempts() {
    let cluster = single("");
    configure(&cluster, WORKERS, &["share.delivery.count.limit=2", "share.release.backoff.mode=off"]);
    produce(&cluster, "no-such-command\n");
    for attempt in 1..=2 {
        let (code, output) = Pool::start(&cluster, &[], "$(cat)").end(&cluster);
        assert!(code == Some(1) && output.contains(&format!("attempt {attempt}: a command")), "{output}");
    }
    wait_position(&cluster, WORKERS, (1, 0));
}

#[test]
fn a_worker_stops_without_failing_jobs_when_its_output_is_closed() {
    let cluster = single("");
    produce(&cluster, "long\nnext\n");
    // It prints until that fails: a process that another test is spawning holds the pipe open until its exec.
    let script = format!("{SCRIPT}; while echo result; do sleep 0.05; done; exit 1");
    let mut command =
        cli::command(&cluster.servers(), &["work", JOBS, "--group", WORKERS, "--", "sh", "-c", &script]);
    let mut worker =
        command.current_dir(cluster.scratch()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    lines(&cluster, "begun", 1);
    drop(worker.stdout.take());
    release(&cluster);
    wait_ended(&cluster, &worker.id().to_string());
    assert_eq!(worker.wait().unwrap().code(), Some(1));
    let _pool = Pool::start(&cluster, &[], SCRIPT);
    assert_eq!(lines(&cluster, "begun", 3), ["long 1", "long 1", "next 1"]);
}

#[test]
fn a_new_group_gets_safe_defaults_and_an_existing_one_a_warning() {
    let cluster = single("");
    let mut producer = Producer::begin(&cluster, Protocol::V2, "writer", JOBS);
    for (value, commits) in [("aborted", false), ("committed", true)] {
        producer.write(&cluster, 1, value);
        producer.end(&cluster, commits);
    }
    let work_once = |group| cluster.cli(&["work", JOBS, "--group", group, "--", "sh", "-c", "cat; exit 127"]);
    let configs = |group| cluster.cli(&["configs", "describe", "--group", group]).ok();
    let new = work_once("mail:send");
    assert!(new.out == "committed" && !new.err.contains("warning"), "{new:?}");
    let set = configs("mail:send");
    assert!(set.contains("exponential") && set.contains("dlq.mail-send-"), "{set}");

    cluster.cli(&["consume", JOBS, "--share-group", "old", "--from-beginning", "--max-messages", "1"]).ok();
    let before = configs("old");
    let existing = work_once("old");
    assert!(existing.err.contains("no dead-letter topic"), "{existing:?}");
    assert_eq!(configs("old"), before);
}

#[test]
fn a_job_that_outlasts_a_fixed_lock_fails_with_the_cause() {
    let cluster = single("");
    let configs = [
        "share.key.order=true",
        "share.renew.acknowledge.enable=false",
        "share.record.lock.duration.ms=1000",
        "share.delivery.count.limit=2",
    ];
    configure(&cluster, WORKERS, &configs);
    cluster.cli_with(&["produce", JOBS, "--key", "k"], b"long\n").ok();
    let pool = Pool::start(&cluster, &[], SCRIPT);
    wait_position(&cluster, WORKERS, (1, 0));
    let begun = lines(&cluster, "begun", 1);
    assert!(begun.is_sorted_by(|a, b| a < b), "an attempt ran twice: {begun:?}");
    pool.interrupt();
    let (_, said) = pool.end(&cluster);
    assert!(
        said.contains("share.renew.acknowledge.enable is false") && !said.contains(" 0 failed"),
        "{said}"
    );
}

#[test]
fn a_worker_is_suspended_only_without_key_ordered_jobs() {
    let cluster = single("");
    configure(&cluster, WORKERS, &["share.key.order=true"]);
    cluster.cli_with(&["produce", JOBS, "--key", "k"], b"long\n").ok();
    let pool = Pool::start(&cluster, &[], SCRIPT);
    let suspend = || kill_process(Pid::from_child(&pool.child), Signal::TSTP).unwrap();
    lines(&cluster, "begun", 1);
    suspend();
    pool.wait_for_output(&cluster, "not suspended");
    release(&cluster);
    wait_position(&cluster, WORKERS, (1, 0));
    suspend();
    eventually(&cluster, "the worker to be suspended", || {
        let status = fs::read_to_string(format!("/proc/{}/status", pool.child.id())).unwrap();
        status.contains("(stopped)").then_some(()).ok_or(status)
    });
}
