//! Keeps a mirrored log equal to its source: until the promotion only the mirror changes it, and afterwards the mirror
//! never does. The shard decides this, because a request that was checked earlier may still be in its queue.

use std::ops::ControlFlow;

use vltava_commitlog::log::ProducerCheck;
use vltava_model::batch::NO_TIMESTAMP;
use vltava_model::{ErrorCode, MirrorState, ProducerId};

use super::Replica;
use crate::shard::command::{AppendOrigin, DeletionOrigin, Produce, ProduceAck, ProduceFailure};

/// Either the response, or the check with which the append proceeds.
type Verdict = ControlFlow<Result<ProduceAck, ProduceFailure>, ProducerCheck>;

impl Replica {
    pub(super) fn guard_append(&self, check: ProducerCheck, request: &Produce) -> Verdict {
        let config = &self.assign.config;
        let is_duplicate = matches!(check, ProducerCheck::Duplicate { .. });
        match request.origin {
            AppendOrigin::Mirror if !self.follows_source() => refuse(ErrorCode::FencedLeaderEpoch),
            // Equal offsets do not prove equal records, since a source can be truncated.
            AppendOrigin::Mirror if is_duplicate => refuse(ErrorCode::OutOfOrderSequenceNumber),
            AppendOrigin::Mirror => ControlFlow::Continue(check),
            // A producer must learn that its batch was stored before the topic stopped.
            _ if !config.is_read_only_mirror() || !self.is_leader() || is_duplicate => {
                ControlFlow::Continue(check)
            }
            AppendOrigin::Coordinator(end) => self.guard_marker(check, end.marker.producer),
            // Producers retry this code, and know that nothing was written.
            _ if config.mirror == Some(MirrorState::Stopped) => refuse(ErrorCode::NotEnoughReplicas),
            _ => refuse(ErrorCode::PolicyViolation),
        }
    }

    /// A marker that ends no transaction would take an offset of the source's. Its coordinator would retry a refusal
    /// forever, so it is acknowledged.
    fn guard_marker(&self, check: ProducerCheck, producer: ProducerId) -> Verdict {
        let known = self.log.producers().get(producer);
        if check != ProducerCheck::Append || known.is_some_and(|state| state.open_from.is_some()) {
            return ControlFlow::Continue(check);
        }
        match known.and_then(|state| state.marker) {
            // An earlier attempt may not be replicated yet.
            Some(last) => ControlFlow::Continue(ProducerCheck::Duplicate {
                base_offset: last.offset,
                last_offset: last.offset,
                timestamp_ms: NO_TIMESTAMP,
            }),
            None => ControlFlow::Break(Ok(ProduceAck {
                is_duplicate: false,
                base_offset: self.log.log_end(),
                log_start: self.log.log_start(),
            })),
        }
    }

    pub(super) fn guard_deletion(&self, origin: DeletionOrigin) -> Result<(), ErrorCode> {
        match origin {
            DeletionOrigin::Client if self.assign.config.is_read_only_mirror() => {
                Err(ErrorCode::PolicyViolation)
            }
            DeletionOrigin::Mirror(epoch) if epoch != self.epoch() || !self.follows_source() => {
                Err(ErrorCode::FencedLeaderEpoch)
            }
            DeletionOrigin::Client | DeletionOrigin::Mirror(_) => Ok(()),
        }
    }

    fn follows_source(&self) -> bool {
        self.assign.config.mirror == Some(MirrorState::Following) && !self.shared.is_deleted()
    }
}

fn refuse(code: ErrorCode) -> Verdict {
    ControlFlow::Break(Err(ProduceFailure::Refused(code)))
}
