//! One run: the cluster forms, clients work under faults, everything is healed and read, and the result is
//! checked.

use std::cell::Cell;
use std::time::Duration;

use rand::RngExt;
use vltava_history::check::Verdict;
use vltava_load::workload::BurstOptions;
use vltava_model::TopicPartition;

use crate::clock::{self, Millis};
use crate::faults::Tier;
use crate::healing;
use crate::invariants::{ClientWatermarks, Invariants, LogAgreement};
use crate::load::{Load, LoadOptions, Moves, Workload};
use crate::nemesis::{Nemesis, NemesisOptions};
use crate::programs;
use crate::random;
use crate::settings;
use crate::short::ShortRun;
use crate::world::World;

/// How long the cluster may take to form, and to recover after the last fault.
const RECOVERY_TIMEOUT: Millis = 60_000;

/// One in this many seeds may run long.
const LONG_RUN_ODDS: u32 = 10;

/// One in this many seeds has no faults but clock steps.
const ONLY_CLOCKS_ODDS: u32 = 32;

/// One in this many seeds combines features instead of running the other workloads.
const COMBINED_ODDS: u32 = 4;

/// One in this many of the remaining seeds runs in availability zones.
const ZONES_ODDS: u32 = 4;

/// One in this many seeds also mirrors a model source.
const MIRROR_ODDS: u32 = 5;

/// The multiples of this also publish and subscribe. A random draw would change some of the recorded seeds.
const PUBSUB_SEED_INTERVAL: u64 = 5;

/// The seeds with this remainder run without an operator. No recorded seed has it.
const HEALING_SEED_REMAINDER: u64 = 5;
const HEALING_SEED_INTERVAL: u64 = 11;

/// How often the logs of all replicas are compared.
const COMPARE_INTERVAL: Millis = 20_000;

/// How often the end of a phase is checked for.
const POLL_INTERVAL: Millis = 50;

/// How long the cluster is left idle before logs must be equal to their ends.
const IDLE_TIME: Millis = 3_000;

/// How long logs may take to become equal, and brokers to delete the corrupted copies of repaired replicas.
const SETTLE_TIMEOUT: Millis = 12_000;

/// A `delete.retention.ms` that is shorter than most faults, and longer than the final read of a topic.
const SHORT_DELETE_RETENTION: Millis = 5_000;

/// One that no run outlasts.
const LONG_DELETE_RETENTION: Millis = 86_400_000;

#[derive(Clone, Copy, Debug)]
pub struct Plan {
    pub seed: u64,
    /// How long faults are injected; by default drawn from the seed.
    pub duration: Option<Millis>,
    /// Whether share groups and scheduled delivery are among the clients; by default drawn from the seed.
    pub has_queues: Option<bool>,
    /// Whether topics keep their old records in a remote store; by default drawn from the seed.
    pub has_tiers: Option<bool>,
    /// Whether topics that combine features replace all other workloads; by default drawn from the seed.
    pub is_combined: Option<bool>,
    /// Whether machines are spread over availability zones; by default drawn from the seed.
    pub has_zones: Option<bool>,
    /// Whether a model source is mirrored; by default drawn from the seed.
    pub has_mirror: Option<bool>,
    /// Whether clients call the `PubSub` service; by default the seed decides.
    pub has_pubsub: Option<bool>,
    /// Whether the nodes' settings are drawn, with the faults and clients that recorded seeds lack.
    pub is_varied: Option<bool>,
    /// Whether the cluster has no operator; by default the seed decides.
    pub is_healing: Option<bool>,
    /// Whether one workload runs for a few seconds.
    pub is_short: bool,
    /// How many days the cluster ages, instead of the usual run.
    pub days: Option<u64>,
    /// Whether nodes are only slow, instead of the usual run.
    pub is_slow: bool,
    /// Whether every event is printed.
    pub trace: bool,
}

#[derive(Debug, Default)]
pub struct Outcome {
    /// Violations; empty if the run passed.
    pub problems: Vec<String>,
    pub summary: String,
}

/// Can be called only once in a process.
pub fn run(mut plan: Plan) -> Outcome {
    if let Some(days) = plan.days {
        return crate::ageing::run(plan.seed, days);
    }
    if plan.is_slow {
        return crate::slowness::run(plan.seed);
    }
    let is_healing = plan.is_healing.unwrap_or(plan.seed % HEALING_SEED_INTERVAL == HEALING_SEED_REMAINDER);
    let healing = is_healing.then(|| healing::enable(plan.seed, plan.is_short));
    if let Some(healing) = healing {
        plan.duration.get_or_insert(healing.duration);
        plan.has_zones.get_or_insert_with(|| random::stream(plan.seed, "zones").random_ratio(1, 3));
        // Most of the time passes in delays, so one workload keeps the run cheap.
        plan.is_short = !*plan.is_combined.get_or_insert(false) && plan.has_queues.is_none();
    }
    let mut random = random::stream(plan.seed, "plan");
    // Short runs find most bugs, but some need long ones: see tests/sim/README.md.
    let longest = if random.random_ratio(1, LONG_RUN_ODDS) { 180_000 } else { 40_000 };
    let drawn = random.random_range(10_000..longest);
    let short = plan.is_short.then(|| ShortRun::draw(plan.seed, plan.has_pubsub));
    let duration = plan.duration.unwrap_or(short.map_or(drawn, |short| short.duration));
    let topics = random.random_range(1..=3);
    let partitions = random.random_range(1..=4);
    let pause_max = Duration::from_millis(random.random_range(100..=2000));
    let records_max = random.random_range(1..=20_u64) as usize;
    let admin_pause_max = Duration::from_millis(random.random_range(2_000..=20_000));
    let delivery_timeout = Duration::from_millis(random.random_range(10_000..=40_000));
    let fault_options = short.map_or_else(|| NemesisOptions::draw(&mut random), |short| short.faults);
    let has_only_clock_faults = random.random_ratio(1, ONLY_CLOCKS_ODDS) && !plan.is_short && !is_healing;
    let fault_options = if has_only_clock_faults { fault_options.only_clocks() } else { fault_options };
    let moves = Moves::draw(plan.seed).filter(|_| !has_only_clock_faults && !plan.is_short && !is_healing);
    let fault_options =
        moves.map_or(fault_options, |moves| fault_options.tolerable_with(moves.options.replicas_min));
    // Tombstones are kept for replicas that are offline, but not for disks that are rolled back.
    let delete_retention =
        if fault_options.rolls_back() { LONG_DELETE_RETENTION } else { SHORT_DELETE_RETENTION };
    let bursts = BurstOptions { pause_max, records_max, delivery_timeout };
    // Regression seeds and the searches for seeded bugs pass `--queues`, and must keep their workloads.
    let is_combined = plan.is_combined.unwrap_or_else(|| {
        plan.has_queues.is_none()
            && plan.has_pubsub != Some(true)
            && random::stream(plan.seed, "combined").random_ratio(1, COMBINED_ODDS)
    });
    // From a stream of its own, so that `--queues` changes no other draw of the seed.
    let has_queues =
        !is_combined && plan.has_queues.unwrap_or_else(|| random::stream(plan.seed, "queues").random());
    let has_tiers = plan
        .has_tiers
        .unwrap_or_else(|| is_combined || random::stream(plan.seed, "tiers").random_ratio(1, 3));
    // Recorded seeds select their workload, and must keep their network and their faults.
    let is_workload_drawn = plan.has_queues.or(plan.has_tiers).or(plan.is_combined).is_none();
    let has_zones = plan.has_zones.unwrap_or_else(|| {
        is_workload_drawn && !is_combined && random::stream(plan.seed, "zones").random_ratio(1, ZONES_ODDS)
    });
    let has_mirror = plan.has_mirror.unwrap_or_else(|| {
        is_workload_drawn
            && plan.has_zones.is_none()
            && random::stream(plan.seed, "mirror").random_ratio(1, MIRROR_ODDS)
    });
    let has_pubsub = plan
        .has_pubsub
        .unwrap_or(is_workload_drawn && !is_combined && plan.seed.is_multiple_of(PUBSUB_SEED_INTERVAL));
    if plan.is_varied.unwrap_or(plan.has_queues.is_none()) {
        settings::vary(plan.seed, has_zones, plan.is_short);
    }
    let fault_options = fault_options.for_settings();
    let zones = has_zones.then(|| crate::zones::enable(plan.seed, moves.is_some()));
    let brokers = zones
        .map(|zones| zones.brokers)
        .or(moves.map(|moves| moves.brokers))
        .or(healing.map(|run| run.brokers))
        .unwrap_or(programs::BROKERS);
    let fault_options = match zones {
        Some(zones) if !has_only_clock_faults => fault_options.with_zones(zones),
        _ => fault_options,
    };
    let fault_options = if is_healing { fault_options.without_operator() } else { fault_options };
    let options = LoadOptions {
        topics,
        partitions,
        bursts,
        admin_pause_max,
        delete_retention,
        moves,
        has_queues,
        has_tiers,
        has_mirror,
        has_pubsub,
        has_directory_moves: healing::has_manual_directory_moves() && !has_only_clock_faults,
        is_combined,
        only: None,
    };
    let options = short.map_or(options, |short| short.narrow(options));
    if has_tiers {
        crate::tiers::enable(plan.seed);
    }
    let client_watermarks = ClientWatermarks::default();
    let load = Load::new(plan.seed, options, client_watermarks.clone());
    let mut world = World::new(plan.seed, brokers, Invariants::new(client_watermarks));
    let mut nemesis = Nemesis::new(plan.seed, fault_options);
    let mut outcome = Outcome::default();
    if let Err(problem) = run_phases(&mut world, &load, &mut nemesis, duration, has_only_clock_faults) {
        outcome.problems.push(format!("{problem}\n{}", world.summary()));
    }
    let (verdict, problems) = load.check();
    outcome.problems.extend(problems);
    let mut verdict = if is_combined {
        "combined features".to_owned()
    } else {
        let run = &load.run;
        format!(
            "{} acked, {} of them by the Kafka protocol; {}",
            run.acked(),
            run.acked_by_kafka(),
            summarize(&verdict)
        )
    };
    if options.runs(Workload::Queues) {
        verdict = format!("{verdict}; {}", load.queues.summary());
    }
    if options.runs(Workload::Schedules) {
        verdict = format!("{verdict}; {}", load.schedules.summary());
    }
    if options.runs(Workload::PubSub) {
        verdict = format!("{verdict}; {}", load.pubsub.summary());
    }
    if let Some(short) = short {
        verdict = format!("only {:?}; {verdict}", short.workload);
    }
    if settings::is_varied() {
        verdict = format!("{verdict}; {:?}", settings::get());
    }
    if let Some(store) = crate::tiers::summary() {
        verdict = format!("{verdict}; {store}");
    }
    if let Some(mirror) = crate::mirror::summary() {
        verdict = format!("{verdict}; {mirror}");
    }
    if let Some(zones) = zones {
        verdict = format!("{verdict}; {zones:?}; {} records read from followers", load.run.follower_reads());
    }
    if let Some(healing) = healing {
        verdict = format!("{verdict}; {healing:?}; {} voter changes", world.invariants.voters.change_count());
    }
    verdict = format!("{verdict}; replicas {:?}", world.invariants.repairs.counts);
    let unexplained = world.exits.iter().filter(|exit| exit.causes.is_empty());
    outcome.problems.extend(unexplained.map(|exit| {
        format!("{} exited at {} ms, and no fault explains it: {}", exit.host, exit.at, exit.reason)
    }));
    let exits = world.exits.iter().map(|exit| format!(" {}: {};", exit.host, exit.reason));
    outcome.summary = format!(
        "{verdict}; {} partitions moved; faults {:?}; processes that exited by themselves: {}{}",
        load.expected_replicas.count(),
        nemesis.counts(),
        world.exits.len(),
        exits.collect::<String>()
    );
    if is_combined {
        outcome.summary = format!("{}\n{}", outcome.summary, crate::combined::report(&load.combined));
    }
    outcome
}

fn run_phases(
    world: &mut World,
    load: &Load,
    nemesis: &mut Nemesis,
    duration: Millis,
    has_only_clock_faults: bool,
) -> Result<(), String> {
    world.start_all();
    nemesis.start_operator(world);
    world.run_on(programs::ADMINISTRATOR, load.administrator());
    step_until(
        world,
        nemesis,
        RECOVERY_TIMEOUT,
        |_, _| load.has_topics(),
        |_, _| "the cluster did not form".to_owned(),
    )?;
    world.run_on("w1", load.worker(1));
    world.run_on("w2", load.worker(2));
    if settings::is_varied() {
        let check = world.invariants.reported_ends().check(load.run.clone());
        world.run_on(programs::END_CHECKER, Box::pin(check));
        nemesis.schedule_next_fault();
    }
    let end = clock::now() + duration;
    let mut compare_at = clock::now() + COMPARE_INTERVAL;
    let mut steady = None;
    while clock::now() < end {
        nemesis.tick(world, load);
        crate::tiers::tick();
        world.step()?;
        if clock::now() >= compare_at {
            compare_at += COMPARE_INTERVAL;
            world.invariants.compare_logs(&world.machines, LogAgreement::Committed)?;
        }
        match &steady {
            None if has_only_clock_faults => steady = world.invariants.steady_state(),
            None => {}
            Some(steady) => world.invariants.check_unchanged(steady)?,
        }
    }
    nemesis.heal_all(world, load);
    crate::tiers::end_swaps();
    load.directory_moves.stop();
    let healed = load.run.now();
    step_until(
        world,
        nemesis,
        RECOVERY_TIMEOUT,
        |_, _| load.stop_recovered(healed),
        |_, _| {
            format!(
                "{RECOVERY_TIMEOUT} ms after healing these make no progress: {:?}",
                load.run.stalled_since(healed)
            )
        },
    )?;
    await_repairs(world, nemesis, Tier::Brokers)?;
    load.run.stop();
    // A broker that has started while most clocks are wrong does not know the time, and delivers no scheduled record.
    world.machines.iter_mut().for_each(|machine| machine.set_wall_offset(0));
    let ended = |_: &World, _: &Nemesis| load.has_ended();
    step_until(world, nemesis, 3 * RECOVERY_TIMEOUT, ended, |_, _| "clients do not end".to_owned())?;
    world.terminate(
        crate::host::find(programs::ADMINISTRATOR).expect("the host exists"),
        crate::machine::Termination::Kill,
        None,
    );
    let read_timeout = RECOVERY_TIMEOUT + crate::tiers::read_time();
    world.run_on(programs::ADMINISTRATOR, load.final_reader(2 * read_timeout));
    step_until(world, nemesis, 3 * read_timeout, ended, |_, _| "the final read does not end".to_owned())?;
    await_self_healing(world, nemesis)?;
    step_until(
        world,
        nemesis,
        RECOVERY_TIMEOUT,
        |world, _| out_of_sync(world).is_empty(),
        |world, _| {
            format!(
                "{RECOVERY_TIMEOUT} ms after the final read these are not in sync everywhere: {:?}",
                out_of_sync(world)
            )
        },
    )?;
    await_repairs(world, nemesis, Tier::Controllers)?;
    let began = clock::now();
    let idle_until = if load.is_short() { began } else { began + IDLE_TIME };
    step_until(
        world,
        nemesis,
        2 * IDLE_TIME,
        |_, _| clock::now() >= idle_until,
        |_, _| "time does not advance".to_owned(),
    )?;
    // Coordinators keep writing: they expire members and offsets.
    let equal_by = began + SETTLE_TIMEOUT;
    loop {
        let compared = world.invariants.compare_logs(&world.machines, LogAgreement::Whole);
        let settled = compared
            .and_then(|()| world.invariants.check_moves_completed(&world.machines, &load.expected_replicas));
        if settled.is_ok() || clock::now() >= equal_by {
            return settled;
        }
        let again = clock::now() + IDLE_TIME / 10;
        step_until(
            world,
            nemesis,
            IDLE_TIME,
            |_, _| clock::now() >= again,
            |_, _| "time does not advance".to_owned(),
        )?;
    }
}

/// Waits until nothing has needed a repair for longer than the delay, so that late moves are checked too.
fn await_self_healing(world: &mut World, nemesis: &mut Nemesis) -> Result<(), String> {
    if !healing::is_enabled() {
        return Ok(());
    }
    let pending_at = Cell::new(clock::now());
    let is_settled = |world: &World, _: &Nemesis| {
        if !healing::pending_repairs(world).is_empty() {
            pending_at.set(clock::now());
        }
        clock::now() > pending_at.get() + healing::BROKER_DELAY + IDLE_TIME
    };
    step_until(world, nemesis, 2 * RECOVERY_TIMEOUT, is_settled, |world, _| {
        let pending = healing::pending_repairs(world);
        format!("the cluster does not heal: {pending:?}; its plan: {}", healing::describe_plan(world))
    })
}

fn await_repairs(world: &mut World, nemesis: &mut Nemesis, tier: Tier) -> Result<(), String> {
    step_until(
        world,
        nemesis,
        RECOVERY_TIMEOUT,
        |_, nemesis| nemesis.pending_repairs(tier).is_empty(),
        |_, nemesis| {
            format!(
                "{RECOVERY_TIMEOUT} ms after clients recovered: {}",
                nemesis.pending_repairs(tier).join("; ")
            )
        },
    )
}

/// Partitions with a replica that is out of sync, other than on a lost broker or, without an operator, a lost disk.
fn out_of_sync(world: &World) -> Vec<String> {
    let newest = world.invariants.newest();
    let gone = world.gone();
    let has_lagging_replica = |partition: &TopicPartition| {
        let Some(known) = newest.partition(*partition) else { return false };
        let has_lost_disk = |node| {
            healing::is_enabled()
                && newest
                    .broker(node)
                    .is_some_and(|broker| !broker.serves_directory(known.directory_of(node)))
        };
        known
            .replicas
            .iter()
            .any(|node| !known.isr.contains(node) && !gone.contains(node) && !has_lost_disk(*node))
    };
    newest
        .stored_partitions()
        .map(|(partition, _)| partition)
        .filter(has_lagging_replica)
        .map(|partition| partition.to_string())
        .collect()
}

/// Steps the world until `is_done`; after the timeout it fails with `describe`.
fn step_until(
    world: &mut World,
    nemesis: &mut Nemesis,
    timeout: Millis,
    is_done: impl Fn(&World, &Nemesis) -> bool,
    describe: impl Fn(&World, &Nemesis) -> String,
) -> Result<(), String> {
    let deadline = clock::now() + timeout;
    while !is_done(world, nemesis) {
        if clock::now() >= deadline {
            return Err(describe(world, nemesis));
        }
        if crate::trace::is_printing() && clock::now() % 1_000 < POLL_INTERVAL {
            println!("{:>9} waiting, or else: {}", clock::now(), describe(world, nemesis));
        }
        nemesis.repair_disks(world);
        let poll_at = clock::now() + POLL_INTERVAL;
        while clock::now() < poll_at {
            world.step()?;
        }
    }
    Ok(())
}

fn summarize(verdict: &Verdict) -> String {
    let counts = &verdict.counts;
    format!(
        "{} commits, {} fetched; {} transactions committed, {} aborted; {:?}, {} events",
        counts.commits,
        counts.commits_fetched,
        counts.committed,
        counts.aborted,
        verdict.judgement(),
        counts.events
    )
}
