//! A directory store on a disk that other files have filled to the last block.

use vltava_tests::fixtures::backups::{assert_fails, backup};
use vltava_tests::fixtures::support::create;
use vltava_tests::fixtures::tiered_storage::{self, TIERED, TOPIC, alter, produce, wait_remote};
use vltava_tests::{Cluster, ClusterOptions, Role, machine};

use crate::disks::SmallDisk;

#[test]
fn pruning_retention_and_deletion_free_space_in_a_full_store() {
    if machine::has_passed_in_user_namespace() {
        return;
    }
    let (store, extra) = tiered_storage::directory();
    let Some(disk) = SmallDisk::mount(store.path(), "32m") else {
        return machine::skip("this user can't mount a tmpfs");
    };
    let url = store.path().display().to_string();
    let mut cluster =
        Cluster::with(ClusterOptions { nodes: vec![Role::Both], extra, ..ClusterOptions::default() });
    create(&cluster, TOPIC, 1, 1, TIERED);
    produce(&cluster, 0..1_500, 1);
    wait_remote(&cluster, 1_500);
    for _ in 0..2 {
        backup(&cluster, "create", &url, &["--full"]).ok();
    }
    let wait_for_space = |cluster: &Cluster| {
        cluster.eventually("free space", || {
            (disk.free_bytes() > 400_000).then_some(()).ok_or(disk.free_bytes().to_string())
        });
    };

    disk.fill();
    assert_fails(backup(&cluster, "create", &url, &["--timeout", "2s"]), 5, "No space left");
    backup(&cluster, "prune", &url, &["--keep", "1"]).ok();
    wait_for_space(&cluster);

    disk.fill();
    // A new leader writes a manifest before it applies retention.
    cluster.restart(1);
    cluster.wait_ready();
    alter(&cluster, &["retention.bytes=750000"]).ok();
    wait_for_space(&cluster);

    disk.fill();
    cluster.cli(&["topics", "delete", TOPIC, "--now", "--yes"]).ok();
    wait_for_space(&cluster);
}
