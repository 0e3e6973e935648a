//! Messages of the gRPC services, and the conversions of those that carry records or errors.
//!
//! Input: a byte that chooses the message, then its encoding.

use bytes::Bytes;
use prost::Message;
use tonic::{Code, Status};
use vltava_broker_grpc::plain;
use vltava_model::Offset;
use vltava_proto::status;
use vltava_proto::v1::*;

/// Decodes a message of one kind; encoding it again must lose nothing.
fn round_trip<M: Message + Default + PartialEq>(bytes: &[u8]) {
    let Ok(message) = M::decode(bytes) else { return };
    let again = M::decode(&message.encode_to_vec()[..]).expect("what was encoded can be decoded");
    assert!(message == again, "encoding loses nothing");
}

/// Every message that a listener or a client reads.
const KINDS: &[fn(&[u8])] = &[
    round_trip::<CreateTopicsRequest>,
    round_trip::<DeleteTopicsRequest>,
    round_trip::<CreatePartitionsRequest>,
    round_trip::<DescribeTopicsResponse>,
    round_trip::<DeleteRecordsRequest>,
    round_trip::<ElectLeadersRequest>,
    round_trip::<DescribeConfigsResponse>,
    round_trip::<AlterConfigsRequest>,
    round_trip::<DescribeClusterResponse>,
    round_trip::<DescribeQuorumResponse>,
    round_trip::<AddVoterRequest>,
    round_trip::<RemoveVoterRequest>,
    round_trip::<UnregisterBrokerRequest>,
    round_trip::<ProduceResponse>,
    round_trip::<FetchRequest>,
    round_trip::<ConsumeRequest>,
    round_trip::<FetchResponse>,
    round_trip::<ListOffsetsRequest>,
    round_trip::<ListOffsetsResponse>,
    round_trip::<MetadataRequest>,
    round_trip::<MetadataResponse>,
    round_trip::<InitProducerResponse>,
    round_trip::<BrokerMessage>,
    round_trip::<ControllerMessage>,
    round_trip::<AlterPartitionsRequest>,
    round_trip::<AlterPartitionsResponse>,
    round_trip::<AllocateProducerIdsRequest>,
    round_trip::<AssignDirectoriesRequest>,
    round_trip::<IdentifyResponse>,
    round_trip::<ObserveRequest>,
    round_trip::<RaftRequest>,
    round_trip::<RaftResponse>,
    round_trip::<FollowerMessage>,
    round_trip::<LeaderMessage>,
    produce,
    plain,
    error,
    round_trip::<FinalizeUpgradeRequest>,
    round_trip::<FinalizeUpgradeResponse>,
    round_trip::<CreateInternalTopicRequest>,
];

/// A produce request, and the plain records that the broker batches for it.
fn produce(bytes: &[u8]) {
    round_trip::<ProduceRequest>(bytes);
    round_trip::<PlainRecords>(bytes);
    plain(bytes);
}

fn plain(bytes: &[u8]) {
    let Ok(plain) = PlainRecords::decode(bytes) else { return };
    let sent = plain.len();
    let is_transactional = plain.producer_id.is_some_and(|id| id % 2 == 1);
    let Ok(batch) = plain::encode(&plain, 1_000, is_transactional) else { return };
    let end = Offset::new(sent as u64);
    let mut unpacking = plain::Unpacker::new(batch, Offset::ZERO, end).expect("a batch of our own is whole");
    let mut read = 0;
    while !unpacking.is_done() {
        let chunk = unpacking.next_chunk(1_000).expect("a batch of our own can be read");
        assert!(chunk.bytes <= 1_000 || chunk.records.len() == 1);
        read += chunk.records.len();
        assert_eq!(chunk.next, Offset::new(read as u64));
    }
    assert_eq!(read, sent);
}

/// Error details: a client turns whatever a server sends into an error.
fn error(bytes: &[u8]) {
    round_trip::<ErrorDetail>(bytes);
    if let Ok(detail) = ErrorDetail::decode(bytes) {
        let code = status::code_of(&detail);
        assert_eq!(status::code_of(&status::detail_of(&status::from_detail(detail))), code);
    }
    let raw = tonic_status(bytes);
    let _ = status::detail_of(&raw);
}

/// A status whose details are these bytes.
fn tonic_status(details: &[u8]) -> Status {
    Status::with_details(Code::Internal, "made up", Bytes::copy_from_slice(details))
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let record = Record { value: Some("value".into()), key: Some("key".into()), ..Record::default() };
    let plain = [record.clone(), record].into_iter().collect::<PlainRecords>().encode_to_vec();
    let topic = CreateTopicsRequest {
        topics: vec![NewTopic { name: "orders".to_owned(), ..NewTopic::default() }],
        ..CreateTopicsRequest::default()
    };
    let mut seeds = Vec::new();
    for kind in 0..u8::try_from(KINDS.len()).expect("there are few kinds") {
        for body in [
            &plain[..],
            &topic.encode_to_vec(),
            b"\x08\x01\x12\x02\x08\x05",
            b"\x0a\x10aaaaaaaaaaaaaaaa\x10\x07",
        ] {
            seeds.push([&[kind][..], body].concat());
        }
    }
    seeds
}

pub(super) fn run(input: &[u8]) {
    let Some((&kind, bytes)) = input.split_first() else { return };
    KINDS[usize::from(kind) % KINDS.len()](bytes);
}
