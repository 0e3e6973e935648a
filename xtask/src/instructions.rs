//! Counts the instructions of the hot paths under valgrind, and compares them with the recorded counts.
//!
//! Wall time and CPU time vary by half on a shared machine; instructions do not. Each path is run with few
//! and with many repetitions, and the difference is divided, which cancels the startup cost. Code that
//! depends on CPU features (copying, checksums) makes counts differ a little between machines, which the
//! tolerance allows for.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::process::Command;

use crate::tools;

const PATHS: &[&str] = &["produce", "append", "replicate", "fetch"];
const FEW: u32 = 200;
const MANY: u32 = 1_200;

/// How far a count may exceed the recorded one, in percent.
const TOLERANCE: u64 = 8;

/// The recorded counts: a path and its instructions per repetition on each line.
const RECORDED: &str = "bench/instructions.txt";

/// Runs the check; with `--record`, writes the counts instead.
pub fn run(root: &Path, words: &[String]) -> Vec<String> {
    let record = match words {
        [] => false,
        [word] if word == "--record" => true,
        _ => return vec!["usage: cargo xtask instructions [--record]".to_owned()],
    };
    if !Command::new("valgrind").arg("--version").output().is_ok_and(|found| found.status.success()) {
        return vec!["counting instructions needs Valgrind: install the package `valgrind`".to_owned()];
    }
    let binary = tools::released(root, "vltava-bench", "vltava-instructions");
    let counts = match binary.and_then(|binary| PATHS.iter().map(|path| count(&binary, path)).collect()) {
        Ok(counts) => counts,
        Err(problem) => return vec![problem],
    };
    let counts: Vec<(&str, u64)> = PATHS.iter().copied().zip::<Vec<u64>>(counts).collect();
    let file = root.join(RECORDED);
    if record {
        let written = fs::write(&file, text(&counts));
        return written.err().map(|error| format!("{RECORDED}: {error}")).into_iter().collect();
    }
    match fs::read_to_string(&file) {
        Ok(recorded) => compare(&recorded, &counts),
        Err(error) => vec![format!("{RECORDED}: {error}; `cargo xtask instructions --record` writes it")],
    }
}

/// Instructions of one repetition.
fn count(binary: &Path, path: &str) -> Result<u64, String> {
    let few = run_callgrind(binary, path, FEW)?;
    let many = run_callgrind(binary, path, MANY)?;
    match many.checked_sub(few) {
        Some(more @ 1..) => Ok(more / u64::from(MANY - FEW)),
        _ => Err(format!("{path}: {many} instructions for {MANY} repetitions, {few} for {FEW}")),
    }
}

fn run_callgrind(binary: &Path, path: &str, times: u32) -> Result<u64, String> {
    let run = Command::new("valgrind")
        .args(["--tool=callgrind", "--callgrind-out-file=/dev/null", "--toggle-collect=*measured*"])
        .arg(binary)
        .args([path, &times.to_string()])
        .output()
        .map_err(|error| format!("valgrind: {error}"))?;
    let report = String::from_utf8_lossy(&run.stderr);
    if !run.status.success() {
        return Err(format!("{path}: {}\n{report}", run.status));
    }
    // As in `==123== Collected : 456`.
    let found = report.lines().find_map(|line| line.split_once("Collected :")?.1.trim().parse().ok());
    found.ok_or_else(|| format!("{path}: valgrind did not say how many instructions it saw\n{report}"))
}

fn text(counts: &[(&str, u64)]) -> String {
    let mut text =
        "# Instructions of one repetition, release profile, made by `cargo xtask instructions --record`.\n"
            .to_owned();
    for (path, count) in counts {
        let _ = writeln!(text, "{path} {count}");
    }
    text
}

/// Prints each count next to the recorded one. A regression or a missing record is a problem.
fn compare(recorded: &str, counts: &[(&str, u64)]) -> Vec<String> {
    let mut problems = Vec::new();
    for (path, count) in counts {
        let line = recorded.lines().find_map(|line| line.strip_prefix(path)?.strip_prefix(' '));
        let Some(before) = line.and_then(|number| number.trim().parse::<u64>().ok()).filter(|n| *n > 0)
        else {
            problems.push(format!("{RECORDED} has no count of '{path}'"));
            continue;
        };
        let percent = (*count as f64 / before as f64 - 1.0) * 100.0;
        println!("{path:<10} {count:>8} instructions, recorded {before:>8} ({percent:+.1} %)");
        if *count > before + before * TOLERANCE / 100 {
            problems.push(format!(
                "{path} takes {count} instructions, {percent:.1} % more than recorded: make it cheaper, or record it and say why"
            ));
        } else if *count < before - before * TOLERANCE / 100 {
            println!("{path} became cheaper: record it, so that it stays so");
        }
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_count_above_the_tolerance_is_a_problem() {
        let recorded = text(&[("append", 1_000), ("fetch", 1_000)]);
        assert!(compare(&recorded, &[("append", 1_079), ("fetch", 100)]).is_empty());
        let problems = compare(&recorded, &[("append", 1_081), ("fetch", 1_000)]);
        assert!(problems.len() == 1 && problems[0].contains("append"), "{problems:?}");
    }

    #[test]
    fn a_path_that_was_not_recorded_is_a_problem() {
        assert_eq!(compare("appendix 5\nfetch x\n", &[("append", 5), ("fetch", 5)]).len(), 2);
    }
}
