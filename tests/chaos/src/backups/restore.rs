//! Restores a backup into a fresh cluster of one node, and resumes the pipeline there.

use std::collections::BTreeSet;
use std::fs;
use std::ops::Range;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use tokio::runtime::Runtime;
use vltava_client::{Client, Consumer, ConsumerOptions, Isolation, StartAt};
use vltava_cluster::{Listener, NodeConfig, Processes, Role, free_port, http_get};

use super::history::{PipelineHistory, STAGES};
use super::pipeline::Pipeline;
use super::{Backup, ClusterCli, STORE};
use crate::{Fallible, START_TIMEOUT};

/// They show that the pipeline works after the restore. Once they have been read, so has every restored record.
pub const NEW_INPUTS: Range<u64> = 1_000_000_000..1_000_000_020;
const NODE: u32 = 1;
/// A missing number is a gap when no record has appeared for this long. It exceeds the duration of a job's lock.
const IDLE_TIMEOUT: Duration = Duration::from_secs(45);
const POLL_TIMEOUT: Duration = Duration::from_millis(50);

pub fn restore_and_resume(
    original: &ClusterCli,
    backup: &Backup,
    runtime: &Runtime,
) -> Fallible<PipelineHistory> {
    let dir = original.dir.join(format!("restored{}", backup.id));
    fs::create_dir(&dir)?;
    let mut processes = Processes::new(&dir, POLL_TIMEOUT);
    let result = start_node(&mut processes, &original.binary, &dir).and_then(|servers| {
        let cli = ClusterCli { servers, command_config: None, ..original.clone() };
        cli.run(&format!(
            "backup restore --from {STORE} --backup {} --replication-factor 1 --config remote.storage.enable=false --skip users,acls",
            backup.id
        ))?;
        let inputs = backup.acknowledged.iter().copied().chain(NEW_INPUTS).collect();
        runtime.block_on(resume(&cli.servers, &inputs))
    });
    if processes.is_running(NODE) {
        processes.kill(NODE)?;
    }
    processes.find_panic(NODE).map_or(result, |line| Err(line.into()))
}

/// Returns the node's gRPC address.
fn start_node(processes: &mut Processes, binary: &Path, dir: &Path) -> Fallible<String> {
    let grpc = Listener::local("GRPC", free_port(), None);
    let controller = Listener::local("CONTROLLER", free_port(), None);
    let http_port = free_port();
    let servers = grpc.address.clone();
    let config = NodeConfig {
        id: NODE,
        role: Role::Both,
        log_dirs: vec![dir.join("log")],
        metadata_dir: dir.join("metadata"),
        voters: vec![(NODE, controller.address.clone())],
        listeners: vec![grpc, controller, Listener::local("HTTP", http_port, None)],
    };
    fs::write(processes.config_file(NODE), format!("{config}offsets.topic.num.partitions = 3\n"))?;
    processes.spawn(NODE, Command::new(binary), Command::spawn)?;
    processes.wait_ready(NODE, START_TIMEOUT, |path| http_get(http_port, path))?;
    Ok(servers)
}

/// Runs the pipeline until its history has no gaps.
async fn resume(servers: &str, inputs: &BTreeSet<u64>) -> Fallible<PipelineHistory> {
    let client = Client::connect(servers)?;
    let pipeline = Pipeline::start(&client, NEW_INPUTS);
    let mut readers = Vec::new();
    for stage in &STAGES {
        let mut reader = Consumer::new(client.clone(), ConsumerOptions::default())
            .with_isolation(Isolation::ReadCommitted);
        reader.assign_topic(stage.topic, StartAt::Earliest).await?;
        readers.push(reader);
    }
    let mut history = PipelineHistory::default();
    let mut last_record_at = Instant::now();
    loop {
        for (stage, reader) in readers.iter_mut().enumerate() {
            for record in reader.poll(POLL_TIMEOUT).await? {
                history.record(stage, &record.value.unwrap_or_default())?;
                last_record_at = Instant::now();
            }
        }
        let mut gaps = history.gaps(inputs);
        if gaps.is_empty() {
            return Ok(history);
        }
        if last_record_at.elapsed() > IDLE_TIMEOUT {
            gaps.extend(pipeline.last_error().map(|error| format!("the last client error was {error}")));
            return Err(gaps.join("; ").into());
        }
    }
}
