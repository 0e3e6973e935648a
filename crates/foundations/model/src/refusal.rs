//! The error type of all requests, whichever protocol they came by.

use crate::{ErrorCode, LeaderEpoch, NodeId, Offset};

/// Which meaning an error code has, where a receiver acts on the difference. The codes are Kafka's and cannot grow with the
/// broker; this type can. A node of an earlier release sends no cause.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cause {
    /// The client is over one of its quotas. Without this cause, `THROTTLING_QUOTA_EXCEEDED` means that the server is busy.
    Quota,
    /// `delete.topic.enable=false`.
    DeletionDisabled,
    /// The topic validates schema ids, and a record's key has none.
    KeyWithoutSchemaId,
    /// The same for a record's value.
    ValueWithoutSchemaId,
}

/// The error of a request that failed, or whose outcome is unknown.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{code}: {message}")]
pub struct Refusal {
    /// The error code for the client.
    pub code: ErrorCode,
    /// Tells apart the meanings of the code.
    pub cause: Option<Cause>,
    /// What is wrong and, where that is known, what to do.
    pub message: String,
    /// The node to ask instead, where that is known.
    pub leader: Option<NodeId>,
    /// The epoch in which that node leads the partition, if it does.
    pub leader_epoch: Option<LeaderEpoch>,
    /// For an offset that is out of range: the first one that can be read.
    pub log_start: Option<Offset>,
    /// For an offset that is out of range: the first one that can't be read yet.
    pub high_watermark: Option<Offset>,
    /// For a batch with invalid records: the index of the first one.
    pub record_index: Option<u32>,
}

impl Refusal {
    /// An error without a leader hint or offsets.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self {
            code,
            cause: None,
            record_index: None,
            message: message.into(),
            leader: None,
            leader_epoch: None,
            log_start: None,
            high_watermark: None,
        }
    }

    /// The error for a client that tries to write, change or delete an internal topic.
    pub fn internal_topic(name: &str) -> Self {
        let what = format!("topic {name} is an internal topic: clients can only read it");
        Self::new(ErrorCode::InvalidTopicException, what)
    }

    /// The refusal of a whole DeleteTopics request with `delete.topic.enable=false`.
    pub fn deletion_disabled() -> Self {
        let message = "topic deletion is disabled: remove delete.topic.enable=false from the nodes' config files, and restart them";
        Self { cause: Some(Cause::DeletionDisabled), ..Self::new(ErrorCode::PolicyViolation, message) }
    }

    /// The error for a client that is over one of its quotas.
    pub fn over_quota(message: impl Into<String>) -> Self {
        Self { cause: Some(Cause::Quota), ..Self::new(ErrorCode::ThrottlingQuotaExceeded, message) }
    }

    /// The error for a request whose decision breaks an invariant, and was discarded. The node keeps serving other requests.
    ///
    /// # Panics
    /// With debug assertions, so that tests and the simulator stop at the cause.
    #[track_caller]
    pub fn broken_invariant(what: impl std::fmt::Display) -> Self {
        let message = format!("an invariant is broken: {what}. Report a bug with the log");
        debug_assert!(false, "{message}");
        Self::new(ErrorCode::UnknownServerError, message)
    }

    /// The error for an unknown topic. It begins like Kafka's message, which scripts search for.
    pub fn unknown_topic(name: &str) -> Self {
        let what = format!("This server does not host this topic-partition: topic {name} does not exist");
        Self::new(ErrorCode::UnknownTopicOrPartition, what)
    }

    /// Adds the node to ask instead.
    #[must_use]
    pub fn with_leader(self, leader: Option<NodeId>) -> Self {
        Self { leader, ..self }
    }
}
