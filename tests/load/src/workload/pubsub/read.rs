//! Reads the group's offsets and the topic through the Rust client, independently of the service under test.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};
use vltava_client::{Admin, ClientError};
use vltava_history::combined::Position;

use super::{NAME, PubSubWorkload};
use crate::workload::combined::read::{describe, not_yet, offset_range, read_range};

const POLL_INTERVAL: Duration = Duration::from_millis(400);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

impl PubSubWorkload {
    /// Samples the committed offsets until the run is stopped.
    pub async fn watch_commits(self) {
        self.run.expect_commits(NAME);
        let admin = Admin::with_timeout(self.run.grpc_client(), REQUEST_TIMEOUT);
        while self.run.sleep(POLL_INTERVAL).await {
            if let Some(Err(error)) = self.run.until_stopped(self.read_commits(&admin)).await {
                self.run.log(&format!("group {NAME} cannot be described: {error}"));
            }
        }
    }

    async fn read_commits(&self, admin: &Admin) -> Result<(), ClientError> {
        for described in admin.describe_group(NAME).await?.partitions {
            let Some(offset) = described.committed_offset else { continue };
            self.history().commits.entry(Position { partition: described.partition, offset }).or_insert_with(
                || {
                    self.run.note_commit(NAME);
                    self.run.now()
                },
            );
        }
        Ok(())
    }

    /// Drains the group after all clients have ended, and reports the first violation of each rule.
    pub async fn finish(&self, deadline: Instant) {
        let admin = Admin::with_timeout(self.run.grpc_client(), REQUEST_TIMEOUT);
        let mut last_error = None;
        let settle = async {
            while let Err(error) = self.read_final_state(&admin).await {
                if !error.is_retriable() {
                    return self.run.report(format!("{NAME} cannot be read: {error}"));
                }
                last_error = Some(error);
                sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = Box::pin(settle) => {}
            never = Box::pin(self.drain()) => match never {},
            () = sleep_until(deadline) => return self.run.report(format!("{NAME} does not settle: {last_error:?}")),
        }
        let violations = self.history().check(self.partitions);
        let mut reported = BTreeSet::new();
        for violation in violations.iter().filter(|violation| reported.insert(violation.rule)) {
            self.run.report(format!(
                "{NAME}, one of {}: {:?}: {}",
                violations.len(),
                violation.rule,
                violation.evidence
            ));
        }
    }

    /// Fails until the group has committed every record.
    async fn read_final_state(&self, admin: &Admin) -> Result<(), ClientError> {
        self.read_commits(admin).await?;
        let delivery_count = self.history().deliveries.len();
        for (partition, described) in (0..).zip(describe(admin, NAME).await?.partitions) {
            let range = offset_range(&described)?;
            let start = self.history().last_record(partition).map_or(range.start, |last| last.offset + 1);
            for record in read_range(admin.client(), NAME, partition, start..range.end).await? {
                let mut history = self.history();
                let id = history.identify(record.key.as_deref(), record.value.as_deref());
                history.log.insert(Position { partition, offset: record.offset.get() }, id);
            }
        }
        let history = self.history();
        let mut last_records = (0..self.partitions).filter_map(|partition| history.last_record(partition));
        if let Some(last) = last_records.find(|last| history.committed_at(*last).is_none()) {
            return Err(not_yet(format!("the group has not committed {last:?}")));
        }
        // An abandoned request can still be stored, and then be delivered without having been read here.
        if history.deliveries.len() > delivery_count {
            return Err(not_yet("records are still being delivered".to_owned()));
        }
        Ok(())
    }
}
