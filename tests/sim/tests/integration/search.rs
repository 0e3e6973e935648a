//! Consecutive seeds, from `VLTAVA_SIM_FIRST_SEED` up to `VLTAVA_SIM_SEEDS`. Both are 1 by default.

use std::process::Command;

#[test]
fn a_short_run_passes() {
    assert_seeds_pass("--seconds 3 --queues 0 --tiers 0");
}

#[test]
#[ignore = "slow; see .ci/test-tiers"]
fn seeds_pass() {
    assert_seeds_pass("--seconds 30 --queues 0 --tiers 0");
}

/// Shorter, so that it takes as long as the other test, beside which it runs.
#[test]
#[ignore = "slow; see .ci/test-tiers"]
fn seeds_with_queues_pass() {
    assert_seeds_pass("--seconds 15 --queues 1 --tiers 0");
}

#[test]
#[ignore = "slow; see .ci/test-tiers"]
fn seeds_with_tiers_pass() {
    assert_seeds_pass("--seconds 20 --queues 0 --tiers 1");
}

/// A store is rarely replaced early enough in a shorter run.
#[test]
#[ignore = "for `cargo xtask mutants`"]
fn long_seeds_with_tiers_pass() {
    assert_seeds_pass("--seconds 40 --queues 0 --tiers 1");
}

#[test]
#[ignore = "slow; see .ci/test-tiers"]
fn seeds_with_combined_features_pass() {
    assert_seeds_pass("--seconds 15 --combined 1");
}

#[test]
#[ignore = "slow; see .ci/test-tiers"]
fn seeds_with_zones_pass() {
    assert_seeds_pass("--seconds 20 --queues 0 --tiers 0 --zones 1");
}

#[test]
#[ignore = "slow; see .ci/test-tiers"]
fn short_seeds_pass() {
    assert_seeds_pass("--short 1");
}

#[test]
#[ignore = "slow; see .ci/test-tiers"]
fn seeds_without_an_operator_pass() {
    assert_seeds_pass("--short 1 --healing 1");
}

#[test]
#[ignore = "slow; see .ci/test-tiers"]
fn seeds_with_slow_nodes_pass() {
    assert_seeds_pass("--slow 1");
}

#[test]
#[ignore = "slow; see .ci/test-tiers"]
fn seeds_that_age_the_cluster_pass() {
    assert_seeds_pass("--days 120");
}

/// Long enough for most registered brokers to be lost.
#[test]
#[ignore = "for `cargo xtask mutants`"]
fn seeds_that_span_two_years_pass() {
    assert_seeds_pass("--days 730");
}

#[test]
#[ignore = "slow; see .ci/test-tiers"]
fn a_search_that_misses_a_marked_branch_fails() {
    let args = "--seeds 1 --short 1 --seconds 0 --branches 1".split(' ');
    let output = Command::new(env!("CARGO_BIN_EXE_vltava-sim")).args(args).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.contains("FAILED: no seed reached") && text.contains(" 0 failed"), "{text}");
}

fn assert_seeds_pass(options: &str) {
    let [first, last] = ["VLTAVA_SIM_FIRST_SEED", "VLTAVA_SIM_SEEDS"]
        .map(|name| std::env::var(name).map_or(1_u64, |seed| seed.parse().expect("it is a number")));
    for seed in first..=last.max(first) {
        let args = format!("--seed {seed} {options}");
        let output = Command::new(env!("CARGO_BIN_EXE_vltava-sim")).args(args.split(' ')).output();
        let output = output.expect("the simulator can be started");
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success(), "\nseed {seed}: replay with `cargo xtask sim {args}`:\n{text}");
    }
}
