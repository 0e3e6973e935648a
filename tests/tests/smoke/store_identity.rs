//! The main path of the `store_identity` scenarios.

use std::path::PathBuf;

use vltava_tests::fixtures::scheduled_delivery::now_ms;
use vltava_tests::fixtures::store_identity::{
    adopt, assert_refused, copy, empty, entries, tiered_node, while_stopped,
};
use vltava_tests::fixtures::tiered_storage::{
    assert_records, directory, list_offset, local_bytes, metric, produce, wait_remote,
};
use vltava_tests::fixtures::warnings::{wait_cleared, wait_warned};

const OFFSET_NOT_AVAILABLE: i16 = 78;
const EARLIEST: i64 = -2;

#[test]
fn an_empty_store_gets_no_upload_and_hides_no_record() {
    let (store, config) = directory();
    let mut cluster = tiered_node(&config);
    let real = cluster.scratch().join("real");
    while_stopped(&mut cluster, || {
        copy(store.path(), &real);
        empty(store.path());
    });
    produce(&cluster, 30..60, now_ms() - 1_000);
    wait_warned(&cluster, "remote-store", "not mounted");
    assert_eq!(list_offset(&cluster, EARLIEST), Err(OFFSET_NOT_AVAILABLE));
    assert_eq!(metric(&cluster, "vltava_remote_store_rejected"), 1);
    assert_refused(&cluster.cli(&["store", "check"]), "offsets 0 to 29 are lost");
    assert_refused(&adopt(&cluster, store.path(), &[]), "--accept-data-loss");
    assert_eq!(entries(store.path()), Vec::<PathBuf>::new());
    assert!(local_bytes(&cluster, 1) > 30_000);

    copy(&real, store.path());
    wait_remote(&cluster, 60);
    assert_records(&cluster, 0..60);
    cluster.cli(&["store", "check"]).ok();

    // This time the store is lost for good, under the running broker.
    empty(store.path());
    produce(&cluster, 60..90, now_ms() - 1_000);
    wait_warned(&cluster, "remote-store", "vltava store adopt");
    assert_eq!(entries(store.path()), Vec::<PathBuf>::new());
    adopt(&cluster, store.path(), &["--accept-data-loss"]).ok();
    wait_remote(&cluster, 90);
    assert_records(&cluster, 60..90);
    wait_cleared(&cluster, "remote-store");
}
