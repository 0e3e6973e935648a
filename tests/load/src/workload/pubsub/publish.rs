//! Publishers. Each has keys of its own, and writes until the run is stopped.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Status};
use vltava_history::combined::Position;
use vltava_proto::pubsub::{PublishRequest, PublishResponse, Record};

use super::history::{Publication, PublishOutcome, RecordId};
use super::{MESSAGE_BYTES_MAX, NAME, PubSubWorkload, Stubs};
use crate::workload::{BurstOptions, pause};

const KEYS: u32 = 4;
const IN_FLIGHT_MAX: usize = 16;

struct Publisher {
    workload: PubSubWorkload,
    name: String,
    random: StdRng,
    stubs: Stubs,
    bursts: BurstOptions,
}

struct NumberedRequest {
    ids: Range<RecordId>,
    request: PublishRequest,
}

impl PubSubWorkload {
    /// Repeats each request at random brokers until it succeeds, and sometimes after that.
    pub async fn publish_with_tokens(self, host: u32, bursts: BurstOptions) {
        let mut publisher = Publisher::new(&self, format!("{NAME} caller {host}"), bursts);
        self.run.until_stopped(Box::pin(publisher.run_calls())).await;
    }

    /// Never repeats a request, so any duplicate is the broker's.
    pub async fn publish_on_streams(self, host: u32, bursts: BurstOptions) {
        let mut publisher = Publisher::new(&self, format!("{NAME} streamer {host}"), bursts);
        while let Some(result) = self.run.until_stopped(Box::pin(publisher.run_stream())).await {
            if let Err(status) = result {
                self.back_off(&publisher.name, &status).await;
            }
        }
    }
}

impl Publisher {
    fn new(workload: &PubSubWorkload, name: String, bursts: BurstOptions) -> Self {
        let run = &workload.run;
        run.expect_commits(&name);
        Self {
            workload: workload.clone(),
            random: run.random(&name),
            stubs: run.pubsub_stubs(),
            name,
            bursts,
        }
    }

    /// Adds the records to the history.
    fn draw_request(&mut self, call: usize, has_oversized_record: bool) -> NumberedRequest {
        let random = &mut self.random;
        let mut history = self.workload.history();
        let first = history.publications.len();
        let ids = first..first + random.random_range(1..=self.bursts.records_max);
        let oversized = has_oversized_record.then(|| random.random_range(ids.clone()));
        let records = ids.clone().map(|id| {
            let key =
                random.random_ratio(3, 4).then(|| format!("{} {}", self.name, random.random_range(0..KEYS)));
            let size = if oversized == Some(id) { MESSAGE_BYTES_MAX } else { random.random_range(10..300) };
            let publication = Publication {
                key,
                size,
                call,
                may_be_rejected: has_oversized_record,
                outcome: PublishOutcome::InDoubt,
            };
            let record = Record {
                key: publication.key.clone().map(Into::into),
                value: Some(publication.value(id).into()),
                ..Record::default()
            };
            history.publications.push(publication);
            record
        });
        NumberedRequest { request: PublishRequest::new(NAME, records), ids }
    }

    async fn run_calls(&mut self) -> Infallible {
        let mut token = Bytes::new();
        loop {
            if token.is_empty() {
                token = self.call_until_success(&PublishRequest::new(NAME, [])).await.next_token;
            }
            pause(&mut self.random, self.bursts.pause_max).await;
            let call = self.workload.history().begin_call();
            let NumberedRequest { ids, mut request } = self.draw_request(call, false);
            request.token = std::mem::take(&mut token);
            if self.random.random_ratio(1, 4) {
                // The abandoned attempt races with the next one.
                let patience = Duration::from_millis(self.random.random_range(1..30));
                let _ = timeout(patience, self.stubs.pick(&mut self.random).publish(request.clone())).await;
                if self.random.random_ratio(1, 5) {
                    continue;
                }
            }
            let response = self.call_until_success(&request).await;
            self.record_response(ids.clone(), &response);
            let is_repeated = self.random.random_ratio(1, 4);
            let last = if is_repeated { self.call_until_success(&request).await } else { response.clone() };
            if last.results != response.results || !last.failures.is_empty() || last.next_token.is_empty() {
                self.workload
                    .run
                    .report(format!("records {ids:?} with a token got {response:?}, then {last:?}"));
            }
            token = last.next_token;
        }
    }

    async fn call_until_success(&mut self, request: &PublishRequest) -> PublishResponse {
        loop {
            let mut request = Request::new(request.clone());
            request.set_timeout(Duration::from_millis(self.random.random_range(500..8_000)));
            match self.stubs.pick(&mut self.random).publish(request).await {
                Ok(response) => return response.into_inner(),
                Err(status) => self.workload.back_off(&self.name, &status).await,
            }
        }
    }

    async fn run_stream(&mut self) -> Result<(), Status> {
        let call = self.workload.history().begin_call();
        let (sender, receiver) = mpsc::channel(IN_FLIGHT_MAX);
        let mut stub = self.stubs.pick(&mut self.random);
        let mut responses = stub.publish_stream(ReceiverStream::new(receiver)).await?.into_inner();
        let mut in_flight = VecDeque::new();
        for _ in 0..self.random.random_range(1..200) {
            if in_flight.len() < IN_FLIGHT_MAX
                && let Ok(permit) = sender.try_reserve()
            {
                let has_oversized_record = self.random.random_ratio(1, 20);
                let NumberedRequest { ids, request } = self.draw_request(call, has_oversized_record);
                in_flight.push_back(ids);
                permit.send(request);
            }
            let is_in_burst = self.random.random_ratio(2, 3);
            let pause_max = if is_in_burst { Duration::from_millis(5) } else { 2 * self.bursts.pause_max };
            let send_at = Instant::now() + pause_max.mul_f64(self.random.random());
            while let Ok(message) = timeout_at(send_at, responses.message()).await {
                let message = message?.ok_or_else(|| Status::internal("an open stream ended with OK"))?;
                self.record_responses(&mut in_flight, &message.responses)?;
            }
        }
        drop(sender);
        while let Some(message) = responses.message().await? {
            self.record_responses(&mut in_flight, &message.responses)?;
        }
        if in_flight.is_empty() {
            Ok(())
        } else {
            Err(Status::internal("the stream ended with OK before its last response"))
        }
    }

    fn record_responses(
        &self,
        in_flight: &mut VecDeque<Range<RecordId>>,
        responses: &[PublishResponse],
    ) -> Result<(), Status> {
        for response in responses {
            let ids = in_flight.pop_front().ok_or_else(|| Status::internal("a response has no request"))?;
            self.record_response(ids, response);
        }
        Ok(())
    }

    fn record_response(&self, ids: Range<RecordId>, response: &PublishResponse) {
        let run = &self.workload.run;
        let mut history = self.workload.history();
        let publications = &mut history.publications[ids.clone()];
        for (index, publication) in publications.iter_mut().enumerate() {
            match outcome_of(response, index) {
                Some(outcome) if outcome != PublishOutcome::Rejected || publication.may_be_rejected => {
                    publication.outcome = outcome
                }
                _ => return run.report(format!("records {ids:?} of {} got {response:?}", self.name)),
            }
        }
        if response.failures.is_empty() {
            run.note_commit(&self.name);
        }
    }
}

/// `None` if the response contradicts itself, or has a permanent error that this workload does not provoke.
fn outcome_of(response: &PublishResponse, index: usize) -> Option<PublishOutcome> {
    let result = response.results.get(index)?;
    let failure = response.failures.iter().find(|it| it.record_indexes.contains(&(index as u32)));
    match (result.offset, failure) {
        (Some(offset), None) => {
            Some(PublishOutcome::Stored(Position { partition: result.partition, offset }))
        }
        (None, Some(failure)) if failure.is_retriable && failure.is_in_doubt => Some(PublishOutcome::InDoubt),
        (None, Some(failure)) if failure.is_retriable => Some(PublishOutcome::Failed),
        (None, Some(failure))
            if matches!(&*failure.error, "MESSAGE_TOO_LARGE" | "OPERATION_NOT_ATTEMPTED") =>
        {
            Some(PublishOutcome::Rejected)
        }
        _ => None,
    }
}
