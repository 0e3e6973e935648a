//! The worker's terminal or pipeline, which may go away while jobs run.

use std::io::Write;

use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::exit::{CliError, CliResult};

/// Unlike `eprintln!`, it does not panic after a hangup: the running jobs still have to be acknowledged.
pub fn report(message: &str) {
    let _ = std::io::stderr().write_all(format!("vltava: {message}\n").as_bytes());
}

/// Whether the reader of standard output is gone. Every program that prints would then fail.
pub fn is_output_closed() -> bool {
    let mut output = libc::pollfd { fd: libc::STDOUT_FILENO, events: 0, revents: 0 };
    // SAFETY: The pointer is to one valid entry.
    let ready = unsafe { libc::poll(&raw mut output, 1, 0) };
    ready > 0 && output.revents & (libc::POLLERR | libc::POLLHUP) != 0
}

/// Does what SIGTSTP would do without a handler.
pub fn suspend() {
    if let Err(error) =
        rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::STOP)
    {
        report(&format!("the worker can't be suspended: {error}"));
    }
}

/// `None` if the signal is ignored, as SIGHUP is under `nohup`.
pub fn listen(number: libc::c_int) -> CliResult<Option<Signal>> {
    // SAFETY: All zeros are a valid `sigaction`, and without a new action the call only fills it in.
    let is_ignored = unsafe {
        let mut current: libc::sigaction = std::mem::zeroed();
        libc::sigaction(number, std::ptr::null(), &raw mut current) == 0
            && current.sa_sigaction == libc::SIG_IGN
    };
    let signals = (!is_ignored).then(|| signal(SignalKind::from_raw(number))).transpose();
    signals.map_err(|error| CliError::failed(format!("signals cannot be handled: {error}")))
}
