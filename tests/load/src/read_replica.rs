//! The rules that a fetch response must follow when consumers may read from followers (KIP-392).
//!
//! Requests carry the leader epoch, so a broker that accepts one agrees with the client about the leader.

use vltava_kafka::messages::fetch_response::PartitionData;
use vltava_model::ErrorCode;

/// Where a fetch of one partition was sent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FetchRoute<'a> {
    pub broker: i32,
    pub leader: i32,
    pub client_rack: Option<&'a str>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum RedirectViolation {
    #[error("a client without a rack was redirected")]
    WithoutRack,
    #[error("a redirect contains records")]
    WithRecords,
    #[error("a broker redirected the client to itself")]
    ToItself,
    #[error("a follower redirected the client to broker {0}, which is not the leader")]
    BetweenFollowers(i32),
    #[error("the leader redirected the client to broker {0}, which is in another rack")]
    ToOtherRack(i32),
    #[error("a follower responded with OFFSET_OUT_OF_RANGE, after which librdkafka skips records")]
    OutOfRangeAtFollower,
}

impl FetchRoute<'_> {
    pub fn is_to_follower(&self) -> bool {
        self.broker != self.leader
    }

    /// `target_rack` is the rack of the response's preferred read replica, if the client knows it.
    pub fn check(&self, data: &PartitionData, target_rack: Option<&str>) -> Result<(), RedirectViolation> {
        if self.is_to_follower()
            && ErrorCode::from_number(data.error_code) == Some(ErrorCode::OffsetOutOfRange)
        {
            return Err(RedirectViolation::OutOfRangeAtFollower);
        }
        let target = data.preferred_read_replica;
        if target < 0 {
            return Ok(());
        }
        let client_rack = self.client_rack.ok_or(RedirectViolation::WithoutRack)?;
        if data.records.as_ref().is_some_and(|records| !records.is_empty()) {
            Err(RedirectViolation::WithRecords)
        } else if target == self.broker {
            Err(RedirectViolation::ToItself)
        } else if self.is_to_follower() && target != self.leader {
            Err(RedirectViolation::BetweenFollowers(target))
        } else if !self.is_to_follower() && target_rack.is_some_and(|rack| rack != client_rack) {
            Err(RedirectViolation::ToOtherRack(target))
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    const TO_LEADER: FetchRoute<'_> = FetchRoute { broker: 1, leader: 1, client_rack: Some("b") };
    const TO_FOLLOWER: FetchRoute<'_> = FetchRoute { broker: 2, ..TO_LEADER };

    fn redirect(target: i32) -> PartitionData {
        PartitionData { preferred_read_replica: target, ..PartitionData::default() }
    }

    #[test]
    fn a_leader_redirects_only_into_the_rack_of_the_client() {
        assert_eq!(TO_LEADER.check(&redirect(2), Some("b")), Ok(()));
        assert_eq!(TO_LEADER.check(&redirect(3), Some("c")), Err(RedirectViolation::ToOtherRack(3)));
        assert_eq!(TO_LEADER.check(&redirect(1), Some("b")), Err(RedirectViolation::ToItself));
        let without_rack = FetchRoute { client_rack: None, ..TO_LEADER };
        assert_eq!(without_rack.check(&redirect(2), Some("b")), Err(RedirectViolation::WithoutRack));
        let with_records = PartitionData { records: Some(Bytes::from_static(b"batch")), ..redirect(2) };
        assert_eq!(TO_LEADER.check(&with_records, Some("b")), Err(RedirectViolation::WithRecords));
    }

    #[test]
    fn a_follower_leaves_all_decisions_to_the_leader() {
        assert_eq!(TO_FOLLOWER.check(&redirect(1), Some("a")), Ok(()));
        assert_eq!(TO_FOLLOWER.check(&redirect(5), Some("b")), Err(RedirectViolation::BetweenFollowers(5)));
        let out_of_range = PartitionData { error_code: 1, ..redirect(-1) };
        assert_eq!(TO_LEADER.check(&out_of_range, None), Ok(()));
        assert_eq!(TO_FOLLOWER.check(&out_of_range, None), Err(RedirectViolation::OutOfRangeAtFollower));
    }
}
