//! Who may change a mirrored log in each state.

use vltava_model::MirrorState;

use super::produce::{alone, base_offset};
use super::transactions::{end, part};
use super::*;
use crate::shard::command::DeletionOrigin;

fn set_state(leader: &mut Follower, state: MirrorState) {
    leader.config.mirror = Some(state);
    leader.assign_led_by(ME, vec![ME], 1);
}

fn append(leader: &mut Follower, request: (Batch, AppendOrigin)) -> Result<u64, ErrorCode> {
    let mut responses = leader.send_together([request]);
    leader.wait_until_durable(leader.shared.log_end().get());
    base_offset(&mut responses[0])
}

fn is_deletion_accepted(leader: &mut Follower, origin: DeletionOrigin) -> bool {
    let (reply, mut response) = tokio::sync::oneshot::channel();
    leader.take(Command::DeleteRecords { partition: partition(), before: None, origin, reply });
    !matches!(response.try_recv(), Ok(Err(ErrorCode::PolicyViolation | ErrorCode::FencedLeaderEpoch)))
}

#[test]
fn the_mirror_and_clients_never_both_write() {
    for state in MirrorState::ALL {
        let mut leader = alone();
        set_state(&mut leader, state);
        let is_following = state == MirrorState::Following;
        assert_eq!(append(&mut leader, (batch(), AppendOrigin::Mirror)).is_ok(), is_following, "{state}");
        assert!(append(&mut leader, (batch(), AppendOrigin::Mirror)).is_err(), "an offset is copied once");
        let expected = match state {
            MirrorState::Promoted => Ok(0),
            MirrorState::Stopped => Err(ErrorCode::NotEnoughReplicas),
            _ => Err(ErrorCode::PolicyViolation),
        };
        assert_eq!(append(&mut leader, (batch(), AppendOrigin::plain())), expected);
        let origins = [
            DeletionOrigin::Client,
            DeletionOrigin::Mirror(LeaderEpoch::new(1)),
            DeletionOrigin::Mirror(LeaderEpoch::ZERO),
        ];
        assert_eq!(
            origins.map(|origin| is_deletion_accepted(&mut leader, origin)),
            [expected.is_ok(), is_following, false]
        );
    }
}

#[test]
fn a_stopped_primary_ends_its_transactions_and_confirms_retries() {
    let mut leader = alone();
    assert_eq!(append(&mut leader, part(0, 0, Some(0))), Ok(0));
    set_state(&mut leader, MirrorState::Stopped);
    let results = [part(0, 0, None), part(0, 1, None), end(1, 7), end(1, 7)]
        .map(|request| append(&mut leader, request));
    assert_eq!(results, [Ok(0), Err(ErrorCode::NotEnoughReplicas), Ok(1), Ok(1)]);
    assert_eq!(leader.shared.log_end(), Offset::new(2));
}

#[test]
fn a_marker_without_a_transaction_takes_no_offset() {
    let mut leader = alone();
    set_state(&mut leader, MirrorState::Following);
    assert!(append(&mut leader, end(1, 7)).is_ok());
    assert_eq!(leader.shared.log_end(), Offset::ZERO);
}
