//! Members of the share group. They accept, release and reject records, and sometimes crash while holding some.

use std::convert::Infallible;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use vltava_client::{AcknowledgeType, Client, ShareConsumer, ShareOptions, ShareRecord};
use vltava_history::combined::{Acknowledgement, Delivery, Feature};
use vltava_history::queue;

use super::{CombinedTopic, Hold, POLL_INTERVAL, REQUEST_TIMEOUT};
use crate::workload::{now_ms, pause};

const WORK_TIME_MAX: Duration = Duration::from_millis(100);
/// A member crashes after one in this many polls that return records.
const CRASH_ODDS: u32 = 40;

struct HeldRecord {
    record: ShareRecord,
    /// Its index in the history's deliveries.
    delivery: usize,
    kind: queue::AcknowledgeType,
}

fn decide(random: &mut StdRng) -> queue::AcknowledgeType {
    match random.random_range(0..5) {
        0 => queue::AcknowledgeType::Reject,
        1 => queue::AcknowledgeType::Release,
        _ => queue::AcknowledgeType::Accept,
    }
}

impl CombinedTopic {
    /// Keeps all members out of the group, so that a backlog builds up.
    pub fn hold_members(&self) -> Hold<'_> {
        self.members.hold()
    }

    fn may_work(&self) -> bool {
        self.members.is_open() && !self.run.is_stopped()
    }

    pub(super) fn join(&self, client: &Client) -> ShareConsumer {
        ShareConsumer::new(client.clone(), self.name.clone(), [self.name.clone()], ShareOptions::default())
    }

    /// Runs one member after the other until the run is stopped.
    pub(super) async fn work(&self, host: u32) {
        let mut random = self.random(&format!("member {host}"));
        let client = self.run.grpc_client();
        while self.setup.has(Feature::ShareGroup) && self.run.sleep(POLL_INTERVAL).await {
            if self.may_work() {
                self.run_member(self.join(&client), &mut random).await;
            }
        }
    }

    async fn run_member(&self, mut member: ShareConsumer, random: &mut StdRng) {
        while self.may_work() {
            let Some(mut held) = self.receive(&mut member).await else { return };
            if held.is_empty() {
                continue;
            }
            pause(random, WORK_TIME_MAX).await;
            held.iter_mut().for_each(|record| record.kind = decide(random));
            // Left to chance, a retry with a waiting successor can take minutes to occur.
            if self.setup.has(Feature::KeyOrder)
                && !self.setup.has_faults
                && !self.exercised().contains(&Feature::KeyOrder)
            {
                for record in held.iter_mut().filter(|it| it.record.delivery_count == 1) {
                    record.kind = queue::AcknowledgeType::Release;
                }
            }
            if random.random_ratio(1, CRASH_ODDS) || !self.acknowledge(&mut member, &held).await {
                return;
            }
        }
        if let Ok(result) = tokio::time::timeout(REQUEST_TIMEOUT, member.close()).await {
            self.note_error("acknowledge", result);
        }
    }

    /// Accepts all records until it is cancelled.
    pub(super) async fn drain(&self) -> Infallible {
        let client = self.run.grpc_client();
        loop {
            let mut member = self.join(&client);
            while let Some(held) = self.receive(&mut member).await {
                if !self.acknowledge(&mut member, &held).await {
                    break;
                }
            }
            drop(member);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Polls, and records the deliveries. `None` if the member has failed.
    async fn receive(&self, member: &mut ShareConsumer) -> Option<Vec<HeldRecord>> {
        let mut held = Vec::new();
        for record in self.note_error("share fetch", member.poll(POLL_INTERVAL).await)? {
            let position = self.observe(&record.record, !self.setup.is_read_uncommitted)?;
            let mut history = self.history();
            let delivery = history.deliveries.len();
            history.deliveries.push(Delivery { position, received_ms: now_ms(), acknowledgement: None });
            held.push(HeldRecord { record, delivery, kind: queue::AcknowledgeType::Accept });
        }
        Some(held)
    }

    /// Returns whether the leaders responded in time.
    async fn acknowledge(&self, member: &mut ShareConsumer, held: &[HeldRecord]) -> bool {
        let sent_ms = now_ms();
        for record in held {
            let kind = match record.kind {
                queue::AcknowledgeType::Accept => AcknowledgeType::Accept,
                queue::AcknowledgeType::Release => AcknowledgeType::Release,
                queue::AcknowledgeType::Reject => AcknowledgeType::Reject,
                queue::AcknowledgeType::Renew => AcknowledgeType::Renew,
            };
            member.acknowledge(&record.record, kind);
        }
        self.record_acknowledgements(held, sent_ms, None);
        let Ok(result) = tokio::time::timeout(REQUEST_TIMEOUT, member.commit()).await else { return false };
        self.record_acknowledgements(
            held,
            sent_ms,
            self.note_error("acknowledge", result).map(|()| now_ms()),
        );
        true
    }

    fn record_acknowledgements(&self, held: &[HeldRecord], sent_ms: i64, confirmed_ms: Option<i64>) {
        for record in held {
            self.history().deliveries[record.delivery].acknowledgement =
                Some(Acknowledgement { kind: record.kind, sent_ms, confirmed_ms });
        }
    }
}
