//! Runs rows on each system in turn, on clusters that adjacent rows share.

use std::time::{Duration, Instant};

use crate::Fallible;
use crate::load::{Plan, Span};
use crate::report::{self, RowResult, Warmth};
use crate::rows::{self, Column, Load, Row, WarmUp};
use crate::systems::{Cluster, Site, System};
use crate::warm_up::{self, Round};

/// What is measured: as sites before a row, as clusters during it.
pub struct Contenders<T> {
    pub kafka: Option<T>,
    pub vltava: T,
    /// Another binary of Vltava.
    pub baseline: Option<T>,
}

/// Measures rows, which must be in the order of [`rows::ALL`], and passes each result to `finished`. A failed
/// row does not stop the others.
pub fn all(
    sites: &Contenders<&Site>,
    plan: &Plan,
    rows: &[&'static Row],
    mut finished: impl FnMut(RowResult) -> Fallible<()>,
) -> Fallible<()> {
    let can_share = |one: &&Row, next: &&Row| {
        (one.nodes, one.settings) == (next.nodes, next.settings)
            && ![one.warm_up, next.warm_up].contains(&WarmUp::NewCluster)
    };
    for rows in rows.chunk_by(can_share) {
        let mut running = None;
        for (at, row) in rows.iter().enumerate() {
            let began = Instant::now();
            let mut result = RowResult::new(row);
            let clusters = running.take().map_or_else(|| start(sites, plan, &rows[at..]), Ok);
            // A failed row may leave topics or stopped nodes behind, so its clusters are not used again.
            match clusters
                .and_then(|mut clusters| take(&mut result, sites, plan, &mut clusters).map(|()| clusters))
            {
                Ok(clusters) => running = Some(clusters),
                Err(problem) => {
                    println!("{} FAILED: {problem}", row.id);
                    result.problem = Some(problem.to_string());
                }
            }
            println!("{}{} took {} s", row.id, result.mark(), began.elapsed().as_secs());
            finished(result)?;
        }
    }
    Ok(())
}

/// Starts and warms up a cluster of each contender, Kafka's first, for rows that can share them.
fn start<'a>(sites: &Contenders<&'a Site>, plan: &Plan, rows: &[&Row]) -> Fallible<Contenders<Cluster<'a>>> {
    let Row { nodes, settings, .. } = *rows[0];
    println!("starting {nodes} node(s) of each");
    let start = |site, system| Cluster::start(site, system, nodes, settings);
    let needs_kafka = rows.iter().flat_map(|row| row.columns).any(|column| column.system == System::Kafka);
    let mut kafka = sites.kafka.filter(|_| needs_kafka).map(|site| start(site, System::Kafka)).transpose()?;
    let mut vltava = start(sites.vltava, System::Vltava)?;
    // Releases without mirroring refuse its settings.
    let baseline =
        sites.baseline.filter(|site| settings != rows::MIRROR_SETTINGS || site.has_command(&["mirror"]));
    let mut baseline = baseline.map(|site| start(site, System::Vltava)).transpose()?;
    if rows.iter().any(|row| matches!(row.warm_up, WarmUp::Cluster | WarmUp::Load)) {
        for cluster in kafka.iter_mut().chain([&mut vltava]).chain(&mut baseline) {
            warm_cluster(cluster, plan)?;
        }
    }
    Ok(Contenders { kafka, vltava, baseline })
}

/// A JVM compiles a method after a number of calls, which small requests reach sooner than any other load.
fn warm_cluster(cluster: &mut Cluster<'_>, plan: &Plan) -> Fallible<()> {
    let system = cluster.system();
    let time = Duration::from_secs(if system == System::Kafka { 10 } else { 2 });
    let mut load = Load { cluster, is_synced: false, span: Span { time, ..plan.measured } };
    let began = Instant::now();
    while began.elapsed() < plan.warm_up {
        let round = [run(rows::warm_up, &mut load)?];
        println!("warming up {system:?}: JIT {:.0}%", 100.0 * warm_up::jit_share(&round));
        if !warm_up::is_compiling(&round) {
            break;
        }
    }
    Ok(())
}

fn run(take: rows::LoadFn, load: &mut Load<'_, '_>) -> Fallible<Round> {
    let before = load.cluster.cpu_time()?;
    let figures = take(load)?;
    let whole = load.cluster.cpu_time()?.since(before);
    Ok(Round { figures, cpu: load.cluster.metered().take().unwrap_or(whole) })
}

/// The runs of a row's load for one column.
struct Series {
    column: Column,
    /// The column's index in the row; `None` for the baseline.
    index: Option<usize>,
    rounds: Vec<Round>,
}

impl Series {
    fn name(&self) -> &'static str {
        self.index.map_or(report::BASELINE, |_| self.column.name())
    }

    fn cluster<'a, T>(&self, clusters: &'a mut Contenders<T>) -> Option<&'a mut T> {
        match (self.index, self.column.system) {
            (None, _) => clusters.baseline.as_mut(),
            (Some(_), System::Kafka) => clusters.kafka.as_mut(),
            (Some(_), System::Vltava) => Some(&mut clusters.vltava),
        }
    }
}

fn take(
    result: &mut RowResult,
    sites: &Contenders<&Site>,
    plan: &Plan,
    clusters: &mut Contenders<Cluster<'_>>,
) -> Fallible<()> {
    let row = result.row;
    let series = |index, column: &Column| Series { column: *column, index, rounds: Vec::new() };
    let mut all: Vec<_> =
        row.columns.iter().enumerate().map(|(at, column)| series(Some(at), column)).collect();
    all.extend(row.columns.last().map(|column| series(None, column)));
    all.retain(|series| series.cluster(clusters).is_some());
    all.retain(|series| sites.kafka.is_some() || !series.column.uses_mirror_maker);
    if let Some(source) = &mut clusters.vltava.source
        && !all.iter().any(|series| series.column.uses_mirror_maker)
    {
        // An earlier row's MirrorMaker would keep listing the partitions of both clusters.
        source.mirror_maker = None;
    }
    let counted = plan.repetitions as usize;
    repeat(row, plan, &mut all, |series| {
        let began = Instant::now();
        let name = series.name();
        let cluster = series.cluster(clusters).ok_or("the cluster does not run")?;
        if row.warm_up == WarmUp::NewCluster && !series.rounds.is_empty() {
            cluster.renew()?;
        }
        cluster.uses_mirror_maker = series.column.uses_mirror_maker;
        let mut load = Load { cluster, is_synced: series.column.is_synced, span: plan.measured };
        let round = run(row.take, &mut load).map_err(|error| format!("{name}: {error}"))?;
        if row.warm_up == WarmUp::NewCluster {
            // What the load has left running must not disturb the baseline.
            cluster.kill_all();
        }
        let percent = 100.0 * warm_up::jit_share(std::slice::from_ref(&round));
        let jit = if row.warm_up == WarmUp::Load { format!("; JIT {percent:.0}%") } else { String::new() };
        println!("{} {name}: {}{jit}", row.id, report::line(row.figures, &round.figures));
        series.rounds.push(round);
        Ok(began.elapsed())
    })?;
    for series in all {
        let rounds = warm_up::last(&series.rounds, counted);
        let samples = series.index.map_or(&mut result.baseline, |at| &mut result.samples[at]);
        samples.extend(rounds.iter().map(|round| round.figures.clone()));
        if row.warm_up == WarmUp::Load {
            result.warm_up.push(Warmth {
                column: series.name().to_owned(),
                uncounted_loads: series.rounds.len() - counted,
                jit_share: warm_up::jit_share(rounds),
                objection: warm_up::objection(row.figures, &series.rounds, counted),
            });
        }
    }
    Ok(())
}

/// Adds rounds until the last ones of each series can be counted, or the time for warming up is used.
/// `add_round` returns how long it took.
fn repeat(
    row: &Row,
    plan: &Plan,
    all: &mut [Series],
    mut add_round: impl FnMut(&mut Series) -> Fallible<Duration>,
) -> Fallible<()> {
    let limit = if row.warm_up == WarmUp::Load { plan.warm_up } else { Duration::ZERO };
    let mut spent = Duration::ZERO;
    // A JVM runs alone while it compiles, since the others would gain nothing from taking turns with it.
    for series in all.iter_mut().filter(|_| !limit.is_zero()) {
        spent += add_round(series)?;
        while spent < limit && warm_up::is_compiling(warm_up::last(&series.rounds, 1)) {
            spent += add_round(series)?;
        }
    }
    let counted = plan.repetitions as usize;
    // The order is reversed each time, because the system that runs first uses a few percent more CPU.
    let mut is_reversed = true;
    let mut take_turns = |all: &mut [Series]| {
        is_reversed = !is_reversed;
        let mut order: Vec<_> = all.iter_mut().collect();
        if is_reversed {
            order.reverse();
        }
        order.into_iter().map(&mut add_round).sum::<Fallible<Duration>>()
    };
    for _ in 0..counted {
        take_turns(all)?;
    }
    // The counted rounds are also the test for a trend, so a warm system needs no extra ones. All systems
    // go on together, because a ratio needs figures from the same minute.
    let is_cold = |series: &Series| warm_up::objection(row.figures, &series.rounds, counted).is_some();
    while spent < limit && all.iter().any(is_cold) {
        spent += take_turns(all)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::CpuTime;

    /// The initials of the systems in the order of their loads, which take a second each.
    fn order(limit: u64, compiling_rounds: usize, improving_rounds: usize) -> String {
        let row = &rows::ALL[0];
        let time = Duration::from_secs(1);
        let plan =
            Plan { warm_up: Duration::from_secs(limit), measured: Span { time, bytes: 1 }, repetitions: 3 };
        let mut all =
            [0, 1].map(|at| Series { column: row.columns[at], index: Some(at), rounds: Vec::new() });
        let mut order = String::new();
        let add_round = |series: &mut Series| {
            order += &series.name()[..1];
            let age = if series.column == Column::KAFKA { series.rounds.len() } else { usize::MAX };
            let cpu = CpuTime { total: 2.0, jit: f64::from(age < compiling_rounds) };
            series.rounds.push(Round { figures: vec![1.0 + age.min(improving_rounds) as f64; 2], cpu });
            Ok(time)
        };
        repeat(row, &plan, &mut all, add_round).expect("no load fails");
        order
    }

    #[test]
    fn warming_up_takes_as_long_as_needed() {
        assert_eq!(order(100, 0, 0), "KVKVVKKV");
        assert_eq!(order(100, 2, 0), "KKKVKVVKKV");
        assert_eq!(order(100, 0, 2), "KVKVVKKVVK");
    }

    #[test]
    fn warming_up_ends_at_its_limit() {
        assert_eq!(order(5, 99, 99), "KKKKKVKVVKKV");
        assert_eq!(order(0, 99, 99), "KVVKKV");
    }
}
