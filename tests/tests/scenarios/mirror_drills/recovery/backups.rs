//! The steps that create, prune and restore backups. Both clusters use one store.

use std::time::Duration;

use rand::RngExt;
use rand::seq::IndexedRandom;
use serde_json::Value;
use vltava_tests::cli::CommandOutput;
use vltava_tests::fixtures::backups::assert_fails;
use vltava_tests::fixtures::transactional_producer::{Producer, Protocol, wait_for_markers};

use super::Drill;
use super::application::{INVOICES, PARTITIONS, TOPICS};
use super::contents::Contents;
use super::schemas::assert_keeps_live_versions;
use super::site::{SideCopy, Site, items};

/// Why the standby is behind when its backup begins.
#[derive(Clone, Copy, Debug)]
pub enum Lag {
    Paused,
    /// A transaction at the source holds back the pipeline's output, and ends during the backup.
    ShortTransaction,
    /// The transaction outlasts the backup's timeout.
    LongTransaction,
}

#[derive(Clone)]
pub struct Backup {
    id: String,
    site: &'static str,
    /// The primary's contents when the backup began.
    contents: Contents,
    is_partial: bool,
}

impl Drill {
    pub(super) fn back_up_primary(&mut self) -> Backup {
        let backup = self.record_backup(self.primary.name, &self.create_backup(&self.primary, "").json());
        assert!(!backup.is_partial);
        backup
    }

    pub(super) fn back_up_standby(&mut self, lag: Lag) {
        let report = match lag {
            Lag::Paused => {
                self.fall_behind();
                let report = self.back_up_with_timeout();
                self.mirror("resume", "");
                report
            }
            Lag::LongTransaction => {
                let transaction = self.hold_back_invoices();
                let report = self.back_up_with_timeout();
                self.abort(transaction);
                report
            }
            Lag::ShortTransaction => {
                let transaction = self.hold_back_invoices();
                // The backup must be complete whether the transaction ends before or after it begins.
                let duration = Duration::from_millis(self.random.random_range(0..1000));
                let report = std::thread::scope(|scope| {
                    scope.spawn(|| {
                        std::thread::sleep(duration);
                        self.abort(transaction);
                    });
                    self.create_backup(&self.standby, "").json()
                });
                assert!(!is_partial(&report), "{report}");
                Some(report)
            }
        };
        if let Some(report) = report {
            let backup = self.record_backup(self.standby.name, &report);
            self.restore_everything(&backup);
        }
    }

    pub(super) fn back_up_failed_copy(&mut self) -> Backup {
        self.record_backup(self.standby.name, &self.create_backup(&self.standby, "--allow-partial").json())
    }

    fn hold_back_invoices(&mut self) -> Producer {
        let mut producer = Producer::begin(&self.primary.cluster, Protocol::V2, "slow", INVOICES);
        producer.write(&self.primary.cluster, PARTITIONS, "aborted");
        self.application.work(&self.primary);
        self.run_mirror_round();
        producer
    }

    fn abort(&self, mut transaction: Producer) {
        transaction.end(&self.primary.cluster, false);
        wait_for_markers(&self.primary.cluster, INVOICES);
    }

    /// Returns `None` if the backup is refused.
    fn back_up_with_timeout(&mut self) -> Option<Value> {
        if self.random.random() {
            return Some(self.create_backup(&self.standby, "--timeout 3s --allow-partial").json());
        }
        let output = self.create_backup(&self.standby, "--timeout 3s");
        if output.code != Some(0) && output.err.contains("--allow-partial") {
            return None;
        }
        let report = output.json();
        assert!(!is_partial(&report), "{report}");
        Some(report)
    }

    fn create_backup(&self, site: &Site, flags: &str) -> CommandOutput {
        site.run(&format!("backup create --to {} --output json {flags}", self.backup_store.path().display()))
    }

    fn record_backup(&mut self, site: &'static str, report: &Value) -> Backup {
        let id = report["backup"].as_str().expect("the report names the backup").to_owned();
        let backup =
            Backup { id, site, contents: self.application.contents.clone(), is_partial: is_partial(report) };
        self.backups.push(backup.clone());
        backup
    }

    fn backup_command(&self, verb: &str, flags: &str) -> String {
        format!("backup {verb} --from {} {flags}", self.backup_store.path().display())
    }

    /// Neither a partial backup nor one without schemas may displace a cluster's newest complete ones.
    pub(super) fn prune(&mut self) {
        if self.random.random() {
            self.create_backup(&self.primary, "--without-schemas").ok();
        }
        let keep = self.random.random_range(1..=2);
        let report = self.primary.report(&self.backup_command("prune", &format!("--keep {keep}")));
        let is_kept = |backup: &Backup| items(&report["kept"]).iter().any(|id| *id == backup.id);
        for site in [self.primary.name, self.standby.name] {
            let complete = self.backups.iter().filter(|backup| backup.site == site && !backup.is_partial);
            for backup in complete.rev().take(keep) {
                assert!(is_kept(backup), "backup {} was displaced by one that has less", backup.id);
            }
        }
        self.backups.retain(is_kept);
        for backup in &self.backups {
            self.primary.run(&self.backup_command("verify", &format!("--backup {}", backup.id))).ok();
        }
    }

    pub(super) fn choose_backup(&mut self) -> Backup {
        let complete = Vec::from_iter(self.backups.iter().filter(|backup| !backup.is_partial));
        Backup::clone(complete.choose(&mut self.random).expect("pruning keeps a complete backup"))
    }

    pub(super) fn restore_topic(&mut self, backup: Backup, original: &'static str) {
        let flag = if backup.is_partial { "--allow-partial" } else { "" };
        let name = self.primary.name_copy(original);
        let command = self.backup_command(
            "restore",
            &format!("--backup {} --topic {original} --as {name} {flag}", backup.id),
        );
        assert_keeps_live_versions(&self.primary, || drop(self.primary.report(&command)));
        let Contents { ledger, mut schemas } = backup.contents;
        schemas.retain(|schema| ledger.values(original).any(|value| schema.is_used_by(value)));
        self.application.contents.schemas.extend(schemas);
        self.primary.side_copies.push(SideCopy { name, original, ledger });
    }

    /// Restores into a new cluster, as if both sites were lost now. The drill then continues without that cluster.
    pub(super) fn restore_everything(&self, backup: &Backup) {
        let site = Site::start("restored", self.sources.path());
        let command = self.backup_command("restore", &format!("--backup {}", backup.id));
        if backup.is_partial {
            assert_fails(site.run(&command), 1, "--allow-partial");
            site.report(&format!("{command} --allow-partial"));
            backup.contents.assert_partly_stored(&site);
        } else {
            site.report(&command);
            backup.contents.assert_stored(&site);
        }
        let mut assigned_ids = self.application.assigned_ids.clone();
        for topic in TOPICS {
            assigned_ids.register_new(&site, topic);
        }
    }
}

fn is_partial(report: &Value) -> bool {
    !items(&report["gaps"]).is_empty() || !items(&report["missing_topics"]).is_empty()
}
