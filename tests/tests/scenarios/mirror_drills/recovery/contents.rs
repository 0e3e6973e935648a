//! The records and schemas that a cluster or a backup must have.

use std::collections::BTreeSet;

use serde_json::Value;

use super::application::{TOPICS, skipped_orders};
use super::schemas::Schema;
use super::site::{Records, Site};
use crate::mirror_drills::ledger::{Entry, Ledger};

#[derive(Clone, Default)]
pub struct Contents {
    pub ledger: Ledger,
    /// A record with a deleted or lost schema may be undecodable, but must never be decoded with another schema.
    pub schemas: BTreeSet<Schema>,
}

impl Contents {
    /// Also checks the site's side copies, and that its pipeline has skipped nothing.
    pub fn assert_stored(&self, site: &Site) {
        eprintln!("  checking {}", site.name);
        let records = site.read();
        let skipped = skipped_orders(site, &records);
        assert!(skipped.is_empty(), "{} has skipped the orders {skipped:?} without a warning", site.name);
        self.assert_equals(&records);
        for copy in &site.side_copies {
            eprintln!("  checking {} on {}", copy.name, site.name);
            copy.ledger.assert_included(copy.original, &records[&copy.name], |entry, value| {
                self.is_intact(entry, value)
            });
        }
    }

    /// For a partial backup, which may lack records and schemas but must not change any.
    pub fn assert_partly_stored(&self, site: &Site) {
        let records = site.read();
        let mut ledger = self.ledger.clone();
        ledger.retain(|entry| {
            records[entry.topic]
                .iter()
                .any(|it| it["partition"] == entry.partition && it["offset"] == entry.offset)
        });
        Self { ledger, schemas: BTreeSet::new() }.assert_equals(&records);
    }

    fn assert_equals(&self, records: &Records) {
        for topic in TOPICS {
            let unexpected = self
                .ledger
                .assert_included(topic, &records[topic], |entry, value| self.is_intact(entry, value));
            assert!(unexpected.is_empty(), "{topic} has unexpected records: {unexpected:?}");
        }
    }

    fn is_intact(&self, entry: &Entry, value: &Value) -> bool {
        if value.as_str().is_some_and(|text| text.contains("not_decoded")) {
            !self.schemas.iter().any(|schema| schema.is_used_by(&entry.value))
        } else {
            *value == entry.value
        }
    }
}
