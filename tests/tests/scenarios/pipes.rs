//! `vltava produce` and `vltava consume` as people use them: in pipes, with files in various encodings, ended
//! by signals, and with partitions that can't be read.

use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use vltava_tests::fixtures::pipes::single;
use vltava_tests::fixtures::support::{RECOVERY, create};
use vltava_tests::{Cluster, ClusterOptions, Role, cli, wait};

#[test]
fn files_are_read_in_common_encodings_and_line_endings() {
    let mut cluster = single();
    let text = "klíč:první\nключ:второй\n";
    let utf16: Vec<u8> = text.replace('\n', "\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let saved = [
        ("plain", text.as_bytes().to_vec()),
        ("windows", [b"\xef\xbb\xbf", text.replace('\n', "\r\n").as_bytes()].concat()),
        ("unicode", [b"\xff\xfe".to_vec(), utf16].concat()),
        ("unfinished", format!("{text}\n").into_bytes()),
    ];
    for (topic, bytes) in saved {
        create(&cluster, topic, 1, 1, &[]);
        let path = cluster.scratch().join(topic);
        std::fs::write(&path, bytes).expect("there is room");
        let path = path.to_str().expect("it is text");
        cluster.cli(&["produce", topic, "--key-separator", ":", "--file", path]).ok();
        let read = ["consume", topic, "--from-beginning", "--to-end", "--print-key", "--key-separator", ":"];
        assert_eq!(cluster.cli(&read).ok(), text, "{topic}");
    }
    let old_mac = cluster.cli_with(&["produce", "plain"], b"a\rb\r");
    assert!(old_mac.code == Some(1) && old_mac.err.contains("tr '\\r' '\\n'"), "{}", old_mac.err);
    cluster.assert_healthy();
}

fn signal(child: &Child, signal: Signal) {
    kill_process(Pid::from_child(child), signal).expect("it runs");
}

#[test]
fn a_signal_ends_a_command_after_it_has_flushed() {
    let mut cluster = single();
    create(&cluster, "t", 1, 1, &[]);
    for (round, asked) in [Signal::TERM, Signal::INT].into_iter().enumerate() {
        // Nothing is sent before the signal comes.
        let args = ["produce", "t", "--linger-ms", "1h"];
        let mut produce =
            cli::command(&cluster.servers(), &args).stdin(Stdio::piped()).spawn().expect("it runs");
        let mut input = produce.stdin.take().expect("it is piped");
        input.write_all(b"one\ntwo\nhalf a li").expect("it is read");
        wait::until("the lines to be read", RECOVERY, || match rustix::io::ioctl_fionread(&input) {
            Ok(0) => Ok(()),
            left => Err(format!("{left:?}")),
        })
        .expect("they are read");
        signal(&produce, asked);
        let output = produce.wait_with_output().expect("it ends");
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success() && said.contains("2 records acknowledged"), "{said}");
        assert!(said.contains("9 bytes"), "{said}");
        let read = cluster.cli(&["consume", "t", "--from-beginning", "--to-end"]).ok();
        assert_eq!(read, "one\ntwo\n".repeat(round + 1));
        drop(input);

        let mut consume =
            cli::command(&cluster.servers(), &["consume", "t", "--from-beginning"]).spawn().expect("it runs");
        let mut first = String::new();
        let mut out = BufReader::new(consume.stdout.take().expect("it is piped"));
        out.read_line(&mut first).expect("it can be read");
        assert_eq!(first, "one\n");
        signal(&consume, asked);
        out.read_to_string(&mut first).expect("it can be read");
        assert!(consume.wait().expect("it ends").success());
    }
    cluster.assert_healthy();
}

#[test]
fn a_partition_without_a_leader_does_not_block_the_others() {
    let nodes = vec![Role::Both, Role::Broker];
    let mut cluster = Cluster::with(ClusterOptions { nodes, ..ClusterOptions::default() });
    cluster.cli(&["topics", "create", "t", "--replica-assignment", "1,2"]).ok();
    for partition in ["0", "1"] {
        cluster
            .cli_with(&["produce", "t", "--partition", partition], format!("in {partition}\n").as_bytes())
            .ok();
    }
    cluster.kill(2);
    let read = ["consume", "t", "--from-beginning", "--timeout-ms", "3000"];
    let ran = cluster.cli(&read);
    assert!(ran.code == Some(5) && ran.out == "in 0\n" && ran.err.contains("t-1"), "{ran:?}");

    // Neither repeated lookups nor a closed standard error defeat `--timeout`.
    let args = ["consume", "t", "--from-beginning", "--to-end", "--timeout", "4s"];
    let mut consume = cli::command(&cluster.servers(), &args).spawn().expect("it runs");
    drop(consume.stderr.take());
    let status =
        wait::until("the timeout", RECOVERY, || consume.try_wait().unwrap().ok_or("it runs".to_owned()));
    assert_eq!(status.unwrap().code(), Some(5));

    // The consumer picks up a partition that is added meanwhile, and the one whose leader returns.
    let args = ["consume", "t", "--from-beginning", "--max-messages", "3"];
    let consume = cli::command(&cluster.servers(), &args).spawn().expect("it runs");
    cluster.cli(&["topics", "alter", "t", "--partitions", "3"]).ok();
    cluster.spawn(2);
    cluster.wait_ready();
    cluster.cli_with(&["produce", "t", "--partition", "2"], b"in 2\n").ok();
    let output = consume.wait_with_output().expect("it ends");
    let out = String::from_utf8_lossy(&output.stdout).into_owned();
    let mut lines: Vec<&str> = out.lines().collect();
    lines.sort_unstable();
    assert_eq!(lines, ["in 0", "in 1", "in 2"]);
    cluster.assert_healthy();
}

#[test]
fn consume_keeps_its_offset_in_an_undeleted_topic_but_not_in_a_recreated_one() {
    let cluster = single();
    let produce = |lines: &str| cluster.cli_with(&["produce", "t"], lines.as_bytes()).ok();
    let delete = || cluster.cli(&["topics", "delete", "t", "--yes"]).ok();
    let start = |flags: &[&str]| {
        let args = [&["consume", "t", "--from-beginning", "--timeout-ms", "60s"], flags].concat();
        let mut consume = cli::command(&cluster.servers(), &args).spawn().unwrap();
        assert_prints(&mut consume, "a\n");
        consume
    };
    create(&cluster, "t", 1, 1, &[]);
    produce("a\n");
    let mut consumers = [start(&["--max-messages", "5"]), start(&["--partition", "0", "--to-offset", "3"])];
    delete();
    let mut messages = BufReader::new(consumers[0].stderr.take().unwrap()).lines();
    assert!(messages.any(|line| line.unwrap().contains("was deleted")));
    cluster.cli(&["topics", "undelete", "t"]).ok();
    produce("b\n");
    for consume in &mut consumers {
        assert_prints(consume, "b\n");
        // The new topic must reach the old offset before the consumers notice it.
        kill_process(Pid::from_child(consume), Signal::STOP).unwrap();
    }
    delete();
    create(&cluster, "t", 1, 1, &[]);
    produce("x\ny\nz\n");
    let results = consumers.map(|consume| {
        kill_process(Pid::from_child(&consume), Signal::CONT).unwrap();
        let output = consume.wait_with_output().unwrap();
        (output.status.code(), String::from_utf8(output.stdout).unwrap())
    });
    assert_eq!(results, [(Some(0), "x\ny\nz\n".to_owned()), (Some(3), String::new())]);
}

#[track_caller]
fn assert_prints(child: &mut Child, expected: &str) {
    let mut printed = vec![0; expected.len()];
    child.stdout.as_mut().expect("it is piped").read_exact(&mut printed).expect("it prints");
    assert_eq!(String::from_utf8_lossy(&printed), expected);
}
