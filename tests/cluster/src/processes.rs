//! The nodes' processes, and the files of each: `node<id>.toml`, `node<id>.log` and `node<id>.clock`.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

/// Lines of a node's log that are shown with a failure.
const TAIL_LINES: usize = 40;

/// The processes by node id; killed when dropped. A node counts as running until its exit has been collected.
pub struct Processes {
    dir: PathBuf,
    poll_interval: Duration,
    children: BTreeMap<u32, Child>,
}

impl Processes {
    /// The nodes' files go into `dir`. `poll_interval` bounds how exactly a start or an exit can be timed.
    pub fn new(dir: &Path, poll_interval: Duration) -> Self {
        Self { dir: dir.to_owned(), poll_interval, children: BTreeMap::new() }
    }

    fn file(&self, id: u32, extension: &str) -> PathBuf {
        self.dir.join(format!("node{id}.{extension}"))
    }

    /// The caller writes it before the node is spawned.
    pub fn config_file(&self, id: u32) -> PathBuf {
        self.file(id, "toml")
    }

    /// Makes `command` preload the library that [`Self::shift_clock`] and [`Self::delay_fsyncs`] need.
    pub fn preload_clock(&self, id: u32, command: &mut Command, library: &Path) {
        command.env("LD_PRELOAD", library).env("VLTAVA_CHAOS_CLOCK", self.file(id, "clock"));
        command.env("VLTAVA_FSYNC_DELAY", self.file(id, "delay"));
    }

    /// Sets how much longer each fsync of a node takes, now and after restarts.
    pub fn delay_fsyncs(&self, id: u32, delay: Duration) -> io::Result<()> {
        std::fs::write(self.file(id, "delay"), delay.as_millis().to_string())
    }

    /// Sets how far a node's wall clock is ahead, now and after restarts. The first call must precede the
    /// start.
    pub fn shift_clock(&self, id: u32, nanos: i64) -> io::Result<()> {
        // In place: the node has these eight bytes mapped.
        let file = File::options().create(true).truncate(false).write(true).open(self.file(id, "clock"))?;
        file.write_all_at(&nanos.to_ne_bytes(), 0)
    }

    /// Starts a node and returns its process id. `command` runs the binary, and gets the server's arguments
    /// here. `spawn` is [`Command::spawn`], unless the caller adds arguments or holds a lock around it.
    pub fn spawn(
        &mut self,
        id: u32,
        mut command: Command,
        spawn: impl FnOnce(&mut Command) -> io::Result<Child>,
    ) -> io::Result<u32> {
        if self.is_running(id) {
            return Err(io::Error::other(format!("node {id} is already running")));
        }
        let log = File::options().create(true).append(true).open(self.file(id, "log"))?;
        command.args(["server", "--config"]).arg(self.config_file(id));
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let child = spawn(&mut command).map_err(|error| {
            io::Error::other(format!("can't run {}: {error}", command.get_program().display()))
        })?;
        Ok(self.children.entry(id).or_insert(child).id())
    }

    /// Also true of a paused node.
    pub fn is_running(&self, id: u32) -> bool {
        self.children.contains_key(&id)
    }

    pub fn pid(&self, id: u32) -> Option<u32> {
        self.children.get(&id).map(Child::id)
    }

    /// The node id and process id of each running node.
    pub fn pids(&self) -> Vec<(u32, u32)> {
        self.children.iter().map(|(id, child)| (*id, child.id())).collect()
    }

    pub fn signal(&self, id: u32, signal: Signal) -> io::Result<()> {
        let child = self.children.get(&id).ok_or_else(|| not_running(id))?;
        Ok(kill_process(Pid::from_child(child), signal)?)
    }

    /// Sends SIGKILL and waits for the exit.
    pub fn kill(&mut self, id: u32) -> io::Result<()> {
        let mut child = self.children.remove(&id).ok_or_else(|| not_running(id))?;
        child.kill()?;
        child.wait().map(drop)
    }

    /// Sends SIGTERM, then [`Self::wait_exit`].
    pub fn terminate(&mut self, id: u32, timeout: Duration) -> io::Result<ExitStatus> {
        self.signal(id, Signal::TERM)?;
        self.wait_exit(id, timeout)
    }

    /// Collects the exit status of a node that has exited, without waiting.
    pub fn try_wait(&mut self, id: u32) -> io::Result<Option<ExitStatus>> {
        let status = self.children.get_mut(&id).ok_or_else(|| not_running(id))?.try_wait()?;
        if status.is_some() {
            self.children.remove(&id);
        }
        Ok(status)
    }

    /// Kills the node and fails if it has not exited after `timeout`.
    pub fn wait_exit(&mut self, id: u32, timeout: Duration) -> io::Result<ExitStatus> {
        let deadline = Instant::now() + timeout;
        loop {
            if let Some(status) = self.try_wait(id)? {
                return Ok(status);
            }
            if Instant::now() > deadline {
                self.kill(id)?;
                return Err(self.error(id, &format!("did not exit within {timeout:?}")));
            }
            std::thread::sleep(self.poll_interval);
        }
    }

    /// Waits until a node is ready; fails early if it exits. `get` requests a path from the node's HTTP
    /// listener.
    pub fn wait_ready(
        &mut self,
        id: u32,
        timeout: Duration,
        get: impl Fn(&str) -> Result<String, String>,
    ) -> io::Result<()> {
        let deadline = Instant::now() + timeout;
        loop {
            if let Some(status) = self.try_wait(id)? {
                return Err(self.error(id, &format!("exited before it was ready: {status}")));
            }
            match get(crate::READY_PATH).and_then(|response| crate::check_ready(&response)) {
                Ok(()) => return Ok(()),
                Err(reason) if Instant::now() > deadline => {
                    return Err(self.error(id, &format!("is not ready after {timeout:?}: {reason}")));
                }
                Err(_) => std::thread::sleep(self.poll_interval),
            }
        }
    }

    /// Describes an unexpected exit, with the end of the node's log.
    pub fn exit_error(&self, id: u32, status: ExitStatus) -> io::Error {
        self.error(id, &format!("exited unexpectedly: {status}"))
    }

    fn error(&self, id: u32, what: &str) -> io::Error {
        io::Error::other(format!("node {id} {what}\n{}", self.log_tail(id)))
    }

    /// The standard output and error of all of a node's processes so far.
    pub fn log(&self, id: u32) -> String {
        String::from_utf8_lossy(&fs::read(self.file(id, "log")).unwrap_or_default()).into_owned()
    }

    pub fn log_tail(&self, id: u32) -> String {
        let log = self.log(id);
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n")
    }

    /// The first line in a node's log that reports a panic.
    pub fn find_panic(&self, id: u32) -> Option<String> {
        self.log(id).lines().find(|line| line.contains("panicked at")).map(str::to_owned)
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        for child in self.children.values_mut() {
            // It may have exited already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

fn not_running(id: u32) -> io::Error {
    io::Error::other(format!("node {id} is not running"))
}

/// A node reads its config from `KAFKA_*` variables too, and developers often have some set for Kafka's tools.
pub fn remove_kafka_variables(command: &mut Command) {
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("KAFKA_")) {
        command.env_remove(name);
    }
}
