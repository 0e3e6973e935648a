//! Restores of tiered topics that are larger than their local retention.

use std::time::Duration;

use tempfile::TempDir;
use vltava_model::batch::{BatchBuilder, Compression, NO_TIMESTAMP};
use vltava_tests::cli::{self, CommandOutput};
use vltava_tests::fixtures::requests;
use vltava_tests::fixtures::scheduled_delivery::{now_ms, single};
use vltava_tests::fixtures::support::create;
use vltava_tests::fixtures::tiered_storage::{ENABLE, TOPIC};
use vltava_tests::s3_server::{BUCKET_URL, S3Fault, S3Server};
use vltava_tests::{Cluster, ClusterOptions, Role};

use crate::tier_figures::connect;

const DAY_MS: i64 = 24 * 3_600_000;
const SEGMENT_BYTES: u64 = 128 << 10;
const BATCHES_PER_SEGMENT: u64 = 16;

/// A backup of one partition.
pub struct Backup {
    directory: TempDir,
    segment_bytes: u64,
    records: u64,
}

pub struct Restore {
    pub output: CommandOutput,
    /// The largest size of the segment files of any one replica.
    pub peak_bytes: u64,
}

impl Backup {
    /// It has one segment for each timestamp.
    pub fn create(segment_bytes: u64, timestamps: impl IntoIterator<Item = i64>) -> Self {
        let cluster = single("");
        create(&cluster, TOPIC, 1, 1, &["retention.ms=-1", "message.timestamp.after.max.ms=30d"]);
        let mut connection = connect(&cluster);
        // The remainder is for the headers of the batch and the record.
        let value = vec![b'x'; (segment_bytes / BATCHES_PER_SEGMENT) as usize - 100];
        let mut records = 0;
        for timestamp in timestamps {
            for _ in 0..BATCHES_PER_SEGMENT {
                let mut batch = BatchBuilder::new(Compression::None);
                batch.append(timestamp, None, Some(&value), &[]).expect("it fits");
                let response = connection.call(9, &requests::produce(TOPIC, [0; 16], 0, batch.build()));
                assert_eq!(response.expect("it responds").responses[0].partition_responses[0].error_code, 0);
                records += 1;
            }
        }
        let directory = tempfile::tempdir().expect("there is a place for temporary files");
        cluster.cli(&["backup", "create", "--to", &directory.path().to_string_lossy()]).ok();
        Self { directory, segment_bytes, records }
    }

    /// Restores it as a tiered topic with a replica on every node.
    pub fn restore(&self, cluster: &Cluster, flags: &[&str]) -> Restore {
        let mut command =
            cli::command(&cluster.servers(), &["backup", "restore", "--topic", TOPIC, "--from"]);
        command.arg(self.directory.path()).args(flags);
        command.args(["--config", ENABLE, "--config", &format!("segment.bytes={}", self.segment_bytes)]);
        command.args(["--replication-factor", &cluster.ids().len().to_string()]);
        let restore = std::thread::spawn(move || command.output());
        let mut peak_bytes = 0;
        vltava_tests::wait::until("the end of the restore", Duration::from_secs(180), || {
            let is_finished = restore.is_finished();
            peak_bytes = peak_bytes.max(largest_replica_bytes(cluster));
            is_finished.then_some(()).ok_or_else(String::new)
        })
        .expect("the restore does not hang");
        Restore {
            output: restore.join().expect("it does not panic").expect("the binary runs").into(),
            peak_bytes,
        }
    }

    pub fn assert_restored(&self, cluster: &Cluster) {
        let records = cluster.cli(&["consume", TOPIC, "--from-beginning", "--to-end"]).ok();
        assert_eq!(records.lines().count() as u64, self.records);
    }
}

/// Includes deleted segments whose files still exist.
fn largest_replica_bytes(cluster: &Cluster) -> u64 {
    let log_dirs = cluster.ids().into_iter().flat_map(|id| cluster.log_dirs(id));
    let folders = log_dirs.flat_map(std::fs::read_dir).flatten().flatten();
    let replicas = folders.filter(|folder| folder.file_name().to_string_lossy().ends_with("-0"));
    let sizes = replicas.flat_map(|folder| folder.path().read_dir()).map(|files| {
        let logs = files.flatten().filter(|file| file.file_name().to_string_lossy().contains(".log"));
        logs.flat_map(|file| file.metadata()).map(|metadata| metadata.len()).sum()
    });
    sizes.max().unwrap_or(0)
}

/// It keeps the default intervals for retention and uploads, on which a restore must not depend.
pub fn target_cluster(server: &S3Server, nodes: usize) -> Cluster {
    Cluster::with(ClusterOptions {
        nodes: vec![Role::Both; nodes],
        extra: format!("offsets.topic.num.partitions = 1\nremote.log.storage.url = {BUCKET_URL:?}"),
        environment: server.environment(),
        ..ClusterOptions::default()
    })
}

#[test]
fn every_replica_stays_within_local_retention_while_uploads_lag() {
    let implausible = [NO_TIMESTAMP, now_ms() + 10 * DAY_MS];
    let timestamps = [&implausible[..], &[now_ms() - 100 * DAY_MS; 16], &[now_ms(); 4]].concat();
    let backup = Backup::create(SEGMENT_BYTES, timestamps);
    let server = S3Server::start();
    server.limit_uploads(8 * SEGMENT_BYTES);
    let mut cluster = target_cluster(&server, 3);
    let restore =
        backup.restore(&cluster, &["--config", "local.retention.ms=1d", "--config", "remote.copy.lag.ms=1h"]);
    restore.output.ok();
    assert!(restore.peak_bytes <= (4 + 3) * SEGMENT_BYTES, "{} bytes", restore.peak_bytes);
    let local_start =
        cluster.wait_partition(TOPIC, 0, "its start", |it| it["remote"]["local_log_start_offset"].as_u64());
    assert_eq!(local_start, 18 * BATCHES_PER_SEGMENT, "exactly the recent records stay on the disks");
    backup.assert_restored(&cluster);
    cluster.assert_healthy();
}

#[test]
fn a_restore_fails_while_the_clusters_store_is_unusable_and_then_resumes() {
    let backup = Backup::create(SEGMENT_BYTES, [now_ms(); 10]);
    let server = S3Server::start();
    server.set_fault(Some(S3Fault::ReadOnly));
    let mut cluster = target_cluster(&server, 1);
    let retention = format!("local.retention.bytes={SEGMENT_BYTES}");
    let Restore { output, peak_bytes } =
        backup.restore(&cluster, &["--config", &retention, "--timeout", "4s"]);
    assert!(output.code != Some(0) && output.err.contains("AccessDenied"), "{output:?}");
    assert!(peak_bytes <= 2 * SEGMENT_BYTES, "{peak_bytes} bytes");

    server.set_fault(None);
    let Restore { output, peak_bytes } = backup.restore(&cluster, &["--config", &retention]);
    output.ok();
    assert!(peak_bytes <= (1 + 3) * SEGMENT_BYTES, "{peak_bytes} bytes");
    backup.assert_restored(&cluster);
    cluster.assert_healthy();
}

#[test]
fn a_restore_waits_for_an_upload_that_takes_longer_than_its_timeout() {
    let backup = Backup::create(SEGMENT_BYTES, [now_ms(); 3]);
    let server = S3Server::start();
    server.limit_uploads(SEGMENT_BYTES / 10);
    let cluster = target_cluster(&server, 1);
    backup.restore(&cluster, &["--config", "local.retention.bytes=1", "--timeout", "4s"]).output.ok();
    assert!(server.segments() > 0, "the third segment is imported only after the first is uploaded");
    backup.assert_restored(&cluster);
}
