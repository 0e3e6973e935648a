//! Applies `--timeout` to all commands that use a cluster, and tells the user while they wait. Every error
//! has the reason of the wait.

use std::io::{self, IsTerminal};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use tokio::time::Instant;

use crate::context::Context;
use crate::exit::{CliError, CliResult, Failure};

/// The first message comes after this time, and so does each other one.
const MESSAGE_INTERVAL: Duration = Duration::from_millis(1500);

/// How often the wait is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Time for a command to end by itself after `--timeout`: its own error says more.
const GRACE_PERIOD: Duration = Duration::from_millis(300);

/// Which time counts for `--timeout`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WaitMode {
    /// The whole time, since the command only waits for responses.
    Response,
    /// The time of a single wait that the client reports, since the command may stream records for as long as
    /// it likes.
    Stream,
    /// None, since the command applies `--timeout` itself. Waits are reported as for `Stream`.
    Unlimited,
}

/// Runs a command. `on_wait` gets the reason while it waits.
///
/// # Errors
/// The command's own error; `Unavailable` with the reason of the wait after `--timeout`.
pub async fn run_with_timeout<T>(
    context: &Context,
    mode: WaitMode,
    command: impl Future<Output = CliResult<T>>,
    mut on_wait: impl FnMut(&str),
) -> CliResult<T> {
    let begun_at = Instant::now();
    let mut said_at = begun_at;
    let timeout = context.timeout.filter(|_| mode != WaitMode::Unlimited);
    let mut command = std::pin::pin!(command);
    loop {
        if let Ok(result) = tokio::time::timeout(CHECK_INTERVAL, &mut command).await {
            return result;
        }
        let waiting = context.waiting();
        let lasts = match (mode, &waiting) {
            (WaitMode::Response, _) => begun_at.elapsed(),
            (WaitMode::Stream | WaitMode::Unlimited, Some(waiting)) => waiting.lasts(),
            (WaitMode::Stream | WaitMode::Unlimited, None) => continue,
        };
        let why = waiting.map_or_else(|| "no answer yet".to_owned(), |waiting| waiting.to_string());
        if timeout.is_some_and(|timeout| lasts > timeout.saturating_add(GRACE_PERIOD)) {
            let message = format!("gave up after {} s: {why}", lasts.as_secs());
            return Err(CliError::new(Failure::Unavailable, message));
        }
        if lasts >= MESSAGE_INTERVAL && said_at.elapsed() >= MESSAGE_INTERVAL {
            on_wait(&format!("waiting for {} s: {why}", lasts.as_secs_f32().round()));
            said_at = Instant::now();
        }
    }
}

/// Shows on standard error why a command waits. On a terminal it is one line, which is removed when the
/// command ends.
#[derive(Default)]
pub struct WaitMessage(Option<ProgressBar>);

impl WaitMessage {
    pub fn show(&mut self, text: &str) {
        if !io::stderr().is_terminal() {
            eprintln!("vltava: {text}");
            return;
        }
        let bar = self.0.get_or_insert_with(|| {
            let style = ProgressStyle::with_template("{wide_msg}");
            ProgressBar::new_spinner().with_style(style.unwrap_or_else(|_| ProgressStyle::default_spinner()))
        });
        bar.set_message(text.to_owned());
        bar.tick();
    }
}

impl Drop for WaitMessage {
    fn drop(&mut self) {
        if let Some(bar) = &self.0 {
            bar.finish_and_clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::time::Instant;

    use clap::{CommandFactory, Parser};

    use super::*;
    use crate::args::Cli;

    /// The first example in the help of every command.
    fn examples(command: &clap::Command, found: &mut Vec<String>) {
        let inner: Vec<_> = command.get_subcommands().filter(|inner| inner.get_name() != "help").collect();
        if inner.is_empty() {
            let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            let example = help.lines().find_map(|line| Some(line.split_once("vltava ")?.1.to_owned()));
            let example = example.unwrap_or_else(|| panic!("{} has no example", command.get_name()));
            // Without what follows for the shell, and without comments.
            let end = ["  ", " |", " <", " >"].iter().filter_map(|end| example.find(end)).min();
            found.push(example[..end.unwrap_or(example.len())].to_owned());
        }
        for command in inner {
            examples(command, found);
        }
    }

    /// No command is silent for longer than two seconds or exceeds its timeout, and each error has the
    /// reason.
    #[test]
    fn every_command_says_why_it_waits() {
        // It accepts connections, and never responds.
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = silent.local_addr().unwrap().to_string();
        let mut commands = Vec::new();
        // All commands except those that use no cluster.
        let local = ["dev", "server", "probe", "security", "inspect", "completions", "context"];
        for command in Cli::command().get_subcommands().filter(|it| !local.contains(&it.get_name())) {
            examples(command, &mut commands);
        }
        // These outlast a cluster that does not answer, and report that. The `--timeout` of `work` is that of a job.
        commands.retain(|command| !command.starts_with("cluster watch") && !command.starts_with("work "));
        let store_only = ["backup list", "backup verify", "backup prune"];
        commands.retain(|command| !store_only.iter().any(|it| command.starts_with(it)));
        // These need the file or the context of a second cluster.
        let two_clusters =
            ["mirror check", "mirror verify", "mirror sync-access", "mirror reverse", "schemas recover"];
        commands.retain(|command| !two_clusters.iter().any(|it| command.contains(it)));
        // A test must not contact a real bucket or registry.
        let store = tempfile::tempdir().unwrap();
        for command in &mut commands {
            *command = command.replace("s3://backups/vltava", store.path().to_str().unwrap());
            *command = command.replace("old-registry:8081", &server);
            assert!(!command.starts_with("backup") || !command.contains("://"), "{command}");
        }
        let run = |command: &String| {
            let (server, command) = (server.clone(), command.clone());
            // Commands run on the main thread, whose stack is larger than that of other threads.
            let thread = std::thread::Builder::new().stack_size(8 << 20);
            let run = move || {
                let flags = ["vltava", "--server", &server, "--timeout", "4s"];
                let (plain, quoted) = command.split_once('"').unwrap_or((&command, ""));
                let words = plain.split_whitespace().chain(quoted.strip_suffix('"'));
                let cli = Cli::try_parse_from(flags.into_iter().chain(words));
                let cli = cli.unwrap_or_else(|error| panic!("{command}: {error}"));
                let begun_at = Instant::now();
                let mut said = vec![begun_at];
                let program = crate::Program {
                    version: "test",
                    run_server: |_| unreachable!(),
                    run_dev: |_| unreachable!(),
                };
                let result = crate::run(&program, cli, |_| said.push(Instant::now()));
                said.push(Instant::now());
                let silence = said.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap();
                (command, silence, begun_at.elapsed(), result)
            };
            thread.spawn(run).unwrap()
        };
        let is_late = |silence, took| silence >= Duration::from_secs(2) || took >= Duration::from_secs(6);
        let running: Vec<_> = commands.iter().map(run).collect();
        assert!(running.len() > 20, "{commands:?}");
        for ended in running {
            let (command, mut silence, mut took, mut result) = ended.join().unwrap();
            if is_late(silence, took) {
                // Together the commands may have waited for processors: repeat it alone.
                (_, silence, took, result) = run(&command).join().unwrap();
            }
            assert!(!is_late(silence, took), "`{command}` was silent for {silence:?} and took {took:?}");
            let error = result.expect_err(&command);
            assert_eq!(error.failure(), Failure::Unavailable, "`{command}`: {error}");
            assert!(error.to_string().contains(&server), "`{command}` ends without the reason: {error}");
        }
    }
}
