//! A client of the registry's REST API, which tells the checker about every request and response.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::{Value, json};
use vltava_tests::cluster::rest_call_at;
use vltava_tests::fixtures::registry_cluster::schema;

use super::checker::{Change, Checker, Listing, Stage, Version};

/// All clients share them, so that they compete for version numbers. None is a prefix of another.
pub const SUBJECTS: [&str; 4] = ["a-value", "b-value", "c-value", "d-value"];
/// Short, so that a client soon leaves a paused or isolated broker for one that may have taken over.
const TIMEOUT: Duration = Duration::from_secs(3);

pub struct RegistryClient {
    index: usize,
    checker: Arc<Mutex<Checker>>,
    random: StdRng,
    schemas_sent: u64,
}

impl RegistryClient {
    pub fn new(index: usize, checker: Arc<Mutex<Checker>>, random: StdRng) -> Self {
        Self { index, checker, random, schemas_sent: 0 }
    }

    /// Registers a schema, or lists a subject and deletes one of its versions.
    pub fn take_step(&mut self, brokers: &[SocketAddr]) -> Result<(), String> {
        let broker = *brokers.choose(&mut self.random).expect("there are brokers");
        let subject = SUBJECTS.choose(&mut self.random).expect("there are subjects");
        if self.random.random() {
            return self.register(broker, subject);
        }
        let has_soft_deleted = self.random.random_bool(0.7);
        let listing = self.list(broker, subject, has_soft_deleted)?;
        let deletions = Vec::from_iter(listing.versions.iter().filter_map(|version| {
            Some((version.number, self.checker().next_deletion(self.index, &version.schema)?))
        }));
        // Only the deletion of the newest version can free the highest id or version number.
        let deletion =
            if self.random.random() { deletions.last() } else { deletions.choose(&mut self.random) };
        let Some((number, change)) = deletion else { return Ok(()) };
        let is_permanent = change.stage == Stage::PermanentlyDeleted;
        let path = format!("/subjects/{subject}/versions/{number}?permanent={is_permanent}");
        self.checker().record_request(change);
        call(broker, "DELETE", &path, &Value::Null)?;
        self.checker().record_acknowledgement(change);
        Ok(())
    }

    pub fn register(&mut self, broker: SocketAddr, subject: &str) -> Result<(), String> {
        self.schemas_sent += 1;
        let schema = schema(&format!("client{}_{}", self.index, self.schemas_sent));
        let change = Change { client: self.index, subject: subject.to_owned(), schema, stage: Stage::Live };
        self.checker().record_request(&change);
        let response = call(
            broker,
            "POST",
            &format!("/subjects/{subject}/versions"),
            &json!({"schema": change.schema}),
        )?;
        self.checker().record_acknowledgement(&change);
        self.checker().record_id(&change.schema, response["id"].as_u64().ok_or("the response has no id")?);
        Ok(())
    }

    pub fn list(&self, broker: SocketAddr, subject: &str, has_soft_deleted: bool) -> Result<Listing, String> {
        let path = format!("/schemas?subjectPrefix={subject}&deleted={has_soft_deleted}&limit={}", i32::MAX);
        let response = call(broker, "GET", &path, &Value::Null)?;
        let versions = response.as_array().and_then(|versions| versions.iter().map(parse_version).collect());
        let versions = versions.ok_or_else(|| format!("the listing is malformed: {response}"))?;
        let listing = Listing { subject: subject.to_owned(), has_soft_deleted, versions };
        self.checker().record_listing(self.index, &listing);
        Ok(listing)
    }

    fn checker(&self) -> MutexGuard<'_, Checker> {
        self.checker.lock().expect("a panic aborts the run")
    }
}

fn call(broker: SocketAddr, method: &str, path: &str, body: &Value) -> Result<Value, String> {
    let response = rest_call_at(broker, TIMEOUT, method, path, body)?;
    if response.status == 200 {
        Ok(response.body)
    } else {
        Err(format!("{method} {path}: {}", response.body))
    }
}

fn parse_version(version: &Value) -> Option<Version> {
    Some(Version {
        schema: version["schema"].as_str()?.to_owned(),
        id: version["id"].as_u64()?,
        number: version["version"].as_u64()?,
    })
}
