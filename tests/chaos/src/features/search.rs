//! Searches and queries may fail during faults, but one that reports no omission must have every match.

use std::time::Instant;

use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::Value;

use super::numbers::{self, CLASSES, Numbers, TOPIC};
use crate::Fallible;
use crate::cluster_cli::ClusterCli;
use crate::load::Load;

/// The timeout is shorter than many faults, so that searches also end early.
const FLAGS: &str = "--output json --timeout 2s";
/// A search that keeps failing is abandoned, so that the run can end.
const RESUMPTIONS_MAX: usize = 20;

/// Returns the records of a class, or `None` if the command has said that it lacks some.
type SearchCommand = fn(&ClusterCli, u64, &mut StdRng) -> Fallible<Option<Vec<u64>>>;

pub fn start(load: &mut Load, cli: &ClusterCli, numbers: &Numbers) {
    for (name, search) in [("vltava find", find as SearchCommand), ("vltava query", query)] {
        let cli = cli.clone();
        let numbers = numbers.clone();
        load.repeat_check(name, move |random| {
            let class = random.random_range(0..CLASSES);
            let asked_at = Instant::now();
            let Some(answer) = search(&cli, class, random)? else { return Ok(false) };
            numbers.check_answer(class, asked_at, &answer)?;
            Ok(true)
        });
    }
}

/// Follows the command's own instructions to resume, whether a limit or an error has stopped it.
fn find(cli: &ClusterCli, class: u64, random: &mut StdRng) -> Fallible<Option<Vec<u64>>> {
    let condition = if random.random() { "--key " } else { "--json class=" };
    let order = if random.random() { " --newest" } else { "" };
    let arguments = format!("find {TOPIC} {condition}{class}{order} {FLAGS}");
    let mut flag = format!("--max-hits={}", random.random_range(1..40));
    let mut answer = Vec::new();
    for _ in 0..RESUMPTIONS_MAX {
        let output = cli.command(&arguments).arg(&flag).output()?;
        answer.extend(numbers::parse_lines(&output.stdout)?);
        match str::from_utf8(&output.stderr)?.split_whitespace().find(|word| word.starts_with("--resume=")) {
            Some(resume) => flag = resume.replace('\'', ""),
            None => return Ok(output.status.success().then_some(answer)),
        }
    }
    Ok(None)
}

fn query(cli: &ClusterCli, class: u64, random: &mut StdRng) -> Fallible<Option<Vec<u64>>> {
    let sql = match random.random() {
        true => format!("select value from {TOPIC} where value->>'class' = {class}"),
        false => format!("select b.value from {TOPIC} a join {TOPIC} b on a.n = b.n where a.key = '{class}'"),
    };
    let output = cli.command(&format!("query {FLAGS}")).arg(sql).output()?;
    if !output.status.success() {
        return Ok(None);
    }
    let rows: Vec<Value> = serde_json::from_slice(&output.stdout)?;
    rows.iter().map(|row| numbers::parse_value(&row["value"]).map(Some)).collect()
}
