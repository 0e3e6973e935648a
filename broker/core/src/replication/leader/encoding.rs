//! Encodes a leader's message in pieces, so that large batches go from the log's memory to the socket without a copy.

use bytes::{Bytes, BytesMut};
use prost::Message;
use prost::encoding::{self, WireType, encode_key, encode_varint};
use vltava_proto::v1::LeaderMessage;

/// The field numbers of `LeaderMessage.data` and `ReplicaData.batches`.
const DATA_FIELD: u32 = 2;
const BATCHES_FIELD: u32 = 2;

/// Each piece takes a system call, which costs more than copying smaller batches together.
const UNCOPIED_BYTES_MIN: usize = 64 << 10;

/// The concatenation of the pieces is the message's Protobuf encoding.
pub(super) fn encode(mut message: LeaderMessage) -> Vec<Bytes> {
    let lengths = message.data.iter().map(|data| data.batches.len());
    let uncopied: usize = lengths.filter(|length| *length >= UNCOPIED_BYTES_MIN).sum();
    let mut buffer = BytesMut::with_capacity(message.encoded_len() - uncopied);
    let mut pieces = Vec::new();
    for mut data in std::mem::take(&mut message.data) {
        if data.batches.len() < UNCOPIED_BYTES_MIN {
            encoding::message::encode(DATA_FIELD, &data, &mut buffer);
            continue;
        }
        encode_key(DATA_FIELD, WireType::LengthDelimited, &mut buffer);
        encode_varint(data.encoded_len() as u64, &mut buffer);
        let batches = std::mem::take(&mut data.batches);
        data.encode_raw(&mut buffer);
        encode_key(BATCHES_FIELD, WireType::LengthDelimited, &mut buffer);
        encode_varint(batches.len() as u64, &mut buffer);
        pieces.extend([buffer.split().freeze(), batches]);
    }
    message.encode_raw(&mut buffer);
    pieces.push(buffer.freeze());
    pieces
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::{FollowReply, ReplicaData, SourceSegment, Watermark};

    use super::*;

    #[test]
    fn the_pieces_decode_to_the_message_and_share_its_large_batches() {
        let data = [100, UNCOPIED_BYTES_MIN, 1 << 20, 0].map(|length| ReplicaData {
            slot: 3,
            batches: vec![7; length].into(),
            high_watermark: length as u64,
            log_start_offset: 1,
            source_segment: Some(SourceSegment { base_offset: 1, created_ms: None, last_append_ms: Some(5) }),
        });
        let message = LeaderMessage {
            replies: vec![FollowReply { slot: 3, ..FollowReply::default() }],
            data: data.to_vec(),
            watermarks: vec![Watermark { slot: 4, high_watermark: 9, log_start_offset: 2 }],
            log_starts: Vec::new(),
        };
        let pieces = encode(message.clone());
        assert_eq!(LeaderMessage::decode(&pieces.concat()[..]), Ok(message));
        let is_shared = data.map(|data| pieces.iter().any(|piece| piece.as_ptr() == data.batches.as_ptr()));
        assert_eq!(is_shared, [false, true, true, false]);
    }
}
