//! A seeded series of disasters and planned switches between two clusters under load. Every command that succeeds must
//! have kept its promise. `VLTAVA_SEED` repeats the order of the steps, and `VLTAVA_ROUNDS` makes the series longer.

mod ledger;
mod recovery;
mod workload;
mod writers;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use vltava_tests::fixtures::mirror_cutover::{
    Background, Sites, catch_up, json_of, named, reverse_command, run,
};
use vltava_tests::fixtures::support::{number, rng};
use vltava_tests::{Cluster, cli};

use self::ledger::{Entry, stored_values};
use self::workload::{GROUPS, TOPICS, Workload};

/// Limits the load while a command runs.
const WRITE_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug)]
enum Step {
    Consume,
    Pause,
    Resume,
    ChangeConfig,
    Disaster { truncates: bool },
    Reverse,
    InterruptedReverse,
}

const ROUND: [Step; 13] = [
    Step::Consume,
    Step::Consume,
    Step::Consume,
    Step::Pause,
    Step::Pause,
    Step::Pause,
    Step::Resume,
    Step::ChangeConfig,
    Step::ChangeConfig,
    Step::Disaster { truncates: false },
    Step::Disaster { truncates: true },
    Step::Reverse,
    Step::InterruptedReverse,
];

struct Drill {
    primary: Cluster,
    standby: Cluster,
    /// The standby's mirror, which is named for the primary.
    mirror: &'static str,
    return_mirror: &'static str,
    workload: Workload,
    random: StdRng,
}

impl Drill {
    fn take(&mut self, step: Step) {
        eprintln!("{step:?}, with {} as the primary", self.mirror);
        for _ in 0..self.random.random_range(2..6) {
            self.workload.produce(&self.primary);
        }
        match step {
            Step::Consume => self.workload.consume(&self.primary, self.random.random_range(1..20)),
            Step::Pause => {
                let mut topics = TOPICS;
                topics.shuffle(&mut self.random);
                let topics = topics[..self.random.random_range(1..=TOPICS.len())].join(",");
                run(&self.standby, &format!("mirror pause {} --topic {topics}", self.mirror)).ok();
            }
            Step::Resume => self.resume(),
            Step::ChangeConfig => self.workload.toggle_compaction(&self.primary),
            Step::Disaster { truncates } => {
                let lost = self.fail_over();
                self.resync(truncates, &lost);
            }
            Step::Reverse => {
                self.resume();
                self.reverse();
            }
            Step::InterruptedReverse => self.interrupt_reverse(),
        }
    }

    fn create_mirror(&self) {
        run(&self.standby, &format!("mirror create {} --topics {}", self.mirror, TOPICS.join("|"))).ok();
    }

    fn resume(&self) {
        run(&self.standby, &format!("mirror resume {}", self.mirror)).ok();
    }

    fn swap_roles(&mut self) {
        std::mem::swap(&mut self.primary, &mut self.standby);
        std::mem::swap(&mut self.mirror, &mut self.return_mirror);
        self.workload.switch_clusters();
        self.workload.assert_stored(&self.primary);
    }

    /// Returns the records that the command reports as not copied.
    fn fail_over(&mut self) -> Vec<Entry> {
        if self.random.random() {
            // This copies the groups' states, which may be ahead of the records.
            run(&self.standby, &format!("mirror status {}", self.mirror)).ok();
        }
        self.primary.kill(1);
        let report = json_of(&self.standby, &format!("mirror failover {} --yes", self.mirror));
        let lost = self.workload.ledger.remove_uncopied(&report);
        eprintln!("{} records were not copied", lost.len());
        self.swap_roles();
        // The last config change may be lost like the last records.
        self.workload.copy_policy_to(&self.primary);
        lost
    }

    fn resync(&mut self, truncates: bool, lost: &[Entry]) {
        // Otherwise the new primary's groups stay at or before the offsets where the logs diverge.
        if self.random.random() {
            self.take(Step::Consume);
        }
        self.standby.spawn(1);
        self.standby.wait_ready();
        Workload::abort_orphan(&self.standby);
        self.create_mirror();
        let flag = if truncates { " --truncate" } else { "" };
        let command = format!("mirror resync {} --yes{flag}", self.mirror);
        let first = run(&self.standby, &format!("{command} --output json"));
        // Until its topics are stopped, the former primary delivers the records that fell due while it was down.
        let report = if first.code == Some(1) && first.err.contains("it has changed since the preview") {
            let parts = [
                serde_json::from_str(&first.out).expect("the report is JSON"),
                json_of(&self.standby, &command),
            ];
            let topics = Vec::from_iter(parts.iter().flat_map(|part| part["topics"].as_array()).flatten());
            serde_json::json!({ "topics": topics })
        } else {
            first.json()
        };
        run(&self.primary, &format!("mirror delete {}", self.return_mirror)).ok();

        let mut saved = BTreeSet::new();
        for topic in report["topics"].as_array().expect("the report lists topics") {
            if let Some(name) = topic["surplus_topic"].as_str() {
                saved.extend(stored_values(&self.standby, name));
            }
        }
        for entry in lost {
            let is_replaced = named(&report["topics"], entry.topic)["replaced"] == true;
            assert!(is_replaced || saved.contains(&entry.value), "{entry:?} was not saved: {report}");
        }
        // Otherwise the next disaster can strike while the standby still catches up.
        if self.random.random() {
            self.assert_standby_matches();
        }
    }

    fn reverse_command(&self) -> String {
        reverse_command(self.mirror, &self.primary, self.return_mirror)
    }

    /// The producers keep running against the old primary.
    fn try_reverse(&mut self) -> cli::CommandOutput {
        let servers = self.standby.servers();
        let line = self.reverse_command();
        let command = std::thread::spawn(move || cli::run(&servers, &Vec::from_iter(line.split(' ')), b""));
        while !command.is_finished() {
            self.workload.produce(&self.primary);
            std::thread::sleep(WRITE_INTERVAL);
        }
        command.join().expect("the command does not panic")
    }

    fn reverse(&mut self) {
        let mut output = self.try_reverse();
        // A group can have started just before a disaster, so that only the former primary knows it.
        for (group, topic) in GROUPS {
            if output.code == Some(1) && output.err.contains(&format!("group {group} has progress from")) {
                run(&self.standby, &format!("groups delete-offsets {group} --topic {topic}")).ok();
                output = self.try_reverse();
            }
        }
        output.ok();
        self.workload.end_transaction(&self.primary);
        self.swap_roles();
        self.assert_only_primary_is_writable();
    }

    fn interrupt_reverse(&mut self) {
        self.resume();
        let interruption = Instant::now() + Duration::from_millis(self.random.random_range(0..2000));
        let command = Background::start(&self.standby, &self.reverse_command());
        while Instant::now() < interruption {
            self.workload.produce(&self.primary);
            std::thread::sleep(WRITE_INTERVAL);
        }
        drop(command);
        // In this order, because the command's last request may still move a topic from the primary to the standby.
        let on_standby = self.workload.writable_topics(&self.standby);
        let on_primary = self.workload.writable_topics(&self.primary);
        eprintln!("writable on the primary: {on_primary:?}, on the standby: {on_standby:?}");
        assert!(!on_standby.iter().zip(on_primary).any(|(standby, primary)| *standby && primary));
        if self.random.random() {
            let aborted = run(&self.standby, &(self.reverse_command() + " --abort"));
            eprintln!("{aborted:?}");
            if aborted.code == Some(0) {
                return self.assert_only_primary_is_writable();
            }
        }
        self.reverse();
    }

    #[track_caller]
    fn assert_only_primary_is_writable(&mut self) {
        assert_eq!(self.workload.writable_topics(&self.primary), [true; 3]);
        assert_eq!(self.workload.writable_topics(&self.standby), [false; 3]);
    }

    fn assert_standby_matches(&mut self) {
        self.workload.end_transaction(&self.primary);
        self.workload.assert_stored(&self.primary);
        catch_up(&self.standby, self.mirror);
        self.workload.assert_stored(&self.standby);
    }
}

#[test]
fn random_failovers_resyncs_and_reversals_lose_only_reported_records_and_skip_no_work() {
    let mut random = rng("mirror drills");
    let Sites { east, west, sources: _sources } = Sites::with_config(1, "log.cleaner.backoff.ms = 200\n");
    let workload = Workload::create(&east, StdRng::from_rng(&mut random));
    let mut drill =
        Drill { primary: east, standby: west, mirror: "east", return_mirror: "west", workload, random };
    drill.create_mirror();
    catch_up(&drill.standby, drill.mirror);
    let mut steps = ROUND.repeat(number("VLTAVA_ROUNDS", 1) as usize);
    steps.shuffle(&mut drill.random);
    for step in steps.into_iter().chain([Step::Resume]) {
        drill.take(step);
    }
    drill.workload.assert_nothing_is_skipped(&drill.primary);
    drill.assert_standby_matches();
}
