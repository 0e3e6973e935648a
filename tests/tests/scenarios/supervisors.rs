//! A node as systemd and container engines see it.

use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;

use vltava_tests::cli::KillOnDrop;
use vltava_tests::{Clocks, Cluster, ClusterOptions, Role, cli, machine};

fn single_node() -> ClusterOptions {
    ClusterOptions { nodes: vec![Role::Both], ..ClusterOptions::default() }
}

fn server(cluster: &Cluster, id: u32) -> Command {
    let mut command = cli::command(&cluster.servers(), &["server", "--config"]);
    command.arg(cluster.config(id));
    command
}

#[test]
fn systemd_and_probes_follow_the_state_and_journald_gets_priorities() {
    let mut cluster =
        Cluster::prepare(ClusterOptions { nodes: vec![Role::Controller, Role::Broker], ..single_node() });
    let socket = cluster.scratch().join("notify");
    let systemd = UnixDatagram::bind(&socket).expect("the path is free");
    systemd.set_read_timeout(Some(Duration::from_secs(60))).expect("it is not zero");
    let wait_status = |status: &str| loop {
        let mut message = [0; 1024];
        systemd.recv(&mut message).unwrap_or_else(|error| panic!("no status {status}: {error}"));
        if String::from_utf8_lossy(&message).contains(&format!("STATUS={status}")) {
            break;
        }
    };
    let journal = cluster.scratch().join("journal");
    let stream = File::create(&journal).expect("the directory is ours");
    let identity = stream.metadata().map(|it| format!("{}:{}", it.dev(), it.ino())).expect("it is open");
    let mut command = server(&cluster, 2);
    command.env("NOTIFY_SOCKET", &socket).env("JOURNAL_STREAM", identity).stderr(stream);
    let broker = KillOnDrop(command.spawn().expect("the binary runs"));
    let pid = broker.0.id().to_string();
    let probes = |cluster: &Cluster| {
        ["live", "ready"]
            .map(|check| cli::run(&cluster.servers(), &["probe", check, "--pid", &pid], b"").code)
    };

    wait_status("not ready: broker");
    assert_eq!(probes(&cluster), [Some(0), Some(1)]);
    cluster.spawn(1);
    wait_status("ready");
    assert_eq!(probes(&cluster), [Some(0), Some(0)]);
    cluster.pause(1);
    let paused = cluster.cli(&["probe", "live", "--pid", &cluster.pid(1).to_string(), "--timeout", "1s"]);
    assert!(paused.code == Some(1) && paused.err.contains("has not responded"), "{}", paused.err);
    wait_status("not ready: broker");

    drop(broker);
    assert_eq!(probes(&cluster), [Some(1), Some(1)]);
    let log = fs::read_to_string(journal).expect("it is text");
    assert!(log.starts_with("<6>"), "{log}");
    assert!(log.lines().all(|line| line.starts_with("<4>") == line.contains(" WARN ")), "{log}");
}

#[test]
fn a_wrong_clock_ends_a_secured_node_with_a_code_after_which_systemd_restarts_it() {
    let environment = vec![("NOTIFY_SOCKET", "/nonexistent".to_owned())];
    let mut cluster =
        Cluster::prepare(ClusterOptions { clocks: Clocks::Shifted, environment, ..single_node() });
    cluster.configure(1, &cluster.certify());
    for (days, cause) in [(-2, "is valid from"), (20_000, "expired at")] {
        cluster.shift_clock(1, days * 86_400);
        cluster.spawn(1);
        assert_eq!(cluster.wait_end(1), Some(1), "{}", cluster.logs());
        assert!(cluster.log(1).contains(cause), "{}", cluster.logs());
    }
}

#[test]
fn the_first_process_of_a_container_reaps_orphans_and_answers_its_health_check() {
    if !rustix::process::geteuid().is_root() {
        return machine::skip("only root can enter a PID namespace");
    }
    let cluster = Cluster::prepare(single_node());
    let container = |args: &[&str]| {
        let mut command = Command::new("unshare");
        command.args(["--pid", "--mount-proc", "--kill-child"]).arg(cli::binary()).args(args);
        command
    };
    let engine = KillOnDrop(
        container(&["server", "--config"]).arg(cluster.config(1)).spawn().expect("there is unshare"),
    );
    let exec = |script: &str| {
        let namespaces = format!("/proc/{}/ns", engine.0.id());
        let mut command = Command::new("nsenter");
        command.args([format!("--pid={namespaces}/pid_for_children"), format!("--mount={namespaces}/mnt")]);
        let ran = command
            .args(["setsid", "sh", "-c", script])
            .arg(cli::binary())
            .output()
            .expect("there is nsenter");
        let text = |bytes| String::from_utf8_lossy(bytes).trim().to_owned();
        if ran.status.success() { Ok(text(&ran.stdout)) } else { Err(text(&ran.stderr)) }
    };
    cluster.eventually("the node to start", || cluster.page(1, "/health/live"));
    cluster.eventually("the node to be ready", || exec("\"$0\" probe ready"));
    let orphan = exec("sleep 600 > /dev/null 2>&1 & echo $!").expect("the shell runs");
    exec(&format!("kill {orphan}")).expect("the orphan runs");
    cluster.eventually("the orphan to be reaped", || exec(&format!("test ! -e /proc/{orphan}")));

    let in_other_container = |args| container(args).output().expect("there is unshare").status.code();
    assert_eq!(in_other_container(&["probe", "live"]), Some(1));
    assert_eq!(in_other_container(&["probe", "live", "--if-running"]), Some(0));
}

#[test]
fn a_new_volume_of_another_user_gets_a_remedy() {
    const USER: u32 = 4242;
    if !rustix::process::geteuid().is_root() {
        return machine::skip("only root can run a node as another user");
    }
    let cluster = Cluster::prepare(single_node());
    fs::set_permissions(cluster.scratch(), fs::Permissions::from_mode(0o755)).expect("it is ours");
    let mut from_variables = cli::command(&cluster.servers(), &["server", "--kafka-environment"]);
    from_variables.env("KAFKA_LOG_DIRS", cluster.data(1));
    for mut command in [server(&cluster, 1), from_variables] {
        let ran = command.uid(USER).output().expect("the binary runs");
        let error = String::from_utf8_lossy(&ran.stderr);
        assert!(error.contains(&format!("install -d -o {USER} {}", cluster.data(1).display())), "{error}");
    }
}

#[test]
fn kafkas_file_is_read_from_a_pipe_and_an_empty_one_is_refused() {
    let check = ["server", "--check", "--config", "/dev/stdin"];
    let file = b"node.id=1\ncontroller.quorum.voters=1@localhost:9093\nlog.dirs=/nonexistent\n";
    assert!(cli::run("localhost:1", &check, file).ok().contains("is in order"));
    let empty = cli::run("localhost:1", &[&check[..], &["--kafka-environment"]].concat(), b"# A template\n");
    assert!(empty.code == Some(2) && empty.err.contains("sets no properties"), "{}", empty.err);
}
