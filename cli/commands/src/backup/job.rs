//! What all backup commands share: the store's address, progress, and exit codes.

use std::num::NonZeroU64;
use std::time::Duration;

use clap::Args;
use indicatif::DecimalBytes;
use tokio::time::Instant;
use vltava_backup::{BackupError, Job, Progress};
use vltava_model::store_url::StoreUrl;
use vltava_node::config::parse_size;
use vltava_remote_log::{Store, StoreError};

use crate::context::Context;
use crate::exit::{CliError, CliResult, Failure};
use crate::output::grouped;
use crate::progress_line::ProgressLine;
use crate::signals::Signals;
use crate::text::one_line;

/// Longer than the restart of a broker, and any election.
const RETRY_TIMEOUT: Duration = Duration::from_secs(120);
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);
/// With less, one read would take minutes.
const RATE_MIN: u64 = 64 << 10;

#[derive(Args, Debug)]
pub struct FromArgs {
    /// The store: s3://BUCKET/PREFIX, gs://…, az://…, or a directory
    #[arg(long, value_name = "STORE")]
    pub from: String,
}

#[derive(Args, Debug)]
pub struct RateArgs {
    /// Maximum throughput in bytes of records per second, such as 50MiB
    #[arg(long, value_name = "SIZE", value_parser = parse_rate)]
    pub rate: Option<NonZeroU64>,
}

pub fn parse_rate(text: &str) -> Result<NonZeroU64, String> {
    let rate = parse_size(text.strip_suffix("/s").unwrap_or(text))?;
    NonZeroU64::new(rate)
        .filter(|_| rate >= RATE_MIN)
        .ok_or_else(|| "write at least 64KiB, with its unit".to_owned())
}

/// Not by clap, whose error would repeat an address with a secret in it.
pub fn parse_url(flag: &str, text: &str) -> CliResult<StoreUrl> {
    let here = std::env::current_dir()
        .map_err(|error| CliError::failed(format!("the current directory is not known: {error}")))?;
    StoreUrl::parse(text, &here)
        .map_err(|error| CliError::usage(format!("{flag} {error}: {}", error.advice())))
}

pub fn open_store(url: &StoreUrl) -> CliResult<Store> {
    if let StoreUrl::Directory(path) = url
        && !path.is_dir()
    {
        return Err(CliError::new(
            Failure::NotFound,
            format!("there is no directory {url}: check the path, and that the disk is mounted"),
        ));
    }
    Store::open(url).map_err(CliError::usage)
}

pub fn open(url: &StoreUrl, rate: Option<NonZeroU64>, context: &Context) -> CliResult<Job> {
    Ok(Job::new(open_store(url)?, context.timeout.unwrap_or(RETRY_TIMEOUT), rate))
}

impl FromArgs {
    pub fn open(&self, rate: Option<NonZeroU64>, context: &Context) -> CliResult<Job> {
        open(&parse_url("--from", &self.from)?, rate, context)
    }
}

/// `doing` begins the line of progress.
pub async fn with_progress<T>(
    job: &Job,
    doing: &str,
    work: impl Future<Output = Result<T, BackupError>>,
) -> CliResult<T> {
    let (mut work, mut line, began_at) = (std::pin::pin!(work), ProgressLine::new(), Instant::now());
    loop {
        if let Ok(result) = tokio::time::timeout(PROGRESS_INTERVAL, &mut work).await {
            return Ok(result?);
        }
        let mut progress = job.progress().clone();
        // On a slow link, reading from the cluster runs far ahead of the uploads.
        if let uploaded @ 1.. = job.uploaded_bytes() {
            progress.bytes_done = uploaded;
        }
        line.show(began_at.elapsed(), &progress_text(doing, &progress, began_at.elapsed()));
    }
}

/// As [`with_progress`], for work that locks the store. The first signal lets it save its progress and release the lock,
/// and the second ends the process at once.
pub async fn with_lock_release<T>(
    job: &Job,
    doing: &str,
    work: impl Future<Output = Result<T, BackupError>>,
) -> CliResult<T> {
    let signals = Signals::handle()?;
    let mut work = Box::pin(with_progress(job, doing, work));
    let signal = tokio::select! {
        result = &mut work => return result,
        signal = signals.first() => signal,
    };
    job.interrupt();
    job.progress().waiting_for = Some("stopping; press Ctrl-C again to exit at once".to_owned());
    tokio::select! {
        result = work => result.map_err(|error| {
            eprintln!("{error}");
            signal.exit()
        }),
        signal = signals.second() => signal.exit(),
    }
}

fn progress_text(doing: &str, progress: &Progress, elapsed: Duration) -> String {
    let mut text = doing.to_owned();
    if progress.partitions > 0 {
        text += &format!(
            ": {} of {} partitions",
            grouped(progress.partitions_done),
            grouped(progress.partitions)
        );
    }
    if progress.bytes_done > 0 {
        let total = progress.bytes.map_or_else(String::new, |bytes| format!(" of {}", DecimalBytes(bytes)));
        let rate = DecimalBytes((progress.bytes_done as f64 / elapsed.as_secs_f64()) as u64);
        text += &format!(", {}{total}, {rate}/s", DecimalBytes(progress.bytes_done));
    }
    progress
        .waiting_for
        .as_ref()
        .map_or_else(|| text.clone(), |why| format!("{text}; waiting: {}", one_line(why)))
}

pub fn gaps_text(subject: &str, gaps: &[String]) -> String {
    match gaps {
        [] => String::new(),
        _ => format!("{subject} is partial:\n{}", lines_text("  ", gaps)),
    }
}

pub fn notes_text(notes: &[String]) -> String {
    lines_text("Note: ", notes)
}

fn lines_text(prefix: &str, lines: &[String]) -> String {
    /// `--output json` has all.
    const LINES_MAX: usize = 20;
    let text: String =
        lines.iter().take(LINES_MAX).map(|line| format!("{prefix}{}.\n", one_line(line))).collect();
    match lines.len().saturating_sub(LINES_MAX) {
        0 => text,
        more => format!("{text}And {more} more: see --output json.\n"),
    }
}

impl From<BackupError> for CliError {
    fn from(error: BackupError) -> Self {
        let failure = match error.root() {
            // With its advice on addresses and logins.
            BackupError::Cluster(cause) if matches!(error, BackupError::Cluster(_)) => {
                return cause.clone().into();
            }
            BackupError::Cluster(cause) if cause.is_retriable() => Failure::Unavailable,
            BackupError::Store(StoreError::Failed { .. }) => Failure::Unavailable,
            BackupError::NotFound(_) => Failure::NotFound,
            BackupError::Exists(_) => Failure::Exists,
            BackupError::Usage(_) => Failure::Usage,
            _ => Failure::Failed,
        };
        Self::new(failure, one_line(&error.to_string()))
    }
}
