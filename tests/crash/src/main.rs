//! Crashes and corrupts logs and prints a table of outcomes. Run by `cargo xtask crash`; see [`HELP`].

mod args;

use std::io::{IsTerminal, Write};
use std::process::ExitCode;
use std::time::Instant;

use args::{Args, HELP};
use vltava_crash::count::Counts;
use vltava_crash::{partition, raft};

/// A row of the result table.
struct Row<'a> {
    name: &'static str,
    log: &'static str,
    /// Whether a refusal counts as a failure, like a loss: nothing was corrupted, so the log has to open.
    must_start: bool,
    run: Box<dyn Fn() -> Counts + 'a>,
}

fn rows(args: &Args) -> Vec<Row<'_>> {
    let Args { states, trials, seed, run: only, .. } = *args;
    // Flipping every bit corresponds to 10,000 trials. The stride is odd to hit every position in a byte.
    let stride = (10_000 / trials.max(1)) as usize | 1;
    let mut rows = Vec::new();
    let mut add = |name, must_start, run: Box<dyn Fn() -> Counts>| {
        let log = name_of_log(name);
        rows.push(Row { name, log, must_start, run });
    };
    add("wal, crashes", true, Box::new(move || raft::wal::crashes(seed, states)));
    add(
        "wal, crashes while it starts",
        true,
        Box::new(move || raft::wal::crashes_at_start(seed, states / 4)),
    );
    add(
        "wal, one crash after another",
        true,
        Box::new(move || raft::wal::repeated_crashes(seed, states / 4)),
    );
    add("wal, every bit flipped", false, Box::new(move || raft::wal::every_bit(seed, stride)));
    let corruption = raft::wal::Corruption::One;
    add("wal, one damage", false, Box::new(move || raft::wal::damage(seed, trials, corruption)));
    let corruption = raft::wal::Corruption::ManyBits;
    add("wal, 2 to 17 bits flipped", false, Box::new(move || raft::wal::damage(seed, trials, corruption)));
    add("sled, power cuts", false, Box::new(move || raft::sled::power_cuts(seed, states / 2)));
    let segments = move || raft::sled::power_cuts_across_segments(seed, states / 2);
    add("sled, power cuts, segments", false, Box::new(segments));
    add("sled, one damage", false, Box::new(move || raft::sled::damage(seed, trials)));
    add("partition, crashes", true, Box::new(move || partition::crashes(seed, states, only)));
    let starts = move || partition::crashes_at_start(seed, states / 4, only);
    add("partition, while it starts", true, Box::new(starts));
    let repeated_crashes = move || partition::repeated_crashes(seed, states / 4, only);
    add("partition, one after another", true, Box::new(repeated_crashes));
    let bits = move || partition::every_bit(seed, stride, only);
    add("partition, every bit flipped", false, Box::new(bits));
    use partition::{Corruption, LastShutdown};
    let damage_row = move |how| -> Box<dyn Fn() -> Counts> {
        Box::new(move || partition::damage(seed, trials, how, only))
    };
    add("partition, one damage", false, damage_row((Corruption::One, LastShutdown::Clean)));
    add("partition, 2 to 17 bits", false, damage_row((Corruption::ManyBits, LastShutdown::Clean)));
    add("partition, killed, one damage", false, damage_row((Corruption::One, LastShutdown::Killed)));
    rows
}

fn name_of_log(row: &'static str) -> &'static str {
    row.split(',').next().unwrap_or(row)
}

fn main() -> ExitCode {
    let args = match Args::parse(std::env::args().skip(1)) {
        Ok(args) => args,
        Err(why) => {
            eprintln!("{why}\n{HELP}");
            return ExitCode::from(2);
        }
    };
    println!("seed {}", args.seed);
    println!("{}", Counts::HEAD);
    let mut has_failed = false;
    for row in rows(&args).into_iter().filter(|row| args.selects(row.log, row.name)) {
        let start = Instant::now();
        let counts = (row.run)();
        if std::io::stderr().is_terminal() {
            // Erase the progress line.
            let _ = write!(std::io::stderr(), "\r{:70}\r", "");
        }
        println!("{} {:>7.1}", counts.row(row.name), start.elapsed().as_secs_f64());
        counts.samples.iter().for_each(|sample| println!("    {sample}"));
        let failures = counts.lost + if row.must_start { counts.refused } else { 0 };
        if failures > 0 && row.log == "partition" {
            let seed = args.seed;
            println!(
                "    again: cargo xtask crash --log partition --seed {seed} --row {:?} --run RUN",
                row.name
            );
        }
        if args.run.is_some() && row.must_start && row.name == "partition, crashes" {
            explain(&args);
        }
        has_failed |= failures > 0;
    }
    if has_failed { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

/// Prints the calls of the run selected with `--run`.
fn explain(args: &Args) {
    let Some(run) = args.run else { return };
    println!("    calls of run {run}, by number of disk operations before each:");
    partition::explain(args.seed, run).iter().for_each(|line| println!("    {line}"));
}
