//! What the applications do. They retry nothing: every error that a library returns is reported. A producer is
//! then replaced and a member continues, so that one round can find several faults.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::task::JoinHandle;
use vltava_model::Offset;

use super::admin::Offsets;
use super::application::{Application, Workload, random_for};
use super::context::Context;
use super::ledger::{Outcome, StoredRecord};
use super::topics::{BYSTANDER, Pace};
use crate::clients::{CallError, DriverEvent, Session};

/// A call that takes longer counts as an error. Most libraries would give up only after two minutes or more.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Waiting longer for a hang that would be tolerated anyway only prolongs the round.
const KNOWN_HANG_TIMEOUT: Duration = Duration::from_secs(5);
/// The error of a call that exceeds its timeout.
pub const HANG: &str = "the call did not return";
const ERROR_BACKOFF: Duration = Duration::from_millis(500);
/// A producer sends these without waiting, so that several requests can be in flight.
const RECORDS_PER_CYCLE: usize = 3;
/// The mean pause of a busy application between two calls.
const PAUSE: Duration = Duration::from_millis(400);
/// A member is replaced after this many errors in a row.
const MEMBER_FAILURES_MAX: u32 = 20;
const ABORT_PROBABILITY: f64 = 0.25;
/// The other cycles of such a library wait for each record, which lets the ledger check their order, and also what
/// becomes of them in a leader change.
const OVERLAP_PROBABILITY: f64 = 0.5;

/// An application that runs until this is dropped.
pub struct RunningApplication {
    pub application: Application,
    /// The latest checkpoint since whose beginning it has done its work without an error. Members leave it
    /// at zero, because their progress is in the ledger and in their group.
    pub checkpoint: Arc<AtomicU64>,
    task: JoinHandle<()>,
}

impl RunningApplication {
    pub fn start(application: Application, context: &Arc<Context>) -> Self {
        let checkpoint = Arc::<AtomicU64>::default();
        let worker = Worker {
            application: application.clone(),
            context: context.clone(),
            checkpoint: checkpoint.clone(),
            random: random_for(context.seed, &application.name()),
            stored_offset: None,
        };
        Self { application, checkpoint, task: tokio::spawn(worker.run()) }
    }
}

impl Drop for RunningApplication {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct Worker {
    application: Application,
    context: Arc<Context>,
    checkpoint: Arc<AtomicU64>,
    random: StdRng,
    /// A standalone consumer's last commit, unless that failed.
    stored_offset: Option<Offset>,
}

impl Worker {
    async fn run(mut self) {
        loop {
            let Err(error) = self.run_client().await;
            self.context.report.error(&self.application, &error.to_string());
            tokio::time::sleep(ERROR_BACKOFF).await;
        }
    }

    async fn run_client(&mut self) -> Result<std::convert::Infallible, CallError> {
        self.context.report.record_new_client(&self.application);
        let mut session = self.open().await?;
        if self.application.workload == Workload::Member {
            return self.consume(&mut session).await;
        }
        loop {
            let checkpoint = self.wait_for_turn().await;
            let has_progressed = match self.application.workload {
                Workload::Transactional => self.transact(&mut session).await?,
                Workload::Standalone => self.advance_offset(&mut session).await.map(|()| true)?,
                _ => self.produce(&mut session).await.map(|()| true)?,
            };
            if has_progressed {
                self.checkpoint.store(checkpoint, Ordering::SeqCst);
            }
        }
    }

    async fn open(&self) -> Result<Session, CallError> {
        let application = &self.application;
        let mut session = Session::connect(application.driver_port).await?;
        let command = match application.workload {
            Workload::Standalone => format!("attach {BYSTANDER}"),
            _ => format!("open {}", application.topic.name()),
        };
        let connection = self.context.connection(application.library);
        self.call(
            &mut session,
            &format!("{command} {connection} {}", application.properties()),
            &mut Vec::new(),
        )
        .await?;
        match application.workload {
            Workload::Transactional => self.call(&mut session, "init", &mut Vec::new()).await?,
            Workload::Member => self.call(&mut session, "strict", &mut Vec::new()).await?,
            Workload::Producer | Workload::Standalone => {}
        }
        Ok(session)
    }

    /// Returns the current checkpoint. A quiet application first waits for one that it has not completed.
    async fn wait_for_turn(&mut self) -> u64 {
        let mut current = self.context.checkpoint.subscribe();
        if self.application.topic.pace == Pace::Quiet {
            let completed = self.checkpoint.load(Ordering::SeqCst);
            current.wait_for(|number| *number > completed).await.expect("the context holds the sender");
        }
        *current.borrow()
    }

    async fn pause(&mut self) {
        tokio::time::sleep(PAUSE.mul_f64(self.random.random_range(0.0..2.0))).await;
    }

    fn resolve(&self, values: &[String], outcome: Outcome) {
        let mut ledger = self.context.ledger(self.application.topic);
        values.iter().for_each(|value| ledger.resolve(value, outcome));
    }

    /// Sends some records, and returns the values of the reliable ones once the library has reported all of them.
    async fn write(&mut self, session: &mut Session) -> Result<Vec<String>, CallError> {
        let topic = self.application.topic;
        let name = self.application.name();
        let mut values = Vec::new();
        let mut events = Vec::new();
        let library = self.application.library;
        let is_overlapping =
            library.has_application_batching() && self.random.random_bool(OVERLAP_PROBABILITY);
        let sent = async {
            if is_overlapping {
                self.call(session, "overlap-sends", &mut events).await?;
            }
            for number in 0..RECORDS_PER_CYCLE {
                // Concurrent calls have no order.
                let value =
                    self.context.ledger(topic).register(&name, library.has_idempotence() && !is_overlapping);
                let command =
                    format!("send-keyed {number} {} {}", topic.name(), BASE64_STANDARD.encode(&value));
                values.push(value);
                self.call(session, &command, &mut events).await?;
                if topic.pace == Pace::Busy {
                    self.pause().await;
                }
            }
            self.call(session, "flush", &mut events).await
        };
        let result = sent.await;
        let mut delivered = Vec::new();
        let mut unreliable = Vec::new();
        let mut failure = None;
        for event in events {
            match event {
                DriverEvent::Delivered { number, .. } => {
                    delivered.extend(values.get(number as usize).cloned())
                }
                DriverEvent::Undelivered { reason, .. } => failure = failure.or(Some(reason)),
                DriverEvent::Unreliable { number } if is_overlapping => {
                    unreliable.extend(values.get(number as usize))
                }
                _ => {}
            }
        }
        if is_overlapping {
            let mut ledger = self.context.ledger(topic);
            delivered.iter().for_each(|value| ledger.require_unique(value));
        }
        if !topic.is_transactional {
            self.resolve(&delivered, Outcome::Acknowledged);
        }
        // A record's own error is the cause of whatever the later calls have returned.
        if let Some(reason) = failure {
            return Err(CallError::Failed(format!("delivery: {reason}")));
        }
        result?;
        if delivered.len() + unreliable.len() != values.len() {
            return Err(CallError::Violation("flush returned before each record had one outcome".to_owned()));
        }
        Ok(delivered)
    }

    async fn produce(&mut self, session: &mut Session) -> Result<(), CallError> {
        self.write(session).await.map(drop)
    }

    /// Returns whether it chose to commit.
    async fn transact(&mut self, session: &mut Session) -> Result<bool, CallError> {
        self.call(session, "begin", &mut Vec::new()).await?;
        let values = self.write(session).await?;
        let should_commit =
            !(self.application.library.has_reliable_aborts() && self.random.random_bool(ABORT_PROBABILITY));
        self.call(session, if should_commit { "commit" } else { "abort" }, &mut Vec::new()).await?;
        self.resolve(&values, if should_commit { Outcome::Acknowledged } else { Outcome::Aborted });
        Ok(should_commit)
    }

    async fn advance_offset(&mut self, session: &mut Session) -> Result<(), CallError> {
        let mut events = Vec::new();
        self.call(session, "fetch-offsets 0", &mut events).await?;
        let [DriverEvent::CommittedOffset { offset, .. }] = events[..] else {
            return Err(CallError::Violation("the driver did not return one offset".to_owned()));
        };
        if let Some(stored) = self.stored_offset.take()
            && offset != Some(stored)
        {
            return Err(CallError::Violation(format!(
                "it committed offset {stored}, but fetched {offset:?}"
            )));
        }
        let next = offset.unwrap_or(Offset::ZERO).next();
        self.call(session, &format!("commit-offsets 0={next}"), &mut events).await?;
        self.stored_offset = Some(next);
        Ok(())
    }

    /// Returns only if the client has to be replaced.
    async fn consume(&mut self, session: &mut Session) -> Result<std::convert::Infallible, CallError> {
        let group = self.application.group();
        let mut uncommitted = BTreeMap::new();
        let mut floor = Offsets::new();
        let mut failures = 0;
        loop {
            // A library may hold records that it fetched before a commit, so a floor applies one poll later.
            let next_floor = self.context.committed.borrow().get(&group).cloned().unwrap_or_default();
            let mut events = Vec::new();
            let mut result = self.call(session, "poll", &mut events).await;
            self.process(&events, &floor, &mut uncommitted);
            floor = next_floor;
            if result.is_ok() && !uncommitted.is_empty() {
                let pairs: Vec<String> =
                    uncommitted.iter().map(|(index, next)| format!("{index}={next}")).collect();
                events.clear();
                result =
                    self.call(session, &format!("commit-offsets {}", pairs.join(" ")), &mut events).await;
                if result.is_ok() {
                    uncommitted.clear();
                }
                self.process(&events, &floor, &mut uncommitted);
            }
            match result {
                Ok(()) => failures = 0,
                Err(error @ CallError::Violation(_)) => return Err(error),
                Err(error) if failures + 1 == MEMBER_FAILURES_MAX => return Err(error),
                Err(error) => {
                    failures += 1;
                    self.context.report.error(&self.application, &error.to_string());
                }
            }
            self.pause().await;
        }
    }

    fn process(&self, events: &[DriverEvent], floor: &Offsets, uncommitted: &mut Offsets) {
        let mut repeated = None;
        for event in events {
            if let DriverEvent::Rebalanced { index } = event {
                uncommitted.remove(index);
            } else if let Some(record) = StoredRecord::from_event(event) {
                let position = record.position;
                if floor.get(&position.partition).is_some_and(|committed| position.offset < *committed) {
                    repeated = repeated.or(Some(position));
                }
                self.context.receive(self.application.topic, &self.application.group(), &record);
                uncommitted.insert(position.partition, position.offset.next());
            }
        }
        if let Some(position) = repeated {
            let error = format!("poll: it returned committed records again, from {position}");
            self.context.report.error(&self.application, &error);
        }
    }

    /// After a violation, the session is unusable.
    async fn call(
        &self,
        session: &mut Session,
        command: &str,
        events: &mut Vec<DriverEvent>,
    ) -> Result<(), CallError> {
        let hang = format!("{}: {HANG}", command.split(' ').next().unwrap_or_default());
        let is_known = self.context.report.find_known(&self.application, &hang).is_some();
        let timeout = if is_known { KNOWN_HANG_TIMEOUT } else { CALL_TIMEOUT };
        tokio::time::timeout(timeout, session.call(command, events))
            .await
            .unwrap_or(Err(CallError::Violation(hang)))
    }
}
