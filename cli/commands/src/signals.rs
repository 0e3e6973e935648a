//! SIGINT and SIGTERM for commands that have to finish something. The kernel ignores signals without a
//! handler for process 1 of a container, so there every command that may wait has one.

use std::future::Future;

use futures_util::future::LocalBoxFuture;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use crate::exit::{CliError, CliResult};

/// A signal that asks the process to end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EndSignal {
    /// Ctrl-C.
    Interrupt,
    /// `kill`, `docker stop`.
    Terminate,
}

impl EndSignal {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Interrupt => "SIGINT",
            Self::Terminate => "SIGTERM",
        }
    }

    /// Ends the process at once, with the exit code that shells report for this signal.
    pub fn exit(self) -> ! {
        std::process::exit(match self {
            Self::Interrupt => 130,
            Self::Terminate => 143,
        })
    }
}

/// The signals received since [`Self::handle`]. Clones share them.
#[derive(Clone, Debug)]
pub struct Signals {
    received: watch::Receiver<Vec<EndSignal>>,
}

impl Signals {
    /// Installs handlers for both signals, which do not end the process by themselves from then on.
    pub fn handle() -> CliResult<Self> {
        let failed = |error| CliError::failed(format!("signals cannot be handled: {error}"));
        let mut terminate = signal(SignalKind::terminate()).map_err(failed)?;
        let mut interrupt = signal(SignalKind::interrupt()).map_err(failed)?;
        let (sender, received) = watch::channel(Vec::new());
        tokio::spawn(async move {
            while !sender.is_closed() {
                let end_signal = tokio::select! {
                    _ = terminate.recv() => EndSignal::Terminate,
                    _ = interrupt.recv() => EndSignal::Interrupt,
                };
                sender.send_modify(|received| received.push(end_signal));
            }
        });
        Ok(Self { received })
    }

    pub async fn first(&self) -> EndSignal {
        self.nth(0).await
    }

    /// A second signal means that the user does not want to wait for the end of the command.
    pub async fn second(&self) -> EndSignal {
        self.nth(1).await
    }

    async fn nth(&self, n: usize) -> EndSignal {
        let mut received = self.received.clone();
        let signal = received
            .wait_for(|received| received.len() > n)
            .await
            .ok()
            .and_then(|received| received.get(n).copied());
        match signal {
            Some(signal) => signal,
            // The runtime is shutting down.
            None => std::future::pending().await,
        }
    }
}

/// Drops the command on a signal, so that it can print what goes on without it, and ends the process.
pub fn cancel_on_signal<'a>(command: impl Future<Output = CliResult> + 'a) -> LocalBoxFuture<'a, CliResult> {
    Box::pin(run_until_signal(Box::pin(command)))
}

/// Makes signals end a command that has nothing to finish also as process 1 of a container.
pub fn exit_on_signal<'a>(command: impl Future<Output = CliResult> + 'a) -> LocalBoxFuture<'a, CliResult> {
    if std::process::id() == 1 { cancel_on_signal(command) } else { Box::pin(command) }
}

async fn run_until_signal(command: LocalBoxFuture<'_, CliResult>) -> CliResult {
    let signals = Signals::handle()?;
    tokio::select! {
        result = command => result,
        signal = signals.first() => signal.exit(),
    }
}
