//! The administrator's operations on a topic that is in use.

use std::sync::atomic::Ordering;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use tokio::time::Instant;
use vltava_client::{Admin, ClientError, DeadLetterScan, DeleteOptions};
use vltava_history::combined::{Expansion, Feature, Reset, WriteOutcome};
use vltava_model::ErrorCode;
use vltava_proto::v1::new_group_offset::To;
use vltava_proto::v1::{
    ConfigResource, CreatePartitionsRequest, DeadLetterFilter, DeadLetterPartition, NewGroupOffset,
};

use super::read::{describe, not_yet};
use super::{CombinedTopic, POLL_INTERVAL, REQUEST_TIMEOUT};
use crate::workload::now_ms;

const PARTITIONS_MAX: u32 = 4;
/// After this time the client also tries another server, and the first attempt may still arrive later.
const FAILOVER_AFTER_MS: i64 = 1_000;

#[derive(Default)]
pub(super) struct OpenDeadLetters {
    partition: DeadLetterPartition,
    pub offsets: Vec<u64>,
}

impl CombinedTopic {
    /// Performs the topic's operations in random order, round after round, until the run is stopped.
    pub async fn administer(&self, mut pause_max: Duration) {
        let mut random = self.random("administrator");
        let admin = self.admin();
        let mut features: Vec<_> = self.setup.features.iter().copied().collect();
        while self.run.sleep(pause_max / 2).await {
            features.shuffle(&mut random);
            for &feature in &features {
                let time = pause_max.mul_f64(random.random());
                let result = match feature {
                    Feature::AddedPartitions => self.add_partition(&admin, &mut random).await,
                    Feature::ConfigChanges => self.change_configs(&admin, &mut random).await,
                    Feature::Redrive => self.redrive(&admin).await,
                    Feature::OffsetReset => self.reset_offset(&admin, &mut random).await,
                    Feature::Undelete => self.delete_and_restore(&admin, time / 2).await,
                    // Lets the group fall behind, into segments that are compacted, expired or remote.
                    Feature::ShareGroup if self.setup.has_faults && random.random() => {
                        let _hold = self.hold_members();
                        self.run.sleep(3 * time).await;
                        continue;
                    }
                    _ => continue,
                };
                if self.note_error(feature.name(), result).is_some() {
                    self.history().operations.entry(feature).or_insert_with(now_ms);
                }
                if !self.run.sleep(time).await {
                    return;
                }
            }
            // The group needs ever longer to catch up after a reset.
            pause_max = pause_max.mul_f64(1.3);
        }
    }

    async fn add_partition(&self, admin: &Admin, random: &mut StdRng) -> Result<(), ClientError> {
        let count = describe(admin, &self.name).await?.partitions.len() as u32;
        self.partitions.fetch_max(count, Ordering::SeqCst);
        if count >= PARTITIONS_MAX {
            return Ok(());
        }
        if self.setup.has(Feature::Schedules) && random.random() {
            let result = self.expand(admin, self.scheduled_topic(), count + 1).await;
            self.note_error("added scheduled partitions", result);
        }
        // Usually producers reach the new partition before any member does. A key-ordered group must keep
        // working, because its backlog prevents the expansion.
        let is_unattended = !self.setup.has_faults || random.random_ratio(3, 4);
        let _hold = (is_unattended && !self.setup.has(Feature::KeyOrder)).then(|| self.hold_members());
        self.run.sleep(2 * POLL_INTERVAL).await;
        self.expand(admin, self.name.clone(), count + 1).await?;
        self.partitions.fetch_max(count + 1, Ordering::SeqCst);
        let deadline = Instant::now() + REQUEST_TIMEOUT / 2;
        while !self.has_records_in(count) && Instant::now() < deadline && self.run.sleep(POLL_INTERVAL).await
        {
        }
        Ok(())
    }

    fn has_records_in(&self, partition: u32) -> bool {
        self.history().records.keys().any(|position| position.partition == partition)
    }

    /// If waiting or key-ordered records prevent it, pauses the producers until those have drained.
    async fn expand(&self, admin: &Admin, topic: String, count: u32) -> Result<(), ClientError> {
        let is_of_scheduled_topic = topic != self.name;
        let request = CreatePartitionsRequest { topic, total_count: count, ..Default::default() };
        let deadline = Instant::now() + REQUEST_TIMEOUT / 2;
        let mut hold = None;
        loop {
            let sent_ms = now_ms();
            let Err(error) = admin.create_partitions(request.clone()).await else {
                let expansion = Expansion { is_of_scheduled_topic, count, sent_ms, confirmed_ms: now_ms() };
                self.history().expansions.push(expansion);
                return Ok(());
            };
            if error.code() != ErrorCode::PolicyViolation || Instant::now() >= deadline {
                return Err(error);
            }
            hold.get_or_insert_with(|| self.producers.hold());
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn change_configs(&self, admin: &Admin, random: &mut StdRng) -> Result<(), ClientError> {
        let mut configs = self.storage_configs();
        configs.push(("segment.ms", random.random_range(500..1_500_u32).to_string()));
        self.configure(admin, ConfigResource::Topic, configs).await?;
        if !self.setup.has(Feature::ShareGroup) {
            return Ok(());
        }
        let backoff_mode = ["off", "fixed", "exponential"][random.random_range(0..3)];
        let configs = vec![
            ("share.record.lock.duration.ms", random.random_range(1_000..4_000_u32).to_string()),
            ("share.delivery.count.limit", random.random_range(2..=5_u32).to_string()),
            ("share.partition.max.record.locks", random.random_range(100..200_u32).to_string()),
            ("share.release.backoff.mode", backoff_mode.to_owned()),
        ];
        self.configure(admin, ConfigResource::Group, configs).await
    }

    pub(super) async fn open_dead_letters(&self, admin: &Admin) -> Result<OpenDeadLetters, ClientError> {
        let ranges = admin.describe_dead_letters(&self.name).await?.ranges;
        let mut scan = DeadLetterScan::new(admin.clone(), ranges, DeadLetterFilter::default());
        let mut open = OpenDeadLetters::default();
        while let Some((partition, letters)) = scan.next(usize::MAX).await? {
            open.partition = partition;
            open.offsets.extend(letters.iter().map(|letter| letter.offset));
        }
        Ok(open)
    }

    /// Requests the redrive of all open dead letters, including those that the cluster must refuse.
    async fn redrive(&self, admin: &Admin) -> Result<(), ClientError> {
        let open = self.open_dead_letters(admin).await?;
        self.history().redrives.retain(|_, outcome| *outcome != WriteOutcome::Failed);
        for offset in &open.offsets {
            self.history().redrives.entry(*offset).or_insert(WriteOutcome::Unknown);
        }
        let mut first_refusal = None;
        for result in admin.redrive_dead_letters(&open.partition, &open.offsets, None).await? {
            let outcome = match result.error {
                None => WriteOutcome::Committed(now_ms()),
                Some(error) => {
                    first_refusal.get_or_insert(ClientError::from(error));
                    // An interrupted earlier attempt may have appended the record.
                    if self.setup.has_faults || self.setup.has(Feature::Undelete) {
                        continue;
                    }
                    WriteOutcome::Failed
                }
            };
            self.history().redrives.insert(result.offset, outcome);
        }
        first_refusal.map_or(Ok(()), Err)
    }

    /// Stops the members, and resets the group to the start of one partition.
    async fn reset_offset(&self, admin: &Admin, random: &mut StdRng) -> Result<(), ClientError> {
        let _hold = self.hold_members();
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        while !admin.describe_group(&self.name).await?.members.is_empty() {
            if Instant::now() >= deadline {
                return Err(not_yet("the members have not left".to_owned()));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let partition = random.random_range(0..self.partitions.load(Ordering::SeqCst));
        let new = NewGroupOffset { topic: self.name.clone(), partition, to: Some(To::Earliest(true)) };
        let sent_ms = now_ms();
        let result = admin.alter_group_offsets(&self.name, vec![new], false).await;
        let offset = result.as_ref().ok().and_then(|altered| Some(altered.first()?.offset));
        let settled_ms = Some(now_ms()).filter(|at_ms| result.is_ok() && at_ms - sent_ms < FAILOVER_AFTER_MS);
        self.history().resets.push(Reset { partition, sent_ms, offset, settled_ms });
        result.map(drop)
    }

    async fn delete_and_restore(&self, admin: &Admin, downtime: Duration) -> Result<(), ClientError> {
        // As on a terminal, so that no client creates another topic with this name.
        let options = DeleteOptions::default().by_hand(true);
        let deleted = admin.delete_topic_by_id_with(self.id(), options).await;
        self.run.sleep(downtime).await;
        self.restore(admin).await?;
        deleted?.topics.into_iter().find_map(|topic| topic.error).map_or(Ok(()), |error| Err(error.into()))
    }

    /// Undeletes the topic if it is deleted. Fails only if it has been purged.
    pub(super) async fn restore(&self, admin: &Admin) -> Result<(), ClientError> {
        loop {
            match admin.undelete_topic(&self.name, Some(self.id()), None).await {
                Ok(_) => return Ok(()),
                Err(error) if error.code() == ErrorCode::UnknownTopicOrPartition => return Err(error),
                failed => _ = self.note_error("restore", failed),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
