//! Runs commands, and the scripts of `deploy/host/`, as root on a host.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Seek, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use super::inventory::Node;
use crate::program::{self, ProgramOutput};
use crate::{DeployError, DeployResult};

const EXIT_UNREACHABLE: i32 = 255;
const AS_ROOT: &str = r#"if [ "$(id -u)" = 0 ]; then exec "$@"; else exec sudo -n "$@"; fi"#;
/// `deploy/host/session` ends after a minute without a heartbeat.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Clone, Copy)]
pub struct Ssh<'a> {
    pub node: &'a Node,
    pub deploy_dir: &'a Path,
}

impl Ssh<'_> {
    fn command(&self, words: &[&str]) -> Command {
        let mut command = Command::new("ssh");
        command.args(["-o", "BatchMode=yes", "-o", "ConnectTimeout=10", "-o", "ServerAliveInterval=15"]);
        command.arg(&self.node.login);
        let words = ["sh", "-c", AS_ROOT, "sh"].iter().chain(words);
        // Any login shell must read these words. The quoting of health's remedies uses `$'…'`, which dash lacks.
        command.args(words.map(|word| format!("'{}'", word.replace('\'', r"'\''"))));
        command
    }

    fn require_connection(&self, output: ProgramOutput) -> DeployResult<ProgramOutput> {
        match output.code {
            Some(EXIT_UNREACHABLE) => {
                Err(DeployError::Unreachable { host: self.node.to_string(), reason: output.stderr })
            }
            _ => Ok(output),
        }
    }

    pub fn output(&self, words: &[&str]) -> DeployResult<ProgramOutput> {
        self.require_connection(program::run(&mut self.command(words))?)
    }

    pub fn run(&self, words: &[&str]) -> DeployResult<String> {
        self.output(words)?.require_success(&self.node.to_string())
    }

    pub fn run_with_input(&self, words: &[&str], input: File) -> DeployResult<String> {
        self.require_connection(program::run(self.command(words).stdin(input))?)?
            .require_success(&self.node.to_string())
    }

    /// The braces keep Bash from running half of a script if the connection breaks.
    fn read_script(&self, name: &str) -> DeployResult<String> {
        let path = self.deploy_dir.join("host").join(name);
        Ok(format!("{{\n{}\nexit\n}}\n", fs::read_to_string(&path).map_err(DeployError::io(&path))?))
    }

    pub fn run_script(&self, name: &str, arguments: &[&str]) -> DeployResult<String> {
        let input =
            temporary_file(&self.read_script(name)?).map_err(DeployError::io(std::env::temp_dir()))?;
        self.run_with_input(&[&["bash", "-s", "--"], arguments].concat(), input)
    }

    pub fn open_session(&self) -> DeployResult<Session> {
        let mut message = self.read_script("session")?;
        let mut command = self.command(&["bash", "-s"]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().map_err(DeployError::io("ssh"))?;
        let mut input = child.stdin.take().expect("it is piped");
        let (keep_alive, end) = mpsc::channel();
        thread::spawn(move || {
            while input.write_all(message.as_bytes()).is_ok()
                && end.recv_timeout(HEARTBEAT_INTERVAL) == Err(RecvTimeoutError::Timeout)
            {
                message = "\n".to_owned();
            }
        });
        for line in BufReader::new(child.stdout.take().expect("it is piped")).lines() {
            if let Some(dir) = line.map_err(DeployError::io("ssh"))?.strip_prefix("staging=") {
                return Ok(Session { staging_dir: dir.to_owned(), child, keep_alive: Some(keep_alive) });
            }
        }
        drop(keep_alive);
        let output =
            self.require_connection(child.wait_with_output().map_err(DeployError::io("ssh"))?.into())?;
        Err(DeployError::Failed(format!("{}: {}", self.node, output.stderr)))
    }
}

fn temporary_file(text: &str) -> io::Result<File> {
    let mut file = tempfile::tempfile()?;
    file.write_all(text.as_bytes())?;
    file.rewind()?;
    Ok(file)
}

/// Keeps other commands off a host. The host deletes the staging directory when the connection ends.
pub struct Session {
    pub staging_dir: String,
    child: Child,
    keep_alive: Option<mpsc::Sender<()>>,
}

impl Drop for Session {
    fn drop(&mut self) {
        self.keep_alive = None;
        // If the cleanup fails, the next session repeats it.
        let _ = self.child.wait();
    }
}

pub fn in_parallel<T: Send, R: Send>(
    items: impl IntoIterator<Item = T>,
    work: impl Fn(T) -> R + Sync,
) -> Vec<R> {
    thread::scope(|scope| {
        let threads: Vec<_> = items.into_iter().map(|item| scope.spawn(|| work(item))).collect();
        threads
            .into_iter()
            .map(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    })
}
