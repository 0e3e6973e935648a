//! Large requests and unread responses count against the memory budget of all clients.

use prost::Message;
use vltava_proto::v1::*;

use super::*;

/// The size and number of the records: more than fits into one response.
const BYTES: usize = 900_000;
const RECORDS: usize = 20;

#[tokio::test]
async fn unread_responses_share_a_budget_and_release_it() {
    with_timeout(async {
        let broker = Broker::start(AccessSettings::default()).await;
        let mut log = log_client::LogClient::new(broker.channel.clone());
        for _ in 0..RECORDS {
            let record = Record { value: Some(vec![7; BYTES].into()), ..Default::default() };
            let records = produce_request::Payload::Records([record].into_iter().collect());
            let request =
                ProduceRequest { topic: ORDERS.into(), payload: Some(records), ..Default::default() };
            log.append(request).await.unwrap();
        }
        let available = || broker.state.memory.take_for_records(usize::MAX, &mut None);
        let all = available();
        for format in [RecordFormat::Batches, RecordFormat::Plain] {
            let max_bytes = 16 << 20;
            let fetch =
                FetchRequest { topic: ORDERS.into(), format: format.into(), max_bytes, ..Default::default() };
            let consume = ConsumeRequest { start: Some(fetch.clone()), grant_bytes: u64::MAX };
            for (method, message) in
                [("Log/Fetch", fetch.encode_to_vec()), ("Log/Consume", consume.encode_to_vec())]
            {
                // Each response is larger than the flow control window of an unread stream.
                let mut responses = Vec::new();
                while available() > all / 2 {
                    assert!(responses.len() < 100, "{method} takes nothing of the budget");
                    let request = Request::new(message.clone().into());
                    // An open request would keep the stream alive after its responses are dropped.
                    responses.push(broker.call(method, request, false).await.unwrap());
                }
                drop(responses);
                while available() < all {
                    tokio::task::yield_now().await;
                }
            }
        }
        broker.close().await;
    })
    .await;
}

#[tokio::test]
async fn a_large_request_is_not_read_before_there_is_memory_for_it() {
    with_timeout(async {
        let record = Record { value: Some(vec![7; BYTES].into()), ..Default::default() };
        let records = produce_request::Payload::Records([record].into_iter().collect());
        let request = ProduceRequest { topic: ORDERS.into(), payload: Some(records), ..Default::default() };
        for method in ["Log/Append", "Log/Produce"] {
            // A new connection has the smallest window.
            let broker = Broker::start(AccessSettings::default()).await;
            let received = || -> u64 {
                broker.state.open_connections.all().iter().map(|open| open.received_bytes()).sum()
            };
            let all_memory = broker.state.memory.acquire_for_grpc_records(usize::MAX).await;
            let before = received();
            let producing = async {
                let mut responses =
                    broker.call(method, Request::new(request.encode_to_vec().into()), false).await;
                ProduceResponse::decode(responses.as_mut().unwrap().message().await.unwrap().unwrap())
                    .unwrap()
            };
            let watching = async {
                // Each call is a round trip on the same connection, in which the request could advance.
                let mut log = log_client::LogClient::new(broker.channel.clone());
                for _ in 0..50 {
                    log.metadata(MetadataRequest::default()).await.unwrap();
                }
                let read = received() - before;
                assert!(read < BYTES as u64, "{method} has read {read} bytes");
                drop(all_memory);
            };
            assert_eq!(tokio::join!(producing, watching).0.error, None);
            broker.close().await;
        }
    })
    .await;
}
