//! Removes from a response what `read_committed` consumers must not see.

use bytes::{Bytes, BytesMut};
use vltava_commitlog::log::{AbortedBatches, AbortedTransaction};
use vltava_model::batch::{BatchError, BatchHeader, HEADER_BYTES};

/// Removes end markers and the batches of aborted transactions. Copies nothing if there are none.
pub fn only_committed(batches: Bytes, aborted: &[AbortedTransaction]) -> Result<Bytes, BatchError> {
    let aborted = AbortedBatches::new(aborted);
    let mut kept = BytesMut::new();
    let mut at = 0;
    let mut copied = 0;
    while at < batches.len() {
        let have = batches.len() - at;
        let rest = &batches[at..];
        let header = BatchHeader::peek(rest)?.ok_or(BatchError::Truncated { have, need: HEADER_BYTES })?;
        let end = at + header.length.min(have);
        if header.is_control || aborted.contains(&header) {
            kept.extend_from_slice(&batches[copied..at]);
            copied = end;
        }
        at = end;
    }
    if copied == 0 {
        return Ok(batches);
    }
    kept.extend_from_slice(&batches[copied..]);
    Ok(kept.freeze())
}

#[cfg(test)]
mod tests {
    use vltava_model::batch::{
        Batch, BatchBuilder, Compression, EndMarker, ProducerStamp, TransactionResult,
    };
    use vltava_model::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence};

    use super::*;

    /// A batch of one record; transactional if it has a producer.
    fn batch(base: u64, producer: Option<u64>) -> Batch {
        let mut builder = BatchBuilder::new(Compression::None);
        if let Some(id) = producer {
            let id = ProducerId::new(id);
            let epoch = ProducerEpoch::ZERO;
            let stamp = ProducerStamp { id, epoch, base_sequence: Sequence::ZERO };
            builder = builder.transactional(stamp);
        }
        builder.append(1, None, Some(b"v"), &[]).unwrap();
        builder.build_batch().with_position(Offset::new(base), LeaderEpoch::ZERO)
    }

    #[test]
    fn aborted_batches_and_markers_are_left_out() {
        let marker = EndMarker {
            producer: ProducerId::new(1),
            epoch: ProducerEpoch::ZERO,
            result: TransactionResult::Abort,
            coordinator_epoch: LeaderEpoch::ZERO,
        };
        let marker = marker.to_batch(1).with_position(Offset::new(3), LeaderEpoch::ZERO);
        let all = [
            batch(0, Some(1)),
            batch(1, Some(2)),
            batch(2, Some(1)),
            marker,
            batch(4, Some(1)),
            batch(5, None),
        ];
        let bytes = |indexes: &[usize]| -> Bytes {
            indexes.iter().flat_map(|index| all[*index].bytes().to_vec()).collect()
        };
        let aborted = |first, marker| AbortedTransaction {
            producer: ProducerId::new(1),
            first: Offset::new(first),
            marker: Offset::new(marker),
        };
        let left = only_committed(bytes(&[0, 1, 2, 3, 4, 5]), &[aborted(0, 3)]).unwrap();
        assert_eq!(left, bytes(&[1, 4, 5]));
        assert_eq!(only_committed(bytes(&[0, 1]), &[aborted(0, 3)]).unwrap(), bytes(&[1]));
        assert_eq!(only_committed(bytes(&[0]), &[aborted(0, 3)]).unwrap(), Bytes::new());
        let whole = bytes(&[4, 5]);
        let same = only_committed(whole.clone(), &[aborted(0, 3)]).unwrap();
        assert_eq!((same.as_ptr(), same.len()), (whole.as_ptr(), whole.len()), "nothing is copied");
        assert!(
            only_committed(whole.slice(..65), &[]).is_ok_and(|left| left.len() == 65),
            "the last one may be cut"
        );
        assert!(only_committed(whole.slice(..60), &[]).is_err());
    }
}
