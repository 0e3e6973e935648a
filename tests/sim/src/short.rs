//! Short runs: one workload on few partitions, under a few kinds of faults that follow each other closely.

use std::time::Duration;

use rand::RngExt;
use vltava_load::workload::BurstOptions;

use crate::clock::Millis;
use crate::faults;
use crate::load::{LoadOptions, Workload};
use crate::nemesis::NemesisOptions;
use crate::random::{self, pick};

/// Each workload with a fault that it is sensitive to, which half of its runs include.
const WORKLOADS: [(Workload, &str); 8] = [
    (Workload::Grpc, faults::SEGMENT_LOST),
    (Workload::Kafka, faults::SEGMENT_LOST),
    (Workload::Pipelined, faults::BELOW_MIN_ISR),
    (Workload::Groups, faults::POWER_CUT),
    (Workload::Transactions, faults::LATE_DATA),
    (Workload::Compaction, faults::POWER_CUT),
    (Workload::Queues, faults::LATE_DATA),
    (Workload::Schedules, faults::LATE_DATA),
];

/// The multiples of this run [`Workload::PubSub`]. Another entry in the table would change the recorded seeds.
const PUBSUB_SEED_INTERVAL: u64 = 9;

#[derive(Clone, Copy)]
pub struct ShortRun {
    pub workload: Workload,
    pub duration: Millis,
    pub faults: NemesisOptions,
    partitions: u32,
    pause_max: Duration,
}

impl ShortRun {
    pub fn draw(seed: u64, has_pubsub: Option<bool>) -> Self {
        let random = &mut random::stream(seed, "short");
        let (workload, fault) = pick(random, &WORKLOADS);
        let has_pubsub = has_pubsub.unwrap_or(seed.is_multiple_of(PUBSUB_SEED_INTERVAL));
        // Each of the two workers has one pipeline, so a third partition would have no writer.
        let has_more_partitions = crate::healing::is_enabled() && workload != Workload::Pipelined;
        Self {
            workload: if has_pubsub { Workload::PubSub } else { workload },
            duration: random.random_range(4_000..12_000),
            faults: NemesisOptions::draw_few(random, fault),
            partitions: random.random_range(if has_more_partitions { 2..=4 } else { 1..=2 }),
            pause_max: Duration::from_millis(random.random_range(100..=800)),
        }
    }

    pub fn narrow(self, options: LoadOptions) -> LoadOptions {
        LoadOptions {
            only: Some(self.workload),
            topics: 1,
            partitions: self.partitions,
            bursts: BurstOptions { pause_max: self.pause_max, ..options.bursts },
            ..options
        }
    }
}
