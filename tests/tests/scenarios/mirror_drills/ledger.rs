//! The acknowledged records, and the checks that a cluster has them.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use vltava_tests::Cluster;
use vltava_tests::fixtures::backups::records;

#[derive(Clone, Debug)]
pub struct Entry {
    pub topic: &'static str,
    pub partition: i32,
    pub offset: u64,
    pub key: String,
    /// Unique in the run.
    pub value: String,
    /// A later record had its key while the topic was compacted.
    pub is_superseded: bool,
}

#[derive(Clone, Default)]
pub struct Ledger {
    entries: Vec<Entry>,
}

impl Ledger {
    pub fn extend(&mut self, entries: impl IntoIterator<Item = Entry>) {
        self.entries.extend(entries);
    }

    pub fn retain(&mut self, is_kept: impl FnMut(&Entry) -> bool) {
        self.entries.retain(is_kept);
    }

    pub fn entries(&self, topic: &str) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(move |entry| entry.topic == topic)
    }

    pub fn values(&self, topic: &str) -> impl Iterator<Item = &String> {
        self.entries(topic).map(|entry| &entry.value)
    }

    pub fn allow_compaction(&mut self, topic: &str) {
        let mut later_keys = BTreeSet::new();
        for entry in self.entries.iter_mut().rev().filter(|entry| entry.topic == topic) {
            entry.is_superseded |= !later_keys.insert((entry.partition, entry.key.clone()));
        }
    }

    /// Removes and returns the records at or after the end offsets in the report of a failover.
    pub fn remove_uncopied(&mut self, report: &Value) -> Vec<Entry> {
        let partitions = report["partitions"].as_array().expect("the report lists partitions");
        let is_uncopied = |entry: &mut Entry| {
            partitions.iter().any(|reported| {
                reported["topic"] == entry.topic
                    && reported["partition"] == entry.partition
                    && reported["end_offset"].as_u64().is_some_and(|end| end <= entry.offset)
            })
        };
        self.entries.extract_if(.., is_uncopied).collect()
    }

    /// Asserts that each record is at its acknowledged offset, and that no refused, aborted or lost one is visible.
    #[track_caller]
    pub fn assert_stored(&self, cluster: &Cluster, topic: &str) {
        let unexpected =
            self.assert_included(topic, &records(cluster, topic), |entry, value| *value == entry.value);
        assert!(unexpected.is_empty(), "{topic} has unexpected records: {unexpected:?}");
    }

    /// Asserts that `records` has each of the topic's entries at its offset, and returns the other records.
    #[track_caller]
    pub fn assert_included(
        &self,
        topic: &str,
        records: &[Value],
        is_intact: impl Fn(&Entry, &Value) -> bool,
    ) -> Vec<Value> {
        let mut stored = BTreeMap::new();
        for record in records {
            stored.insert((record["partition"].as_i64(), record["offset"].as_u64()), record);
        }
        for entry in self.entries(topic) {
            match stored.remove(&(Some(entry.partition.into()), Some(entry.offset))) {
                Some(record) => assert!(is_intact(entry, &record["value"]), "{entry:?} is read as {record}"),
                None => assert!(entry.is_superseded, "{entry:?} is missing"),
            }
        }
        stored.into_values().cloned().collect()
    }
}

impl From<Vec<Entry>> for Ledger {
    fn from(entries: Vec<Entry>) -> Self {
        Self { entries }
    }
}

pub fn stored_values(cluster: &Cluster, topic: &str) -> BTreeSet<String> {
    records(cluster, topic).iter().filter_map(|record| Some(record["value"].as_str()?.to_owned())).collect()
}
