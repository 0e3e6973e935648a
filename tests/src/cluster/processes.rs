//! Starts, stops, pauses and kills nodes, and reads their logs. Every failure panics with the logs of all
//! nodes.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;
use std::{fs, io};

use vltava_cluster::Signal;

use super::{Clocks, Cluster, READY};
use crate::cli::{self, CommandOutput};

const EXIT_TIMEOUT: Duration = Duration::from_secs(60);

impl Cluster {
    #[track_caller]
    fn or_panic<T>(&self, result: io::Result<T>) -> T {
        match result {
            Ok(value) => value,
            Err(error) => panic!("{error}\n{}", self.logs()),
        }
    }

    /// Sets by how many seconds a node's wall clock is ahead, now and after restarts.
    pub fn shift_clock(&self, id: u32, seconds: i64) {
        self.or_panic(self.processes.shift_clock(id, seconds * 1_000_000_000));
    }

    /// Makes each fsync of a node take longer. It needs [`Clocks::Shifted`].
    pub fn delay_fsyncs(&self, id: u32, delay: Duration) {
        assert_eq!(self.options.clocks, Clocks::Shifted, "the same library delays fsyncs");
        self.or_panic(self.processes.delay_fsyncs(id, delay));
    }

    /// Sets the binary that a node runs from its next start on; `None` for the one under test.
    pub fn run_with(&mut self, id: u32, binary: Option<&Path>) {
        self.node_mut(id).binary = binary.map(Path::to_owned);
    }

    /// Starts a stopped node, and does not wait until it is ready.
    pub fn spawn(&mut self, id: u32) {
        self.spawn_with(id, &[]);
    }

    /// Like [`Self::spawn`], with more flags for `vltava server`.
    pub fn spawn_with(&mut self, id: u32, flags: &[&str]) {
        let binary = self.node(id).binary.as_deref().unwrap_or_else(|| cli::binary());
        let limits = [("-n", self.options.open_files), ("-v", self.options.address_space)];
        let ulimits: String = limits
            .iter()
            .filter_map(|(flag, limit)| Some(format!("ulimit {flag} {} && ", (*limit)?)))
            .collect();
        let mut command = Command::new(binary);
        if !ulimits.is_empty() {
            command = Command::new("sh");
            command.args(["-c", &format!("{ulimits}exec \"$0\" \"$@\"")]).arg(binary);
        }
        vltava_cluster::remove_kafka_variables(&mut command);
        // A node notes its mount points there, and those of a test must not outlast it.
        command.env("VLTAVA_HOME", self.scratch().join("home"));
        command.envs(self.options.environment.clone());
        if self.options.clocks == Clocks::Shifted {
            self.processes.preload_clock(id, &mut command, cli::clock_library());
        }
        let result = self.processes.spawn(id, command, |command| {
            command.args(flags);
            match &self.wires {
                Some(wires) => Ok(wires.start(id, || command.spawn().expect("the binary runs"))),
                None => command.spawn(),
            }
        });
        self.or_panic(result);
    }

    /// Runs a server with a node's config file and overrides until it exits: for starts that must be refused.
    pub fn try_server(&self, id: u32, overrides: &[String]) -> CommandOutput {
        let config = self.config(id).display().to_string();
        let mut args = vec!["server", "--config", &config];
        for setting in overrides {
            args.extend(["--override", setting]);
        }
        cli::run(&self.servers(), &args, b"")
    }

    pub fn pid(&self, id: u32) -> u32 {
        self.processes.pid(id).expect("the node is running")
    }

    pub fn log(&self, id: u32) -> String {
        self.processes.log(id)
    }

    /// The tails of all nodes' logs.
    pub fn logs(&self) -> String {
        self.ids().into_iter().map(|id| format!("--- node {id}\n{}\n", self.processes.log_tail(id))).collect()
    }

    /// The user and system time that a running node has used, without its child processes.
    pub fn cpu_time(&self, id: u32) -> std::time::Duration {
        /// Linux reports 100 ticks per second to user space.
        const TICK_MS: u64 = 10;
        let pid = self.pid(id);
        let stat = self.or_panic(fs::read_to_string(format!("/proc/{pid}/stat")));
        let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
        let ticks: u64 =
            fields.skip(11).take(2).map(|it| it.parse::<u64>().expect("utime and stime are numbers")).sum();
        std::time::Duration::from_millis(ticks * TICK_MS)
    }

    /// The paths of a running node's open files.
    pub fn open_files(&self, id: u32) -> Vec<std::path::PathBuf> {
        let pid = self.pid(id);
        let descriptors = self.or_panic(fs::read_dir(format!("/proc/{pid}/fd")));
        descriptors.flatten().filter_map(|entry| fs::read_link(entry.path()).ok()).collect()
    }

    /// A running node's peak resident memory, in KiB.
    pub fn peak_memory(&self, id: u32) -> u64 {
        let pid = self.pid(id);
        let status = self.or_panic(fs::read_to_string(format!("/proc/{pid}/status")));
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.trim().strip_suffix(" kB"));
        peak.and_then(|kib| kib.parse().ok()).expect("the status has VmHWM")
    }

    /// Asserts that no node has exited by itself or panicked.
    pub fn assert_healthy(&mut self) {
        for id in self.ids() {
            let exit = self.runs(id).then(|| self.processes.try_wait(id));
            let is_healthy = matches!(exit, None | Some(Ok(None))) && self.processes.find_panic(id).is_none();
            assert!(is_healthy, "node {id} died or panicked: {exit:?}\n{}", self.logs());
        }
    }

    /// Also true of a paused node.
    pub fn runs(&self, id: u32) -> bool {
        self.processes.is_running(id)
    }

    /// Whether it runs, and is not paused.
    pub fn responds(&self, id: u32) -> bool {
        self.runs(id) && !self.paused().contains(&id)
    }

    fn paused(&self) -> MutexGuard<'_, BTreeSet<u32>> {
        self.paused.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends SIGKILL and waits for the exit.
    pub fn kill(&mut self, id: u32) {
        self.paused().remove(&id);
        let result = self.processes.kill(id);
        self.or_panic(result);
    }

    pub fn pause(&self, id: u32) {
        self.or_panic(self.processes.signal(id, Signal::STOP));
        self.paused().insert(id);
    }

    pub fn resume(&self, id: u32) {
        self.or_panic(self.processes.signal(id, Signal::CONT));
        self.paused().remove(&id);
    }

    /// Sends SIGTERM, then [`Self::wait_end`].
    pub fn terminate(&mut self, id: u32) -> Option<i32> {
        let result = self.processes.terminate(id, EXIT_TIMEOUT);
        self.or_panic(result).code()
    }

    /// Waits up to a minute for a node to exit, and returns its exit code.
    pub fn wait_end(&mut self, id: u32) -> Option<i32> {
        let result = self.processes.wait_exit(id, EXIT_TIMEOUT);
        self.or_panic(result).code()
    }

    /// Kills a node if it is running, and starts it again.
    pub fn restart(&mut self, id: u32) {
        if self.runs(id) {
            self.kill(id);
        }
        self.spawn(id);
    }

    /// Waits until every running node is ready.
    pub fn wait_ready(&mut self) {
        for id in self.ids() {
            if self.runs(id) {
                self.wait_ready_node(id);
            }
        }
    }

    pub fn wait_ready_node(&mut self, id: u32) {
        let get = self.http_client(id);
        let result = self.processes.wait_ready(id, READY, get);
        self.or_panic(result);
    }
}
