//! Checks that `crates/features` enables every feature that the workspace uses.

use std::collections::BTreeSet;
use std::path::Path;

use crate::cargo;

pub fn check(root: &Path) -> Vec<String> {
    problems(root).unwrap_or_else(|problem| vec![problem])
}

fn problems(root: &Path) -> Result<Vec<String>, String> {
    let unified = packages(root, "--package=vltava-features")?;
    // A crate of ours needs no entry while it has only its default features.
    let needs_entry = |package: &&String| {
        !package.starts_with("vltava-") || !(package.ends_with("[]") || package.contains("default"))
    };
    let all = packages(root, "--workspace")?;
    let missing = all.difference(&unified).filter(needs_entry);
    Ok(missing.map(|package| format!("crates/features/Cargo.toml does not enable {package}: copy the new dependency or feature there")).collect())
}

/// The packages that a selection builds, each with its features.
fn packages(root: &Path, selection: &str) -> Result<BTreeSet<String>, String> {
    let output = cargo::command(root)
        .args(["tree", "--locked", "--prefix=none", "--color=never", "--format={p} [{f}]", selection])
        .output()
        .map_err(|error| format!("cargo tree: {error}"))?;
    if !output.status.success() {
        return Err(format!("cargo tree: {}", String::from_utf8_lossy(&output.stderr)));
    }
    let text = String::from_utf8_lossy(&output.stdout);
    Ok(text
        .lines()
        .filter(|line| !line.is_empty())
        .map(|line| line.trim_end_matches(" (*)").to_owned())
        .collect())
}
