//! Maps refusals to Kafka's error codes. [`super::handled_errors`] decides which of them a client gets.

use vltava_model::{Cause, ErrorCode, LeaderEpoch, NodeId, Refusal};

pub const NONE: i16 = 0;

// Codes that only this protocol has. `ErrorCode` has those that gRPC clients can get too.
pub const REPLICA_NOT_AVAILABLE: i16 = 9;
pub const LOG_DIR_NOT_FOUND: i16 = 57;
pub const DELEGATION_TOKEN_AUTH_DISABLED: i16 = 61;
pub const DELEGATION_TOKEN_REQUEST_NOT_ALLOWED: i16 = 64;
pub const DELEGATION_TOKEN_AUTHORIZATION_FAILED: i16 = 65;
pub const INVALID_PRINCIPAL_TYPE: i16 = 67;
const TOPIC_DELETION_DISABLED: i16 = 73;
pub const UNKNOWN_SUBSCRIPTION_ID: i16 = 117;
pub const TELEMETRY_TOO_LARGE: i16 = 118;
pub const STREAMS_INVALID_TOPOLOGY: i16 = 130;

/// The Kafka error code of a refusal.
///
/// A busy server is no quota in Kafka's terms, and clients that expect quota errors only for admin requests
/// give up on that code. NOT_ENOUGH_REPLICAS is one that all clients retry, knowing that nothing was written.
pub fn code(refusal: &Refusal) -> i16 {
    match (refusal.code, refusal.cause) {
        (ErrorCode::ThrottlingQuotaExceeded, None) => ErrorCode::NotEnoughReplicas.number(),
        (_, Some(Cause::DeletionDisabled)) => TOPIC_DELETION_DISABLED,
        (code, _) => code.number(),
    }
}

/// The error code and message of a result.
pub fn code_and_message<T>(result: &Result<T, Refusal>) -> (i16, Option<String>) {
    match result {
        Ok(_) => (NONE, None),
        Err(refusal) => (code(refusal), Some(refusal.message.clone())),
    }
}

/// The new leader of a partition, for clients that switch to it without a metadata request (KIP-951). They
/// need its epoch: without one, Java and franz-go ignore the hint, and librdkafka refreshes its metadata
/// later than it otherwise would.
pub fn new_leader(refusal: &Refusal) -> Option<(NodeId, LeaderEpoch)> {
    let has_moved = matches!(refusal.code, ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch);
    refusal.leader.filter(|_| has_moved).zip(refusal.leader_epoch)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_are_sent_to_a_leader_whose_epoch_is_known() {
        let node = NodeId::new(2);
        let epoch = LeaderEpoch::new(5);
        let refusal = Refusal::new(ErrorCode::NotLeaderOrFollower, "").with_leader(Some(node));
        assert_eq!(new_leader(&refusal), None);
        let refusal = Refusal { leader_epoch: Some(epoch), ..refusal };
        assert_eq!(new_leader(&refusal), Some((node, epoch)));
        assert_eq!(new_leader(&Refusal { code: ErrorCode::NotEnoughReplicas, ..refusal }), None);
    }
}
