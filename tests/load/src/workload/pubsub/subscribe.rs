//! Members of the group.

use std::convert::Infallible;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::{Code, Status};
use vltava_history::combined::Position;
use vltava_history::event::At;
use vltava_proto::pubsub::{Join, Record, SubscribeResponse};

use super::history::{Delivery, Hold};
use super::{NAME, PubSubWorkload, Stubs, Subscription};

const WORK_TIME_MAX: Duration = Duration::from_millis(200);
/// For one record. Some acknowledgement timeouts are shorter.
const SLOW_WORK_TIME_MAX: Duration = Duration::from_secs(3);
/// The most unacknowledged records of a stream that sets no limit.
const DEFAULT_WINDOW: u32 = 2000;
const STREAM_LIFETIME_MAX: Duration = Duration::from_secs(12);
/// One in this many deliveries is never acknowledged, on the streams that withhold any.
const WITHHOLD_ODDS: u32 = 8;

/// A stream that records its deliveries and acknowledgements.
struct RecordingSubscription<'a> {
    workload: &'a PubSubWorkload,
    subscription: Subscription,
    call: usize,
    opened: At,
    holds: Vec<Hold>,
}

struct ReceivedDelivery {
    response: SubscribeResponse,
    at: At,
}

impl RecordingSubscription<'_> {
    async fn receive(&mut self) -> Result<ReceivedDelivery, Status> {
        let response = self.subscription.receive().await?;
        let mut history = self.workload.history();
        // Read under the lock, so that the history is ordered by time.
        let at = self.workload.run.now();
        for record in &response.records {
            let delivery = Delivery {
                position: Position { partition: response.partition, offset: record.offset },
                record: history.identify(record.key.as_deref(), record.value.as_deref()),
                call: self.call,
                opened: self.opened,
                received: at,
            };
            history.deliveries.push(delivery);
        }
        Ok(ReceivedDelivery { response, at })
    }

    fn record_acknowledgement(&mut self, delivery: &ReceivedDelivery, records: &[Record]) {
        let partition = delivery.response.partition;
        let now = self.workload.run.now();
        for record in records {
            let position = Position { partition, offset: record.offset };
            self.workload.history().acknowledgements.entry(position).or_insert(now);
        }
        self.holds.push(Hold { partition, received: delivery.at, acknowledged: now });
    }

    fn acknowledge(&mut self, delivery: &ReceivedDelivery) {
        self.record_acknowledgement(delivery, &delivery.response.records);
        self.subscription.acknowledge(delivery.response.delivery_id);
    }

    async fn leave(self) -> Result<(), Status> {
        self.subscription.leave().await?;
        self.workload.history().healthy_holds.extend(self.holds);
        Ok(())
    }

    /// Handles one record after the other and acknowledges its offset, for a random time.
    async fn process_slowly(&mut self, random: &mut StdRng) -> Result<(), Status> {
        let end = Instant::now() + STREAM_LIFETIME_MAX.mul_f64(random.random::<f64>().powi(2));
        let work_time = SLOW_WORK_TIME_MAX.mul_f64(random.random());
        while let Ok(delivery) = timeout_at(end, self.receive()).await {
            let delivery = delivery?;
            for record in &delivery.response.records {
                sleep(work_time).await;
                self.record_acknowledgement(&delivery, std::slice::from_ref(record));
                self.subscription.acknowledge_offset(&delivery.response, record.offset);
                if Instant::now() >= end {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Acknowledges deliveries in random order, for a random time.
    async fn process(&mut self, random: &mut StdRng, window: u32) -> Result<(), Status> {
        let end = Instant::now() + STREAM_LIFETIME_MAX.mul_f64(random.random());
        let is_withholding = random.random_ratio(1, 3);
        let mut held = Vec::new();
        let mut unacknowledged = 0;
        while Instant::now() < end {
            let done_at = Instant::now() + WORK_TIME_MAX.mul_f64(random.random());
            while let Ok(delivery) = timeout_at(done_at, self.receive()).await {
                let delivery = delivery?;
                unacknowledged += delivery.response.records.len();
                if unacknowledged > window as usize {
                    return Err(Status::internal(format!(
                        "{unacknowledged} records exceed the window of {window}"
                    )));
                }
                if !(is_withholding && random.random_ratio(1, WITHHOLD_ODDS)) {
                    held.push(delivery);
                }
            }
            for _ in 0..random.random_range(0..=held.len()) {
                let delivery = held.swap_remove(random.random_range(0..held.len()));
                unacknowledged -= delivery.response.records.len();
                self.acknowledge(&delivery);
            }
        }
        Ok(())
    }
}

fn join_as(member_id: String) -> Join {
    Join { group: NAME.to_owned(), topics: vec![NAME.to_owned()], member_id, ..Join::default() }
}

impl PubSubWorkload {
    /// Runs one stream after the other until the run is stopped, usually with the same member id.
    pub async fn subscribe(self, name: String) {
        self.run.until_stopped(Box::pin(self.run_member(&name))).await;
    }

    async fn run_member(&self, name: &str) -> Infallible {
        let random = &mut self.run.random(name);
        let stubs = self.run.pubsub_stubs();
        let mut incarnation = 0;
        // It stays open and unread, like a connection whose failure the broker has not noticed.
        let mut abandoned = None;
        loop {
            incarnation += u32::from(random.random_ratio(1, 8));
            let window = [0, 3, 40, 400][random.random_range(0..4)];
            let join = Join {
                max_unacknowledged_records: window,
                acknowledge_timeout_ms: random.random_range(1_000..6_000),
                read_committed: random.random(),
                ..join_as(format!("{name}.{incarnation}"))
            };
            let session = async {
                let mut stream = self.open(&stubs, random, join).await?;
                if random.random_ratio(1, 3) {
                    stream.process_slowly(random).await?;
                    return stream.leave().await;
                }
                stream.process(random, if window == 0 { DEFAULT_WINDOW } else { window }).await?;
                if random.random_ratio(1, 3) {
                    return stream.leave().await;
                }
                drop(abandoned.replace(stream));
                Ok(())
            };
            if let Err(status) = session.await {
                self.back_off_unless_aborted(name, &status).await;
            }
        }
    }

    /// Acknowledges every delivery until it is cancelled.
    pub(super) async fn drain(&self) -> Infallible {
        let name = "last subscriber";
        let random = &mut self.run.random(name);
        let stubs = self.run.pubsub_stubs();
        loop {
            let session = async {
                let mut stream = self.open(&stubs, random, join_as(name.to_owned())).await?;
                loop {
                    let delivery = stream.receive().await?;
                    stream.acknowledge(&delivery);
                }
            };
            let Err::<Infallible, Status>(status) = session.await;
            self.back_off(name, &status).await;
        }
    }

    async fn open(
        &self,
        stubs: &Stubs,
        random: &mut StdRng,
        join: Join,
    ) -> Result<RecordingSubscription<'_>, Status> {
        let call = self.history().begin_call();
        let opened = self.run.now();
        let subscription = Subscription::open(stubs.pick(random), join).await?;
        Ok(RecordingSubscription { workload: self, subscription, call, opened, holds: Vec::new() })
    }

    /// Withheld and delayed acknowledgements time out, and a delayed join replaces its successor.
    async fn back_off_unless_aborted(&self, name: &str, status: &Status) {
        if status.code() != Code::Aborted {
            self.back_off(name, status).await;
        }
    }
}
