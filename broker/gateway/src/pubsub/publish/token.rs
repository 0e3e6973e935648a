//! The token with which any broker repeats a request exactly. It is not signed: a direct produce request can name any
//! producer id and epoch, too.

use bytes::{Buf, BufMut, Bytes};
use vltava_model::batch::ProducerStamp;
use vltava_model::key_hash::murmur2;
use vltava_model::{ProducerEpoch, ProducerId, Sequence, TopicId};

use super::producers::EPOCH_MAX;

/// Also stands for the rules of [`super::partitioning`], which all brokers must apply alike to a token's request.
const VERSION: u8 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PublishToken {
    pub stamp: ProducerStamp,
    pub topic: TopicId,
    /// A retry must choose the same partitions even if the topic has grown.
    pub partition_count: u32,
}

impl PublishToken {
    pub fn encode(&self) -> Bytes {
        let mut bytes = vec![VERSION];
        bytes.put_u64(self.stamp.id.get());
        bytes.put_u16(self.stamp.epoch.get());
        bytes.put_u128(self.topic.get());
        bytes.put_u32(self.partition_count);
        bytes.put_u32(murmur2(&bytes));
        bytes.into()
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = bytes.get(1..)?;
        let token = Self {
            stamp: ProducerStamp {
                id: ProducerId::new(fields.try_get_i64().ok()?.try_into().ok()?),
                epoch: ProducerEpoch::new(fields.try_get_u16().ok()?),
                base_sequence: Sequence::ZERO,
            },
            topic: TopicId::new(fields.try_get_u128().ok()?),
            partition_count: fields.try_get_u32().ok()?,
        };
        // The comparison checks the version, the length and the checksum.
        (token.encode() == bytes && token.stamp.epoch <= EPOCH_MAX && token.partition_count > 0)
            .then_some(token)
    }

    /// The partition at which the request's records without a key start. It moves on with each request.
    pub fn first_keyless_partition(&self) -> u32 {
        ((self.stamp.id.get() + u64::from(self.stamp.epoch.get())) % u64::from(self.partition_count)) as u32
    }
}

#[cfg(test)]
mod tests {
    use super::super::producers::next_epoch;
    use super::*;

    fn token(id: u64, epoch: u16, partition_count: u32) -> PublishToken {
        let stamp = ProducerStamp {
            id: ProducerId::new(id),
            epoch: ProducerEpoch::new(epoch),
            base_sequence: Sequence::ZERO,
        };
        PublishToken { stamp, topic: TopicId::new(9), partition_count }
    }

    #[test]
    fn only_an_intact_token_is_decoded() {
        let encoded = token(1 << 50, 7, 3).encode();
        assert_eq!(PublishToken::decode(&encoded), Some(token(1 << 50, 7, 3)));
        for at in 0..encoded.len() {
            let mut changed = encoded.to_vec();
            changed[at] ^= 1;
            assert_eq!(PublishToken::decode(&changed), None, "byte {at}");
            assert_eq!(PublishToken::decode(&encoded[..at]), None, "length {at}");
        }
        for impossible in [token(u64::MAX, 0, 1), token(1, u16::MAX, 1), token(1, 0, 0)] {
            assert_eq!(PublishToken::decode(&impossible.encode()), None, "{impossible:?}");
        }
    }

    #[test]
    fn an_id_ends_with_the_largest_epoch_of_a_batch() {
        let last = next_epoch(token(1, 32_766, 1).stamp).unwrap();
        assert_eq!((last.epoch.get(), next_epoch(last)), (32_767, None));
    }
}
