//! Hands notifications to a URL or a command, in order, and tries again until they are taken.

use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use serde::Serialize;
use tokio::sync::broadcast::{self, error::RecvError};
use vltava_model::Backoff;
use vltava_transport::{WebAddress, WebOptions};
use vltava_web::WebClient;

/// The time for one attempt.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(30);

/// The number of attempts limits the delay.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::MAX);

/// About eight minutes. Then the next notification has its turn.
const ATTEMPTS_MAX: u32 = 10;

/// What receivers get as JSON.
#[derive(Serialize, Debug)]
pub struct Notification {
    pub event: super::Change,
    pub severity: super::Severity,
    pub kind: &'static str,
    pub cluster: String,
    /// In UTC, as in RFC 3339.
    pub time: String,
    /// All of it in one line; chats show the field of this name.
    pub text: String,
    pub problems: Vec<vltava_health::Problem>,
}

pub enum Receiver {
    Url {
        url: WebAddress,
        options: Arc<WebOptions>,
    },
    /// A program with its arguments.
    Command(Vec<String>),
}

impl Receiver {
    /// For messages: paths and arguments may have secrets.
    pub fn name(&self) -> &str {
        match self {
            Self::Url { url, .. } => url.server(),
            Self::Command(words) => &words[0],
        }
    }

    /// Runs until the sender is dropped. Failures go to standard error.
    pub async fn deliver_all(self, mut notifications: broadcast::Receiver<Arc<Notification>>) {
        let name = self.name();
        loop {
            match notifications.recv().await {
                Ok(notification) => self.deliver(&notification).await,
                Err(RecvError::Lagged(count)) => {
                    eprintln!("vltava: {name} is too slow: {count} notifications are left out")
                }
                Err(RecvError::Closed) => return,
            }
        }
    }

    async fn deliver(&self, notification: &Notification) {
        let name = self.name();
        for attempt in 1..=ATTEMPTS_MAX {
            let Err(cause) = self.try_once(notification).await else { return };
            if attempt == ATTEMPTS_MAX {
                return eprintln!("vltava: {name}: {cause}; notification dropped: {}", notification.text);
            }
            let pause = BACKOFF.delay(attempt - 1);
            eprintln!("vltava: {name}: {cause}; trying again in {} s", pause.as_secs());
            tokio::time::sleep(pause).await;
        }
    }

    pub async fn try_once(&self, notification: &Notification) -> Result<(), String> {
        let json = serde_json::to_value(notification).map_err(|error| error.to_string())?;
        match self {
            Self::Url { url, options } => {
                let posted =
                    tokio::time::timeout(ATTEMPT_TIMEOUT, post(url, options, json.to_string())).await;
                posted.map_err(|_| format!("no answer within {} s", ATTEMPT_TIMEOUT.as_secs()))?
            }
            Self::Command(words) => run(words, &json).await.map_err(|error| error.to_string()),
        }
    }
}

async fn post(url: &WebAddress, options: &WebOptions, json: String) -> Result<(), String> {
    // A new client reads the system's CAs again, which can change while the command runs.
    WebClient::new(options.clone()).post_json(url, json.into()).await.map_err(|error| error.to_string())
}

/// Runs a program without a shell, with the notification on standard input and in the environment.
async fn run(words: &[String], json: &serde_json::Value) -> io::Result<()> {
    let mut command = Command::new(&words[0]);
    // Its output must not mix with the events on standard output. In a group of its own, what it has started
    // is killed with it.
    command.args(&words[1..]).stdin(Stdio::piped()).stdout(io::stderr()).process_group(0);
    for field in ["event", "severity", "kind", "cluster", "text"] {
        command.env(format!("VLTAVA_{}", field.to_uppercase()), json[field].as_str().unwrap_or_default());
    }
    let mut child = command.spawn()?;
    let group = Pid::from_child(&child);
    let input = format!("{json}\n");
    let ending = tokio::task::spawn_blocking(move || {
        let written = child.stdin.take().expect("it is piped").write_all(input.as_bytes());
        let status = child.wait()?;
        match written {
            // A program need not read its input.
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error),
            _ => Ok(status),
        }
    });
    let Ok(ended) = tokio::time::timeout(ATTEMPT_TIMEOUT, ending).await else {
        kill_process_group(group, Signal::KILL)?;
        return Err(io::Error::other(format!("killed after {} s", ATTEMPT_TIMEOUT.as_secs())));
    };
    match ended?? {
        status if status.success() => Ok(()),
        status => Err(io::Error::other(status.to_string())),
    }
}
