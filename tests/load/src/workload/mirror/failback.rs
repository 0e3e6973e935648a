//! Writes to a topic as its primary, lets the source fail over from a random offset, and resyncs with a truncation.
//! The surplus must be in its own topic, and the same log must then have the source's records.

use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use tokio::time::{sleep, timeout};
use vltava_client::{ClientError, Isolation, Record, TransactionalOptions, TransactionalProducer};
use vltava_model::{ErrorCode, TopicId};
use vltava_proto::v1::{MirrorState, MirrorTopicsRequest, NewTopic};

use super::{MirrorWorkload, REQUEST_TIMEOUT, RETRY_PAUSE, SETTLE_TIMEOUT, not_yet, request};
use crate::model_source::{CopiedLog, read_copy, read_log};

/// Committed offsets go back in the topics with this prefix.
pub const FAILBACK_PREFIX: &str = "mirrored-failback-";
const ROUNDS_MAX: u32 = 8;
const ABORTED: &str = "aborted";

impl MirrorWorkload {
    /// Returns how many topics were truncated.
    pub(super) async fn fail_back(&self) -> u32 {
        let mut random = self.run.random("failback");
        let mut rounds = 0;
        // A source without topic ids can't be a standby.
        while !self.source.is_legacy && rounds < ROUNDS_MAX && self.run.sleep(RETRY_PAUSE).await {
            let topic = format!("{FAILBACK_PREFIX}{rounds}");
            let give_up = async {
                self.run.until_stopped(std::future::pending::<()>()).await;
                sleep(SETTLE_TIMEOUT).await;
            };
            tokio::select! {
                biased;
                () = Box::pin(self.fail_back_topic(&topic, &mut random)) => rounds += 1,
                () = give_up => self.run.report(format!("{topic} does not follow after its failover")),
            }
        }
        rounds
    }

    async fn fail_back_topic(&self, topic: &str, random: &mut StdRng) {
        let id = self.repeat(topic, || self.create_primary(topic)).await;
        // Two producers, so that transactions overlap.
        let writers = [0, 1].map(|writer| format!("{topic}-{writer}"));
        tokio::join!(
            self.repeat(topic, || self.write(topic, &writers[0])),
            self.repeat(topic, || self.write(topic, &writers[1])),
        );
        let original = self.repeat(topic, || self.read_committed(topic)).await;
        let common_end = random.random_range(original.offsets.clone());
        self.source.state().fail_over(topic, id, &original, common_end);
        // The log then ends before or after its former end.
        self.source.state().log(topic, 0).produce(random.random_range(1..40));
        self.repeat(topic, || self.truncate(topic)).await;
        self.repeat(topic, || self.check_surplus(topic, &original, common_end)).await;
        self.repeat(topic, || async {
            let copy = self.read_committed(topic).await?;
            self.source.state().log(topic, 0).check_complete(&copy, false).map_err(not_yet)
        })
        .await;
    }

    async fn repeat<T, F: Future<Output = Result<T, ClientError>>>(
        &self,
        topic: &str,
        step: impl Fn() -> F,
    ) -> T {
        loop {
            match timeout(2 * REQUEST_TIMEOUT, Box::pin(step())).await {
                Ok(Ok(value)) => return value,
                Ok(Err(error)) => self.run.log(&format!("failback of {topic}: {error}")),
                Err(_) => self.run.log(&format!("failback of {topic}: a step timed out")),
            }
            sleep(RETRY_PAUSE / 4).await;
        }
    }

    async fn create_primary(&self, topic: &str) -> Result<TopicId, ClientError> {
        let configs = [("min.insync.replicas", "2"), ("segment.bytes", "16384"), ("retention.ms", "-1")];
        let new = NewTopic {
            name: topic.to_owned(),
            partition_count: 1,
            replication_factor: 3,
            configs: configs.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
            ..NewTopic::default()
        };
        // An earlier attempt may have created it.
        let mut created = self.admin.create_topic(new.clone()).await;
        if created.as_ref().is_err_and(|error| error.code() == ErrorCode::InvalidReplicationFactor) {
            // One of three brokers has left for good.
            created = self.admin.create_topic(NewTopic { replication_factor: 2, ..new }).await;
        }
        let described = self.admin.describe_topics(vec![topic.to_owned()]).await?;
        described
            .first()
            .and_then(|it| TopicId::from_slice(&it.topic_id))
            .ok_or_else(|| not_yet(format!("{created:?}")))
    }

    async fn write(&self, topic: &str, writer: &str) -> Result<(), ClientError> {
        let mut random = self.run.random(writer);
        let failed = |error| not_yet(format!("{writer}: {error}"));
        let mut producer =
            TransactionalProducer::new(self.admin.client().clone(), TransactionalOptions::new(writer))
                .await?;
        for number in 0..4 {
            let is_committed = number == 0 || random.random_bool(0.7);
            let mut transaction = producer.begin().await.map_err(failed)?;
            for _ in 0..random.random_range(1..5) {
                let value: Vec<u8> = (0..2_000).map(|_| random.random()).collect();
                let key = if is_committed { "committed" } else { ABORTED };
                transaction.send(Record::new(topic).key(key).value(value)).await.map_err(failed)?;
                sleep(Duration::from_millis(random.random_range(0..30))).await;
            }
            let ended = if is_committed { transaction.commit().await } else { transaction.abort().await };
            ended.map_err(failed)?;
            sleep(Duration::from_millis(random.random_range(0..100))).await;
        }
        Ok(())
    }

    async fn read_committed(&self, topic: &str) -> Result<CopiedLog, ClientError> {
        let log = read_log(&self.admin, topic, 0, Isolation::ReadCommitted).await?;
        if log.offsets.is_empty() { Err(not_yet("it is empty".to_owned())) } else { Ok(log) }
    }

    /// The request confirms no ends, so the topic can't be replaced instead.
    async fn truncate(&self, topic: &str) -> Result<(), ClientError> {
        let request = MirrorTopicsRequest { allow_deletion: true, ..request(topic, Vec::new()) };
        let change = self.admin.truncate_mirror(request).await;
        // Faults can keep the operator from creating the mirror for the whole run.
        if self.run.is_stopped()
            && change.as_ref().is_err_and(|error| error.code() == ErrorCode::ResourceNotFound)
        {
            self.create_mirror().await?;
        }
        let change = change?;
        match self.state_of(topic).await.map(|record| record.state()) {
            Ok(MirrorState::Following) => Ok(()),
            state => Err(not_yet(format!("it is {state:?}: {:?}", change.blockers))),
        }
    }

    async fn check_surplus(&self, topic: &str, original: &CopiedLog, from: u64) -> Result<(), ClientError> {
        let prefix = format!("{topic}-surplus-");
        let topics = self.admin.describe_topics(Vec::new()).await?;
        let surplus = topics.iter().find(|it| it.name.starts_with(&prefix));
        let surplus = surplus.ok_or_else(|| not_yet("it has no surplus topic".to_owned()))?;
        let saved = read_copy(&self.admin, &surplus.name, 0).await?.records;
        // A deposed leader may have reported an earlier end for `original`.
        if saved.range(..original.offsets.end).ne(original.records.range(from..)) {
            return Err(not_yet(format!("the surplus from {from} has the offsets {:?}", saved.keys())));
        }
        if saved.values().any(|record| record.key.as_deref() == Some(ABORTED.as_bytes())) {
            self.run.report(format!("{} has an aborted record", surplus.name));
        }
        Ok(())
    }
}
