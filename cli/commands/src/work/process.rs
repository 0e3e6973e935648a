//! A program's process group, which ends with its job and with the worker.

use std::fs::File;
use std::io::{self, Seek, Write};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group, test_kill_process_group};
use tokio::process::{Child, Command};

use super::reaper::Reaper;

/// The time between SIGTERM and SIGKILL.
const GRACE_PERIOD: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Dropping it kills the program and its children, unless the program has ended.
pub struct ProcessGroup<'a> {
    pub child: Child,
    id: Pid,
    is_terminating: bool,
    reaper: &'a Reaper,
}

impl<'a> ProcessGroup<'a> {
    pub fn spawn(mut command: Command, input: &[u8], reaper: &'a Reaper) -> io::Result<Self> {
        // With a pipe, the worker's death would look like the end of a shorter value.
        let mut file = anonymous_file()?;
        file.write_all(input)?;
        file.rewind()?;
        #[cfg(target_os = "linux")]
        end_with_worker(&mut command);
        // In a process group of its own, Ctrl-C does not reach it.
        let child = command.stdin(file).process_group(0).spawn()?;
        let id = child.id().and_then(|id| Pid::from_raw(id.cast_signed())).expect("nobody has waited for it");
        reaper.add(id);
        Ok(Self { child, id, is_terminating: false, reaper })
    }

    /// Sends SIGTERM, and SIGKILL to the processes that outlast the grace period.
    pub async fn terminate(mut self) {
        self.is_terminating = true;
        self.signal(Signal::TERM);
        let ended = async {
            // The job has failed, whatever the exit status is.
            let _ = self.child.wait().await;
            // A shell ends at once, while its children may still clean up.
            while test_kill_process_group(self.id).is_ok() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        self.is_terminating = tokio::time::timeout(GRACE_PERIOD, ended).await.is_err();
    }

    fn signal(&self, signal: Signal) {
        // It may be ending by itself.
        let _ = kill_process_group(self.id, signal);
    }
}

impl Drop for ProcessGroup<'_> {
    fn drop(&mut self) {
        if self.is_terminating || self.child.id().is_some() {
            self.signal(Signal::KILL);
        }
        self.reaper.remove(self.id);
    }
}

#[cfg(target_os = "linux")]
fn anonymous_file() -> io::Result<File> {
    Ok(rustix::fs::memfd_create("vltava-record", rustix::fs::MemfdFlags::CLOEXEC)?.into())
}

#[cfg(not(target_os = "linux"))]
fn anonymous_file() -> io::Result<File> {
    tempfile::tempfile()
}

/// Other systems have no parent-death signal, and rely on the [`Reaper`] alone.
#[cfg(target_os = "linux")]
fn end_with_worker(command: &mut Command) {
    use rustix::process::{getpid, getppid, set_parent_process_death_signal};
    let worker = getpid();
    // SAFETY: The closure only makes system calls, and allocates nothing.
    unsafe {
        command.pre_exec(move || {
            // The signal is tied to the spawning thread. The runtime's workers live as long as the process.
            set_parent_process_death_signal(Some(Signal::KILL))?;
            if getppid() == Some(worker) { Ok(()) } else { Err(io::ErrorKind::BrokenPipe.into()) }
        });
    }
}
