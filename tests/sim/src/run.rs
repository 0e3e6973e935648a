//! One run: the cluster forms, clients work while things go wrong, everything heals, everything is read, and then what must
//! hold is checked.

use std::time::Duration;

use rand::RngExt;
use vltava_history::check::Verdict;
use vltava_load::workload::BurstOptions;
use vltava_model::TopicPartition;

use crate::clock::{self, Millis};
use crate::invariants::{LogAgreement, Shown, Watch};
use crate::load::{Load, LoadOptions, Moves};
use crate::nemesis::{self, Nemesis};
use crate::programs;
use crate::random;
use crate::world::World;

/// How long the cluster may take to form, and to be whole again after the last fault.
const WHOLE_MAX: Millis = 60_000;

/// One of so many seeds may take long.
const LONG_RUNS: u32 = 10;

/// In one of so many seeds nothing but clocks goes wrong.
const ONLY_CLOCKS: u32 = 32;

/// How often the logs of all replicas are compared.
const COMPARE_EVERY: Millis = 20_000;

/// How long nothing happens before they must be equal to their ends.
const QUIET: Millis = 3_000;

/// A `delete.retention.ms` that is shorter than most faults, and longer than it takes to read a topic in the end.
const BRIEFLY: Millis = 5_000;

/// One that no run outlasts.
const FOR_EVER: Millis = 86_400_000;

/// What is to be run.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// Everything follows from it.
    pub seed: u64,
    /// How long things go wrong; by the seed when it is not given.
    pub duration: Option<Millis>,
    /// Whether every event is printed.
    pub trace: bool,
}

/// What came of it.
#[derive(Debug, Default)]
pub struct Outcome {
    /// What must not have happened, in words.
    pub problems: Vec<String>,
    /// What was done, in words.
    pub summary: String,
}

/// Runs a plan. Once in a process.
pub fn run(plan: Plan) -> Outcome {
    let mut random = random::stream(plan.seed, "plan");
    // Short runs find most of what there is to be found, and some things take long: see docs/reliability.md.
    let longest = if random.random_ratio(1, LONG_RUNS) { 180_000 } else { 40_000 };
    let drawn = random.random_range(10_000..longest);
    let duration = plan.duration.unwrap_or(drawn);
    let topics = random.random_range(1..=3);
    let partitions = random.random_range(1..=4);
    let pause_max = Duration::from_millis(random.random_range(100..=2000));
    let records_max = random.random_range(1..=20_u64) as usize;
    let admin_pause_max = Duration::from_millis(random.random_range(2_000..=20_000));
    let delivery_timeout = Duration::from_millis(random.random_range(10_000..=40_000));
    let habits = nemesis::Habits::draw(&mut random);
    let only_clocks = random.random_ratio(1, ONLY_CLOCKS);
    let habits = if only_clocks { habits.only_clocks() } else { habits };
    let moves = Moves::draw(plan.seed).filter(|_| !only_clocks);
    let habits = moves.map_or(habits, |moves| habits.sparing(moves.options.replicas_min));
    let brokers = moves.map_or(programs::BROKERS, |moves| moves.brokers);
    // Tombstones wait for replicas that are away, but not for disks of long ago.
    let delete_retention = if habits.rolls_back() { FOR_EVER } else { BRIEFLY };
    let bursts = BurstOptions { pause_max, records_max, delivery_timeout };
    let options = LoadOptions { topics, partitions, bursts, admin_pause_max, delete_retention, moves };
    let shown = Shown::default();
    let load = Load::new(plan.seed, options, shown.clone());
    let mut world = World::new(plan.seed, brokers, Watch::new(shown));
    let mut nemesis = Nemesis::new(plan.seed, habits);
    let mut outcome = Outcome::default();
    if let Err(problem) = course(&mut world, &load, &mut nemesis, duration, only_clocks) {
        outcome.problems.push(format!("{problem}\n{}", world.summary()));
    }
    let (verdict, problems) = load.check();
    outcome.problems.extend(problems);
    let verdict = summarize(&verdict);
    let wrongful = world.deaths.iter().filter(|death| death.excuses.is_empty());
    outcome.problems.extend(wrongful.map(|death| {
        format!("{} ended itself at {} ms, and no fault explains it: {}", death.host, death.at, death.why)
    }));
    let deaths = world.deaths.iter().map(|death| format!(" {}: {};", death.host, death.why));
    outcome.summary = format!(
        "{} acked, {} of them by the Kafka protocol; {verdict}; {} partitions moved; faults {:?}; processes that ended \
         themselves: {}{}",
        load.run.acked(),
        load.run.acked_by_kafka(),
        load.expected_replicas.count(),
        nemesis.counts(),
        world.deaths.len(),
        deaths.collect::<String>()
    );
    outcome
}

fn course(
    world: &mut World,
    load: &Load,
    nemesis: &mut Nemesis,
    duration: Millis,
    only_clocks: bool,
) -> Result<(), String> {
    world.start_all();
    nemesis.start_operator(world);
    world.run_on("a1", load.administrator());
    wait(world, nemesis, WHOLE_MAX, |_, _| load.has_topics(), |_, _| "the cluster did not form".to_owned())?;
    world.run_on("w1", load.worker(1));
    world.run_on("w2", load.worker(2));
    let end = clock::now() + duration;
    let mut compare_at = clock::now() + COMPARE_EVERY;
    let mut calm = None;
    while clock::now() < end {
        nemesis.act(world, load);
        world.step()?;
        if clock::now() >= compare_at {
            compare_at += COMPARE_EVERY;
            world.watch.compare_logs(&world.machines, LogAgreement::Committed)?;
        }
        match &calm {
            None if only_clocks => calm = world.watch.calm(),
            None => {}
            Some(calm) => world.watch.is_still(calm)?,
        }
    }
    nemesis.heal_all(world, load);
    let healed = load.run.now();
    wait(
        world,
        nemesis,
        WHOLE_MAX,
        |_, _| load.run.stalled_since(healed).is_empty(),
        |_, _| {
            format!("{WHOLE_MAX} ms after healing these take no writes: {:?}", load.run.stalled_since(healed))
        },
    )?;
    wait(
        world,
        nemesis,
        WHOLE_MAX,
        |_, nemesis| nemesis.lacks().is_empty(),
        |_, nemesis| format!("{WHOLE_MAX} ms after that: {}", nemesis.lacks().join("; ")),
    )?;
    load.run.stop();
    let ended = |_: &World, _: &Nemesis| load.has_ended();
    wait(world, nemesis, 3 * WHOLE_MAX, ended, |_, _| "clients do not end".to_owned())?;
    world.end(crate::host::find("a1").expect("it has its name"), crate::machine::End::Kill, None);
    world.run_on("a1", load.final_reader(2 * WHOLE_MAX));
    wait(world, nemesis, 3 * WHOLE_MAX, ended, |_, _| "the last reading does not end".to_owned())?;
    wait(
        world,
        nemesis,
        WHOLE_MAX,
        |world, _| out_of_sync(world).is_empty(),
        |world, _| {
            format!(
                "{WHOLE_MAX} ms after the last reading these are not in sync everywhere: {:?}",
                out_of_sync(world)
            )
        },
    )?;
    let quiet = clock::now() + QUIET;
    wait(world, nemesis, 2 * QUIET, |_, _| clock::now() >= quiet, |_, _| "time stands still".to_owned())?;
    // Coordinators write on: they remove members and offsets when it is time.
    let equal_by = clock::now() + QUIET;
    loop {
        let compared = world.watch.compare_logs(&world.machines, LogAgreement::Whole);
        let settled =
            compared.and_then(|()| world.watch.have_arrived(&world.machines, &load.expected_replicas));
        if settled.is_ok() || clock::now() >= equal_by {
            return settled;
        }
        let again = clock::now() + QUIET / 10;
        wait(world, nemesis, QUIET, |_, _| clock::now() >= again, |_, _| "time stands still".to_owned())?;
    }
}

/// Partitions that some replica is behind in.
fn out_of_sync(world: &World) -> Vec<String> {
    let newest = world.watch.newest();
    let gone = world.gone();
    let lacks = |of: &TopicPartition| {
        let Some(known) = newest.partition(*of) else { return false };
        known.replicas.iter().any(|node| !known.isr.contains(node) && !gone.contains(node))
    };
    newest.under_replicated_partitions().filter(lacks).map(|of| of.to_string()).collect()
}

/// Runs until something is so; when that takes too long, says what `problem` says.
fn wait(
    world: &mut World,
    nemesis: &mut Nemesis,
    limit: Millis,
    is: impl Fn(&World, &Nemesis) -> bool,
    problem: impl Fn(&World, &Nemesis) -> String,
) -> Result<(), String> {
    let deadline = clock::now() + limit;
    while !is(world, nemesis) {
        if clock::now() >= deadline {
            return Err(problem(world, nemesis));
        }
        nemesis.tend(world);
        world.step()?;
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
