//! Development tasks, run as `cargo xtask <chore>`. A failed check prints each problem with its location and
//! exits with 1.

mod affected;
mod cargo;
mod dependencies;
mod features;
mod fuzz;
mod instructions;
mod layers;
mod modules;
mod mutants;
mod output;
mod sim;
mod soak;
mod test_program;
mod test_tiers;
mod tidy;
mod tools;

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

// The tests depend on it only for its Cargo features, which Cargo would report as unused.
#[cfg(test)]
use vltava_features as _;

const HELP: &str = "\
cargo xtask <chore>

  layers   check the crates' dependencies against the layering
  modules  check the imports between the broker's modules against the order of its layers
  tidy     check every source file against the house rules
  deps     check the lock file's dependencies against the list of licences and sources
  check    all four, and that Cargo features are unified
  test     run the tests that `cargo test` omits: `ci`, `extended` or both; `--check` only checks that every test has a tier
           `--with-nodes` selects only those that run nodes in real time, and `--without-nodes` the others
  affected read changed paths from standard input, and print the crates and scenarios that they can affect
  crash    crash and damage logs, and count what is lost; `cargo xtask crash --help`
  chaos    break a cluster of real processes and check what it promised; `cargo xtask chaos --help`
  mutants  put known bugs back in and check that the tests find them; `--list` names them
  sim      run a whole cluster on simulated time, network and disk; `cargo xtask sim --help`
  soak     search for bugs with fresh simulation and chaos seeds; `cargo xtask soak --help`
  instructions  count what the hot paths execute, under valgrind, against bench/instructions.txt; `--record` writes it
  docs     write the documents that are generated from the code
  fuzz     fuzz every decoder: --minutes M (CPU time per target), --target T, --disks-only, --merge";

fn main() -> ExitCode {
    let chore = std::env::args().nth(1).unwrap_or_default();
    let root = root();
    let problems = match chore.as_str() {
        "layers" => layers::check(&root),
        "modules" => modules::check(&root),
        "tidy" => tidy::check(&root),
        "deps" => dependencies::check(&root),
        "check" => [layers::check, modules::check, tidy::check, dependencies::check, features::check]
            .iter()
            .flat_map(|check| check(&root))
            .collect(),
        "mutants" => mutants::run(&root, std::env::args().skip(2)),
        "instructions" => instructions::run(&root, &std::env::args().skip(2).collect::<Vec<_>>()),
        "soak" => soak::run(&root, std::env::args().skip(2)),
        "test" => test_tiers::run(&root, &std::env::args().skip(2).collect::<Vec<_>>()),
        "affected" => affected::run(&root).err().into_iter().collect(),
        "docs" => write_docs(&root).err().into_iter().collect(),
        "crash" => vec![exec_tool(tools::binary(&root, &tools::profile(), "vltava-crash"))],
        "chaos" => match tools::library(&root, "vltava-chaos-clock") {
            Ok(()) => vec![exec_tool(tools::binary(&root, &tools::profile(), "vltava-chaos"))],
            Err(problem) => vec![problem],
        },
        "sim" => {
            let profile = sim::profile(std::env::args().skip(2), tools::requested_profile());
            vec![exec_tool(sim::binary(&root, &profile))]
        }
        "fuzz" => match fuzz::options(&std::env::args().skip(2).collect::<Vec<_>>()) {
            Ok(options) => fuzz::run(&root, &options),
            Err(problem) => vec![problem],
        },
        _ => {
            eprintln!("{HELP}");
            return ExitCode::from(2);
        }
    };
    for problem in &problems {
        eprintln!("{problem}");
    }
    if problems.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Writes the generated documents into `docs/`. Tests next to the generating code check that they are
/// current.
fn write_docs(root: &Path) -> Result<(), String> {
    let example = ["run", "--quiet", "-p", "vltava-node", "--example", "configuration_reference"];
    let page = "docs/reference/configuration.md";
    let text = output::stdout(cargo::command(root).args(example))?;
    fs::write(root.join(page), text).map_err(|error| format!("{page}: {error}"))?;
    let test = ["test", "--quiet", "-p", "vltava-commands", "--lib", "reference::"];
    output::stdout(cargo::command(root).args(test).env("VLTAVA_WRITE_DOCS", "1")).map(drop)
}

/// Replaces this process with another tool. Returns only on failure, with the reason.
fn exec_tool(built: Result<PathBuf, String>) -> String {
    match built {
        // With `exec`, the tool gets signals and sets the exit code itself.
        Ok(tool) => {
            format!("{}: {}", tool.display(), Command::new(&tool).args(std::env::args_os().skip(2)).exec())
        }
        Err(problem) => problem,
    }
}

/// The workspace's folder.
fn root() -> PathBuf {
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR"));
    manifest.parent().expect("this crate lies below the workspace").to_path_buf()
}
