//! A small second process that kills the running programs when the worker dies, even by SIGKILL. The kernel's parent-death
//! signal reaches only a program itself, and not the processes that a shell script has started.
//!
//! The worker writes a line with each process group that starts, and its negated id when it ends. The end of that
//! pipe means that the worker is gone.

use std::collections::BTreeSet;
use std::io::{self, PipeWriter, Write};
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process_group};

const ARGUMENT: &str = "__reaper";

pub struct Reaper(PipeWriter);

impl Reaper {
    pub fn start() -> io::Result<Self> {
        let (reader, writer) = io::pipe()?;
        // A suspended reaper must not block the worker.
        rustix::io::ioctl_fionbio(&writer, true)?;
        let mut command = Command::new(std::env::current_exe()?);
        // Signals for the worker's process group must not reach it.
        command.arg(ARGUMENT).stdin(reader).stdout(Stdio::null()).stderr(Stdio::null()).process_group(0);
        command.spawn().map(|_| Self(writer))
    }

    pub fn add(&self, group: Pid) {
        self.send(group.as_raw_nonzero().get());
    }

    pub fn remove(&self, group: Pid) {
        self.send(-group.as_raw_nonzero().get());
    }

    fn send(&self, number: i32) {
        // A supervisor may have ended the reaper while the worker drains. The parent-death signal remains.
        let _ = (&self.0).write_all(format!("{number}\n").as_bytes());
    }
}

/// Returns `false` at once unless this process was started as a reaper.
pub fn run_if_requested() -> bool {
    if std::env::args_os().nth(1).is_none_or(|argument| argument != ARGUMENT) {
        return false;
    }
    let mut groups = BTreeSet::new();
    for number in io::stdin().lines().map_while(|line| line.ok()?.parse::<i32>().ok()) {
        // To the kernel, group 1 means all processes.
        if number > 1 {
            groups.insert(number);
        } else {
            groups.remove(&number.saturating_neg());
        }
    }
    for group in groups.into_iter().filter_map(Pid::from_raw) {
        // It may have ended by itself.
        let _ = kill_process_group(group, Signal::KILL);
    }
    true
}
