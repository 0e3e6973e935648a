//! The same seed gives the same run, in two processes, byte for byte.

use std::process::Command;

fn run(args: &[&str]) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_vltava-sim")).args(args).output();
    let output = output.expect("the simulator can be started");
    let text = String::from_utf8(output.stdout).expect("the simulator prints text");
    assert!(output.status.success(), "{args:?}: {text}");
    text
}

#[test]
#[ignore = "slow; see .ci/test-tiers"]
fn the_same_seed_gives_the_same_trace() {
    let args = ["--seed", "7", "--seconds", "3", "--queues", "0", "--tiers", "1", "--trace"];
    let one = run(&args);
    let other = run(&args);
    let differs = one.lines().zip(other.lines()).position(|(one, other)| one != other);
    assert_eq!(differs, None, "the runs of seed 7 diverge at line {differs:?} of their traces");
    assert_eq!(one, other);
    assert!(one.lines().count() > 5_000, "the trace is too short: {}", one.lines().count());
}

#[test]
#[ignore = "slow; see .ci/test-tiers"]
fn the_same_seed_combines_the_same_features_in_the_same_trace() {
    let args = ["--seed", "2", "--seconds", "3", "--combined", "1"];
    let output = run(&args);
    assert!(
        output.lines().any(|line| line.starts_with("pairs exercised: ") && line.contains(" + ")),
        "{output}"
    );
    assert_eq!(output, run(&args));
}

#[test]
#[ignore = "slow; see .ci/test-tiers"]
fn the_same_seed_reads_the_same_records_from_followers() {
    let args = ["--seed", "3", "--seconds", "3", "--queues", "0", "--tiers", "0", "--zones", "1"];
    let output = run(&args);
    let reads = output.split("; ").find_map(|part| part.strip_suffix(" records read from followers"));
    assert!(reads.is_some_and(|count| count != "0"), "{output}");
    assert_eq!(output, run(&args));
}

#[test]
#[ignore = "slow; see .ci/test-tiers"]
fn the_same_seed_mirrors_the_same_records() {
    let args = ["--seed", "3", "--seconds", "3", "--queues", "0", "--tiers", "0", "--mirror", "1"];
    let output = run(&args);
    assert!(output.contains("offsets at the mirror's source"), "{output}");
    assert_eq!(output, run(&args));
}

#[test]
#[ignore = "slow; see .ci/test-tiers"]
fn the_same_seed_publishes_the_same_records() {
    let args = ["--seed", "3", "--short", "1", "--pubsub", "1"];
    let output = run(&args);
    assert!(output.contains("published records"), "{output}");
    assert_eq!(output, run(&args));
}

#[test]
#[ignore = "slow; see .ci/test-tiers"]
fn another_seed_gives_another_trace() {
    let last = |seed: &str| {
        run(&["--seed", seed, "--seconds", "1", "--queues", "0"]).lines().last().map(str::to_owned)
    };
    assert_ne!(last("1"), last("2"));
}
