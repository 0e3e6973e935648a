//! The client's errors, classified by the caller's next step: retry, or give up.

use tonic::Status;
use vltava_model::{ErrorClass, ErrorCode};
use vltava_proto::status;
use vltava_proto::v1::ErrorDetail;

use crate::security;

/// Whether a failed request took effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Certainty {
    /// It did not, and never will.
    NotDone,
    /// It may have, or still may: the response was lost, or leaves the outcome open.
    Unknown,
}

impl Certainty {
    /// The certainty that an error code gives about one attempt. Codes that a server also returns after it
    /// has begun the work (lost leadership, disk failure, timeout) give `Unknown`.
    pub fn of(code: ErrorCode) -> Self {
        use ErrorCode::*;
        match code {
            OffsetOutOfRange
            | CorruptMessage
            | UnknownTopicOrPartition
            | LeaderNotAvailable
            | MessageTooLarge
            | InvalidTopicException
            | NotEnoughReplicas
            | InvalidRequiredAcks
            | TopicAuthorizationFailed
            | GroupAuthorizationFailed
            | ClusterAuthorizationFailed
            | TransactionalIdAuthorizationFailed
            | SaslAuthenticationFailed
            | SecurityDisabled
            | UnacceptableCredential
            | InvalidTimestamp
            | UnsupportedVersion
            | TopicAlreadyExists
            | InvalidPartitions
            | InvalidReplicationFactor
            | InvalidReplicaAssignment
            | InvalidConfig
            | InvalidRequest
            | UnsupportedForMessageFormat
            | PolicyViolation
            | OutOfOrderSequenceNumber
            | InvalidProducerEpoch
            | UnknownProducerId
            | UnsupportedCompressionType
            | InvalidRecord
            | ThrottlingQuotaExceeded
            | ProducerFenced
            | UnknownTopicId
            | InconsistentTopicId
            | InvalidGroupId
            | GroupIdNotFound
            | NonEmptyGroup
            | GroupSubscribedToTopic => Self::NotDone,
            _ => Self::Unknown,
        }
    }
}

/// An error from a server, from the connection or from the client itself.
///
/// [`Self::is_retriable`] tells whether another attempt can succeed, and [`Self::certainty`] tells whether it
/// could apply the request twice.
///
/// # Examples
/// ```no_run
/// # use vltava_client::{Certainty, Delivery};
/// # async fn run(delivery: Delivery) -> Result<(), Box<dyn std::error::Error>> {
/// match delivery.await {
///     Ok(written) => println!("written at offset {:?}", written.offset),
///     Err(error) if error.certainty() == Certainty::NotDone => eprintln!("not written: {error}"),
///     Err(error) => eprintln!("sending it again could write a duplicate: {error}"),
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{code}: {message}")]
pub struct ClientError {
    code: ErrorCode,
    message: String,
    certainty: Certainty,
    detail: Option<Box<ErrorDetail>>,
}

impl ClientError {
    /// A client-side error. Its certainty is that of a server's response with this code.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), certainty: Certainty::of(code), detail: None }
    }

    /// Overrides the certainty that the code implies.
    #[must_use]
    pub fn with_certainty(mut self, certainty: Certainty) -> Self {
        self.certainty = certainty;
        self
    }

    /// Whether the request took effect: for a record, whether it may have been written.
    pub fn certainty(&self) -> Certainty {
        self.certainty
    }

    /// The error code, as in Kafka.
    pub fn code(&self) -> ErrorCode {
        self.code
    }

    /// A human-readable description. Match on [`Self::code`] instead of this text.
    pub fn message(&self) -> &str {
        &self.message
    }

    /// How to react to the error.
    pub fn class(&self) -> ErrorClass {
        self.code.class()
    }

    /// Whether a retry may succeed. This does not mean that a retry is safe: see [`Self::certainty`].
    pub fn is_retriable(&self) -> bool {
        self.class() != ErrorClass::GiveUp
    }

    /// The details from the server; `None` for a client-side error.
    pub fn detail(&self) -> Option<&ErrorDetail> {
        self.detail.as_deref()
    }
}

impl From<ErrorDetail> for ClientError {
    fn from(detail: ErrorDetail) -> Self {
        let code = status::code_of(&detail);
        let message = detail.message.clone();
        let certainty = Certainty::of(code);
        Self { code, message, certainty, detail: Some(Box::new(detail)) }
    }
}

impl From<Status> for ClientError {
    fn from(status: Status) -> Self {
        if let Some(error) = security::from_status(&status) {
            return error;
        }
        let error = Self::from(status::detail_of(&status));
        // A status without details comes from the connection, not from a server, and may have replaced a
        // response.
        if status.details().is_empty() { error.with_certainty(Certainty::Unknown) } else { error }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_servers_refusal_makes_it_certain_that_nothing_was_done() {
        let certainty = |status: Status| ClientError::from(status).certainty();
        assert_eq!(certainty(status::status(ErrorCode::MessageTooLarge, "no")), Certainty::NotDone);
        assert_eq!(certainty(status::status(ErrorCode::NotEnoughReplicas, "no")), Certainty::NotDone);
        for code in [
            ErrorCode::RequestTimedOut,
            ErrorCode::NetworkException,
            ErrorCode::NotLeaderOrFollower,
            ErrorCode::NotEnoughReplicasAfterAppend,
            ErrorCode::KafkaStorageError,
            ErrorCode::UnknownServerError,
            ErrorCode::DuplicateSequenceNumber,
        ] {
            assert_eq!(certainty(status::status(code, "begun")), Certainty::Unknown, "{code}");
        }
        // For example, the response was too large for this client.
        assert_eq!(certainty(Status::out_of_range("decoded message length too large")), Certainty::Unknown);
    }
}
