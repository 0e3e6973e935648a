//! Builds the `vltava` binary once, and runs it as a user would.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::{Arc, Condvar, Mutex, OnceLock};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use vltava_cluster::remove_kafka_variables;

use crate::cargo;

/// How long one command may take before it is killed.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(90);

/// The path of the binary: `VLTAVA_BIN`, or built from this tree in the profile of the tests.
pub fn binary() -> &'static Path {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    BINARY.get_or_init(|| match std::env::var_os("VLTAVA_BIN") {
        Some(path) => PathBuf::from(path),
        None => build(),
    })
}

fn build() -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the tests lie below the workspace");
    let mut command = cargo::command(root);
    command.args(["build", "--quiet"]);
    // Without a package, the build has the features of these tests and reuses their crates.
    if !cfg!(debug_assertions) {
        command.args(["--release", "-p", "vltava-cli"]);
    }
    assert!(command.status().expect("cargo runs").success(), "the binary does not build");
    target(root).join(if cfg!(debug_assertions) { "debug" } else { "release" }).join("vltava")
}

/// The path of the library that shifts a node's wall clock, built from this tree.
pub fn clock_library() -> &'static Path {
    static LIBRARY: OnceLock<PathBuf> = OnceLock::new();
    LIBRARY.get_or_init(|| {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the tests lie below the workspace");
        let mut command = cargo::command(root);
        command.args(["build", "--quiet", "-p", "vltava-chaos-clock"]);
        assert!(command.status().expect("cargo runs").success(), "the library does not build");
        target(root).join("debug/libvltava_chaos_clock.so")
    })
}

fn target(root: &Path) -> PathBuf {
    root.join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
}

/// A running command that must not outlive its test.
pub struct KillOnDrop(pub Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// The exit code and output of a finished command.
#[derive(Debug)]
pub struct CommandOutput {
    /// The exit code; `None` when a signal ended it.
    pub code: Option<i32>,
    pub out: String,
    pub err: String,
}

impl CommandOutput {
    /// Standard output. Panics unless the command succeeded.
    pub fn ok(self) -> String {
        assert_eq!(self.code, Some(0), "failed: {}\n{}", self.out, self.err);
        self.out
    }

    /// Standard output as JSON. Panics unless the command succeeded and printed JSON.
    pub fn json(self) -> serde_json::Value {
        let out = self.ok();
        serde_json::from_str(&out).unwrap_or_else(|error| panic!("no JSON: {error}\n{out}"))
    }
}

impl From<Output> for CommandOutput {
    fn from(output: Output) -> Self {
        Self {
            code: output.status.code(),
            out: String::from_utf8_lossy(&output.stdout).into_owned(),
            err: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }
}

/// Runs a command to completion, with `input` on standard input.
pub fn run(servers: &str, args: &[&str], input: &[u8]) -> CommandOutput {
    let mut child = command(servers, args).stdin(Stdio::piped()).spawn().expect("the binary runs");
    let mut stdin = child.stdin.take().expect("standard input was piped");
    let input = input.to_vec();
    // A pipe's buffer is small, so write while the output is being read.
    let writer = std::thread::spawn(move || {
        // The child may exit before it has read everything.
        let _ = stdin.write_all(&input);
    });
    // A command that hangs must fail its test, not hang it.
    let id = Pid::from_child(&child);
    let ended = Arc::new((Mutex::new(false), Condvar::new()));
    let watchdog = std::thread::spawn({
        let ended = ended.clone();
        move || {
            let guard = ended.0.lock().expect("the lock is not poisoned");
            let (guard, _) = ended
                .1
                .wait_timeout_while(guard, COMMAND_TIMEOUT, |ended| !*ended)
                .expect("the lock is not poisoned");
            if !*guard {
                let _ = kill_process(id, Signal::KILL);
            }
        }
    });
    let output = child.wait_with_output().expect("the binary ends");
    *ended.0.lock().expect("the lock is not poisoned") = true;
    ended.1.notify_all();
    watchdog.join().expect("the watchdog does not panic");
    writer.join().expect("the writer does not panic");
    output.into()
}

/// A `vltava` command with piped output, ready to be spawned.
pub fn command(servers: &str, args: &[&str]) -> Command {
    let mut command = Command::new(binary());
    set_environment(&mut command, servers);
    command.args(args).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// Directs a command, or the commands of a shell, to `servers`, without the settings of whoever runs the tests.
pub fn set_environment(command: &mut Command, servers: &str) {
    command.env("VLTAVA_SERVER", servers);
    remove_kafka_variables(command);
    command.env_remove("VLTAVA_COMMAND_CONFIG").env_remove("VLTAVA_GRPC_CA_FILE").env_remove("VLTAVA_LOG");
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the tests lie below the workspace");
    command.env("VLTAVA_HOME", target(root).join("test-home")).env_remove("VLTAVA_CONTEXT");
}
