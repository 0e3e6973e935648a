//! Adapts tests to the machine that runs them: its load, its limits and the user's privileges.

use std::io::Write;
use std::process::Command;
use std::time::Duration;
use std::{env, fs, io, thread};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// When it is 1, as in `.ci/run`, a test that cannot run fails.
const NO_SKIPS: &str = "VLTAVA_NO_SKIPS";

/// Stretches a time limit by how overcommitted the CPUs are, so that it stays strict on an idle machine.
pub fn allow_for_load(limit: Duration) -> Duration {
    let averages = fs::read_to_string("/proc/loadavg").expect("/proc is mounted");
    let load: f64 =
        averages.split(' ').next().and_then(|text| text.parse().ok()).expect("it begins with a number");
    let cpus = thread::available_parallelism().map_or(1, usize::from);
    limit.mul_f64((load / cpus as f64).clamp(1.0, 5.0))
}

/// The usual soft limit of 1,024 is too low for the connections of concurrent scenarios.
pub(crate) fn raise_open_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })
        .expect("a soft limit can be raised");
}

/// Reports that the calling test cannot run here. The caller then returns.
#[track_caller]
pub fn skip(reason: &str) {
    assert!(
        !env::var(NO_SKIPS).is_ok_and(|value| value == "1"),
        "{reason}; set {NO_SKIPS}=0 to skip this test"
    );
    let line = format!("SKIPPED {}: {reason}\n", test_name());
    // The runner would capture `eprintln!`, and hide it because the test passes.
    io::stderr().write_all(line.as_bytes()).expect("standard error is writable");
}

/// Lets an unprivileged user run a test that mounts a tmpfs, by running it again as the root of a user namespace.
/// Returns true if the test has passed there, and false if the caller has to run it.
pub fn has_passed_in_user_namespace() -> bool {
    if rustix::process::geteuid().is_root() || !can_mount_in_user_namespace() {
        return false;
    }
    let output = in_user_namespace()
        .arg(env::current_exe().expect("the test program has a path"))
        .args(["--exact", &test_name()])
        .env("VLTAVA_BIN", crate::cli::binary())
        .env(NO_SKIPS, "1")
        .output()
        .expect("unshare runs");
    let printed = String::from_utf8_lossy(&output.stdout);
    let has_passed = output.status.success() && printed.contains(" 1 passed");
    assert!(has_passed, "{printed}{}", String::from_utf8_lossy(&output.stderr));
    true
}

/// Some distributions forbid user namespaces, or grant no capabilities in them.
fn can_mount_in_user_namespace() -> bool {
    let dir = tempfile::tempdir().expect("a temporary directory can be made");
    let output = in_user_namespace().args(["mount", "-t", "tmpfs", "vltava-test"]).arg(dir.path()).output();
    output.is_ok_and(|output| output.status.success())
}

fn in_user_namespace() -> Command {
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--mount"]);
    command
}

fn test_name() -> String {
    thread::current().name().expect("the runner names each test's thread").to_owned()
}
