//! Avro producers whose schemas evolve, and a non-transactional pipeline that writes an invoice for each order.

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::Value;
use vltava_tests::fixtures::registry_cluster::get;

use super::contents::Contents;
use super::schemas::{AssignedIds, Schema};
use super::site::{Records, Site, items};
use crate::mirror_drills::ledger::Entry;
use crate::mirror_drills::writers::IdempotentWriter;

pub const ORDERS: &str = "orders";
/// An invoice has the key of its order.
pub const INVOICES: &str = "invoices";
/// The tiered topic.
pub const CLICKS: &str = "clicks";
pub const TOPICS: [&str; 3] = [ORDERS, INVOICES, CLICKS];
pub const GROUP: &str = "billing";
pub const PARTITIONS: i32 = 2;

pub struct Application {
    /// What the primary must have.
    pub contents: Contents,
    /// The schemas that the standby had when it last caught up.
    pub mirrored_schemas: BTreeSet<Schema>,
    pub assigned_ids: AssignedIds,
    current_schemas: BTreeMap<&'static str, Schema>,
    writer: IdempotentWriter,
    records_written: u32,
    random: StdRng,
}

impl Application {
    pub fn new(random: StdRng) -> Self {
        Self {
            contents: Contents::default(),
            mirrored_schemas: BTreeSet::new(),
            assigned_ids: AssignedIds::default(),
            current_schemas: BTreeMap::new(),
            writer: IdempotentWriter::default(),
            records_written: 0,
            random,
        }
    }

    /// Starts the producers with new schemas, which would get the ids that a cutover has lost if none were skipped.
    pub fn restart(&mut self, site: &Site) {
        self.writer = IdempotentWriter::default();
        for topic in TOPICS {
            self.evolve(site, topic);
        }
    }

    pub fn evolve(&mut self, site: &Site, topic: &'static str) -> Schema {
        let schema = self.assigned_ids.register_new(site, topic);
        self.contents.schemas.insert(schema.clone());
        self.current_schemas.insert(topic, schema.clone());
        schema
    }

    /// Writes to every topic, with at least one new schema.
    pub fn work(&mut self, site: &Site) {
        for _ in 0..self.random.random_range(1..=2) {
            let topic = TOPICS[self.random.random_range(0..TOPICS.len())];
            self.evolve(site, topic);
            self.produce(site);
        }
        let backlog = self.random.random_range(0..PARTITIONS as usize);
        self.process(site, backlog);
    }

    pub fn produce(&mut self, site: &Site) {
        for topic in [ORDERS, CLICKS] {
            for partition in 0..PARTITIONS {
                self.write(site, topic, partition, self.records_written.to_string());
            }
        }
    }

    /// Processes all orders but `backlog`.
    pub fn process(&mut self, site: &Site, backlog: usize) {
        let committed = committed_offsets(site);
        let orders = self.contents.ledger.entries(ORDERS);
        let pending = orders.filter(|order| order.offset >= committed[order.partition as usize]).count();
        if pending <= backlog {
            return;
        }
        let count = pending - backlog;
        let line = format!(
            "consume {ORDERS} --group {GROUP} --from-beginning --max-messages {count} --format %k\\n"
        );
        for (key, partition) in site.run_quietly(&line).ok().lines().zip((0..PARTITIONS).cycle()) {
            self.write(site, INVOICES, partition, key.to_owned());
        }
    }

    fn write(&mut self, site: &Site, topic: &'static str, partition: i32, key: String) {
        self.records_written += 1;
        let schema = &self.current_schemas[topic];
        let value = schema.to_json(self.records_written);
        let entry = Entry { topic, partition, offset: 0, key, value, is_superseded: false };
        let acknowledged =
            self.writer.write_encoded(&site.cluster, entry, &schema.encode(self.records_written), &[]);
        assert!(acknowledged.is_some(), "{} refuses writes to {topic}", site.name);
        self.contents.ledger.extend(acknowledged);
    }

    pub fn assert_schemas_are_latest(&self, site: &Site) {
        for (topic, schema) in &self.current_schemas {
            let latest = get(&site.cluster, 1, &format!("/subjects/{topic}-value/versions/latest"));
            assert!(
                latest["id"] == schema.id,
                "the latest version on {} is {latest}, not {schema:?}",
                site.name
            );
        }
    }
}

/// The keys of the orders that have no invoice, although the group will not read them again.
pub fn skipped_orders(site: &Site, records: &Records) -> Vec<String> {
    let committed = committed_offsets(site);
    let consumed = records[ORDERS]
        .iter()
        .filter(|order| order["offset"].as_u64() < Some(committed[partition_of(order)]));
    let skipped =
        consumed.filter(|order| !records[INVOICES].iter().any(|invoice| invoice["key"] == order["key"]));
    skipped.filter_map(|order| Some(order["key"].as_str()?.to_owned())).collect()
}

/// Without a commit, the group starts at offset 0.
fn committed_offsets(site: &Site) -> [u64; PARTITIONS as usize] {
    let mut offsets = [0; PARTITIONS as usize];
    let output = site.run_quietly(&format!("groups describe {GROUP} --output json"));
    if !output.err.contains("GROUP_ID_NOT_FOUND") {
        for position in
            items(&output.json()["groups"][0]["partitions"]).iter().filter(|it| it["topic"] == ORDERS)
        {
            offsets[partition_of(position)] = position["committed_offset"].as_u64().unwrap_or(0);
        }
    }
    offsets
}

fn partition_of(item: &Value) -> usize {
    item["partition"].as_u64().expect("it has a partition") as usize
}
