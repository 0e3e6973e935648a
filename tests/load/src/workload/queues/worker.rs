//! One incarnation of a member of a share group: it sends heartbeats, and records its fetches and
//! acknowledgements.

use std::convert::Infallible;
use std::time::Duration;

use tokio::sync::watch;
use vltava_history::event::{At, ClientRef, Outcome, Poll, Reading, Role};
use vltava_history::queue::{AcknowledgeType, Acknowledgement, Delivery, LostFetch};
use vltava_model::ErrorCode;

use super::{Queues, ShareGroup};
use crate::share_consumer::{Acknowledgements, AcquiredRecord, Confirmations, ShareConsumer, Target};
use crate::share_member::ShareMember;
use crate::{RequestError, Run, Topic};

/// `fetch.max.wait.ms`, and the backoff after a failed request.
pub const FETCH_WAIT: Duration = Duration::from_millis(300);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

/// A record that the worker holds, and what it says of it.
pub type Answer<'a> = (&'a AcquiredRecord, AcknowledgeType);

/// When it is dropped, its connections close like those of a killed process.
pub struct Worker<'a> {
    run: &'a Run,
    queues: &'a Queues,
    group: ShareGroup,
    topic: Topic,
    client: ClientRef,
    consumer: ShareConsumer,
    assigned: watch::Receiver<Vec<usize>>,
}

/// The other half of a member. It runs beside the worker, which goes on while the coordinator is away.
pub struct Heartbeats<'a> {
    run: &'a Run,
    member: ShareMember,
    assigned: watch::Sender<Vec<usize>>,
}

impl Heartbeats<'_> {
    pub async fn run(&mut self) -> Infallible {
        loop {
            match self.member.heartbeat().await {
                Ok(assigned) => {
                    if let Some(assigned) = assigned {
                        self.assigned.send_replace(assigned);
                    }
                    tokio::time::sleep(HEARTBEAT_INTERVAL).await;
                }
                Err(error) => {
                    report_invalid(self.run, &error);
                    tokio::time::sleep(FETCH_WAIT).await;
                }
            }
        }
    }

    pub async fn leave(mut self) {
        // If the coordinator can't be reached, the session expires later.
        let _ = self.member.leave().await;
    }
}

impl<'a> Worker<'a> {
    /// `name` is the member's id.
    pub fn new(
        run: &'a Run,
        queues: &'a Queues,
        group: ShareGroup,
        topic: &Topic,
        name: &str,
    ) -> (Self, Heartbeats<'a>) {
        let (sender, assigned) = watch::channel(Vec::new());
        let client = run.recorder().client(name, Role::Consumer);
        let consumer = ShareConsumer::new(run.kafka_cluster(name), group.id, name, topic.clone());
        let member = ShareMember::new(run.kafka_cluster(name), group.id, name, topic.clone());
        let worker = Self { run, queues, group, topic: topic.clone(), client, consumer, assigned };
        (worker, Heartbeats { run, member, assigned: sender })
    }

    /// The next leader in turn; `None`, after a backoff, if there is none now.
    pub async fn next_target(&mut self) -> Option<Target> {
        let assigned = self.assigned.borrow().clone();
        match self.consumer.next_target(&assigned).await {
            Ok(target) => return Some(target),
            Err(error) => report_invalid(self.run, &error),
        }
        tokio::time::sleep(FETCH_WAIT).await;
        None
    }

    /// Acknowledges records, and returns others. Must not be cancelled, or the history would lack an attempt.
    pub async fn fetch(
        &mut self,
        target: &Target,
        answers: &[Answer<'_>],
        records_max: usize,
    ) -> Vec<AcquiredRecord> {
        let invoked = self.run.now();
        let backoff = tokio::time::sleep(FETCH_WAIT);
        let response = self.consumer.fetch(target, &by_partition(answers), records_max, FETCH_WAIT).await;
        self.record_answers(answers, invoked, response.as_ref().map(|(confirmations, _)| confirmations));
        if let Err(RequestError::NoResponse(_)) = response {
            for &index in &target.partitions {
                let fetch = LostFetch { invoked, records_max };
                self.queues.with(self.group, index, |history| history.lost_fetches.push(fetch));
            }
        }
        let acquired = response.map(|(_, acquired)| acquired).unwrap_or_default();
        acquired.iter().for_each(|acquired| self.record_delivery(acquired, invoked));
        // Errors return at once: without a backoff it would spin until there is a new leader.
        if acquired.is_empty() {
            backoff.await;
        }
        acquired
    }

    /// Returns whether its session has lasted.
    pub async fn acknowledge(&mut self, target: &Target, answers: &[Answer<'_>]) -> bool {
        let invoked = self.run.now();
        let response = self.consumer.acknowledge(target, &by_partition(answers)).await;
        self.record_answers(answers, invoked, response.as_ref());
        response.is_ok()
    }

    fn record_delivery(&self, acquired: &AcquiredRecord, invoked: At) {
        let AcquiredRecord { index, ref record, count, epoch } = *acquired;
        let Self { run, client, .. } = *self;
        // So that the run's checker compares it with what the log has at that offset.
        let partition = self.topic.partitions[index];
        run.record_assign(client, partition, record.offset);
        run.record_poll(
            Poll { invoked, ..run.empty_poll(client, partition, Reading::DuringLoad) },
            [(record.offset, record.key.as_deref(), record.value.as_deref())].into_iter(),
        );
        let key = record.key.as_deref().map(<[u8]>::to_vec);
        let delivery = Delivery {
            offset: record.offset,
            key,
            count,
            member: client,
            epoch,
            invoked,
            completed: run.now(),
        };
        self.queues.with(self.group, index, |history| history.deliveries.push(delivery));
    }

    fn record_answers(
        &self,
        answers: &[Answer<'_>],
        invoked: At,
        response: Result<&Confirmations, &RequestError>,
    ) {
        if let Err(error) = response {
            report_invalid(self.run, error);
        }
        for &(acquired, kind) in answers {
            let result = response.map_err(Clone::clone).and_then(|confirmations| {
                let missing = || RequestError::InvalidResponse("acknowledgements have no result".to_owned());
                let result = confirmations.get(&acquired.index).cloned().unwrap_or_else(|| Err(missing()));
                result.inspect_err(|error| report_invalid(self.run, error))
            });
            if result.is_ok() && kind == AcknowledgeType::Accept {
                self.run.note_commit(self.group.id);
            }
            let acknowledgement = Acknowledgement {
                offset: acquired.record.offset,
                kind,
                member: self.client,
                epoch: acquired.epoch,
                invoked,
                completed: self.run.now(),
                outcome: outcome(result),
            };
            self.queues
                .with(self.group, acquired.index, |history| history.acknowledgements.push(acknowledgement));
        }
    }
}

fn by_partition(answers: &[Answer<'_>]) -> Acknowledgements {
    let mut all = Acknowledgements::new();
    for (acquired, kind) in answers {
        all.entry(acquired.index).or_default().push((acquired.record.offset, *kind));
    }
    all
}

fn outcome(result: Result<(), RequestError>) -> Outcome<()> {
    match result {
        Ok(()) => Outcome::Ok(()),
        // The broker has applied nothing.
        Err(RequestError::Refused(
            code @ (ErrorCode::InvalidRecordState
            | ErrorCode::ShareSessionNotFound
            | ErrorCode::InvalidShareSessionEpoch),
        )) => Outcome::Failed(code.to_string()),
        Err(error) => Outcome::Unknown(error.to_string()),
    }
}

fn report_invalid(run: &Run, error: &RequestError) {
    if let RequestError::InvalidResponse(reason) = error {
        run.report(format!("a member of a share group: {reason}"));
    }
}
