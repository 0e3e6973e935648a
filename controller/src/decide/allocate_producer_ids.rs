//! Allocates blocks of producer ids to brokers. A block is never allocated twice, used or not.
//!
//! A producer keeps its id when its address leads to another cluster. If that cluster assigned the same id, each
//! producer's batches would be acknowledged as duplicates of the other's. The ids therefore start at a random number.

use rand::RngExt;
use vltava_metadata::record;
use vltava_model::{BrokerEpoch, ErrorCode, NodeId, ProducerId};
use vltava_proto::v1::{AllocateProducerIdsRequest, AllocateProducerIdsResponse};

use super::{Decision, Refusal, View};

/// JSON readers that use doubles would round larger ids.
const IDS_END: u64 = 1 << 53;
const BASES_END: u64 = IDS_END / 4;
/// Random gaps between blocks also separate a cluster from a copy of its disks.
const GAP_MAX: u64 = 1 << 28;
/// The upper half has no gaps, so that they cannot exhaust the ids.
const GAPS_END: u64 = IDS_END / 2;

/// Allocates the next block.
///
/// # Errors
/// STALE_BROKER_EPOCH, or UNKNOWN_SERVER_ERROR when all ids are used up.
pub fn decide(
    view: &View,
    request: &AllocateProducerIdsRequest,
) -> Result<Decision<AllocateProducerIdsResponse>, Refusal> {
    let node = NodeId::new(request.broker_id);
    let epoch = BrokerEpoch::new(request.broker_epoch);
    view.check_epoch(node, epoch)?;
    let first = match view.image.next_producer_id() {
        next if next < ProducerId::FIRST_RANDOM => {
            view.random().random_range(ProducerId::FIRST_RANDOM.get()..BASES_END)
        }
        next if next.get() < GAPS_END => next.get() + view.random().random_range(0..GAP_MAX),
        next => next.get(),
    };
    let count = view.settings.producer_id_block;
    let next = first.checked_add(count.into()).filter(|next| *next < IDS_END);
    let Some(next) = next else {
        return Err(Refusal::new(ErrorCode::UnknownServerError, "all producer ids are used up"));
    };
    let records = vec![record::producer_ids(node, epoch, ProducerId::new(next))];
    Ok(Decision { records, response: AllocateProducerIdsResponse { first, count } })
}
