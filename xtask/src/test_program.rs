//! Builds the workspace's test programs, so that they can be listed and run without Cargo.

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::{cargo, output};

pub struct TestProgram {
    pub executable: PathBuf,
    /// Its crate's folder, in which Cargo runs it.
    pub working_dir: PathBuf,
    /// The name of its Cargo target.
    pub target: String,
    /// Whether `cargo test --workspace` runs it.
    pub is_default: bool,
}

impl TestProgram {
    /// Builds the programs that `options` select.
    pub fn build(root: &Path, options: &[&str]) -> Result<Vec<Self>, String> {
        let mut cargo = cargo::command(root);
        cargo.args(["test", "--no-run", "--message-format=json-render-diagnostics"]).args(options);
        let messages = output::stdout(&mut cargo)?;
        Ok(messages.lines().filter_map(|line| Self::of_artifact(&serde_json::from_str(line).ok()?)).collect())
    }

    fn of_artifact(artifact: &Value) -> Option<Self> {
        let target = &artifact["target"];
        artifact["profile"]["test"].as_bool()?.then_some(Self {
            executable: artifact["executable"].as_str()?.into(),
            working_dir: Path::new(artifact["manifest_path"].as_str()?).parent()?.into(),
            target: target["name"].as_str()?.into(),
            is_default: target["test"] == true && target["required-features"].is_null(),
        })
    }

    pub fn command(&self) -> Command {
        let mut command = Command::new(&self.executable);
        command.current_dir(&self.working_dir);
        command
    }

    /// The full names of the tests that the runner's `options` select.
    pub fn list(&self, options: &[&str]) -> Result<Vec<String>, String> {
        let listed = output::stdout(self.command().arg("--list").args(options))?;
        Ok(listed.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
    }
}
