//! `vltava dev`, the README's first command.

use std::fs::{self, File};

use rustix::process::{Pid, Signal, kill_process};
use vltava_cluster::free_port;
use vltava_tests::cli::KillOnDrop;
use vltava_tests::fixtures::support::RECOVERY;
use vltava_tests::{cli, wait};

/// Three nodes with four listeners each.
const PORTS: u16 = 12;

fn consecutive_free_ports() -> u16 {
    loop {
        let first = free_port();
        if (1..PORTS).all(|index| free_port() == first + index) {
            return first;
        }
    }
}

#[test]
fn the_development_cluster_suggests_commands_and_stops_without_errors() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("dev.log");
    let file = File::create(&path).unwrap();
    let log = || fs::read_to_string(&path).unwrap();
    let first_port = consecutive_free_ports();
    let server = format!("127.0.0.1:{}", first_port + 3);
    let mut command = cli::command(&server, &["dev", "--first-port", &first_port.to_string()]);
    command.current_dir(&dir).stdout(file.try_clone().unwrap()).stderr(file);
    let mut dev = KillOnDrop(command.spawn().unwrap());
    wait::until("the cluster", RECOVERY, || log().find("\nReady").ok_or_else(log)).unwrap();

    let run = |line: &str, input: &[u8]| cli::run(&server, &line.split(' ').collect::<Vec<_>>(), input).ok();
    let create = "topics create my-topic --partitions 3 --replication-factor 3";
    assert!(log().contains(&format!("--server {server} {create}")), "{}", log());
    run(create, b"");
    run("produce my-topic", b"hello\n");
    assert_eq!(run("consume my-topic --group readers --from-beginning --max-messages 1", b""), "hello\n");

    kill_process(Pid::from_child(&dev.0), Signal::INT).unwrap();
    let status = wait::until("the shutdown", RECOVERY, || dev.0.try_wait().unwrap().ok_or_else(log)).unwrap();
    // An overloaded machine can cause warnings, so only `.ci/quickstart` forbids those.
    assert!(status.success() && !log().contains("ERROR"), "{status}: {}", log());
}
