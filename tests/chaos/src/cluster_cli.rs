//! Runs the command line against one cluster.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::Fallible;

#[derive(Clone)]
pub struct ClusterCli {
    pub binary: PathBuf,
    pub dir: PathBuf,
    pub servers: String,
    pub command_config: Option<&'static Path>,
}

impl ClusterCli {
    /// The arguments are separated by spaces.
    pub fn command(&self, arguments: &str) -> Command {
        let mut command = Command::new(&self.binary);
        command.current_dir(&self.dir).env("XDG_STATE_HOME", &self.dir).args(["--server", &self.servers]);
        if let Some(file) = self.command_config {
            command.arg("--command-config").arg(file);
        }
        command.args(arguments.split(' '));
        command
    }

    /// Returns the standard output.
    pub fn run(&self, arguments: &str) -> Fallible<Vec<u8>> {
        let output = self.command(arguments).output()?;
        if output.status.success() {
            return Ok(output.stdout);
        }
        Err(format!("`vltava {arguments}` failed: {}", String::from_utf8_lossy(&output.stderr).trim()).into())
    }
}
