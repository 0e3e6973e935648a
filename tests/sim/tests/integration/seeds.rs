//! Runs the regression seeds in the file `seeds`.

use std::process::Command;
use std::sync::Mutex;

#[test]
#[ignore = "slow; see .ci/test-tiers"]
fn kept_seeds_pass() {
    let lines = include_str!("../../seeds").lines();
    let uncommented = lines.map(|line| line.split_once('#').map_or(line, |(args, _)| args).trim());
    let runs: Vec<&str> = uncommented.filter(|args| !args.is_empty()).collect();
    assert!(!runs.is_empty(), "some seeds are kept");
    // One worker for each processor, so that the longest run does not delay the others.
    let jobs = std::thread::available_parallelism().map_or(1, usize::from);
    let left = Mutex::new(runs.into_iter());
    let next = || left.lock().expect("the lock is not poisoned").next();
    std::thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| std::iter::from_fn(next).for_each(assert_passes));
        }
    });
}

fn assert_passes(args: &str) {
    let output = Command::new(env!("CARGO_BIN_EXE_vltava-sim")).args(args.split_whitespace()).output();
    let output = output.expect("the simulator can be started");
    let text = String::from_utf8_lossy(&output.stdout);
    // The usage message of an invalid line goes to standard error.
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "replay with `cargo xtask sim {args}`:\n{text}{errors}");
}
