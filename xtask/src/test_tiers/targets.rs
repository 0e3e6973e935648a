//! Compares the tests in the source files with Cargo's targets. A test that no target compiles would silently never
//! run, and a target without tests only costs build time.

use std::path::Path;

use serde_json::Value;

use super::{Suite, read};
use crate::{cargo, output, tidy};

pub(super) fn check(root: &Path, suites: &[Suite]) -> Result<Vec<String>, String> {
    let metadata =
        output::stdout(cargo::command(root).args(["metadata", "--no-deps", "--format-version=1"]))?;
    let metadata: Value =
        serde_json::from_str(&metadata).map_err(|error| format!("cargo metadata: {error}"))?;
    let mut problems = Vec::new();
    for package in metadata["packages"].as_array().expect("Cargo lists the packages") {
        problems.extend(check_package(package, suites)?);
    }
    Ok(problems)
}

fn check_package(package: &Value, suites: &[Suite]) -> Result<Vec<String>, String> {
    let manifest = package["manifest_path"].as_str().expect("a package has a manifest");
    let folder = Path::new(manifest).parent().expect("a manifest is in a folder");
    let mut problems = Vec::new();

    let mut compiled = Vec::new();
    for Suite { program, tests } in suites.iter().filter(|suite| suite.program.working_dir == folder) {
        compiled.extend(tests.iter().filter_map(|test| test.name.rsplit("::").next()));
        if tests.is_empty() {
            problems.push(format!("{manifest}: {} has no tests: set `test = false`", program.target));
        }
    }
    let mut has_doctests = false;
    for file in ["src", "tests", "examples"].iter().flat_map(|name| tidy::source_files(&folder.join(name))) {
        let source = read(&file)?;
        has_doctests |= file.starts_with(folder.join("src")) && has_doctest(&source);
        for name in test_functions(&source) {
            // Each compiled test accounts for one function, because names can repeat within a crate.
            if let Some(index) = compiled.iter().position(|other| *other == name) {
                compiled.swap_remove(index);
                continue;
            }
            problems.push(format!(
                "{}: a test named {name} belongs to no tier, because it is not compiled: declare its module, or remove `test = false`",
                file.display()
            ));
        }
    }

    let targets = package["targets"].as_array().expect("a package has targets");
    if has_doctests != targets.iter().any(|target| target["doctest"] == true) {
        problems.push(format!(
            "{manifest}: set `doctest = {has_doctests}` in [lib], to match the crate's doc comments"
        ));
    }
    if targets.iter().filter(|target| target["kind"][0] == "test" && target["test"] == true).count() > 1 {
        problems.push(format!(
            "{manifest}: make the integration tests modules of one program, which is linked only once"
        ));
    }
    Ok(problems)
}

/// The names of the functions with a test attribute, except those that a macro names.
fn test_functions(source: &str) -> Vec<&str> {
    let mut names = Vec::new();
    let mut lines = source.lines().map(str::trim);
    while lines.any(|line| line == "#[test]" || line.starts_with("#[tokio::test")) {
        let signature = lines.find_map(|line| line.trim_start_matches("async ").strip_prefix("fn "));
        names.extend(signature.and_then(|it| it.split('(').next()).filter(|name| !name.starts_with('$')));
    }
    names
}

fn has_doctest(source: &str) -> bool {
    let docs = source
        .lines()
        .map(str::trim)
        .filter_map(|line| line.strip_prefix("///").or(line.strip_prefix("//!")));
    let mut opening_fences = docs.filter_map(|line| line.trim().strip_prefix("```")).step_by(2);
    opening_fences.any(|info| {
        info.split(',').any(|tag| matches!(tag, "" | "rust" | "no_run" | "compile_fail" | "should_panic"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn test_functions_and_doctests_are_recognized() {
        let source = "#[test]\n#[ignore]\nfn one() {}\nfn helper() {}\n  #[tokio::test(start_paused = true)]\n  async fn two() {}";
        assert_eq!(test_functions(source), ["one", "two"]);
        assert!(!has_doctest("//! ```text\n//! a drawing\n//! ```"));
        assert!(has_doctest("//! ```text\n//! ```\n  /// ```no_run\n  /// ```"));
    }
}
