//! Fetch responses whose records are read while they are sent.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use vltava_access::Caller;
use vltava_broker_core::requests::read;
use vltava_broker_testing as testing;
use vltava_kafka::ApiKey;
use vltava_kafka::client::{decode_response, frame_request};
use vltava_kafka::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use vltava_kafka::messages::fetch_response::PartitionData;
use vltava_model::ErrorCode;
use vltava_model::batch::Batch;
use vltava_storage::{Fault, FaultPoint, MemoryStorage};

use crate::connection;
use crate::context::Reply;
use crate::request;
use crate::response_writer::{self, StreamError};
use crate::server::KafkaServer;
use crate::throttle::Mute;

const VERSION: i16 = 12;
const TIMEOUT: Duration = Duration::from_secs(30);

async fn server_with_backlog(storage: &MemoryStorage) -> Arc<KafkaServer> {
    let (state, handle) = testing::lead_internal(storage, "orders").await;
    for value in 0..8 {
        testing::produce(&handle, &[&[value; 200_000]]).await;
    }
    super::server(state)
}

async fn fetch(server: &Arc<KafkaServer>) -> Reply {
    let partitions = vec![FetchPartition { partition_max_bytes: 2 << 20, ..Default::default() }];
    let topics = vec![FetchTopic { topic: "orders".to_owned(), partitions, ..Default::default() }];
    let body = FetchRequest { topics, min_bytes: 1, max_bytes: 2 << 20, ..Default::default() };
    let frame = Bytes::from(frame_request(VERSION, 1, None, &body).into_vec().concat()).slice(4..);
    let decoded = request::decode(server, &mut Caller::node(), &Mute::default(), ApiKey::Fetch, frame);
    let (context, request) = decoded.unwrap_or_else(|error| panic!("{error}"));
    connection::begin(context, request.expect("the version is supported")).await.await
}

fn only_partition(frame: Vec<u8>) -> PartitionData {
    assert_eq!(frame[..4], (frame.len() as u32 - 4).to_be_bytes());
    let decoded = decode_response::<FetchRequest>(VERSION, Bytes::from(frame).slice(4..));
    decoded.expect("the response decodes").1.responses.remove(0).partitions.remove(0)
}

#[tokio::test]
async fn a_streamed_response_has_every_batch() {
    let server = server_with_backlog(&MemoryStorage::new()).await;
    let Reply::Stream(parts, _) = fetch(&server).await else { panic!("a backlog is streamed") };
    let mut sent = Vec::new();
    response_writer::stream(&mut sent, parts, TIMEOUT).await.unwrap();
    let records = only_partition(sent).records.unwrap();
    assert!(read::headers(&records).map(|header| header.base_offset.get()).eq(0..8));
    assert!(Batch::split(records, usize::MAX).is_ok());
}

#[tokio::test]
async fn the_retry_of_an_aborted_response_gets_an_error_code() {
    let storage = MemoryStorage::new();
    let server = server_with_backlog(&storage).await;
    let path = ".log".to_owned();
    storage.inject(Fault { at: FaultPoint::Read, path, after: 0, times: 100, error: ErrorKind::Other });
    let Reply::Stream(parts, _) = fetch(&server).await else { panic!("a backlog is streamed") };
    let mut sent = Vec::<u8>::new();
    assert!(matches!(
        response_writer::stream(&mut sent, parts, TIMEOUT).await,
        Err(StreamError::Read { .. })
    ));
    assert!(sent.is_empty());

    let Reply::Send(frame, _) = fetch(&server).await else { panic!("the retry is read in advance") };
    assert_eq!(only_partition(frame.into_vec().concat()).error_code, ErrorCode::KafkaStorageError.number());
}

#[tokio::test]
async fn a_client_that_pauses_still_gets_its_whole_response() {
    let server = server_with_backlog(&MemoryStorage::new()).await;
    let Reply::Stream(parts, _) = fetch(&server).await else { panic!("a backlog is streamed") };
    tokio::time::pause();
    let (mut output, mut input) = tokio::io::duplex(4096);
    let sending = tokio::spawn(async move { response_writer::stream(&mut output, parts, TIMEOUT).await });
    tokio::time::sleep(TIMEOUT / 2).await;
    let mut sent = Vec::new();
    tokio::io::copy(&mut input, &mut sent).await.unwrap();
    sending.await.unwrap().unwrap();
    assert_eq!(Batch::split(only_partition(sent).records.unwrap(), usize::MAX).unwrap().len(), 8);
}
