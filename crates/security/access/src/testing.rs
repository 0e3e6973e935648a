//! Helpers for tests of several modules.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use rcgen::{CertificateParams, DnType, KeyPair};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_stream::StreamExt;
use tracing::subscriber::DefaultGuard;
use vltava_metadata::{AccessImage, Image, record};
use vltava_model::access::acl::ANY;
use vltava_model::access::{
    Acl, OldPassword, PatternType, Permission, QuotaEntity, QuotaKey, ResourceType, ScramCredential,
    ScramMechanism,
};
use vltava_model::locking::MutexExt;
use vltava_model::{ClusterId, Level};
use vltava_security::acls;
use vltava_security::principal::Principal;
use vltava_security::sasl::scram::{ITERATIONS, credential};
use vltava_transport::{
    ClientAuth, ClientTls, ClientTlsOptions, ConnectionLimits, Listener, Pem, ServerTls, ServerTlsOptions,
};

use crate::{Access, AccessSettings, Caller, Operation};

pub fn allow(principal: &str, operation: Operation, resource: ResourceType, name: &str) -> Acl {
    Acl {
        resource,
        pattern: PatternType::Literal,
        name: name.into(),
        principal: principal.into(),
        host: ANY.into(),
        operation,
        permission: Permission::Allow,
    }
}

/// An image with access control entries, users with their passwords, and quotas.
pub fn image(
    acls: &[Acl],
    users: &[(&str, &str)],
    quotas: &[(QuotaEntity, QuotaKey, f64)],
) -> Arc<AccessImage> {
    let credentials = users
        .iter()
        .flat_map(|(name, password)| ScramMechanism::ALL.iter().map(|it| (*name, hashed(*it, password))));
    image_at(Level::HIGHEST, acls, &Vec::from_iter(credentials), quotas)
}

/// An image with one user, whose password was rotated.
pub fn rotated_image(user: &str, new: &str, old: &str, valid_until_ms: i64) -> Arc<AccessImage> {
    let credentials = ScramMechanism::ALL.iter().map(|mechanism| {
        let old = Some(OldPassword { keys: hashed(*mechanism, old).keys, valid_until_ms });
        (user, ScramCredential { old, ..hashed(*mechanism, new) })
    });
    image_at(Level::HIGHEST, &[], &Vec::from_iter(credentials), &[])
}

fn hashed(mechanism: ScramMechanism, password: &str) -> ScramCredential {
    credential(mechanism, password, Bytes::from_static(b"salt"), ITERATIONS).unwrap()
}

pub fn image_at(
    level: Level,
    acls: &[Acl],
    credentials: &[(&str, ScramCredential)],
    quotas: &[(QuotaEntity, QuotaKey, f64)],
) -> Arc<AccessImage> {
    let mut records = vec![record::cluster(ClusterId::new(1)), record::level(level)];
    records.extend(acls.iter().map(record::acl));
    records.extend(credentials.iter().map(|(name, credential)| record::scram(name, credential)));
    records.extend(quotas.iter().map(|(entity, key, limit)| record::quota(entity, *key, Some(*limit))));
    let empty = Image::empty();
    empty.replayed(empty.offset(), &records).unwrap().access().clone()
}

/// An authorizer with these entries.
pub fn access(acls: &[Acl]) -> Arc<Access> {
    let access = access_with(AccessSettings::default());
    access.apply_metadata(&image(acls, &[], &[]));
    access
}

/// An authorizer without entries.
pub fn access_with(settings: AccessSettings) -> Arc<Access> {
    let acls = acls::AuthorizerSettings { enabled: true, ..acls::AuthorizerSettings::default() };
    Access::new(AccessSettings { acls, ..settings })
}

/// A user with a connection from `10.0.0.1`.
pub fn caller(access: &Arc<Access>, user: &str) -> Caller {
    Caller {
        principal: Principal::user(user),
        client_id: None,
        listener: "KAFKA".into(),
        host: [10, 0, 0, 1].into(),
        connection: Caller::next_connection(),
        used_until: 0,
        open_connection: None,
        groups: None,
        session: None,
        access: access.clone(),
    }
}

/// The header `authorization` for a name and a password.
pub fn basic(name: &str, password: &str) -> String {
    format!("Basic {}", BASE64.encode(format!("{name}:{password}")))
}

/// The public key of the ES256 example in RFC 7515, in the form in which issuers publish it.
pub const KEYS: &str = r#"{"keys":[{"kty":"EC","crv":"P-256","kid":"1","x":"f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU","y":"x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0"}]}"#;

/// The header `authorization` for alice, with a token that this key has signed, and its expiration in the
/// year 9999.
pub fn token() -> (String, SystemTime) {
    let token = "eyJhbGciOiJFUzI1NiIsImtpZCI6IjEifQ.eyJzdWIiOiJhbGljZSIsImV4cCI6MjUzNDAyMzAwNzk5fQ.RR608RLNrQHPgRLPCbep1AxbcvL72bhpsGVPCpk6w7jy23PatAtRfF3WIxI9z0HBAyNnao9CDChT1ItSCuUNZQ";
    (format!("Bearer {token}"), UNIX_EPOCH + Duration::from_secs(253_402_300_799))
}

/// A key with its certificate for `CN=…` and this machine.
pub struct Identity {
    key: String,
    certificate: String,
}

impl Identity {
    pub fn new(name: &str) -> Self {
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate().unwrap();
        Self { certificate: params.self_signed(&key).unwrap().pem(), key: key.serialize_pem() }
    }

    /// For those who trust the certificate.
    pub fn truststore(&self) -> Pem {
        Pem::Text(self.certificate.clone())
    }

    fn keystore(&self) -> Pem {
        Pem::Text([&*self.key, &*self.certificate].concat())
    }

    /// A server with this certificate that accepts the certificate of `client`.
    pub fn server(&self, client: &Identity) -> ServerTls {
        let truststore = Some(Pem::Text(client.certificate.clone()));
        let (client_auth, plaintext_too) = (ClientAuth::Requested, false);
        ServerTls::new(ServerTlsOptions { keystore: self.keystore(), truststore, client_auth, plaintext_too })
            .unwrap()
    }

    /// A client with this certificate that trusts only `server`.
    pub fn client(&self, server: &Identity) -> ClientTls {
        let truststore = Some(Pem::Text(server.certificate.clone()));
        let options = ClientTlsOptions { keystore: Some(self.keystore()), truststore, check_name: true };
        ClientTls::new(options).unwrap()
    }
}

/// A listener on a new socket, with TLS if there are settings for it.
pub async fn listen(tls: Option<ServerTls>) -> (SocketAddr, Listener) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, listener) = (listener.local_addr().unwrap(), Listener::from(listener));
    (address, tls.into_iter().fold(listener, Listener::with_tls))
}

/// Responds to each request with these bytes and closes the connection; without any bytes, never responds.
/// Ends when the second value is dropped.
pub async fn serve(response: Vec<u8>, tls: Option<ServerTls>) -> (SocketAddr, JoinSet<()>) {
    let (address, listener) = listen(tls).await;
    let mut server = JoinSet::new();
    server.spawn(async move {
        let mut incoming = listener.incoming(ConnectionLimits::new(10));
        while let Some(Ok(mut connection)) = incoming.next().await {
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n")
                && connection.read_buf(&mut request).await.is_ok_and(|read| read > 0)
            {}
            if response.is_empty() {
                std::future::pending::<()>().await;
            }
            // The client may have disconnected.
            let _ = connection.write_all(&response).await;
            let _ = connection.shutdown().await;
        }
    });
    (address, server)
}

/// Captures the log lines of this thread.
pub struct Log {
    written: Arc<Mutex<Vec<u8>>>,
    _subscriber: DefaultGuard,
}

impl Log {
    pub fn capture() -> Self {
        // While there is only one subscriber, `tracing` asks that of the thread which reaches a log statement first. If that is a
        // test without one, the statement stays disabled for all. With a second one it asks them all.
        static SECOND: std::sync::OnceLock<tracing::Dispatch> = std::sync::OnceLock::new();
        SECOND.get_or_init(|| tracing::Dispatch::new(tracing_subscriber::registry()));
        let written = Arc::<Mutex<Vec<u8>>>::default();
        let writer = Writer(written.clone());
        let subscriber = tracing_subscriber::fmt()
            .without_time()
            .with_level(false)
            .with_ansi(false)
            .with_writer(move || writer.clone())
            .finish();
        Self { written, _subscriber: tracing::subscriber::set_default(subscriber) }
    }

    pub fn lines(&self) -> Vec<String> {
        let written = self.written.locked();
        String::from_utf8_lossy(&written).lines().map(|line| line.trim().to_owned()).collect()
    }
}

#[derive(Clone)]
struct Writer(Arc<Mutex<Vec<u8>>>);

impl std::io::Write for Writer {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.locked().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}
