//! Builds the workspace's other tools.
//!
//! Each is built with the whole workspace's unified features. Built alone it would ask for fewer, and nearly
//! all dependencies would be compiled again.

use std::path::{Path, PathBuf};

use crate::cargo;

/// The optimized profile for tools, unless [`PROFILE_VARIABLE`] names another.
const PROFILE: &str = "tools";

/// Selects a profile in which nearly everything is already compiled, such as `dev` after the tests: the tools are
/// slower, but ready sooner.
const PROFILE_VARIABLE: &str = "VLTAVA_TOOLS_PROFILE";

/// The chaos tool is built only with these features.
pub const CHAOS_FEATURES: &str = "vltava-chaos/fuse";

pub fn profile() -> String {
    requested_profile().unwrap_or_else(|| PROFILE.to_owned())
}

pub fn requested_profile() -> Option<String> {
    std::env::var(PROFILE_VARIABLE).ok()
}

/// Builds a tool and returns the path of its binary.
pub fn binary(root: &Path, profile: &str, name: &str) -> Result<PathBuf, String> {
    let features = if name == "vltava-chaos" { CHAOS_FEATURES } else { "" };
    build(root, profile, &["--workspace", "--features", features, "--bin", name])?;
    Ok(target(root).join(folder(profile)).join(name))
}

/// Builds a tool that runs the server's code, with the profile and features of the released server.
pub fn released(root: &Path, package: &str, name: &str) -> Result<PathBuf, String> {
    build(root, "release", &["--package", "vltava-cli", "--package", package, "--bin", name])?;
    Ok(target(root).join("release").join(name))
}

/// Builds a package that nothing depends on, next to the tools that load it.
pub fn library(root: &Path, package: &str) -> Result<(), String> {
    build(root, &profile(), &["--package", package])
}

pub fn build(root: &Path, profile: &str, what: &[&str]) -> Result<(), String> {
    let built = cargo::command(root).args(["build", "--quiet", "--profile", profile]).args(what).status();
    match built {
        Ok(status) if status.success() => Ok(()),
        Ok(_) => Err(format!("{} does not build", what.last().unwrap_or(&"it"))),
        Err(error) => Err(format!("cargo: {error}")),
    }
}

/// Cargo's output folder for a profile.
pub fn folder(profile: &str) -> &str {
    if profile == "dev" { "debug" } else { profile }
}

/// Cargo's target directory.
pub fn target(root: &Path) -> PathBuf {
    root.join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
}
