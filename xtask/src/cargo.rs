//! Runs Cargo as a shell would. The scenarios and chaos runs include this file too.

use std::path::Path;
use std::process::Command;

/// A Cargo command in a folder, without the package variables that `cargo run` and `cargo test` set. Build
/// scripts that read those would rerun each time, and all their dependents would be rebuilt.
pub fn command(folder: &Path) -> Command {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| env!("CARGO").into()));
    cargo.current_dir(folder);
    let is_ours = |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_ours)) {
        cargo.env_remove(name);
    }
    cargo
}
