//! The Kafka APIs of transactions.
//!
//! | module | APIs |
//! |---|---|
//! | [`producers`] | InitProducerId, AddPartitionsToTxn, AddOffsetsToTxn, EndTxn |
//! | [`admin`] | DescribeTransactions, ListTransactions, WriteTxnMarkers |

pub mod admin;
pub mod producers;

use vltava_coordinator::transactions::Producer;
use vltava_model::{ErrorCode, ProducerEpoch, ProducerId, Refusal};

/// Fails for a negative id or epoch.
pub fn producer(id: i64, epoch: i16) -> Result<Producer, Refusal> {
    match (u64::try_from(id), u16::try_from(epoch)) {
        (Ok(id), Ok(epoch)) => Ok(Producer { id: ProducerId::new(id), epoch: ProducerEpoch::new(epoch) }),
        _ => {
            let message = format!("producer id {id} with epoch {epoch} is invalid");
            Err(Refusal::new(ErrorCode::InvalidProducerIdMapping, message))
        }
    }
}

/// A producer's id and epoch in Kafka's types.
fn producer_fields(producer: Producer) -> (i64, i16) {
    (i64::try_from(producer.id.get()).unwrap_or(i64::MAX), producer.epoch.get() as i16)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_producer_has_a_negative_number() {
        for (id, epoch) in [(-1, 0), (1, -1)] {
            let refused = producer(id, epoch).map_err(|refusal| refusal.code);
            assert_eq!(refused, Err(ErrorCode::InvalidProducerIdMapping));
        }
    }
}
