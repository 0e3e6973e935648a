//! Runs the program for one job, and says what its end means.

use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::fs::Access;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{ChildStderr, Command};
use tokio::sync::watch;
use vltava_proto::v1::Job;

use super::environment;
use super::process::ProcessGroup;
use super::reaper::Reaper;
use crate::exit::{CliError, CliResult};

/// `EX_DATAERR` of `sysexits.h`.
const REJECTED: i32 = 65;
/// What shells exit with for a command that is not executable, or not found.
const COMMAND_MISSING: [i32; 2] = [126, 127];
/// How much of the last line of standard error is kept.
const LINE_BYTES_MAX: usize = 256;
/// How long the end of standard error is waited for: a process that the program has left behind may keep it open.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

pub struct Program {
    command: Vec<OsString>,
    timeout: Duration,
    reaper: Reaper,
}

/// Each with its reason.
#[derive(Debug, PartialEq, Eq)]
pub enum Outcome {
    Done,
    Rejected(String),
    Failed(String),
    /// The program ran, but could not start another one. The cause may be a typo, or the record.
    CommandMissing(String),
    NotStarted(String),
}

impl Program {
    fn new(command: Vec<OsString>, timeout: Duration) -> CliResult<Self> {
        let reaper = Reaper::start().map_err(|error| {
            CliError::failed(format!("the process that cleans up after the worker can't be started: {error}"))
        })?;
        Ok(Self { command, timeout, reaper })
    }

    /// Fails for a typo, before a group is made for it. `command` is not empty.
    pub fn find(command: Vec<OsString>, timeout: Duration) -> CliResult<Self> {
        let name = Path::new(&command[0]);
        let is_path = command[0].as_encoded_bytes().contains(&b'/');
        let candidates: Vec<PathBuf> = match std::env::var_os("PATH").filter(|_| !is_path) {
            Some(path) => std::env::split_paths(&path).map(|folder| folder.join(name)).collect(),
            None if is_path => vec![name.to_owned()],
            // Then the C library has its own list.
            None => return Self::new(command, timeout),
        };
        let why = match candidates.iter().filter(|it| it.is_file()).collect::<Vec<_>>()[..] {
            ref files if files.iter().any(|it| rustix::fs::access(*it, Access::EXEC_OK).is_ok()) => {
                return Self::new(command, timeout);
            }
            [] if is_path => "there is no such file".to_owned(),
            [] if name.is_file() => format!("it is not in PATH: write ./{}", name.display()),
            [] => "it is not in PATH".to_owned(),
            [first, ..] => format!("it is not executable: run `chmod +x {}`", first.display()),
        };
        Err(CliError::failed(format!("{} can't be started: {why}", name.display())))
    }

    /// Dropping the future kills the program.
    pub async fn run(&self, job: &Job) -> Outcome {
        let mut command = Command::new(&self.command[0]);
        let inherited = std::env::vars_os().map(|(name, _)| name);
        for name in
            inherited.filter(|name| name.as_encoded_bytes().starts_with(environment::PREFIX.as_bytes()))
        {
            command.env_remove(name);
        }
        let variables = environment::of(job).into_iter();
        command.envs(variables.map(|(name, value)| (format!("{}{name}", environment::PREFIX), value)));
        command.args(&self.command[1..]).stderr(Stdio::piped());
        let value = job.record.as_ref().and_then(|record| record.value.as_deref()).unwrap_or_default();
        let mut process = match ProcessGroup::spawn(command, value, &self.reaper) {
            Ok(process) => process,
            Err(error) => return Outcome::NotStarted(format!("{}: {error}", self.command[0].display())),
        };
        let (last_line, mut said) = watch::channel(Vec::new());
        if let Some(stderr) = process.child.stderr.take() {
            tokio::spawn(forward(stderr, last_line));
        }
        let Ok(ended) = tokio::time::timeout(self.timeout, process.child.wait()).await else {
            process.terminate().await;
            return Outcome::Failed(format!("killed after --timeout, {} s", self.timeout.as_secs_f64()));
        };
        let _ = tokio::time::timeout(DRAIN_TIMEOUT, async { while said.changed().await.is_ok() {} }).await;
        let line = String::from_utf8_lossy(said.borrow().trim_ascii()).into_owned();
        ended.map_or_else(
            |error| Outcome::Failed(format!("its end is not known: {error}")),
            |it| outcome(it, line),
        )
    }
}

fn outcome(status: ExitStatus, line: String) -> Outcome {
    let end = match (status.code(), status.signal()) {
        (Some(0), _) => return Outcome::Done,
        (Some(REJECTED), _) if !line.is_empty() => return Outcome::Rejected(line),
        (Some(code), _) => format!("exit code {code}"),
        (None, signal) => format!("killed by signal {}", signal.unwrap_or_default()),
    };
    let reason = if line.is_empty() { end } else { format!("{line} ({end})") };
    match status.code() {
        Some(REJECTED) => Outcome::Rejected(reason),
        Some(code) if COMMAND_MISSING.contains(&code) => Outcome::CommandMissing(reason),
        _ => Outcome::Failed(reason),
    }
}

/// Copies a program's standard error to the worker's, and keeps the beginning of its last line that is not blank.
async fn forward(mut stderr: ChildStderr, last_line: watch::Sender<Vec<u8>>) {
    let (mut own, mut buffer, mut line) = (tokio::io::stderr(), vec![0; 16 << 10], Vec::new());
    while let Ok(read @ 1..) = stderr.read(&mut buffer).await {
        last_line.send_modify(|last| note_lines(&buffer[..read], &mut line, last));
        // The job does not depend on anybody reading this.
        let _ = async { own.write_all(&buffer[..read]).await.and(own.flush().await) }.await;
    }
}

/// `line` is the one that has not ended yet.
fn note_lines(output: &[u8], line: &mut Vec<u8>, last: &mut Vec<u8>) {
    for (place, part) in output.split(|byte| matches!(byte, b'\n' | b'\r')).enumerate() {
        if place > 0 {
            line.clear();
        }
        line.extend(part.iter().take(LINE_BYTES_MAX - line.len()));
        if !line.trim_ascii().is_empty() {
            last.clone_from(line);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_line_is_found_across_reads() {
        let (mut line, mut last) = (Vec::new(), Vec::new());
        for output in ["first\nno such ", "file\r\n", " \n\n"] {
            note_lines(output.as_bytes(), &mut line, &mut last);
        }
        assert_eq!(last, b"no such file");
        note_lines(&[b'x'; 5000], &mut line, &mut last);
        assert_eq!(last.len(), LINE_BYTES_MAX);
    }

    #[test]
    fn the_exit_code_decides() {
        let of = |code: i32, line: &str| outcome(ExitStatus::from_raw(code << 8), line.to_owned());
        assert_eq!(of(0, "a warning"), Outcome::Done);
        assert_eq!(of(65, "no image"), Outcome::Rejected("no image".into()));
        assert_eq!(of(65, ""), Outcome::Rejected("exit code 65".into()));
        assert_eq!(of(1, "no database"), Outcome::Failed("no database (exit code 1)".into()));
        assert_eq!(
            of(127, "sh: x: not found"),
            Outcome::CommandMissing("sh: x: not found (exit code 127)".into())
        );
        assert_eq!(
            outcome(ExitStatus::from_raw(9), String::new()),
            Outcome::Failed("killed by signal 9".into())
        );
    }
}
