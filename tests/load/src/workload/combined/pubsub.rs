//! Publishers and a subscriber that use the `PubSub` service, in runs without faults.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};
use vltava_client::{Admin, ClientError, ConsumedRecord, Record, RecordHeader};
use vltava_history::combined::{Feature, Position, WriteOutcome};
use vltava_model::{Offset, PartitionIndex};
use vltava_proto::pubsub::{self, Header, Join, PublishRequest, SubscribeResponse};

use super::produce::NewJob;
use super::read::not_yet;
use super::{CombinedTopic, POLL_INTERVAL};
use crate::lock;
use crate::workload::pubsub::{Stubs, Subscription, publish_on_stream};
use crate::workload::{now_ms, pause};

const PAUSE_MAX: Duration = Duration::from_millis(400);
/// `max_unacknowledged_records`.
const WINDOW: u32 = 8;
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(90);

struct JobPublisher {
    stubs: Stubs,
    random: StdRng,
    /// The next token of each topic.
    tokens: BTreeMap<String, Bytes>,
}

impl JobPublisher {
    /// Sends the record on a stream, or twice with one token.
    async fn publish(&mut self, record: Record) -> Result<(), Status> {
        let Record { topic, key, value, headers, timestamp_ms, .. } = record;
        let headers = headers.into_iter().map(|it| Header { key: it.key, value: it.value }).collect();
        let mut request =
            PublishRequest::new(&topic, [pubsub::Record { key, value, headers, timestamp_ms, offset: 0 }]);
        let mut stub = self.stubs.pick(&mut self.random);
        if self.random.random() {
            return match publish_on_stream(stub, vec![request]).await?[0].failures.first() {
                Some(failure) if failure.is_retriable => Err(Status::unavailable(&failure.message)),
                Some(failure) => Err(Status::invalid_argument(&failure.message)),
                None => Ok(()),
            };
        }
        request.token = match self.tokens.remove(&topic) {
            Some(token) => token,
            None => stub.publish(PublishRequest::new(&topic, [])).await?.into_inner().next_token,
        };
        stub.publish(request.clone()).await?;
        let response = self.stubs.pick(&mut self.random).publish(request).await?.into_inner();
        self.tokens.insert(topic, response.next_token);
        Ok(())
    }
}

impl CombinedTopic {
    fn publisher(&self, stubs: Stubs, name: &str) -> JobPublisher {
        JobPublisher { stubs, random: self.random(name), tokens: BTreeMap::new() }
    }

    /// Publishes jobs until the run is stopped, and cancels some of the scheduled ones.
    pub(super) async fn publish(&self, host: u32) {
        let mut publisher = self.publisher(self.run.pubsub_stubs(), &format!("publisher {host}"));
        while !self.run.is_stopped() {
            let NewJob { id, record, is_cancellable } = self.draw_job(&mut publisher.random, false);
            let outcome = self.publish_outcome(publisher.publish(record).await);
            self.history().jobs[id].outcome = outcome;
            pause(&mut publisher.random, PAUSE_MAX).await;
            if is_cancellable && outcome.is_committed() {
                let key = self.history().jobs[id].key.clone();
                let record = Record::new(self.scheduled_topic()).key(key).header("deliver-replace", "true");
                let outcome = self.publish_outcome(publisher.publish(record).await);
                self.history().jobs[id].cancellation = Some(outcome);
            }
            if self.setup.has(Feature::SchemaValidation) {
                match publisher.publish(Record::new(&self.name).value("no schema id")).await {
                    Ok(()) => self.run.report(format!("{} accepted a record without a schema id", self.name)),
                    Err(status) => {
                        self.history().has_schema_refusal |= status.message().contains("has no schema id")
                    }
                }
            }
        }
    }

    fn publish_outcome(&self, result: Result<(), Status>) -> WriteOutcome {
        let Err(status) = result else { return WriteOutcome::Committed(now_ms()) };
        self.note_status("publish", &status);
        WriteOutcome::Unknown
    }

    fn note_status(&self, activity: &'static str, status: &Status) {
        if status.code() != Code::Unavailable && !self.setup.has(Feature::Undelete) {
            self.run.report(format!("{}: cannot {activity}: {status}", self.name));
        }
        lock(&self.errors).insert(activity, status.to_string());
    }

    fn subscriber_group(&self) -> String {
        format!("{}.subscribers", self.name)
    }

    async fn open_subscription(&self, stubs: &Stubs, group: String) -> Result<Subscription, Status> {
        let join = Join {
            group,
            topics: vec![self.name.clone()],
            member_id: "subscriber".to_owned(),
            read_committed: true,
            max_unacknowledged_records: WINDOW,
            ..Join::default()
        };
        Subscription::open(stubs.pick(&mut self.random("subscriber")), join).await
    }

    /// Subscribes until the run is stopped and the subscriber has received and committed all remaining records.
    pub(super) async fn subscribe_until_caught_up(&self) {
        let stubs = self.run.pubsub_stubs();
        let receive = async {
            while self.run.sleep(POLL_INTERVAL).await && !self.members.is_open() {}
            loop {
                let Err(status) = self.run_subscription(&stubs).await;
                self.note_status("subscribe", &status);
                sleep(POLL_INTERVAL).await;
            }
        };
        let catch_up = async {
            let admin = self.admin();
            while self.note_error("catch up", self.check_subscriber(&admin).await).is_none() {
                sleep(POLL_INTERVAL).await;
            }
        };
        let finish = async {
            while self.run.sleep(POLL_INTERVAL).await {}
            if timeout(CATCH_UP_TIMEOUT, Box::pin(catch_up)).await.is_err() {
                self.run.report(format!(
                    "the subscriber of {} does not catch up: {}",
                    self.name,
                    self.last_errors()
                ));
            }
        };
        tokio::select! {
            () = Box::pin(receive) => {}
            () = Box::pin(finish) => {}
        }
    }

    async fn run_subscription(&self, stubs: &Stubs) -> Result<Infallible, Status> {
        let mut subscription = self.open_subscription(stubs, self.subscriber_group()).await?;
        loop {
            let delivery = subscription.receive().await?;
            while self.is_waiting_for_retention() && self.run.sleep(POLL_INTERVAL).await {}
            let positions = self.observe_delivery(&delivery);
            self.history().subscriber_records.extend(positions);
            subscription.acknowledge(delivery.delivery_id);
        }
    }

    /// The subscriber stalls at first, until retention has deleted records beyond its window.
    fn is_waiting_for_retention(&self) -> bool {
        self.setup.has(Feature::Retention)
            && self.history().scans.iter().all(|scan| scan.range.start <= 2 * u64::from(WINDOW))
    }

    fn observe_delivery(&self, delivery: &SubscribeResponse) -> Vec<Position> {
        let records = delivery.records.iter().cloned().map(|record| ConsumedRecord {
            topic: delivery.topic.as_str().into(),
            partition: PartitionIndex::new(delivery.partition),
            offset: Offset::new(record.offset),
            timestamp_ms: record.timestamp_ms,
            key: record.key,
            value: record.value,
            headers: record
                .headers
                .into_iter()
                .map(|it| RecordHeader { key: it.key, value: it.value })
                .collect(),
        });
        records.filter_map(|record| self.observe(&record, true)).collect()
    }

    async fn subscriber_offsets(&self, admin: &Admin) -> Result<BTreeMap<u32, u64>, ClientError> {
        let partitions = admin.describe_group(&self.subscriber_group()).await?.partitions;
        Ok(partitions.iter().filter_map(|it| Some((it.partition, it.committed_offset?))).collect())
    }

    async fn check_subscriber(&self, admin: &Admin) -> Result<(), ClientError> {
        let scans = self.scan(admin).await?;
        let committed = self.subscriber_offsets(admin).await?;
        for scan in scans {
            for offset in scan.offsets {
                let position = Position { partition: scan.partition, offset };
                if !self.history().subscriber_records.contains(&position) {
                    return Err(not_yet(format!("{position:?} was not delivered")));
                }
                if committed.get(&scan.partition) <= Some(&offset) {
                    return Err(not_yet(format!("{position:?} is not committed: {committed:?}")));
                }
            }
        }
        Ok(())
    }

    /// Checks that a mirror's copy serves subscribers and refuses publishers.
    pub async fn check_pubsub_on_copy(&self, servers: &str) -> Result<(), Status> {
        let mut publisher = self.publisher(Stubs::new(servers), "standby");
        match publisher.publish(Record::new(&self.name).value("refused")).await {
            Err(status) if status.message().contains("mirror") => {}
            result => return Err(Status::internal(format!("publishing to a copy returned {result:?}"))),
        }
        let mut subscription = self.open_subscription(&publisher.stubs, "standby".to_owned()).await?;
        self.observe_delivery(&subscription.receive().await?);
        subscription.leave().await
    }

    /// Checks that a promoted copy accepts a job, and that the subscriber resumes there at its mirrored offsets.
    pub async fn check_pubsub_after_promotion(&self, servers: &str) -> Result<(), Status> {
        let committed = self
            .subscriber_offsets(&self.admin())
            .await
            .map_err(|error| Status::internal(error.to_string()))?;
        let mut publisher = self.publisher(Stubs::new(servers), "promoted");
        let job = self.draw_job(&mut publisher.random, false);
        publisher.publish(job.record).await?;
        let mut subscription = self.open_subscription(&publisher.stubs, self.subscriber_group()).await?;
        loop {
            let delivery = subscription.receive().await?;
            subscription.acknowledge(delivery.delivery_id);
            for position in self.observe_delivery(&delivery) {
                if committed.get(&position.partition) > Some(&position.offset) {
                    return Err(Status::internal(format!("{position:?} was committed at the source")));
                }
                if self.history().records[&position].job == job.id {
                    return subscription.leave().await;
                }
            }
        }
    }
}
