//! Matching and mismatching TLS and login settings: a rejected client learns the reason at once.
//!
//! The servers run in this process.

#![allow(clippy::unwrap_used)]

use std::time::{Duration, Instant};

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use tokio::net::TcpListener;
use tonic::transport::Server;
use tonic::{Request, Response, Status};
use vltava_client::{Admin, Client, ClientError, ClientOptions, ClientTlsOptions, Pem, Security};
use vltava_model::ErrorCode;
use vltava_proto::v1::group_admin_server::{GroupAdmin, GroupAdminServer};
use vltava_proto::v1::*;
use vltava_transport::{ClientAuth, ConnectionLimits, Listener, ServerTls, ServerTlsOptions};

/// The limit for "at once", generous for a loaded machine.
const AT_ONCE: Duration = Duration::from_secs(3);

/// A broker without groups.
struct FakeBroker;

#[tonic::async_trait]
impl GroupAdmin for FakeBroker {
    async fn list_groups(
        &self,
        _: Request<ListGroupsRequest>,
    ) -> Result<Response<ListGroupsResponse>, Status> {
        Ok(Response::new(ListGroupsResponse::default()))
    }

    async fn describe_group(
        &self,
        _: Request<DescribeGroupRequest>,
    ) -> Result<Response<DescribeGroupResponse>, Status> {
        Err(Status::unimplemented("not used by this test"))
    }

    async fn alter_group_offsets(
        &self,
        _: Request<AlterGroupOffsetsRequest>,
    ) -> Result<Response<AlterGroupOffsetsResponse>, Status> {
        Err(Status::unimplemented("not used by this test"))
    }

    async fn delete_group_offsets(
        &self,
        _: Request<DeleteGroupOffsetsRequest>,
    ) -> Result<Response<DeleteGroupOffsetsResponse>, Status> {
        Err(Status::unimplemented("not used by this test"))
    }

    async fn delete_group(
        &self,
        _: Request<DeleteGroupRequest>,
    ) -> Result<Response<DeleteGroupResponse>, Status> {
        Err(Status::unimplemented("not used by this test"))
    }
}

/// A certificate authority.
struct Authority {
    certificate: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    fn new(name: &str) -> Self {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let certificate = params.self_signed(&key).unwrap().pem();
        Self { certificate, issuer: Issuer::new(params, key) }
    }

    fn truststore(&self) -> Option<Pem> {
        Some(Pem::Text(self.certificate.clone()))
    }

    /// A key and its certificate for an address.
    fn keystore(&self, address: &str) -> Pem {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new([address.to_owned()]).unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        Pem::Text(key.serialize_pem() + &certificate.pem())
    }
}

/// Starts a server with or without TLS. With `wants_login` it accepts only `alice`.
async fn serve(tls: Option<ServerTlsOptions>, wants_login: bool) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let mut listener = Listener::from(listener);
    if let Some(tls) = tls {
        listener = listener.with_tls(ServerTls::new(tls).unwrap());
    }
    let authenticate = move |request: Request<()>| {
        let login = request.metadata().get("authorization").and_then(|login| login.to_str().ok());
        // alice:secret
        match !wants_login || login == Some("Basic YWxpY2U6c2VjcmV0") {
            true => Ok(request),
            false => Err(Status::unauthenticated("the name or the password is wrong")),
        }
    };
    let server = Server::builder().add_service(GroupAdminServer::with_interceptor(FakeBroker, authenticate));
    tokio::spawn(server.serve_with_incoming(listener.incoming(ConnectionLimits::new(100))));
    address
}

/// Sends a request and asserts that its result comes at once.
async fn call(address: &str, security: Security) -> Result<(), ClientError> {
    let options =
        ClientOptions { servers: vec![address.to_owned()], request_timeout: Duration::from_secs(30) };
    let admin = Admin::new(Client::secured(options, security).unwrap());
    let begun_at = Instant::now();
    let result = admin.list_groups().await.map(drop);
    assert!(begun_at.elapsed() < AT_ONCE, "{result:?} took {:?}", begun_at.elapsed());
    result
}

fn tls(truststore: Option<Pem>, keystore: Option<Pem>) -> Security {
    Security::tls(ClientTlsOptions { keystore, truststore, check_name: true }).unwrap()
}

fn server_tls(authority: &Authority, address: &str, client_auth: ClientAuth) -> Option<ServerTlsOptions> {
    let keystore = authority.keystore(address).into();
    let truststore = authority.truststore().map(Into::into);
    Some(ServerTlsOptions { keystore, truststore, client_auth, plaintext_too: false })
}

#[track_caller]
fn assert_refused(result: Result<(), ClientError>, code: ErrorCode, why: &[&str]) {
    let error = result.unwrap_err();
    assert_eq!(error.code(), code, "{error}");
    assert!(!error.is_retriable(), "{error}");
    for why in why {
        assert!(error.message().contains(why), "{why}: {error}");
    }
}

#[tokio::test]
async fn each_call_carries_the_login_and_a_rejection_is_reported_at_once() {
    let address = serve(None, true).await;
    let login = |user, password| Security::trusted_network().with_password(user, password).unwrap();
    assert_eq!(call(&address, login("alice", "secret")).await, Ok(()));
    let refused = ErrorCode::SaslAuthenticationFailed;
    let wrong = call(&address, login("alice", "other")).await;
    assert_refused(wrong, refused, &[&address, "user 'alice'", "password"]);
    assert_refused(
        call(&address, Security::default()).await,
        refused,
        &[&address, "without user and password"],
    );
    let token = Security::trusted_network().with_token("a.b.c").unwrap();
    assert_refused(call(&address, token).await, refused, &["the token"]);
}

#[tokio::test]
async fn both_sides_speak_tls_or_the_client_learns_that_one_does_not() {
    let authority = Authority::new("ca");
    let encrypted = serve(server_tls(&authority, "127.0.0.1", ClientAuth::None), true).await;
    let alice = tls(authority.truststore(), None).with_password("alice", "secret").unwrap();
    assert_eq!(call(&encrypted, alice.clone()).await, Ok(()));
    let plain = serve(None, false).await;
    let mismatch = ErrorCode::InvalidConfig;
    assert_refused(call(&encrypted, Security::default()).await, mismatch, &[&encrypted, "speaks TLS"]);
    assert_refused(call(&plain, alice).await, mismatch, &[&plain, "speaks no TLS"]);
}

#[tokio::test]
async fn a_certificate_that_keeps_the_client_out_is_named() {
    let authority = Authority::new("ca");
    let other = Authority::new("other");
    let mismatch = ErrorCode::InvalidConfig;
    let open = serve(server_tls(&authority, "127.0.0.1", ClientAuth::None), false).await;
    assert_refused(
        call(&open, tls(other.truststore(), None)).await,
        mismatch,
        &[&open, "certificate", "truststore"],
    );
    let elsewhere = serve(server_tls(&authority, "10.0.0.1", ClientAuth::None), false).await;
    assert_refused(call(&elsewhere, tls(authority.truststore(), None)).await, mismatch, &["10.0.0.1"]);

    let closed = serve(server_tls(&authority, "127.0.0.1", ClientAuth::Required), false).await;
    let known = Some(authority.keystore("client"));
    assert_eq!(call(&closed, tls(authority.truststore(), known)).await, Ok(()));
    let without = call(&closed, tls(authority.truststore(), None)).await;
    assert_refused(without, mismatch, &["ssl.keystore.location"]);
    let unknown = Some(other.keystore("client"));
    let refused = call(&closed, tls(authority.truststore(), unknown)).await;
    assert_refused(refused, mismatch, &["ssl.keystore.location"]);
}
