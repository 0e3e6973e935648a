//! The background process that is the parent of a cluster's nodes and holds their port reservations.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixListener;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::PathBuf;
use std::process::{self, Command};
use std::time::Duration;
use std::{env, fs, thread};

use clap::Parser;
use rustix::process::set_parent_process_death_signal;
use vltava_cluster::{Listener, NodeConfig, Processes, Role, Signal, free_port, http_get};

use crate::{Action, Cli, Nodes, SOCKET, SUCCESS, Settings};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
const TIMEOUT: Duration = Duration::from_secs(120);

/// Runs commands until `down` or until `owner` exits. Standard input is the listening socket.
pub fn serve(owner: u32, subnet: Option<String>) -> io::Result<()> {
    thread::spawn(move || {
        // Unlike a signal probe, this also detects an owner whose exit has not been collected.
        while fs::read_link(format!("/proc/{owner}/exe")).is_ok() {
            thread::sleep(POLL_INTERVAL);
        }
        process::exit(0);
    });
    let listener = UnixListener::from(io::stdin().as_fd().try_clone_to_owned()?);
    let processes = Processes::new(&env::current_dir()?, POLL_INTERVAL);
    let mut supervisor = Supervisor { processes, subnet, ports: BTreeMap::new() };
    loop {
        let mut stream = listener.accept()?.0;
        let response = match Cli::try_parse_from(io::read_to_string(&stream)?.split('\0')) {
            Ok(Cli { action: Action::Down, .. }) => {
                drop(supervisor);
                fs::remove_file(SOCKET)?;
                return stream.write_all(SUCCESS.as_bytes());
            }
            Ok(cli) => supervisor.execute(cli.action).unwrap_or_else(|error| error.to_string()),
            Err(error) => error.to_string(),
        };
        // The caller may have been killed meanwhile.
        let _ = stream.write_all(response.as_bytes());
    }
}

struct Supervisor {
    processes: Processes,
    subnet: Option<String>,
    /// By node id and listener name.
    ports: BTreeMap<(u32, String), u16>,
}

impl Supervisor {
    fn execute(&mut self, action: Action) -> io::Result<String> {
        let mut response = SUCCESS.to_owned();
        match action {
            Action::Configure(settings) if settings.nodes.ids.len() > 1 && !settings.log_dirs.is_empty() => {
                return Err(io::Error::other("nodes cannot share --log-dirs: configure one node at a time"));
            }
            Action::Configure(settings) => {
                settings.nodes.ids.iter().try_for_each(|id| self.configure(*id, &settings))?;
            }
            Action::Address { listener, nodes } => {
                let addresses: Vec<_> = nodes.ids.iter().map(|id| self.address(*id, &listener)).collect();
                response += &format!("{}\n", addresses.join(","));
            }
            Action::Start { nodes, no_wait, command } => {
                nodes.ids.iter().try_for_each(|id| self.spawn(*id, &command))?;
                if !no_wait {
                    return self.execute(Action::Ready(nodes));
                }
            }
            Action::Ready(Nodes { ids }) => {
                for id in ids {
                    let port = self.port(id, "HTTP");
                    self.processes.wait_ready(id, TIMEOUT, |path| http_get(port, path))?;
                }
            }
            Action::Stop(Nodes { ids }) => self.stop(&ids, Signal::TERM)?,
            Action::Kill(Nodes { mut ids }) => {
                // A node that was never configured stays in the list, and is reported.
                ids.retain(|id| self.processes.is_running(*id) || !self.processes.config_file(*id).exists());
                self.stop(&ids, Signal::KILL)?;
            }
            Action::Wait(Nodes { ids }) => {
                for id in ids {
                    let status = self.processes.wait_exit(id, TIMEOUT)?;
                    let code = status.code().ok_or_else(|| self.processes.exit_error(id, status))?;
                    response += &format!("{code}\n");
                }
            }
            Action::Status => {
                for (id, pid) in self.processes.pids() {
                    if let Some(status) = self.processes.try_wait(id)? {
                        return Err(self.processes.exit_error(id, status));
                    }
                    response += &format!("{id} {pid}\n");
                }
            }
            Action::Up { .. } => return Err(io::Error::other("a cluster is already up")),
            Action::Supervise { .. } | Action::Down => unreachable!("the callers handle these"),
        }
        Ok(response)
    }

    fn port(&mut self, id: u32, listener: &str) -> u16 {
        *self.ports.entry((id, listener.to_uppercase())).or_insert_with(free_port)
    }

    fn address(&mut self, id: u32, listener: &str) -> String {
        let host = self.subnet.as_ref().map_or("127.0.0.1".to_owned(), |subnet| format!("{subnet}.{id}"));
        format!("{host}:{}", self.port(id, listener))
    }

    fn configure(&mut self, id: u32, settings: &Settings) -> io::Result<()> {
        let voters = if settings.voters.is_empty() { &settings.nodes.ids } else { &settings.voters };
        let (role, mut names) = match (voters.contains(&id), settings.dedicated_controllers) {
            (true, true) => (Role::Controller, vec!["CONTROLLER", "HTTP"]),
            (true, false) => (Role::Both, vec!["GRPC", "CONTROLLER", "HTTP"]),
            (false, _) => (Role::Broker, vec!["GRPC", "HTTP"]),
        };
        if role != Role::Controller {
            names.extend(settings.listeners.iter().map(|name| &*name.clone().leak()));
        }
        let mut log_dirs = settings.log_dirs.clone();
        if log_dirs.is_empty() {
            log_dirs.push(format!("data{id}").into());
        }
        let voters = voters.iter().map(|voter| (*voter, self.address(*voter, "CONTROLLER"))).collect();
        let listeners = names
            .into_iter()
            .map(|name| Listener { name, address: self.address(id, name), advertised: None })
            .collect();
        let config = NodeConfig { id, role, log_dirs, metadata_dir: PathBuf::new(), voters, listeners };
        fs::write(self.processes.config_file(id), format!("{config}{}\n", settings.properties))
    }

    fn spawn(&mut self, id: u32, words: &[String]) -> io::Result<()> {
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]);
        // The kernel kills the node however the supervisor exits.
        // SAFETY: the closure makes one system call, and neither allocates nor takes a lock.
        unsafe { command.pre_exec(|| Ok(set_parent_process_death_signal(Some(Signal::KILL))?)) };
        self.processes.spawn(id, command, Command::spawn).map(drop)
    }

    /// Signals all nodes before waiting for any, so that they stop together.
    fn stop(&mut self, ids: &[u32], signal: Signal) -> io::Result<()> {
        ids.iter().try_for_each(|id| self.processes.signal(*id, signal))?;
        ids.iter().try_for_each(|id| match self.processes.wait_exit(*id, TIMEOUT)? {
            status if signal == Signal::TERM && status.success() => Ok(()),
            status if signal == Signal::KILL && status.signal() == Some(signal.as_raw()) => Ok(()),
            status => Err(self.processes.exit_error(*id, status)),
        })
    }
}
