//! A producer whose leader is cut off must find the new leader long before the keep-alive closes the
//! connection. It must also survive the loss of its only bootstrap server, and keep the order of its records
//! when a topic is deleted and restored while a leader is silent.
//!
//! The brokers are fakes in this process; one that is cut off is a socket that nobody serves.

#![allow(clippy::unwrap_used)]

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};

use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tokio_stream::{Stream, StreamExt};
use tonic::transport::Server;
use tonic::{Request, Response, Status, Streaming};
use vltava_client::{Client, Producer, ProducerOptions, Record};
use vltava_model::ErrorCode;
use vltava_proto::status;
use vltava_proto::v1::log_server::{Log, LogServer};
use vltava_proto::v1::*;

const TOPIC: &str = "t";

/// Far below the keep-alive's ten seconds, and far above what is needed.
const FAILOVER_LIMIT: Duration = Duration::from_secs(5);

/// What a broker does with appends.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AppendBehavior {
    Acknowledged,
    Refused,
    Unanswered,
    /// Acknowledged on later streams.
    UnansweredOnFirstStream,
}

/// The leader, leader epoch and metadata offset that a broker reports.
type LeaderView = (u32, u32, u64);

#[derive(Clone)]
struct FakeBroker {
    /// The ports of brokers 1, 2 and so on.
    ports: Vec<u16>,
    /// For the first metadata request, and for all later ones.
    views: [LeaderView; 2],
    appends: AppendBehavior,
    metadata_requests: Arc<AtomicU32>,
    acknowledged: Arc<AtomicU32>,
    /// The broker ports that it announces to watchers, after which it stops.
    announced: Option<Vec<u16>>,
    is_gone: Arc<AtomicBool>,
    is_topic_deleted: Arc<AtomicBool>,
    /// How many streams of appends were opened.
    streams: Arc<AtomicU32>,
}

impl FakeBroker {
    fn check_alive(&self) -> Result<(), Status> {
        if self.is_gone.load(Ordering::SeqCst) { Err(Status::unavailable("it is gone")) } else { Ok(()) }
    }

    fn metadata_response(
        &self,
        (leader, leader_epoch, metadata_offset): LeaderView,
        ports: &[u16],
    ) -> MetadataResponse {
        let broker = |(node_id, port): (u32, &u16)| {
            let endpoint =
                Endpoint { listener: "GRPC".into(), host: "127.0.0.1".into(), port: u32::from(*port) };
            BrokerMetadata { node_id, endpoints: vec![endpoint], ..BrokerMetadata::default() }
        };
        let partition = PartitionMetadata { leader: Some(leader), leader_epoch, ..Default::default() };
        let mut topic = TopicMetadata { name: TOPIC.into(), ..TopicMetadata::default() };
        match self.is_topic_deleted.load(Ordering::SeqCst) {
            true => topic.error = Some(status::detail(ErrorCode::UnknownTopicOrPartition, "it is deleted")),
            false => (topic.topic_id, topic.partitions) = (vec![7; 16].into(), vec![partition]),
        }
        MetadataResponse {
            brokers: (1..).zip(ports).map(broker).collect(),
            topics: vec![topic],
            metadata_offset,
            controller_id: Some(1),
            ..MetadataResponse::default()
        }
    }
}

type BoxStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

#[tonic::async_trait]
impl Log for FakeBroker {
    type ProduceStream = BoxStream<ProduceResponse>;
    type ConsumeStream = BoxStream<FetchResponse>;
    type WatchMetadataStream = BoxStream<MetadataResponse>;

    async fn produce(
        &self,
        request: Request<Streaming<ProduceRequest>>,
    ) -> Result<Response<Self::ProduceStream>, Status> {
        let this = self.clone();
        self.check_alive()?;
        let is_first = self.streams.fetch_add(1, Ordering::SeqCst) == 0;
        let responses = request.into_inner().filter_map(move |request| {
            if let Err(gone) = this.check_alive() {
                return Some(Err(gone));
            }
            let correlation_id = request.ok()?.correlation_id;
            match this.appends {
                AppendBehavior::Unanswered => None,
                AppendBehavior::UnansweredOnFirstStream if is_first => None,
                AppendBehavior::Refused => {
                    let error = Some(status::detail(ErrorCode::NotLeaderOrFollower, "not I"));
                    Some(Ok(ProduceResponse { correlation_id, error, ..ProduceResponse::default() }))
                }
                AppendBehavior::Acknowledged | AppendBehavior::UnansweredOnFirstStream => {
                    this.acknowledged.fetch_add(1, Ordering::SeqCst);
                    let base_offset = Some(0);
                    Some(Ok(ProduceResponse { correlation_id, base_offset, ..ProduceResponse::default() }))
                }
            }
        });
        Ok(Response::new(Box::pin(responses)))
    }

    async fn metadata(&self, _: Request<MetadataRequest>) -> Result<Response<MetadataResponse>, Status> {
        let is_first = self.metadata_requests.fetch_add(1, Ordering::SeqCst) == 0;
        self.check_alive()?;
        Ok(Response::new(self.metadata_response(self.views[usize::from(!is_first)], &self.ports)))
    }

    async fn init_producer(
        &self,
        _: Request<InitProducerRequest>,
    ) -> Result<Response<InitProducerResponse>, Status> {
        Ok(Response::new(InitProducerResponse { producer_id: 9, ..InitProducerResponse::default() }))
    }

    async fn append(&self, _: Request<ProduceRequest>) -> Result<Response<ProduceResponse>, Status> {
        Err(Status::unimplemented("not used by this test"))
    }

    async fn fetch(&self, _: Request<FetchRequest>) -> Result<Response<FetchResponse>, Status> {
        Err(Status::unimplemented("not used by this test"))
    }

    async fn search(&self, _: Request<SearchRequest>) -> Result<Response<SearchResponse>, Status> {
        Err(Status::unimplemented("search"))
    }

    async fn consume(
        &self,
        _: Request<Streaming<ConsumeRequest>>,
    ) -> Result<Response<Self::ConsumeStream>, Status> {
        Err(Status::unimplemented("not used by this test"))
    }

    async fn list_offsets(
        &self,
        _: Request<ListOffsetsRequest>,
    ) -> Result<Response<ListOffsetsResponse>, Status> {
        Err(Status::unimplemented("not used by this test"))
    }

    async fn watch_metadata(
        &self,
        _: Request<MetadataRequest>,
    ) -> Result<Response<Self::WatchMetadataStream>, Status> {
        self.check_alive()?;
        let Some(ports) = &self.announced else { return Err(Status::unimplemented("it tells nothing")) };
        let announced = self.metadata_response((1, 1, 11), ports);
        let is_gone = self.is_gone.clone();
        let later = tokio_stream::iter([()]).then(move |()| {
            let is_gone = is_gone.clone();
            async move {
                // Gives the update time to arrive.
                tokio::time::sleep(Duration::from_millis(200)).await;
                is_gone.store(true, Ordering::SeqCst);
                Err(Status::unavailable("it is gone"))
            }
        });
        Ok(Response::new(Box::pin(tokio_stream::once(Ok(announced)).chain(later))))
    }
}

/// Brokers 1, 2 and so on; `None` is one that is cut off.
async fn brokers(
    fakes: &[Option<([LeaderView; 2], AppendBehavior)>],
) -> (Vec<u16>, Arc<AtomicU32>, Vec<TcpListener>) {
    let acknowledged = Arc::new(AtomicU32::new(0));
    let mut listeners = Vec::new();
    for _ in fakes {
        listeners.push(TcpListener::bind("127.0.0.1:0").await.unwrap());
    }
    let ports: Vec<u16> = listeners.iter().map(|listener| listener.local_addr().unwrap().port()).collect();
    let mut cut_off = Vec::new();
    for (fake, listener) in fakes.iter().zip(listeners) {
        let Some((views, appends)) = *fake else {
            cut_off.push(listener);
            continue;
        };
        let fake = FakeBroker {
            ports: ports.clone(),
            views,
            appends,
            metadata_requests: Arc::default(),
            acknowledged: acknowledged.clone(),
            announced: None,
            is_gone: Arc::default(),
            is_topic_deleted: Arc::default(),
            streams: Arc::default(),
        };
        serve(fake, listener);
    }
    (ports, acknowledged, cut_off)
}

fn serve(fake: FakeBroker, listener: TcpListener) {
    let server = Server::builder().add_service(LogServer::new(fake));
    tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
}

/// Writes one record with these bootstrap ports and returns how long that took.
async fn write(ports: &[u16]) -> Duration {
    let servers: Vec<String> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    let producer = Producer::new(Client::connect(&servers.join(",")).unwrap(), ProducerOptions::default());
    let began = Instant::now();
    let delivery = producer.send(Record::new(TOPIC).value("v").partition(0)).await.unwrap();
    tokio::time::timeout(Duration::from_secs(40), delivery).await.expect("an outcome").unwrap();
    began.elapsed()
}

#[tokio::test]
async fn an_unresponsive_leader_is_left_when_another_was_elected() {
    let elected = [(1, 1, 10), (2, 2, 11)];
    let (ports, acknowledged, cut_off) =
        brokers(&[None, Some((elected, AppendBehavior::Acknowledged))]).await;
    let took = write(&ports).await;
    assert!(took < FAILOVER_LIMIT, "{took:?}");
    assert_eq!(acknowledged.load(Ordering::SeqCst), 1);
    cut_off[0].accept().await.expect("the first leader was tried");
}

#[tokio::test]
async fn a_leader_cut_off_from_the_controllers_does_not_confirm_itself() {
    let stale = ([(1, 1, 10); 2], AppendBehavior::Unanswered);
    let elected = ([(2, 2, 11); 2], AppendBehavior::Acknowledged);
    let (ports, acknowledged, _) = brokers(&[Some(stale), Some(elected)]).await;
    let took = write(&ports[..1]).await;
    assert!(took < FAILOVER_LIMIT, "{took:?}");
    assert_eq!(acknowledged.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn a_broker_with_stale_metadata_is_not_asked_each_time() {
    let stale = ([(2, 1, 10); 2], AppendBehavior::Unanswered);
    let deposed = ([(3, 2, 11); 2], AppendBehavior::Refused);
    let elected = ([(3, 2, 11); 2], AppendBehavior::Acknowledged);
    let (ports, acknowledged, _) = brokers(&[Some(stale), Some(deposed), Some(elected)]).await;
    let took = write(&ports[..1]).await;
    assert!(took < FAILOVER_LIMIT, "{took:?}");
    assert_eq!(acknowledged.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn a_client_learns_of_new_brokers_before_its_bootstrap_server_stops() {
    let first = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let second = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let ports = [&first, &second].map(|listener| listener.local_addr().unwrap().port());
    let is_gone = Arc::new(AtomicBool::new(false));
    let fake = |ports: &[u16], views, announced| FakeBroker {
        ports: ports.to_vec(),
        views: [views; 2],
        appends: AppendBehavior::Acknowledged,
        metadata_requests: Arc::default(),
        acknowledged: Arc::default(),
        announced,
        is_gone: Arc::default(),
        is_topic_deleted: Arc::default(),
        streams: Arc::default(),
    };
    let leader =
        FakeBroker { is_gone: is_gone.clone(), ..fake(&ports[..1], (1, 1, 10), Some(ports.to_vec())) };
    serve(leader, first);
    serve(fake(&ports, (2, 2, 12), None), second);
    let client = Client::connect(&format!("127.0.0.1:{}", ports[0])).unwrap();
    let producer = Producer::new(client, ProducerOptions::default());
    let write = || async {
        let delivery = producer.send(Record::new(TOPIC).value("v").partition(0)).await.unwrap();
        tokio::time::timeout(FAILOVER_LIMIT, delivery).await.expect("an outcome").unwrap();
    };
    while !is_gone.load(Ordering::SeqCst) {
        write().await;
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    write().await;
}

#[tokio::test]
async fn records_after_a_restore_do_not_overtake_those_from_before_the_deletion() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let fake = FakeBroker {
        ports: vec![address.port()],
        views: [(1, 1, 10); 2],
        appends: AppendBehavior::UnansweredOnFirstStream,
        metadata_requests: Arc::default(),
        acknowledged: Arc::default(),
        announced: None,
        is_gone: Arc::default(),
        is_topic_deleted: Arc::default(),
        streams: Arc::default(),
    };
    serve(fake.clone(), listener);
    let client = Client::connect(&address.to_string()).unwrap();
    let options = ProducerOptions { delivery_timeout: Duration::from_secs(2), ..ProducerOptions::default() };
    let producer = Producer::new(client.clone(), options);
    let (completed, order) = std::sync::mpsc::channel();
    let send = async |name: &'static str| {
        let completed = completed.clone();
        let callback = Box::new(move |_| completed.send(name).unwrap());
        producer.send_with(Record::new(TOPIC).value(name).partition(0), callback).await
    };
    send("before").await.unwrap();
    let began = Instant::now();
    while fake.streams.load(Ordering::SeqCst) == 0 && began.elapsed() < FAILOVER_LIMIT {
        tokio::task::yield_now().await;
    }
    fake.is_topic_deleted.store(true, Ordering::SeqCst);
    client.refresh(&[TOPIC.into()]).await.unwrap();
    send("meanwhile").await.unwrap_err();
    fake.is_topic_deleted.store(false, Ordering::SeqCst);
    send("after").await.unwrap();
    producer.flush().await;
    assert_eq!(order.try_iter().collect::<Vec<_>>(), ["before", "after"]);
}
