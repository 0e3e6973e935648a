//! Unread responses count against the memory budget of all clients, whichever call requested them.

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
