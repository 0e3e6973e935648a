//! Runs `ssh`, `kubectl` and `tar`.

use std::process::{Command, Output};

use serde::de::DeserializeOwned;

use crate::{DeployError, DeployResult};

#[derive(Debug, Default)]
pub struct ProgramOutput {
    /// `None` if a signal ended the program.
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl From<Output> for ProgramOutput {
    fn from(output: Output) -> Self {
        Self {
            code: output.status.code(),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        }
    }
}

impl ProgramOutput {
    /// Returns the standard output of a successful run. An error begins with `subject`.
    pub fn require_success(self, subject: &str) -> DeployResult<String> {
        match self.code {
            Some(0) => Ok(self.stdout),
            Some(code) if self.stderr.is_empty() => {
                Err(DeployError::Failed(format!("{subject}: a command exited with {code}")))
            }
            _ => Err(DeployError::Failed(format!("{subject}: {}", self.stderr))),
        }
    }

    /// Accepts any exit code, because `cluster health` prints its report also when it fails.
    pub fn parse_json<T: DeserializeOwned>(&self) -> DeployResult<T> {
        serde_json::from_str(&self.stdout).map_err(|error| match self.code {
            Some(0) => DeployError::Failed(format!("a command printed unexpected JSON: {error}")),
            _ => DeployError::Failed(self.stderr.clone()),
        })
    }
}

pub fn run(command: &mut Command) -> DeployResult<ProgramOutput> {
    command.output().map(ProgramOutput::from).map_err(DeployError::io(command.get_program()))
}
