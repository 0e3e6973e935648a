//! Runs the product's own hand-offs between threads in many interleavings. `build.rs` supplies their source.
//!
//! | module | tests | tool |
//! |---|---|---|
//! | `journal` | the whole journal on an in-memory disk | shuttle |
//! | `shard` | a shard's two threads and queues, with that journal | shuttle |
//! | `offsets` | the offsets that a shard publishes, with weak memory ordering | loom |

#![allow(clippy::unwrap_used, reason = "all of this is test code")]

mod clock;
mod journal;
mod mutants;
mod offsets;
mod shard;

use std::env;
use std::process::Command;
use std::sync::LazyLock;

use shuttle::scheduler::{PctScheduler, RandomScheduler};
use shuttle::{Config, FailurePersistence, Runner};

include!(concat!(env!("OUT_DIR"), "/vltava_threads.rs"));
include!(concat!(env!("OUT_DIR"), "/durability.rs"));

mod sync {
    pub use std::sync::OnceLock;

    pub use shuttle::sync::*;
}

fn number_from_env(name: &str) -> Option<usize> {
    env::var(name).ok().map(|text| text.parse().expect(name))
}

fn is_mutated(number: usize) -> bool {
    static ACTIVE: LazyLock<Option<usize>> = LazyLock::new(|| number_from_env("MUTANT"));
    *ACTIVE == Some(number)
}

/// Runs `test` in `rounds` times 100 schedules. Half switch threads at random, and half let a thread run for long.
fn explore(rounds: usize, test: fn()) {
    let first = number_from_env("SEED").unwrap_or(0);
    let mut config = Config::new();
    config.stack_size = 1 << 20;
    config.silence_warnings = true;
    config.failure_persistence = FailurePersistence::None;
    for seed in first..first + number_from_env("ROUNDS").unwrap_or(rounds) {
        // A panic during unwinding aborts the process, so the seed is printed in advance.
        println!("SEED={seed}");
        Runner::new(RandomScheduler::new_from_seed(seed as u64, 50), config.clone()).run(test);
        Runner::new(PctScheduler::new_from_seed(seed as u64, 3 + seed % 8, 50), config.clone()).run(test);
    }
}

#[test]
fn every_mutant_fails_its_test() {
    let mut survivors = Vec::new();
    for (number, mutant) in mutants::ALL.iter().enumerate() {
        let output = Command::new(env::current_exe().unwrap())
            .args([mutant.test, "--nocapture"])
            .env("MUTANT", number.to_string())
            .env("ROUNDS", "40")
            .output()
            .unwrap();
        if output.status.success() || !String::from_utf8_lossy(&output.stderr).contains(mutant.symptom) {
            survivors.push(format!(
                "MUTANT={number}, {}: `{}` as `{}`",
                mutant.file, mutant.correct, mutant.broken
            ));
        }
    }
    assert!(survivors.is_empty(), "{survivors:#?}");
}
