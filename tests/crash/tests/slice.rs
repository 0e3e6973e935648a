//! A slice of `cargo xtask crash`: logs survive crashes, and corruption never loses data silently.

use vltava_crash::count::Counts;
use vltava_crash::partition;
use vltava_crash::raft::{sled, wal};
use vltava_model::seeded;

/// Pass this to `cargo xtask crash --seed` to reproduce a failure.
const SEED: u64 = 20_261_121;

/// The environment variable with the number of runs, set by `cargo xtask mutants`.
const RUNS: &str = "VLTAVA_CRASH_RUNS";

fn runs() -> u64 {
    std::env::var(RUNS).ok().and_then(|runs| runs.parse().ok()).unwrap_or(2)
}

/// Enables the seeded bug named in the environment, if any.
fn plant() {
    let name = std::env::var(seeded::VARIABLE).ok();
    seeded::plant(name.as_deref()).expect("the variable names a seeded bug");
}

fn assert_no_loss(counts: &Counts) {
    assert_eq!(counts.lost, 0, "seed {SEED}, of {}: {:#?}", counts.tried, counts.samples);
    assert!(counts.exact > 0, "no trial recovered exactly: {counts:?}");
}

/// A log that was only crashed must always open.
fn assert_no_loss_or_refusal(run: u64, counts: &Counts) {
    let bad = counts.lost + counts.refused;
    assert_eq!(bad, 0, "\nseed {run}: of {} with seed {SEED}: {:#?}", counts.tried, counts.samples);
}

#[test]
fn a_short_run_of_crashes_loses_nothing() {
    for counts in [partition::crashes(SEED, 200, Some(0)), wal::crashes(SEED, 400)] {
        assert_no_loss(&counts);
        assert_no_loss_or_refusal(0, &counts);
    }
}

#[test]
#[ignore = "slow; see .ci/test-tiers"]
fn a_log_directory_keeps_all_acknowledged_data_after_any_crash() {
    plant();
    let mut all = 0;
    for run in 0..runs() {
        let trials = [
            partition::crashes(SEED, 700, Some(run)),
            partition::crashes_at_start(SEED, 150, Some(run)),
            partition::repeated_crashes(SEED, 25, Some(run)),
        ];
        for counts in trials {
            assert_no_loss_or_refusal(run, &counts);
            all += counts.ahead;
        }
    }
    assert!(all > 0, "nothing was ever in flight");
}

#[test]
#[ignore = "slow; see .ci/test-tiers"]
fn damage_to_a_log_directory_is_detected_or_harmless() {
    plant();
    for run in 0..runs() {
        let seed = SEED + run;
        let trials = [
            partition::every_bit(seed, 2_003, None),
            partition::damage(seed, 150, (partition::Corruption::One, partition::LastShutdown::Clean), None),
            partition::damage(seed, 150, (partition::Corruption::One, partition::LastShutdown::Killed), None),
        ];
        for counts in trials {
            assert_eq!(counts.lost, 0, "\nseed {run}: of {}: {:#?}", counts.tried, counts.samples);
            assert!(counts.refused > 0 && counts.exact > 0, "no corruption was detected: {counts:?}");
        }
    }
}

#[test]
#[ignore = "slow; see .ci/test-tiers"]
fn a_write_ahead_log_keeps_all_acknowledged_data_after_any_crash() {
    plant();
    let mut in_flight = [0; 3];
    for run in 0..runs().min(20) {
        let seed = SEED + run;
        let trials =
            [wal::crashes(seed, 1_500), wal::crashes_at_start(seed, 400), wal::repeated_crashes(seed, 1_000)];
        for (counts, in_flight) in trials.iter().zip(&mut in_flight) {
            assert_no_loss_or_refusal(run, counts);
            *in_flight += counts.ahead;
        }
    }
    // A single run at start may have none.
    assert!(!in_flight.contains(&0), "nothing was in flight: {in_flight:?}");
}

#[test]
fn damage_to_a_write_ahead_log_is_repaired_or_refused() {
    plant();
    let trials = [
        wal::every_bit(SEED, 211),
        wal::damage(SEED, 400, wal::Corruption::One),
        wal::damage(SEED, 400, wal::Corruption::ManyBits),
    ];
    for counts in trials {
        assert_no_loss(&counts);
        assert!(counts.refused > 0, "no corruption was detected: {counts:?}");
    }
}

#[test]
fn the_log_on_sled_loses_nothing_silently_either() {
    let counts = sled::power_cuts(SEED, 120);
    assert_no_loss(&counts);
    assert!(counts.ahead > 0, "nothing was in flight: {counts:?}");
    assert_no_loss(&sled::damage(SEED, 60));
}
