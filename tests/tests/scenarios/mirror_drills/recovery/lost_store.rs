//! The loss of one cluster's tiered store, after which the other cluster has the last copy of its records.

use rand::RngExt;
use vltava_tests::fixtures::mirror_cutover::{named, wait_status};
use vltava_tests::fixtures::store_identity::empty;

use super::Drill;
use super::application::{CLICKS, PARTITIONS};
use super::site::{Site, items};

impl Drill {
    pub(super) fn lose_primary_store(&mut self) {
        self.catch_up();
        lose_store(&mut self.primary);
        wait_status(&self.standby.cluster, self.primary.name, "the copy to fail", |status| {
            self.application.contents.assert_stored(&self.standby);
            named(&status["topics"], CLICKS)["state"] == "failed"
        });
        if self.random.random() {
            self.survive_disaster(true);
        } else {
            let backup = self.back_up_failed_copy();
            let report = self.mirror("resync", &format!("--topic {CLICKS} --yes"));
            self.track_saved_records(&report, CLICKS, self.application.contents.ledger.clone());
            self.application.contents.ledger.retain(|entry| entry.topic != CLICKS);
            self.restore_topic(backup, CLICKS);
        }
    }

    pub(super) fn lose_standby_store(&mut self) {
        self.catch_up();
        lose_store(&mut self.standby);
        self.mirror("resync", &format!("--topic {CLICKS} --yes"));
    }
}

/// Loses every record of the tiered topic.
fn lose_store(site: &mut Site) {
    for partition in 0..PARTITIONS as usize {
        site.cluster.wait_partition(CLICKS, partition, "all records to leave the disk", |it| {
            (it["remote"]["local_log_start_offset"].as_u64()? == it["high_watermark"].as_u64()?).then_some(())
        });
    }
    site.cluster.kill(1);
    empty(site.store.path());
    site.start_again();
    let report = site.report(&format!("store adopt {} --accept-data-loss", site.store.path().display()));
    let is_lost = |topic: &str| {
        items(&report["findings"]).iter().any(|it| it["topic"] == topic && it["loses_data"] == true)
    };
    assert!(is_lost(CLICKS), "the loss is not reported: {report}");
    site.side_copies.retain(|copy| !is_lost(&copy.name));
}
