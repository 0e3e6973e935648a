//! Draws a topic's features, derives configs from them, and creates the topics and the share group.

use rand::RngExt;
use rand::rngs::StdRng;
use vltava_client::{Admin, ClientError};
use vltava_history::combined::{Feature, Features, Setup};
use vltava_proto::v1::{AlterConfigsRequest, ConfigResource, ConfigTarget};

use super::{CombinedTopic, POLL_INTERVAL, TIME_TO_LIVE_MS};
use crate::workload::grpc::Administrator;

type Configs = Vec<(&'static str, String)>;

/// Draws each feature with a probability of one half, for a run with faults.
pub fn draw_setup(random: &mut StdRng, has_store: bool) -> Setup {
    // Follower reads and self-healing depend on the racks and faults of the whole run.
    let candidates = Feature::ALL
        .iter()
        .copied()
        .filter(|feature| !matches!(feature, Feature::FollowerReads | Feature::SelfHealing));
    // The simulation has no registry, second cluster or streams group, and it has a separate workload for `PubSub`.
    let candidates = candidates.filter(|feature| {
        !matches!(
            feature,
            Feature::SchemaValidation | Feature::Mirroring | Feature::PubSub | Feature::StreamsGroup
        )
    });
    let mut features: Features = candidates.filter(|_| random.random()).collect();
    if !has_store {
        features.remove(&Feature::Tiering);
    }
    // The controller refuses a topic with both.
    if features.contains(&Feature::Tiering) && features.contains(&Feature::Compaction) {
        features.remove(if random.random() { &Feature::Tiering } else { &Feature::Compaction });
    }
    // A redrive without copies is exact only while the originals exist.
    let needs_copies = features.contains(&Feature::Retention) || features.contains(&Feature::Compaction);
    Setup {
        features,
        partitions: random.random_range(1..=2),
        is_read_uncommitted: random.random(),
        is_retained_until_consumed: random.random(),
        has_record_copies: needs_copies || random.random(),
        has_kafka_policy: random.random_ratio(1, 4),
        has_faults: true,
    }
}

impl CombinedTopic {
    /// Creates the topics and subscribes the group. It may be repeated after an error.
    pub async fn create(&self, replicas: u32) -> Result<(), ClientError> {
        let administrator = Administrator::new(&self.run, &self.name, None).with_replicas(replicas);
        let min_insync = ("min.insync.replicas", replicas.min(2).to_string());
        let short_segments = ("segment.ms", "1000".to_owned());
        let no_retention = ("retention.ms", "-1".to_owned());
        if self.setup.has(Feature::ShareGroup) {
            let enable = ("errors.deadletterqueue.group.enable", "true".to_owned());
            let configs = [min_insync.clone(), no_retention.clone(), enable];
            administrator.create_undeclared_topic(&self.dead_letter_topic(), 1, &configs).await?;
            administrator.configure_group(&self.name, &self.group_configs()).await?;
        }
        // A later entry replaces an earlier one with the same name.
        let mut configs = vec![min_insync.clone(), short_segments.clone(), no_retention];
        if self.setup.has(Feature::SchemaValidation) {
            configs.push(("confluent.value.schema.validation", "true".to_owned()));
        }
        if !self.enables_storage_later() {
            configs.extend(self.storage_configs());
        }
        let partitions = self.setup.partitions;
        let (id, _) = administrator.create_undeclared_topic(&self.name, partitions, &configs).await?;
        self.id.get_or_init(|| id);
        if self.setup.has(Feature::Schedules) {
            let mut configs = vec![min_insync, short_segments, ("deliver.to", self.name.clone())];
            if self.setup.has(Feature::Retention) {
                configs.push(("retention.ms", "1000".to_owned()));
            }
            administrator.create_undeclared_topic(&self.scheduled_topic(), partitions, &configs).await?;
        }
        if self.setup.has(Feature::ShareGroup) {
            self.subscribe().await?;
        }
        Ok(())
    }

    /// The group keeps the default start position, `latest`. It subscribes while the topic is empty, so it must
    /// get every record, including those of partitions that are added later.
    async fn subscribe(&self) -> Result<(), ClientError> {
        let admin = self.admin();
        let mut member = self.join(admin.client());
        loop {
            member.poll(POLL_INTERVAL).await?;
            let described = self.note_error("subscribe", admin.describe_group(&self.name).await);
            let partitions = described.map(|group| group.partitions).unwrap_or_default();
            let started = partitions.iter().filter(|it| it.committed_offset.is_some()).count();
            if started == self.setup.partitions as usize {
                return member.close().await;
            }
        }
    }

    /// Whether the first config change enables compaction, retention and tiering on the topic in use. Records
    /// that were redriven before that would legitimately replace newer values.
    fn enables_storage_later(&self) -> bool {
        self.setup.has(Feature::ConfigChanges)
            && !(self.setup.has(Feature::Compaction) && self.setup.has(Feature::Redrive))
    }

    pub(super) fn storage_configs(&self) -> Configs {
        let mut configs = Vec::new();
        if self.setup.has(Feature::Compaction) {
            let policy = if self.setup.has(Feature::Retention) { "compact,delete" } else { "compact" };
            configs.extend([("cleanup.policy", policy), ("min.cleanable.dirty.ratio", "0.01")]);
        }
        if self.setup.has(Feature::Retention) {
            configs.push(("retention.ms", "3000"));
            if self.setup.is_retained_until_consumed {
                configs.push(("retention.until.consumed", self.name.as_str()));
            }
        }
        if self.setup.has(Feature::Tiering) {
            configs.extend([("remote.storage.enable", "true"), ("local.retention.ms", "500")]);
        }
        configs.into_iter().map(|(name, value)| (name, value.to_owned())).collect()
    }

    fn group_configs(&self) -> Configs {
        let isolation = if self.setup.is_read_uncommitted { "read_uncommitted" } else { "read_committed" };
        let ttl_ms = if self.setup.has(Feature::TimeToLive) { TIME_TO_LIVE_MS } else { -1 };
        let mut configs = vec![
            ("share.session.timeout.ms", "6000".to_owned()),
            ("share.heartbeat.interval.ms", "1000".to_owned()),
            ("share.record.lock.duration.ms", "2000".to_owned()),
            ("share.delivery.count.limit", "3".to_owned()),
            ("share.release.backoff.mode", "fixed".to_owned()),
            ("share.release.backoff.ms", "200".to_owned()),
            ("share.isolation.level", isolation.to_owned()),
            ("share.key.order", self.setup.has(Feature::KeyOrder).to_string()),
            ("share.record.ttl.ms", ttl_ms.to_string()),
            ("errors.deadletterqueue.topic.name", self.dead_letter_topic()),
            ("errors.deadletterqueue.copy.record.enable", self.setup.has_record_copies.to_string()),
        ];
        configs.extend(self.setup.has_kafka_policy.then(|| ("share.acquire.policy", "kafka".to_owned())));
        configs
    }

    /// Sets configs of the topic or of its group.
    pub(super) async fn configure(
        &self,
        admin: &Admin,
        resource: ConfigResource,
        configs: Configs,
    ) -> Result<(), ClientError> {
        let request = AlterConfigsRequest {
            target: Some(ConfigTarget { resource: resource.into(), name: self.name.clone() }),
            set: configs.into_iter().map(|(name, value)| (name.to_owned(), value)).collect(),
            ..AlterConfigsRequest::default()
        };
        admin.alter_configs(request).await.map(drop)
    }
}
