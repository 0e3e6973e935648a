//! Consecutive seeds, from `VLTAVA_SIM_FIRST_SEED` up to `VLTAVA_SIM_SEEDS`. Both are 1 by default.

use std::process::Command;

#[test]
fn seeds_pass() {
    assert_seeds_pass("30", "0", "0");
}

/// Shorter, so that it takes as long as the other test, beside which it runs.
#[test]
fn seeds_with_queues_pass() {
    assert_seeds_pass("15", "1", "0");
}

#[test]
fn seeds_with_tiers_pass() {
    assert_seeds_pass("20", "0", "1");
}

/// Faults are injected for `seconds` of simulated time.
fn assert_seeds_pass(seconds: &str, queues: &str, tiers: &str) {
    let [first, last] = ["VLTAVA_SIM_FIRST_SEED", "VLTAVA_SIM_SEEDS"]
        .map(|name| std::env::var(name).map_or(1_u64, |seed| seed.parse().expect("it is a number")));
    for seed in first..=last.max(first) {
        let args = ["--seed", &seed.to_string(), "--seconds", seconds, "--queues", queues, "--tiers", tiers];
        let output = Command::new(env!("CARGO_BIN_EXE_vltava-sim")).args(args).output();
        let output = output.expect("the simulator can be started");
        let text = String::from_utf8_lossy(&output.stdout);
        let args = args.join(" ");
        assert!(output.status.success(), "\nseed {seed}: replay with `cargo xtask sim {args}`:\n{text}");
    }
}
