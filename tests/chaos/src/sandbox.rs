//! Runs this program in its own network, mount and PID namespaces, so that the kernel cleans up however it
//! ends. Without root the run goes on outside, with fewer kinds of faults.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::Fallible;

/// The environment variable that is set inside the sandbox.
const INSIDE: &str = "VLTAVA_CHAOS_INSIDE";

const NAMESPACES: [&str; 7] =
    ["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "--propagation=private"];

pub fn is_inside() -> bool {
    std::env::var_os(INSIDE).is_some()
}

pub fn is_allowed() -> bool {
    let output = Command::new("unshare").args(NAMESPACES).args(["ip", "link", "set", "lo", "up"]).output();
    output.is_ok_and(|output| output.status.success())
}

/// Re-executes this program in the sandbox with the same arguments, seed and binary. Returns only on failure.
pub fn enter(seed: u64, binary: &Path) -> Box<dyn std::error::Error + Send + Sync> {
    let program = match std::env::current_exe() {
        Ok(program) => program,
        Err(error) => return error.into(),
    };
    Command::new("unshare")
        .args(NAMESPACES)
        .arg(program)
        .args(std::env::args_os().skip(1))
        .env(INSIDE, "1")
        .env("VLTAVA_CHAOS_SEED", seed.to_string())
        .env("VLTAVA_BIN", binary)
        .exec()
        .into()
}

/// The loopback interface of a new network namespace is down.
pub fn bring_up_loopback() -> Fallible<()> {
    run("ip", &["link", "set", "lo", "up"])
}

pub fn run(tool: &str, args: &[&str]) -> Fallible<()> {
    let output = Command::new(tool).args(args).stdin(Stdio::null()).output();
    let output = output.map_err(|error| format!("can't run {tool}: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!("{tool} {}: {}", args.join(" "), String::from_utf8_lossy(&output.stderr).trim()).into())
}
