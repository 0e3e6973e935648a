//! Runs the first regression seeds in the file `seeds`.

use std::process::Command;
use std::sync::Mutex;

/// An unoptimised simulator takes a quarter of a minute for a seed. `.ci/release` runs all of them.
const SEEDS: usize = 4;

#[test]
#[ignore = "slow; see .ci/test-tiers"]
fn kept_seeds_pass() {
    let kept = include_str!("../../seeds");
    let lines = kept.lines().filter(|line| !line.starts_with('#') && !line.trim().is_empty());
    let lines: Vec<&str> = lines.take(SEEDS).collect();
    assert!(!lines.is_empty(), "some seeds are kept");
    // One worker for each processor, so that the longest run does not delay the others.
    let jobs = std::thread::available_parallelism().map_or(1, usize::from);
    let left = Mutex::new(lines.into_iter());
    let next = || left.lock().expect("the lock is not poisoned").next();
    std::thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| std::iter::from_fn(next).for_each(assert_passes));
        }
    });
}

fn assert_passes(line: &str) {
    let words: Vec<&str> = line.split_whitespace().take(4).collect();
    let [seed, seconds, queues, tiers] = words[..] else {
        panic!("'{line}' is not SEED SECONDS QUEUES TIERS and why")
    };
    let args = ["--seed", seed, "--seconds", seconds, "--queues", queues, "--tiers", tiers];
    let output = Command::new(env!("CARGO_BIN_EXE_vltava-sim")).args(args).output();
    let output = output.expect("the simulator can be started");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "replay with `cargo xtask sim {}`:\n{text}", args.join(" "));
}
