//! `vltava dev --ephemeral`, the broker for unit tests.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use vltava_tests::cli::{self, CommandOutput};
use vltava_tests::fixtures::support::RECOVERY;
use vltava_tests::wait;

fn command(temp: &Path, flags: &str) -> Command {
    let args: Vec<_> = ["dev", "--ephemeral"].into_iter().chain(flags.split_whitespace()).collect();
    let mut command = cli::command("127.0.0.1:1", &args);
    command.env("TMPDIR", temp);
    command
}

fn addresses(child: &mut Child) -> Value {
    let mut line = String::new();
    BufReader::new(child.stdout.take().expect("it is piped")).read_line(&mut line).expect("a line");
    serde_json::from_str(&line).unwrap_or_else(|error| panic!("{error}: {line}"))
}

fn spawn(temp: &Path, flags: &str) -> Child {
    command(temp, flags).stderr(Stdio::inherit()).spawn().expect("the binary runs")
}

fn stop(mut child: Child, signal: Signal) -> Option<i32> {
    kill_process(Pid::from_child(&child), signal).expect("it is running");
    child.wait().expect("it ends").code()
}

fn entries(temp: &Path) -> usize {
    fs::read_dir(temp).expect("a directory").count()
}

#[test]
fn topics_and_overrides_apply_when_the_addresses_are_printed() {
    let temp = tempfile::tempdir().unwrap();
    let flags = "--nodes 3 --topic a --topic b:2:cleanup.policy=compact --override num.partitions=4";
    let mut broker = spawn(temp.path(), flags);
    let addresses = addresses(&mut broker);
    let servers = addresses["bootstrap_servers"].as_str().unwrap();
    assert_eq!(servers.split(',').count(), 3);
    let run = |line: &str| cli::run(servers, &line.split(' ').collect::<Vec<_>>(), b"hello\n").ok();
    run("produce a --partition 3");
    assert_eq!(run("consume a --group g --from-beginning --max-messages 1"), "hello\n");
    assert!(run("topics describe b").contains("compact"));
    assert_eq!(stop(broker, Signal::TERM), Some(0));
    assert_eq!(entries(temp.path()), 0);
}

#[test]
fn many_start_at_once_and_a_later_one_removes_what_a_killed_one_left() {
    let temp = tempfile::tempdir().unwrap();
    let mut brokers: Vec<_> = (0..8).map(|_| spawn(temp.path(), "--topic t")).collect();
    let all: Vec<_> = brokers.iter_mut().map(addresses).collect();
    let servers: BTreeSet<_> = all.iter().map(|it| it["bootstrap_servers"].as_str().unwrap()).collect();
    assert_eq!(servers.len(), 8);
    assert_eq!(stop(brokers.remove(0), Signal::KILL), None);
    assert_eq!(entries(temp.path()), 8);

    let mut later = spawn(temp.path(), "");
    addresses(&mut later);
    assert_eq!(entries(temp.path()), 8);
    assert!(!Path::new(all[0]["data_dir"].as_str().unwrap()).exists());
    assert_eq!(stop(later, Signal::HUP), Some(0));
    for broker in brokers {
        assert_eq!(stop(broker, Signal::INT), Some(0));
    }
    assert_eq!(entries(temp.path()), 0);
}

#[test]
fn it_ends_with_a_killed_parent_but_not_with_the_thread_that_started_it() {
    let temp = tempfile::tempdir().unwrap();
    let start = || {
        let mut broker = spawn(temp.path(), "");
        (addresses(&mut broker), broker)
    };
    let (of_thread, broker) = std::thread::scope(|scope| scope.spawn(start).join().unwrap());

    let mut shell = Command::new("sh");
    shell.args(["-c", "\"$0\" dev --ephemeral & wait"]).arg(cli::binary());
    let mut parent = shell.env("TMPDIR", temp.path()).stdout(Stdio::piped()).spawn().unwrap();
    let orphan = addresses(&mut parent);
    stop(parent, Signal::KILL);
    let is_removed = || (entries(temp.path()) == 1).then_some(()).ok_or_else(|| "it is there".to_owned());
    wait::until("the removal of the directory", RECOVERY, is_removed).unwrap();
    assert!(!Path::new(orphan["data_dir"].as_str().unwrap()).exists());

    TcpStream::connect(of_thread["bootstrap_servers"].as_str().unwrap()).unwrap();
    assert_eq!(stop(broker, Signal::TERM), Some(0));
}

#[test]
fn a_failed_start_prints_no_addresses_and_leaves_nothing() {
    let temp = tempfile::tempdir().unwrap();
    for (flags, code, reason) in [
        ("--override num.partitons=3", 2, "num.partitions"),
        ("--override listeners=KAFKA://127.0.0.1:0", 2, "chooses the nodes' ids, addresses"),
        ("--topic a/b", 1, "--topic a/b"),
        ("--topic t:retention=1", 1, "--topic t"),
        ("--data-dir d", 2, "cannot be used with"),
    ] {
        let ended = CommandOutput::from(command(temp.path(), flags).output().unwrap());
        assert!(ended.code == Some(code) && ended.err.contains(reason), "{flags}: {ended:?}");
        assert_eq!((ended.out.as_str(), entries(temp.path())), ("", 0), "{flags}");
    }
    let mut unread = spawn(temp.path(), "");
    drop(unread.stdout.take());
    assert_eq!(unread.wait().unwrap().code(), Some(1));
    assert_eq!(entries(temp.path()), 0);
}
