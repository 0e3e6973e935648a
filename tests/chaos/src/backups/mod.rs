//! What `--backups` adds: backups are taken during the faults, and restored into fresh clusters, where an application
//! resumes. It may repeat work, but must not skip any.
//!
//! | module | contents |
//! |---|---|
//! | `pipeline` | the application: transactions, a queue and scheduled delivery |
//! | `restore` | a fresh cluster, and the resumed application |
//! | `history` | the records of each stage, and their check |

mod history;
mod pipeline;
mod restore;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::Duration;

use tokio::runtime::Runtime;
use vltava_client::Client;

use self::pipeline::Pipeline;
use crate::Fallible;
use crate::cluster_cli::ClusterCli;
use crate::run_log::RunLog;

const BACKUP_PAUSE: Duration = Duration::from_secs(4);
/// Each needs a cluster of its own.
const RESTORES_MAX: usize = 4;
/// Relative to the run's directory.
const STORE: &str = "backups";

struct Backup {
    id: String,
    /// The inputs that were acknowledged before the backup began.
    acknowledged: BTreeSet<u64>,
}

/// Runs the pipeline, and takes one backup after the other.
pub struct BackupLoad {
    cli: ClusterCli,
    pipeline: Arc<Pipeline>,
    /// Dropping it stops the thread.
    stop: mpsc::Sender<()>,
    thread: JoinHandle<Vec<Backup>>,
}

/// The backups that reported success, oldest first.
pub struct Backups {
    cli: ClusterCli,
    completed: Vec<Backup>,
}

impl BackupLoad {
    pub fn start(
        cli: ClusterCli,
        client: &Client,
        runtime: &Runtime,
        run_log: Arc<RunLog>,
    ) -> Fallible<Self> {
        for command in pipeline::setup_commands() {
            cli.run(&command)?;
        }
        let pipeline =
            Arc::new(runtime.block_on(async { Pipeline::start(client, 0..restore::NEW_INPUTS.start) }));
        let (stop, stopped) = mpsc::channel();
        let thread = std::thread::spawn({
            let cli = cli.clone();
            let pipeline = pipeline.clone();
            move || {
                let mut completed = Vec::new();
                while stopped.recv_timeout(BACKUP_PAUSE) == Err(RecvTimeoutError::Timeout) {
                    match take_backup(&cli, &pipeline, &run_log) {
                        Ok(backup) => completed.push(backup),
                        // A backup may fail during faults, as long as it says so.
                        Err(error) => run_log.log(&error.to_string()),
                    }
                }
                completed
            }
        });
        Ok(Self { cli, pipeline, stop, thread })
    }

    /// Takes a last backup, which has to succeed since the cluster has recovered, and stops the pipeline.
    pub fn finish(self, run_log: &RunLog) -> Backups {
        drop(self.stop);
        let mut completed = self.thread.join().expect("a panic aborts the run");
        match take_backup(&self.cli, &self.pipeline, run_log) {
            Ok(backup) if backup.acknowledged.is_empty() => {
                run_log.violation("the pipeline has produced nothing")
            }
            Ok(backup) => completed.push(backup),
            Err(error) => run_log.violation(&format!("the recovered cluster cannot be backed up: {error}")),
        }
        Backups { cli: self.cli, completed }
    }
}

fn take_backup(cli: &ClusterCli, pipeline: &Pipeline, run_log: &RunLog) -> Fallible<Backup> {
    let acknowledged = pipeline.acknowledged();
    let report: serde_json::Value =
        serde_json::from_slice(&cli.run(&format!("backup create --to {STORE} --output json"))?)?;
    let id =
        report["backup"].as_str().ok_or_else(|| format!("the report names no backup: {report}"))?.to_owned();
    run_log.log(&format!("backup {id} is complete"));
    Ok(Backup { id, acknowledged })
}

impl Backups {
    /// Restores evenly spaced backups, including the last. Logs violations, and returns a line for the summary.
    pub fn check(&self, runtime: &Runtime, run_log: &RunLog) -> String {
        let step = self.completed.len().div_ceil(RESTORES_MAX).max(1);
        let mut results = Vec::new();
        for backup in self.completed.iter().rev().step_by(step).rev() {
            run_log.log(&format!("restoring backup {}", backup.id));
            match restore::restore_and_resume(&self.cli, backup, runtime) {
                Ok(history) => results.push(format!("{} ({})", backup.id, history.summary())),
                Err(error) => {
                    run_log.violation(&format!("backup {}: {error}", backup.id));
                    results.push(format!("{} (failed)", backup.id));
                    // A gap is only reported after a long wait, and one is enough to fail the run.
                    break;
                }
            }
        }
        format!("{} backups completed; restored and resumed: {}", self.completed.len(), results.join(", "))
    }
}
