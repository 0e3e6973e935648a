//! Stores that hang, break connections, or implement S3 differently.

use vltava_tests::cli::{self, CommandOutput};
use vltava_tests::fixtures::backups::{any_store, records, report};
use vltava_tests::fixtures::scheduled_delivery::{eventually, single};
use vltava_tests::fixtures::support::create;
use vltava_tests::fixtures::tiered_storage::{ENABLE, QUICK, TOPIC};
use vltava_tests::hanging_directory::HangingDirectory;
use vltava_tests::s3_server::{BUCKET_URL, S3Fault, S3Server};
use vltava_tests::{Cluster, ClusterOptions, Role};

use crate::tier_figures::{PROBED, append, connect, produce_megabytes};
use crate::tiered_storage::segments;

pub fn backup(cluster: &Cluster, server: &S3Server, verb: &str, flags: &[&str]) -> CommandOutput {
    let direction = if verb == "create" { "--to" } else { "--from" };
    let mut command = cli::command(&cluster.servers(), &["backup", verb, direction, BUCKET_URL]);
    command.args(flags).envs(server.environment()).output().expect("the binary runs").into()
}

fn cluster_with_megabytes(megabytes: u64) -> Cluster {
    let cluster = single("");
    create(&cluster, TOPIC, 1, 1, &[]);
    produce_megabytes(&cluster, TOPIC, megabytes);
    cluster
}

/// A node with one network thread, so that a single blocking call on it would stop the node.
pub fn single_with_directory(store: &HangingDirectory) -> Cluster {
    let cluster = Cluster::with(ClusterOptions {
        nodes: vec![Role::Both],
        extra: format!("{QUICK}num.network.threads = 1\nremote.log.storage.url = {:?}", store.path()),
        environment: store.environment(),
        ..ClusterOptions::default()
    });
    create(&cluster, PROBED, 1, 1, &[]);
    // Segments of this size are uploaded in parts.
    create(&cluster, TOPIC, 1, 1, &[ENABLE, "segment.bytes=9500000"]);
    produce_megabytes(&cluster, TOPIC, 10);
    wait_segments(&cluster, 1);
    cluster
}

fn wait_segments(cluster: &Cluster, count: u64) {
    cluster.wait_partition(TOPIC, 0, "the uploads", |it| (it["remote"]["segments"] == count).then_some(()));
}

pub fn block_an_upload(cluster: &Cluster, store: &HangingDirectory) {
    store.hang();
    produce_megabytes(cluster, TOPIC, 9);
    eventually(cluster, "a blocked upload", || {
        store.has_blocked_an_upload().then_some(()).ok_or_else(String::new)
    });
}

#[test]
fn a_hanging_directory_blocks_neither_clients_nor_shutdown() {
    let store = HangingDirectory::create();
    let mut cluster = single_with_directory(&store);
    block_an_upload(&cluster, &store);
    for topic in [PROBED, TOPIC] {
        append(&mut connect(&cluster), topic, 1);
    }
    assert_eq!(cluster.cli(&["consume", PROBED, "--from-beginning", "--to-end"]).ok().lines().count(), 1);
    assert_eq!(cluster.terminate(1), Some(0));
    assert_eq!(segments(&store.path()).len(), 1);

    store.resume();
    cluster.spawn(1);
    cluster.wait_ready();
    wait_segments(&cluster, 2);
    cluster.assert_healthy();
}

#[test]
fn a_failed_part_is_retried_alone_and_a_broken_download_is_resumed() {
    let cluster = cluster_with_megabytes(10);
    let server = S3Server::start();
    server.set_fault(Some(S3Fault::FailingPart { failures: 3 }));
    backup(&cluster, &server, "create", &[]).ok();
    assert_eq!(server.multipart_uploads(), 1);
    server.set_fault(Some(S3Fault::BrokenDownloads));
    backup(&cluster, &server, "verify", &["--timeout", "5s"]).ok();
}

#[test]
fn a_multipart_backup_is_restored_after_its_predecessor_is_pruned() {
    let (_dir, url) = any_store();
    let cluster = cluster_with_megabytes(10);
    for _ in 0..2 {
        report(&cluster, "create", &url, &["--full"]);
    }
    let pruned = report(&cluster, "prune", &url, &["--keep", "1"]);
    assert!(pruned["freed_bytes"].as_u64() > Some(8 << 20), "{pruned}");
    report(&cluster, "restore", &url, &["--topic", TOPIC, "--as", "copy"]);
    assert!(records(&cluster, "copy") == records(&cluster, TOPIC), "the copy differs");
}

#[test]
fn refusals_of_a_bucket_name_their_cause_and_remedy() {
    let cluster = cluster_with_megabytes(1);
    let server = S3Server::start();
    backup(&cluster, &server, "create", &[]).ok();
    for (fault, verb, expected) in [
        (S3Fault::Archived, "verify", "InvalidObjectState: the object is archived"),
        (S3Fault::ReadOnly, "create", "AccessDenied: check the credentials"),
        (S3Fault::ObjectLock, "create", "set AWS_CHECKSUM_ALGORITHM=sha256"),
        (S3Fault::Conflict, "verify", "OperationAborted"),
        (S3Fault::Conflict, "create", "OperationAborted"),
    ] {
        server.set_fault(Some(fault));
        let output = backup(&cluster, &server, verb, &["--timeout", "2s"]);
        assert!(output.code != Some(0) && output.err.contains(expected), "{fault:?}: {output:?}");
    }

    server.set_fault(Some(S3Fault::ObjectLock));
    let mut command = cli::command(&cluster.servers(), &["backup", "create", "--to", BUCKET_URL]);
    command.envs(server.environment()).env("AWS_CHECKSUM_ALGORITHM", "sha256");
    CommandOutput::from(command.output().expect("the binary runs")).ok();
}

#[test]
fn a_bucket_without_bulk_deletion_is_pruned() {
    let cluster = cluster_with_megabytes(1);
    let server = S3Server::start();
    for _ in 0..2 {
        backup(&cluster, &server, "create", &["--full"]).ok();
    }
    assert_eq!(server.segments(), 2);
    server.set_fault(Some(S3Fault::NoBulkDelete));
    backup(&cluster, &server, "prune", &["--keep", "1", "--timeout", "5s"]).ok();
    assert_eq!(server.segments(), 1);
    backup(&cluster, &server, "verify", &[]).ok();
}

#[test]
fn prune_deletes_nothing_if_a_catalog_cannot_be_examined() {
    let cluster = cluster_with_megabytes(1);
    let store = cluster.scratch().join("backups");
    let url = store.to_str().expect("it is UTF-8");
    for _ in 0..2 {
        cluster.cli(&["backup", "create", "--to", url, "--full"]).ok();
    }
    let catalogs = store.join("backups/catalogs").read_dir().expect("it exists");
    let oldest = catalogs.flatten().map(|entry| entry.path()).min().expect("there are two");
    std::fs::remove_file(&oldest).expect("it exists");
    std::os::unix::fs::symlink("unmounted", &oldest).expect("the name is free");
    let output = cluster.cli(&["backup", "prune", "--from", url, "--keep", "14", "--timeout", "1s"]);
    assert_eq!(segments(&store).len(), 2);
    assert!(output.code != Some(0) && output.err.contains(&*oldest.to_string_lossy()), "{output:?}");
}
