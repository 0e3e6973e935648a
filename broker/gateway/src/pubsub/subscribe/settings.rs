//! The validated options of a join, and the limits on all subscribers of a broker.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::{Code, Status};
use vltava_model::{ErrorCode, Refusal};
use vltava_proto::pubsub::{Join, StartPosition};
use vltava_proto::v1::{IsolationLevel, offset_query};

use crate::pubsub::status;

const SUBSCRIBERS_MAX: usize = 10_000;
/// Each assigned partition has a task, and a waiting fetch at its leader.
const PARTITIONS_MAX: usize = 100_000;
/// The most bytes of a response's topic name, member id and numbers.
const ENVELOPE_BYTES_MAX: usize = 600;

#[derive(Clone, Copy)]
pub struct SubscriberSettings {
    pub start: offset_query::At,
    pub isolation: IsolationLevel,
    /// `None` leaves the window to the broker.
    pub unacknowledged_max: Option<usize>,
    pub acknowledge_timeout: Duration,
    pub has_notices: bool,
    pub is_skip_fatal: bool,
    pub message_bytes_max: usize,
}

impl SubscriberSettings {
    pub fn parse(join: &Join) -> Result<Self, Status> {
        check("the length of group", join.group.len(), 1..=i16::MAX as usize)?;
        check("the number of topics", join.topics.len(), 1..=1000)?;
        check("the length of member_id", join.member_id.len(), 0..=255)?;
        check("the length of client_id", join.client_id.len(), 0..=255)?;
        let start = match StartPosition::try_from(join.start) {
            Ok(StartPosition::Earliest) => offset_query::At::Earliest(true),
            Ok(StartPosition::Latest) => offset_query::At::Latest(true),
            Err(_) => {
                return Err(status::invalid(format!(
                    "this broker does not know the start position {}",
                    join.start
                )));
            }
        };
        let records = join.max_unacknowledged_records as usize;
        let message_bytes = or_default(join.max_message_bytes, usize::MAX);
        let timeout_ms = or_default(join.acknowledge_timeout_ms, 300_000);
        check("max_unacknowledged_records", records, 0..=100_000)?;
        check("max_message_bytes", message_bytes, 4096..=usize::MAX)?;
        check("acknowledge_timeout_ms", timeout_ms, 1000..=86_400_000)?;
        Ok(Self {
            start,
            isolation: if join.read_committed {
                IsolationLevel::ReadCommitted
            } else {
                IsolationLevel::ReadUncommitted
            },
            unacknowledged_max: (records > 0).then_some(records),
            acknowledge_timeout: Duration::from_millis(timeout_ms as u64),
            has_notices: join.notices,
            is_skip_fatal: join.fail_on_skip,
            message_bytes_max: message_bytes,
        })
    }

    /// The bytes of records or notices that certainly fit into one response.
    pub fn content_bytes_max(&self) -> usize {
        self.message_bytes_max - ENVELOPE_BYTES_MAX
    }
}

fn or_default(value: u32, default: usize) -> usize {
    if value == 0 { default } else { value as usize }
}

fn check(name: &str, value: usize, allowed: RangeInclusive<usize>) -> Result<(), Status> {
    if allowed.contains(&value) {
        return Ok(());
    }
    let range = match allowed.into_inner() {
        (min, usize::MAX) => format!("at least {min}"),
        (min, max) => format!("from {min} to {max}"),
    };
    Err(status::invalid(format!("{name} is {value}, but must be {range}")))
}

#[derive(Clone)]
pub struct SubscriberLimits {
    subscribers: Arc<Semaphore>,
    partitions: Arc<Semaphore>,
}

impl Default for SubscriberLimits {
    fn default() -> Self {
        Self {
            subscribers: Arc::new(Semaphore::new(SUBSCRIBERS_MAX)),
            partitions: Arc::new(Semaphore::new(PARTITIONS_MAX)),
        }
    }
}

impl SubscriberLimits {
    pub fn admit_subscriber(&self) -> Result<OwnedSemaphorePermit, Status> {
        self.subscribers.clone().try_acquire_owned().map_err(|_| exhausted(SUBSCRIBERS_MAX, "subscribers"))
    }

    pub fn admit_partition(&self) -> Result<OwnedSemaphorePermit, Status> {
        self.partitions
            .clone()
            .try_acquire_owned()
            .map_err(|_| exhausted(PARTITIONS_MAX, "subscribed partitions"))
    }
}

fn exhausted(max: usize, what: &str) -> Status {
    let message = format!("the broker has reached its limit of {max} {what}: subscribe at another broker");
    status::with_code(Code::ResourceExhausted, Refusal::new(ErrorCode::ThrottlingQuotaExceeded, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_broker_refuses_subscribers_until_one_ends() {
        let limits = SubscriberLimits::default();
        let mut admitted: Vec<_> = (0..SUBSCRIBERS_MAX).map(|_| limits.admit_subscriber().unwrap()).collect();
        assert_eq!(limits.admit_subscriber().unwrap_err().code(), Code::ResourceExhausted);
        admitted.pop();
        assert!(limits.admit_subscriber().is_ok());
    }
}
