//! Large requests and unread responses count against the memory budget of all clients.

use std::pin::Pin;
use std::task::{Context, Poll};

use http_body::Frame;
use prost::Message;
use vltava_broker_core::request_memory::{RequestCharge, RequestPool};
use vltava_proto::v1::*;

use super::*;

/// The size and number of the records: more than fits into one response.
const BYTES: usize = 900_000;
const RECORDS: usize = 20;

fn large_request() -> ProduceRequest {
    let record = Record { value: Some(vec![7; BYTES].into()), ..Default::default() };
    let records = produce_request::Payload::Records([record].into_iter().collect());
    ProduceRequest { topic: ORDERS.into(), payload: Some(records), ..Default::default() }
}

/// Takes all but `bytes` of the memory that complete requests can get.
async fn leave_free(pool: &RequestPool, bytes: usize) -> [RequestCharge; 2] {
    let reserve = pool.acquire(None, pool.max_bytes()).await;
    [reserve, pool.acquire(None, pool.max_bytes() / 4 * 3 - bytes - 1).await]
}

async fn write_backlog(broker: &Broker) {
    let mut log = log_client::LogClient::new(broker.channel.clone());
    for _ in 0..RECORDS {
        log.append(large_request()).await.unwrap();
    }
}

/// A connection on which an unread stream takes hardly any of its response, and does not block the others.
fn with_small_stream_windows(broker: &Broker) -> Channel {
    let endpoint = Channel::from_shared(format!("http://{}", broker.address)).unwrap();
    endpoint.initial_stream_window_size(64 << 10).initial_connection_window_size(512 << 20).connect_lazy()
}

/// A call with one compressed message, which tonic's client cannot make without its feature `gzip`.
async fn call_with_gzip(broker: &Broker, method: &str, message: &[u8]) -> Result<Bytes, Status> {
    call_with_encoding(broker, method, "gzip", message).await
}

async fn call_with_encoding(
    broker: &Broker,
    method: &str,
    encoding: &str,
    message: &[u8],
) -> Result<Bytes, Status> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    std::io::Write::write_all(&mut encoder, message).unwrap();
    let compressed = encoder.finish().unwrap();
    let framed = [&[1_u8][..], &(compressed.len() as u32).to_be_bytes()[..], &compressed[..]].concat();
    let request = tonic::codegen::http::Request::post(format!("/vltava.v1.{method}"))
        .header("content-type", "application/grpc")
        .header("grpc-encoding", encoding)
        .body(tonic::body::Body::new(OneFrame { data: Some(framed.into()), is_last: true }))
        .unwrap();
    let mut channel = broker.channel.clone();
    std::future::poll_fn(|context| tower_service::Service::poll_ready(&mut channel, context)).await.unwrap();
    let response = tower_service::Service::call(&mut channel, request).await.unwrap();
    if let Some(status) = Status::from_header_map(response.headers()) {
        return Err(status);
    }
    let status = response.status();
    let mut responses: Streaming<Bytes> =
        Streaming::new_response(RawCodec, response.into_body(), status, None, None);
    Ok(responses.message().await?.unwrap())
}

struct OneFrame {
    data: Option<Bytes>,
    /// Otherwise the body stalls after it.
    is_last: bool,
}

impl http_body::Body for OneFrame {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        match self.data.take() {
            None if !self.is_last => Poll::Pending,
            data => Poll::Ready(data.map(|bytes| Ok(Frame::data(bytes)))),
        }
    }
}

#[tokio::test]
async fn a_compressed_request_waits_for_the_memory_of_its_real_size() {
    with_timeout(async {
        let broker = Broker::start(AccessSettings::default()).await;
        let metadata = MetadataRequest { topics: vec![ORDERS.into()], ..Default::default() }.encode_to_vec();
        let request = large_request().encode_to_vec();
        for method in ["Log/Append", "Log/Produce"] {
            let pool = &broker.state.memory.grpc_records;
            let most_memory = leave_free(pool, BYTES / 2).await;
            let before = broker.effects();
            let watching = async {
                while pool.longest_wait().is_zero() {
                    tokio::task::yield_now().await;
                }
                let response = call_with_gzip(&broker, "Log/Metadata", &metadata).await.unwrap();
                assert_eq!(MetadataResponse::decode(response).unwrap().topics.len(), 1);
                assert_eq!(broker.effects(), before);
                drop(most_memory);
            };
            let (response, ()) = tokio::join!(call_with_gzip(&broker, method, &request), watching);
            assert_eq!(ProduceResponse::decode(response.unwrap()).unwrap().error, None);
        }
        let oversized = call_with_gzip(&broker, "Admin/DescribeTopics", &vec![0; 2 << 20]).await;
        assert_eq!(oversized.unwrap_err().code(), tonic::Code::OutOfRange, "the service's own limit applies");
        let refusal = call_with_encoding(&broker, "Log/Metadata", "deflate", &metadata).await.unwrap_err();
        assert_eq!(refusal.code(), tonic::Code::Unimplemented);
        assert_eq!(refusal.metadata().get("grpc-accept-encoding").unwrap(), "gzip,identity");
        broker.close().await;
    })
    .await;
}

#[tokio::test]
async fn a_stream_is_served_while_unread_ones_hold_the_memory_of_its_connection() {
    with_timeout(async {
        let mut broker = Broker::start(AccessSettings::default()).await;
        write_backlog(&broker).await;
        broker.channel = with_small_stream_windows(&broker);
        let format = RecordFormat::Batches.into();
        let start = FetchRequest { topic: ORDERS.into(), format, ..Default::default() };
        let consume =
            Bytes::from(ConsumeRequest { start: Some(start), grant_bytes: u64::MAX }.encode_to_vec());
        let mut streams = Vec::new();
        for _ in 0..20 {
            streams.push(broker.call("Log/Consume", Request::new(consume.clone()), false).await.unwrap());
        }
        // The last one was opened when the others had taken the memory. They continue without a gap afterwards.
        for mut stream in streams.into_iter().rev().step_by(19) {
            for offset in 1..=RECORDS as u64 {
                let response = FetchResponse::decode(stream.message().await.unwrap().unwrap()).unwrap();
                assert_eq!(response.next_offset, offset);
                assert!(response.batches.len() > BYTES);
            }
        }
        broker.close().await;
    })
    .await;
}

#[tokio::test]
async fn unread_responses_share_a_budget_and_release_it() {
    with_timeout(async {
        let broker = Broker::start(AccessSettings::default()).await;
        write_backlog(&broker).await;
        let available = || broker.state.memory.responses.take_for_records(usize::MAX, &mut None);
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
                while available() > all / 4 * 3 {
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
        let request = large_request();
        for method in ["Log/Append", "Log/Produce"] {
            // A new connection has the smallest window.
            let broker = Broker::start(AccessSettings::default()).await;
            let received = || -> u64 {
                broker.state.open_connections.all().iter().map(|open| open.received_bytes()).sum()
            };
            let all_memory = leave_free(&broker.state.memory.grpc_records, 0).await;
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

#[tokio::test]
async fn a_connection_with_many_waiting_calls_does_not_hold_up_another() {
    const CALLS: usize = 20;
    with_timeout(async {
        let broker = Broker::start(AccessSettings::default()).await;
        let pool = &broker.state.memory.grpc_records;
        // Once it is released, there is memory for one request at a time.
        let [_reserve, _most] = leave_free(pool, 2_500).await;
        let last = pool.acquire(None, 1_500).await;
        let append = |channel: Channel| async move {
            let record = Record { value: Some(vec![7; 1_500].into()), ..Default::default() };
            let payload = Some(produce_request::Payload::Records([record].into_iter().collect()));
            let response = log_client::LogClient::new(channel)
                .append(ProduceRequest { payload, ..large_request() })
                .await;
            response.unwrap().into_inner().base_offset.unwrap()
        };
        let flood =
            tokio::task::JoinSet::from_iter((0..CALLS).map(|_| append(broker.channel.clone()))).join_all();
        let wait_for = async |waiters| {
            while pool.waiters() < waiters {
                tokio::task::yield_now().await;
            }
        };
        let quiet = async {
            wait_for(CALLS).await;
            append(Channel::from_shared(format!("http://{}", broker.address)).unwrap().connect_lazy()).await
        };
        let releasing = async {
            wait_for(CALLS + 1).await;
            drop(last);
        };
        let (flood, quiet, ()) = tokio::join!(flood, quiet, releasing);
        assert!(flood.iter().filter(|offset| **offset < quiet).count() <= 1, "{quiet} follows {flood:?}");
        broker.close().await;
    })
    .await;
}

#[tokio::test]
async fn hundreds_of_unread_streams_delay_a_fetch_only_once() {
    const STREAMS: usize = 800;
    let mut broker = Broker::start(AccessSettings::default()).await;
    write_backlog(&broker).await;
    broker.channel = with_small_stream_windows(&broker);
    let fetch = FetchRequest {
        topic: ORDERS.into(),
        format: RecordFormat::Batches.into(),
        max_bytes: 1,
        ..Default::default()
    };
    let consume =
        Bytes::from(ConsumeRequest { start: Some(fetch.clone()), grant_bytes: u64::MAX }.encode_to_vec());
    let mut streams = Vec::new();
    for _ in 0..STREAMS {
        streams.push(broker.call("Log/Consume", Request::new(consume.clone()), false).await.unwrap());
    }
    // The budget holds few batches. If each such round of streams took 3 s, the fetch would wait for over a minute.
    let mut log = log_client::LogClient::new(broker.channel.clone());
    with_timeout(async { assert!(log.fetch(fetch).await.unwrap().into_inner().batches.len() > BYTES) }).await;
    drop(streams);
    broker.close().await;
}

#[tokio::test]
async fn an_unfinished_call_keeps_its_memory_until_its_whole_connection_stalls() {
    with_timeout(async {
        let broker = Broker::start(AccessSettings::default()).await;
        let pool = &broker.state.memory.grpc_records;
        let prefix = [&[0_u8][..], &(BYTES as u32).to_be_bytes()[..], &[0; 1_000][..]].concat();
        let request = tonic::codegen::http::Request::post("/vltava.v1.Log/Append")
            .header("content-type", "application/grpc")
            .body(tonic::body::Body::new(OneFrame { data: Some(prefix.into()), is_last: false }))
            .unwrap();
        let mut channel = broker.channel.clone();
        std::future::poll_fn(|context| tower_service::Service::poll_ready(&mut channel, context))
            .await
            .unwrap();
        let unfinished = tokio::spawn(tower_service::Service::call(&mut channel, request));
        while pool.used_bytes() == 0 {
            tokio::task::yield_now().await;
        }
        // Two slow requests find the pool short, and only the first gets their reserve.
        let _complete = pool.acquire(None, pool.max_bytes() / 8 * 5).await;
        let [mut first, mut second] = [(); 2].map(|()| pool.begin(None, pool.max_bytes(), 1));
        tokio::join!(first.grow(0), second.grow(0));
        tokio::time::sleep(Duration::from_millis(1_100)).await;
        first.grow(first.capacity()).await;
        let observing = async {
            let mut log = log_client::LogClient::new(broker.channel.clone());
            for _ in 0..30 {
                let mut request = Request::new(FetchRequest { topic: ORDERS.into(), ..Default::default() });
                request.metadata_mut().insert("padding", "p".repeat(30_000).parse().unwrap());
                log.fetch(request).await.unwrap();
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            assert!(!unfinished.is_finished(), "other calls of its connection were arriving");
            unfinished.await.unwrap().unwrap()
        };
        let response = tokio::select! {
            () = second.grow(second.capacity()) => unreachable!("their reserve is taken"),
            response = observing => response,
        };
        assert_eq!(Status::from_header_map(response.headers()).unwrap().code(), tonic::Code::Unavailable);
        broker.close().await;
    })
    .await;
}
