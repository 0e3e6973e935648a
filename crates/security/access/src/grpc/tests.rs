//! Calls of a real client to a server behind the authentication layer.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::time::Duration;

use tokio::task::JoinSet;
use tonic::Code;
use tonic::body::Body;
use tonic::transport::{Channel, Endpoint, Server};
use vltava_model::access::ResourceType;
use vltava_transport::{ConnectionLimits, Dialer, ServerTls};

use super::*;
use crate::testing::{Identity, access_with, allow, basic, image, listen};
use crate::{AccessSettings, may};

/// Responds to each call with the principal of its caller, as a header.
#[derive(Clone)]
struct Echo;

impl Service<http::Request<Body>> for Echo {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Ready<Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        assert!(!request.headers().contains_key(AUTHORIZATION));
        let caller = caller_of(&Request::from_http(request));
        let mut response = Status::ok("").into_http();
        let principal = format!("{} from {}", caller.principal, caller.host);
        response.headers_mut().insert("principal", principal.parse().unwrap());
        ready(Ok(response))
    }
}

struct Broker {
    channel: Channel,
    _server: JoinSet<()>,
}

impl Broker {
    async fn start(listener_access: ListenerAccess) -> Self {
        Self::start_with(listener_access, None, &Dialer::default()).await
    }

    async fn start_with(listener_access: ListenerAccess, tls: Option<ServerTls>, dialer: &Dialer) -> Self {
        let (address, listener) = listen(tls).await;
        let mut server = JoinSet::new();
        server.spawn(async move {
            let incoming = listener.incoming(ConnectionLimits::new(10));
            Server::builder()
                .layer(AuthenticationLayer::new(listener_access))
                .serve_with_incoming(Echo, incoming)
                .await
                .unwrap();
        });
        let channel = dialer.connect_lazy(&Endpoint::from_shared(format!("http://{address}")).unwrap());
        Self { channel, _server: server }
    }

    /// Returns the caller as the server identifies it.
    async fn call(&self, path: &str, authorization: Option<&str>) -> Result<String, (Code, String)> {
        let mut request = http::Request::post(path).body(Body::empty()).unwrap();
        if let Some(text) = authorization {
            request.headers_mut().insert(AUTHORIZATION, text.parse().unwrap());
        }
        let mut channel = self.channel.clone();
        std::future::poll_fn(|context| channel.poll_ready(context)).await.unwrap();
        let response = channel.call(request).await.unwrap();
        let status = Status::from_header_map(response.headers()).expect("the response has only a status");
        match status.code() {
            Code::Ok => Ok(response.headers()["principal"].to_str().unwrap().into()),
            code => Err((code, status.message().into())),
        }
    }
}

fn listener_access(mechanisms: &[Mechanism]) -> ListenerAccess {
    let access = access_with(AccessSettings::default());
    access.apply_metadata(&image(&[], &[("alice", "secret")], &[]));
    ListenerAccess { mechanisms: mechanisms.into(), access, ..ListenerAccess::open("GRPC") }
}

const CALL: &str = "/vltava.v1.Admin/CreateTopics";

#[tokio::test]
async fn a_call_is_authenticated_or_anonymous() {
    let broker = Broker::start(listener_access(&[])).await;
    assert_eq!(broker.call(CALL, None).await, Ok("User:ANONYMOUS from 127.0.0.1".into()));
    let alice = basic("alice", "secret");
    assert_eq!(broker.call(CALL, Some(&alice)).await, Ok("User:alice from 127.0.0.1".into()));
    for wrong in [basic("alice", "guess"), basic("eve", "guess")] {
        let message = "the user's name or the password is wrong".into();
        assert_eq!(broker.call(CALL, Some(&wrong)).await, Err((Code::Unauthenticated, message)));
    }
    let token = broker.call(CALL, Some("Bearer a.b.c")).await;
    assert_eq!(token, Err((Code::Unauthenticated, "the token is not accepted".into())));
    let other = broker.call(CALL, Some("Digest x")).await.unwrap_err();
    assert_eq!(other.0, Code::Unauthenticated);
}

/// Release 0.1.0 ignored them, and clients that send some have to keep working.
#[tokio::test]
async fn credentials_are_ignored_without_security() {
    let broker = Broker::start(ListenerAccess::open("GRPC")).await;
    let anybody = Ok("User:ANONYMOUS from 127.0.0.1".into());
    assert_eq!(broker.call(CALL, Some(&basic("eve", "guess"))).await, anybody);
}

#[tokio::test]
async fn where_clients_have_to_log_in_only_health_is_open() {
    let broker = Broker::start(listener_access(&[Mechanism::Plain])).await;
    let (code, message) = broker.call(CALL, None).await.unwrap_err();
    assert_eq!(code, Code::Unauthenticated);
    assert!(message.starts_with("listener GRPC requires authentication: send the metadata"), "{message}");
    assert!(broker.call("/grpc.health.v1.Health/Check", None).await.is_ok());
    assert!(broker.call(CALL, Some(&basic("alice", "secret"))).await.is_ok());

    let broker = Broker::start(listener_access(&[Mechanism::OAuthBearer])).await;
    let (_, message) = broker.call(CALL, Some(&basic("alice", "secret"))).await.unwrap_err();
    assert!(message.contains("PLAIN is not among its sasl.enabled.mechanisms"), "{message}");
}

#[tokio::test]
async fn a_certificate_names_the_caller_unless_somebody_logs_in() {
    let [server, client] = ["server", "client"].map(Identity::new);
    let (tls, dialer) = (Some(server.server(&client)), Dialer::tls(client.client(&server)));
    let broker = Broker::start_with(listener_access(&[Mechanism::Plain]), tls, &dialer).await;
    assert_eq!(broker.call(CALL, None).await, Ok("User:CN=client from 127.0.0.1".into()));
    let alice = broker.call(CALL, Some(&basic("alice", "secret"))).await;
    assert_eq!(alice, Ok("User:alice from 127.0.0.1".into()));
}

#[tokio::test]
async fn a_caller_expires_with_its_login() {
    let caller = |end| to_instant(end).unwrap();
    let (now, minute) = (SystemTime::now(), Duration::from_secs(60));
    assert!((minute / 2..=minute).contains(&(caller(now + minute) - Instant::now())));
    assert!(caller(now - minute) <= Instant::now());
}

#[test]
fn a_call_that_bypasses_the_layer_may_do_nothing() {
    let nobody = caller_of(&Request::new(()));
    assert!(!may(&nobody, Operation::Describe, &Resource::Cluster));
}

#[test]
fn a_forwarded_call_carries_the_original_caller() {
    let access = access_with(AccessSettings::default());
    let entry = allow("User:CN=broker", Operation::ClusterAction, ResourceType::Cluster, "kafka-cluster");
    access.apply_metadata(&image(&[entry], &[], &[]));
    let forwarded_by = |user: &str, caller: &Caller| {
        let mut request = Request::new(());
        request.extensions_mut().insert(crate::testing::caller(&access, user));
        on_behalf(caller, &mut request);
        original_caller(&request)
    };
    let alice = Caller {
        host: "2001:db8::1".parse().unwrap(),
        client_id: Some("ä".repeat(1000).into()),
        ..crate::testing::caller(&access, "Алиса, \n")
    };
    let original = forwarded_by("CN=broker", &alice).unwrap();
    assert_eq!((original.principal, original.host), (alice.principal.clone(), alice.host));
    assert_eq!(original.client_id, Some("ä".repeat(CLIENT_ID_MAX / 2).into()));
    assert_eq!(forwarded_by("CN=broker", &Caller::node()).unwrap().principal.name(), "CN=broker");
    assert_eq!(forwarded_by("eve", &alice).unwrap_err().code, ErrorCode::ClusterAuthorizationFailed);
}
