//! TLS and SASL for the Kafka protocol clients.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use tokio::io::AsyncWriteExt;
use tokio::sync::watch;
use vltava_kafka::client::{Call, frame_request};
use vltava_kafka::messages::sasl_authenticate_request::SaslAuthenticateRequest;
use vltava_kafka::messages::sasl_handshake_request::SaslHandshakeRequest;
use vltava_kerberos::{Initiator, KerberosError};
use vltava_model::access::ScramMechanism;
use vltava_security::sasl::client::{ClientExchange, ClientStep, InvalidCredentials};
use vltava_security::sasl::{Login, Mechanism, Nonce};
use vltava_transport::{ByteStream, ClientTls, ClientTlsOptions, Dialer, Pem, TlsError};

use crate::RequestError;
use crate::connection::{parse_response, read_frame};

const SASL_HANDSHAKE: i16 = 1;
const SASL_AUTHENTICATE: i16 = 2;
const KDC_TIMEOUT: Duration = Duration::from_secs(2);

/// The default is plaintext without a login. Clones share the keys derived from the password.
#[derive(Clone, Debug, Default)]
pub struct Security {
    dialer: Dialer,
    login: Option<Credentials>,
}

#[derive(Clone, Debug)]
enum Credentials {
    Password(Login),
    Token(watch::Receiver<String>),
    Keytab { path: PathBuf, principal: String, service: String },
}

#[derive(Debug, thiserror::Error)]
pub enum SecurityError {
    /// The truststore can't be read.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The user name or password is not valid in SASL.
    #[error(transparent)]
    Login(#[from] InvalidCredentials),
}

impl Security {
    /// TLS with the certificate authorities in this PEM file. Blocks while it reads the file.
    pub fn ssl(truststore: &Path) -> Result<Self, SecurityError> {
        let truststore = Some(Pem::File(truststore.to_owned()));
        let tls = ClientTls::new(ClientTlsOptions { keystore: None, truststore, check_name: true })?;
        Ok(Self { dialer: Dialer::tls(tls), login: None })
    }

    /// Adds a login by SCRAM-SHA-512.
    pub fn log_in(self, name: &str, password: &str) -> Result<Self, SecurityError> {
        let login = Login::scram(ScramMechanism::Sha512, name, password)?;
        Ok(Self { login: Some(Credentials::Password(login)), ..self })
    }

    /// Each connection logs in by OAUTHBEARER with the latest token. It does not reauthenticate.
    #[must_use]
    pub fn with_tokens(self, tokens: watch::Receiver<String>) -> Self {
        Self { login: Some(Credentials::Token(tokens)), ..self }
    }

    /// Each connection logs in by GSSAPI, with a ticket for `service` on the broker's host.
    #[must_use]
    pub fn with_keytab(self, path: PathBuf, principal: &str, service: &str) -> Self {
        let keytab =
            Credentials::Keytab { path, principal: principal.to_owned(), service: service.to_owned() };
        Self { login: Some(keytab), ..self }
    }

    /// A connection to `HOST:PORT` without a login, for other protocols.
    pub async fn dial(&self, address: &str) -> io::Result<Box<dyn ByteStream>> {
        self.dialer.dial(address).await
    }

    /// A connection that is ready for requests.
    pub(crate) async fn connect(&self, address: &str) -> Result<Box<dyn ByteStream>, RequestError> {
        let dialled = self.dial(address).await;
        let mut stream = dialled.map_err(|_| RequestError::NoResponse("the connection failed"))?;
        match self.login.clone() {
            None => {}
            Some(Credentials::Password(login)) => log_in(&mut stream, &login).await?,
            Some(Credentials::Token(tokens)) => {
                let login = Login::token(&tokens.borrow()).expect("the harness issues well-formed tokens");
                log_in(&mut stream, &login).await?;
            }
            Some(Credentials::Keytab { path, principal, service }) => {
                let initiator =
                    Initiator { service, principal: Some(principal), keytab: Some(path), ticket_cache: None };
                log_in_with_ticket(&mut stream, &initiator, address).await?;
            }
        }
        Ok(stream)
    }
}

async fn log_in(stream: &mut Box<dyn ByteStream>, login: &Login) -> Result<(), RequestError> {
    handshake(stream, login.mechanism()).await?;
    let (mut client, mut message) = ClientExchange::begin(login, &Nonce::new(rand::random()));
    loop {
        match client.step(&authenticate(stream, message).await?) {
            Ok(ClientStep::Done) => return Ok(()),
            Ok(ClientStep::Continue { client: next, message: reply }) => (client, message) = (next, reply),
            Err(error) => return Err(RequestError::InvalidResponse(error.to_string())),
        }
    }
}

async fn log_in_with_ticket(
    stream: &mut Box<dyn ByteStream>,
    initiator: &Initiator,
    address: &str,
) -> Result<(), RequestError> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let (first, mut message) = initiator.begin(host, KDC_TIMEOUT).await.map_err(kerberos_error)?;
    let mut next = Some(first);
    handshake(stream, Mechanism::Gssapi).await?;
    loop {
        let response = authenticate(stream, message).await?;
        let Some(exchange) = next else { return Ok(()) };
        let step = tokio::task::spawn_blocking(move || exchange.step(&response));
        (next, message) = step.await.expect("the step does not panic").map_err(kerberos_error)?;
    }
}

fn kerberos_error(error: KerberosError) -> RequestError {
    match error {
        KerberosError::Transient(_) => RequestError::NoResponse("the KDC is unavailable"),
        other => RequestError::InvalidResponse(other.to_string()),
    }
}

async fn handshake(stream: &mut Box<dyn ByteStream>, mechanism: Mechanism) -> Result<(), RequestError> {
    let request = SaslHandshakeRequest { mechanism: mechanism.name().to_owned() };
    let response = call(stream, SASL_HANDSHAKE, &request).await?;
    match response.error_code {
        0 => Ok(()),
        code => Err(refused(&format!("error {code}, mechanisms {:?}", response.mechanisms))),
    }
}

async fn authenticate(stream: &mut Box<dyn ByteStream>, message: Vec<u8>) -> Result<Bytes, RequestError> {
    let response =
        call(stream, SASL_AUTHENTICATE, &SaslAuthenticateRequest { auth_bytes: message.into() }).await?;
    match response.error_code {
        0 => Ok(response.auth_bytes),
        _ => Err(refused(response.error_message.as_deref().unwrap_or("without a message"))),
    }
}

/// Kafka's clients treat a refused login as fatal, so it is reported as an invalid response, which is not
/// retried.
fn refused(reason: &str) -> RequestError {
    RequestError::InvalidResponse(format!("a login is refused: {reason}"))
}

/// Sends one request and reads its response.
async fn call<R: Call>(
    stream: &mut Box<dyn ByteStream>,
    version: i16,
    request: &R,
) -> Result<R::Response, RequestError> {
    let broken = |_| RequestError::NoResponse("the connection broke during a login");
    let frame: Vec<Bytes> = frame_request(version, 0, None, request).into_vec();
    stream.write_all(&frame.concat()).await.map_err(broken)?;
    stream.flush().await.map_err(broken)?;
    parse_response::<R>(version, 0, read_frame(stream).await.map_err(broken)?)
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use tokio::net::TcpListener;
    use vltava_kafka::messages::metadata_request::MetadataRequest;
    use vltava_kafka::messages::metadata_response::MetadataResponse;
    use vltava_kafka::messages::sasl_authenticate_response::SaslAuthenticateResponse;
    use vltava_kafka::messages::sasl_handshake_response::SaslHandshakeResponse;
    use vltava_kafka::{ApiKey, Encode, Request, decode_header, frame_response};
    use vltava_model::access::ScramCredential;
    use vltava_security::sasl::{Exchange, ExchangeStep, PasswordVerifier, ServerContext, Users, scram};

    use super::*;
    use crate::connection::Connection;

    const MECHANISM: ScramMechanism = ScramMechanism::Sha512;

    /// The only user.
    struct Alice(ScramCredential);

    impl Users for Alice {
        fn credential(&self, name: &str, mechanism: ScramMechanism) -> Option<ScramCredential> {
            (name == "alice" && mechanism == MECHANISM).then(|| self.0.clone())
        }
    }

    /// A broker that accepts one connection, and serves requests only after a login.
    async fn serve(listener: TcpListener) {
        let salt = scram::salt(rand::random());
        let users = Alice(
            scram::credential(MECHANISM, "river", salt, scram::ITERATIONS).expect("the password is valid"),
        );
        let passwords = PasswordVerifier::new(&[1; 32], &[2; 32]);
        let (mut stream, _) = listener.accept().await.expect("the client connects");
        let mut exchange = None;
        let mut is_logged_in = false;
        while let Ok(mut frame) = read_frame(&mut stream).await {
            let header = decode_header(&mut frame).expect("clients send headers");
            let key = ApiKey::from_number(header.api_key).expect("it is known");
            let response: Box<dyn Encode + Send> = match Request::decode(key, header.api_version, frame) {
                Ok(Request::SaslHandshake(request)) => {
                    assert_eq!(request.mechanism, "SCRAM-SHA-512");
                    exchange = Some(Exchange::begin(Mechanism::Scram(MECHANISM), Nonce::new(rand::random())));
                    Box::new(SaslHandshakeResponse::default())
                }
                Ok(Request::SaslAuthenticate(request)) => {
                    let server = ServerContext {
                        users: &users,
                        passwords: &passwords,
                        tokens: None,
                        required_claim: None,
                        now: SystemTime::now(),
                    };
                    let mut response = SaslAuthenticateResponse::default();
                    match exchange.take().expect("it has begun").step(&request.auth_bytes, &server) {
                        ExchangeStep::Continue { exchange: next, response: bytes } => {
                            (exchange, response.auth_bytes) = (Some(next), bytes.into());
                        }
                        ExchangeStep::Done { response: bytes, .. } => {
                            (is_logged_in, response.auth_bytes) = (true, bytes.into())
                        }
                        ExchangeStep::Refused(_) => {
                            (response.error_code, response.error_message) = (58, Some("no".to_owned()))
                        }
                    }
                    Box::new(response)
                }
                Ok(_) if is_logged_in => Box::new(MetadataResponse::default()),
                other => panic!("{other:?} before a login"),
            };
            let response = frame_response(key, header.api_version, header.correlation_id, &*response);
            stream.write_all(&response.into_vec().concat()).await.expect("the client waits");
        }
    }

    async fn open(password: &str) -> Result<Connection, RequestError> {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let address = listener.local_addr().expect("it has one").to_string();
        tokio::spawn(serve(listener));
        let security = Security::default().log_in("alice", password).expect("the name is valid");
        Connection::open(&address, "test", &security).await
    }

    #[tokio::test]
    async fn requests_come_after_a_login_and_a_refusal_is_reported() {
        let connection = open("river").await.expect("the password is right");
        connection.call(12, &MetadataRequest::default()).await.expect("the broker responds");
        let refused = open("lake").await.err().expect("the password is wrong");
        assert_eq!(refused, RequestError::InvalidResponse("a login is refused: no".to_owned()));
    }
}
