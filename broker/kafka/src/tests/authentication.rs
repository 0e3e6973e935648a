//! Connection setup and sessions, over in-memory pipes and with paused time.

use std::io;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::mpsc;
use tokio::time::Instant;
use vltava_access::ListenerAccess;
use vltava_kafka::client::{Call, decode_response, frame_request};
use vltava_kafka::messages::metadata_request::MetadataRequest;
use vltava_kafka::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use vltava_kafka::messages::sasl_authenticate_request::SaslAuthenticateRequest;
use vltava_kafka::messages::sasl_handshake_request::SaslHandshakeRequest;
use vltava_model::ErrorCode;
use vltava_security::sasl::client::ClientStep;
use vltava_security::sasl::{self, Login, Mechanism, Nonce};
use vltava_transport::{Accept, ByteStream, Listener};

use super::*;
use crate::serve;

const SCRAM: Mechanism = Mechanism::Scram(ScramMechanism::Sha256);

/// Accepts in-memory pipes as connections.
struct Pipes(mpsc::UnboundedReceiver<DuplexStream>);

impl Accept for Pipes {
    fn poll_accept(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Box<dyn ByteStream>>> {
        match ready!(self.0.poll_recv(context)) {
            Some(pipe) => Poll::Ready(Ok(Box::new(pipe))),
            None => Poll::Pending,
        }
    }
}

/// A running listener, to which tests connect.
struct TestListener(mpsc::UnboundedSender<DuplexStream>);

impl TestListener {
    fn open(state: Arc<BrokerState>, mechanisms: &[Mechanism]) -> Self {
        let listener_access = ListenerAccess {
            mechanisms: mechanisms.to_vec(),
            access: state.access().clone(),
            ..ListenerAccess::open("KAFKA")
        };
        testing::serve_clients(&state);
        let (pipes, incoming) = mpsc::unbounded_channel();
        let listener = Listener::Other(Box::new(Pipes(incoming)));
        tokio::spawn(serve(server(state), listener_access, listener, Box::pin(std::future::pending())));
        Self(pipes)
    }

    /// For alice and bob, whose passwords are `secret`.
    fn for_users(
        settings: AccessSettings,
        change: impl FnOnce(&mut vltava_broker_core::options::BrokerOptions),
    ) -> Self {
        let access = Access::new(settings);
        follow(&access, [user("alice", "secret"), user("bob", "secret")]);
        Self::open(state_with(&access, change), &[SCRAM, Mechanism::Plain])
    }

    fn connect(&self) -> Client {
        let (client_end, server_end) = tokio::io::duplex(1 << 20);
        assert!(self.0.send(server_end).is_ok(), "it listens");
        Client(client_end)
    }

    async fn log_in(&self, name: &str) -> Client {
        let mut client = self.connect();
        assert_eq!(client.log_in(name, "secret").await, Some(0), "{name} logs in");
        client
    }
}

/// A Kafka client. Its methods return `None` if the connection was closed.
struct Client(DuplexStream);

impl Client {
    async fn receive(&mut self) -> Option<Bytes> {
        let length = tokio::time::timeout(Duration::from_secs(60), self.0.read_u32()).await;
        let length = length.expect("a response arrives or the connection closes in time").ok()?;
        let mut frame = vec![0; length as usize];
        self.0.read_exact(&mut frame).await.expect("the response is complete");
        Some(frame.into())
    }

    async fn call<R: Call>(&mut self, version: i16, request: &R) -> Option<R::Response> {
        let frame = frame_request(version, 1, Some("test"), request).into_vec().concat();
        // It may have been closed.
        self.0.write_all(&frame).await.ok()?;
        let response = self.receive().await?;
        Some(decode_response::<R>(version, response).expect("the response decodes").1)
    }

    async fn is_served(&mut self) -> bool {
        self.call(9, &MetadataRequest::default()).await.is_some()
    }

    async fn handshake(&mut self, version: i16, mechanism: Mechanism) -> Option<ErrorCode> {
        let request = SaslHandshakeRequest { mechanism: mechanism.name().to_owned() };
        let response = self.call(version, &request).await.expect("a response arrives");
        ErrorCode::from_number(response.error_code)
    }

    /// Logs in by SCRAM. Returns the last error code.
    async fn log_in(&mut self, name: &str, password: &str) -> Option<i16> {
        assert_eq!(self.handshake(1, SCRAM).await, None);
        let login = Login::scram(ScramMechanism::Sha256, name, password).expect("it is a login");
        let (mut client, mut message) = sasl::ClientExchange::begin(&login, &Nonce::new([7; 24]));
        loop {
            let request = SaslAuthenticateRequest { auth_bytes: message.into() };
            let response = self.call(2, &request).await?;
            if response.error_code != 0 {
                return Some(response.error_code);
            }
            match client.step(&response.auth_bytes).expect("the server knows the user") {
                ClientStep::Done => return Some(0),
                ClientStep::Continue { client: next, message: more } => (client, message) = (next, more),
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn requests_are_served_only_after_a_login() {
    let kafka = TestListener::for_users(settings(), |_| {});
    assert!(!kafka.connect().is_served().await, "it has not logged in");
    assert!(kafka.log_in("alice").await.is_served().await);

    let mut wrong = kafka.connect();
    let refused = Some(ErrorCode::SaslAuthenticationFailed.number());
    let began = Instant::now();
    assert_eq!(wrong.log_in("alice", "wrong").await, refused);
    assert!(began.elapsed() >= Duration::from_millis(100), "a failed login is delayed");
    assert!(!wrong.is_served().await);

    let mut first = kafka.connect();
    assert_eq!(first.handshake(1, Mechanism::OAuthBearer).await, Some(ErrorCode::UnsupportedSaslMechanism));
    assert!(!first.is_served().await);
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_has_left_the_cluster_serves_no_client() {
    let state = state_with(&Access::open(), |_| {});
    let kafka = TestListener::open(state.clone(), &[]);
    let mut client = kafka.connect();
    assert!(client.is_served().await);
    state.admission.leave();
    assert!(!client.is_served().await, "its connection is closed");
    assert!(!kafka.connect().is_served().await);
    testing::serve_clients(&state);
    assert!(kafka.connect().is_served().await, "the broker was let in again");
}

#[tokio::test(start_paused = true)]
async fn old_clients_send_raw_sasl_tokens() {
    let kafka = TestListener::for_users(settings(), |_| {});
    let mut client = kafka.connect();
    assert_eq!(client.handshake(0, Mechanism::Plain).await, None);
    client.0.write_all(b"\0\0\0\x0d\0alice\0secret").await.expect("it reads");
    assert_eq!(client.receive().await.as_deref(), Some(&b""[..]));
    assert!(client.is_served().await);
}

#[tokio::test(start_paused = true)]
async fn silent_unauthenticated_connections_do_not_block_logins() {
    // Three of the 14 slots are for unauthenticated connections.
    let kafka = TestListener::for_users(settings(), |options| options.connections_max = 16);
    let mut alice = kafka.log_in("alice").await;
    let mut flood: Vec<_> = (0..40).map(|_| kafka.connect()).collect();
    for late in &mut flood[3..] {
        assert_eq!(late.0.read(&mut [0]).await.expect("it ends"), 0, "it is closed at once");
    }
    assert!(alice.is_served().await);
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert!(kafka.log_in("bob").await.is_served().await, "one of them was evicted");
    assert!(alice.is_served().await);
    let began = Instant::now();
    for silent in &mut flood[..3] {
        assert_eq!(silent.0.read(&mut [0]).await.expect("it ends"), 0);
    }
    assert!(began.elapsed() < Duration::from_secs(10), "unauthenticated connections time out");
}

#[tokio::test(start_paused = true)]
async fn a_session_lasts_as_long_as_it_is_renewed() {
    let session_max = Some(Duration::from_secs(60));
    let kafka = TestListener::for_users(AccessSettings { session_max, ..settings() }, |_| {});
    let mut renewing = kafka.log_in("alice").await;
    let mut other = kafka.log_in("alice").await;
    for _ in 0..3 {
        tokio::time::sleep(Duration::from_secs(50)).await;
        assert_eq!(renewing.log_in("alice", "secret").await, Some(0));
        assert!(renewing.is_served().await);
    }
    assert!(!other.is_served().await);
    tokio::time::sleep(Duration::from_secs(50)).await;
    let refused = Some(ErrorCode::SaslAuthenticationFailed.number());
    assert_eq!(renewing.log_in("bob", "secret").await, refused, "the connection is alice's");
    assert!(!renewing.is_served().await);
}

#[tokio::test(start_paused = true)]
async fn a_producer_over_its_quota_is_throttled_and_muted() {
    let access = Access::open();
    follow(&access, [quota("ANONYMOUS", QuotaKey::ProducerByteRate, 1000.0)]);
    let mut client = TestListener::open(state_with(&access, |_| {}), &[]).connect();
    let data = PartitionProduceData { index: 0, records: Some(vec![0; 15_000].into()) };
    let name = "none".to_owned();
    let topic = TopicProduceData { name, partition_data: vec![data], ..TopicProduceData::default() };
    let request = ProduceRequest { acks: 1, topic_data: vec![topic], ..ProduceRequest::default() };
    let began = Instant::now();
    let response = client.call(9, &request).await.expect("a response arrives");
    assert!((5000..5200).contains(&response.throttle_time_ms), "{}", response.throttle_time_ms);
    assert!(began.elapsed() < Duration::from_secs(1), "the response is not delayed");
    assert!(client.is_served().await);
    assert!(began.elapsed() >= Duration::from_secs(5), "{:?}", began.elapsed());
}
