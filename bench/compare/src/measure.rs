//! Runs rows on each system in turn, on clusters that adjacent rows share.

use crate::Fallible;
use crate::load::{Plan, Span};
use crate::report::{self, RowResult};
use crate::rows::{self, Load, Row, WarmUp};
use crate::systems::{Cluster, Site, System};

/// What is measured: as sites before a row, as clusters during it.
pub struct Contenders<T> {
    pub kafka: Option<T>,
    pub vltava: T,
    /// Another binary of Vltava.
    pub baseline: Option<T>,
}

/// Measures rows, which must be in the order of [`rows::ALL`]. A failed row does not stop the others.
pub fn all(sites: &Contenders<&Site>, plan: &Plan, rows: Vec<&'static Row>) -> Vec<RowResult> {
    let mut done = Vec::new();
    for rows in rows.chunk_by(|one, next| (one.nodes, one.settings) == (next.nodes, next.settings)) {
        let mut clusters = start(sites, plan, rows);
        for row in rows {
            let samples = vec![Vec::new(); row.columns.len()];
            let mut result = RowResult { row, samples, baseline: Vec::new(), problem: None };
            let outcome = match &mut clusters {
                Ok(clusters) => take(&mut result, plan, clusters).map_err(|error| error.to_string()),
                Err(error) => Err(error.to_string()),
            };
            if let Err(problem) = outcome {
                println!("{} FAILED: {problem}", row.id);
                result.problem = Some(problem);
            }
            done.push(result);
        }
    }
    done
}

/// Starts and warms up a cluster of each contender, Kafka's first, for rows that can share them.
fn start<'a>(sites: &Contenders<&'a Site>, plan: &Plan, rows: &[&Row]) -> Fallible<Contenders<Cluster<'a>>> {
    let Row { nodes, settings, .. } = *rows[0];
    println!("starting {nodes} node(s) of each");
    let start = |site, system| Cluster::start(site, system, nodes, settings);
    let mut kafka = sites.kafka.map(|site| start(site, System::Kafka)).transpose()?;
    let mut vltava = start(sites.vltava, System::Vltava)?;
    let mut baseline = sites.baseline.map(|site| start(site, System::Vltava)).transpose()?;
    if rows.iter().any(|row| row.warm_up != WarmUp::None) {
        println!("warming up");
        for cluster in kafka.iter_mut().chain([&mut vltava]).chain(&mut baseline) {
            // Only Java gets faster by it.
            let divisor = if cluster.system() == System::Kafka { 1 } else { 10 };
            let span = Span { time: plan.warm_up / divisor, ..plan.measured };
            rows::warm_up(&mut Load { cluster, is_synced: false, span })?;
        }
    }
    Ok(Contenders { kafka, vltava, baseline })
}

fn take(result: &mut RowResult, plan: &Plan, clusters: &mut Contenders<Cluster<'_>>) -> Fallible<()> {
    let row = result.row;
    for repetition in u32::from(row.warm_up != WarmUp::Load)..=plan.repetitions {
        let run = |name: &str, cluster: &mut Cluster<'_>, is_synced, samples: &mut Vec<_>| -> Fallible<()> {
            let mut load = Load { cluster, is_synced, span: plan.measured };
            let figures = (row.take)(&mut load).map_err(|error| format!("{name}: {error}"))?;
            if repetition > 0 {
                println!("{} {name}: {}", row.id, report::line(row.figures, &figures));
                samples.push(figures);
            }
            Ok(())
        };
        for (column, samples) in row.columns.iter().zip(&mut result.samples) {
            let cluster = match column.system {
                System::Kafka => clusters.kafka.as_mut(),
                System::Vltava => Some(&mut clusters.vltava),
            };
            if let Some(cluster) = cluster {
                run(column.name(), cluster, column.is_synced, samples)?;
            }
        }
        if let (Some(cluster), Some(last)) = (&mut clusters.baseline, row.columns.last()) {
            run("baseline", cluster, last.is_synced, &mut result.baseline)?;
        }
    }
    Ok(())
}
