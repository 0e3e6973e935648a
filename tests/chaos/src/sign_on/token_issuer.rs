//! A stand-in for an OAuth provider: it publishes its keys over HTTP, and renews the load's short-lived token.
//!
//! An outage affects only the nodes. Clients still get tokens, even with a key that no node could have read.

use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair, KeyPair};
use serde_json::json;
use tokio::sync::watch;
use tokio::task::JoinSet;
use vltava_model::locking::MutexExt;

use super::Provider;
use crate::Fallible;
use crate::security::{Security, USER};

const ISSUER: &str = "chaos";
const AUDIENCE: &str = "vltava";
const TOKEN_FILE: &str = "token";
const CLIENT_PROPERTIES: &str = "\
security.protocol=SASL_SSL
ssl.truststore.type=PEM
ssl.truststore.location=ca.pem
sasl.mechanism=OAUTHBEARER
sasl.oauthbearer.token.endpoint.url=file:token";
/// Sessions expire several times in a run, but a token outlasts a node's pause together with a step of its clock.
const LIFETIME: Duration = Duration::from_secs(40);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(2);
/// Far more than are created within a token's lifetime.
const PUBLISHED_KEYS_MAX: usize = 30;

pub struct TokenIssuer {
    address: SocketAddr,
    state: Arc<Mutex<IssuerState>>,
    tokens: watch::Receiver<String>,
    grpc: vltava_client::Security,
    /// Dropping it stops the renewals.
    _stop: mpsc::Sender<()>,
    _server: JoinSet<std::io::Result<()>>,
}

struct IssuerState {
    /// A key's id is its index, and the last one signs.
    keys: Vec<EcdsaKeyPair>,
    is_down: bool,
}

impl IssuerState {
    fn new() -> Self {
        Self { keys: vec![new_key()], is_down: false }
    }

    fn issue(&self, expires_at: SystemTime) -> String {
        let id = self.keys.len() - 1;
        let expiry = expires_at.duration_since(SystemTime::UNIX_EPOCH).expect("it is after 1970");
        let header = json!({"alg": "ES256", "kid": id.to_string()});
        let claims = json!({"sub": USER, "iss": ISSUER, "aud": AUDIENCE, "exp": expiry.as_secs()});
        let signed = [header, claims].map(|part| BASE64.encode(part.to_string())).join(".");
        let signature =
            self.keys[id].sign(&SystemRandom::new(), signed.as_bytes()).expect("there is entropy");
        format!("{signed}.{}", BASE64.encode(signature))
    }
}

impl TokenIssuer {
    pub fn start(dir: &Path, host: &str) -> Fallible<Self> {
        let state = Arc::new(Mutex::new(IssuerState::new()));
        let listener = TcpListener::bind((host, 0))?;
        listener.set_nonblocking(true)?;
        let address = listener.local_addr()?;
        let router = Router::new().route("/keys", get(publish_keys)).with_state(state.clone());
        let mut server = JoinSet::new();
        server.spawn(axum::serve(tokio::net::TcpListener::from_std(listener)?, router).into_future());

        let file = dir.join(TOKEN_FILE);
        let (sender, tokens) = watch::channel(renew_token(&state, &file)?);
        let grpc = vltava_client::Security::from_properties(CLIENT_PROPERTIES, dir)?;
        let (stop, stopped) = mpsc::channel();
        let issuer =
            Self { address, state: state.clone(), tokens, grpc: grpc.clone(), _stop: stop, _server: server };
        // A failure of this thread shows as refused logins.
        std::thread::spawn(move || -> Fallible<()> {
            while stopped.recv_timeout(RENEWAL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                sender.send(renew_token(&state, &file)?)?;
                // By itself, the client reads the file only once a minute.
                grpc.refresh()?;
            }
            Ok(())
        });
        Ok(issuer)
    }
}

impl Provider for TokenIssuer {
    fn config_lines(&self, _: &str) -> String {
        format!(
            "sasl.enabled.mechanisms = [\"OAUTHBEARER\"]\n\
             sasl.oauthbearer.jwks.endpoint.url = \"http://{}/keys\"\n\
             sasl.oauthbearer.expected.issuer = \"{ISSUER}\"\n\
             sasl.oauthbearer.expected.audience = [\"{AUDIENCE}\"]\n",
            self.address
        )
    }

    fn valid_credentials(&self, with_password: Security) -> Security {
        Security { grpc: self.grpc.clone(), kafka: with_password.kafka.with_tokens(self.tokens.clone()) }
    }

    fn invalid_credentials(&self, tls: &vltava_load::Security) -> Vec<vltava_load::Security> {
        let expired = self.state.locked().issue(SystemTime::now() - 2 * LIFETIME);
        let of_another_key = IssuerState::new().issue(SystemTime::now() + Duration::from_secs(86_400));
        [expired, of_another_key].map(|token| tls.clone().with_tokens(watch::channel(token).1)).into()
    }

    fn stop(&mut self) -> Fallible<bool> {
        Ok(!std::mem::replace(&mut self.state.locked().is_down, true))
    }

    fn resume(&mut self) -> Fallible<()> {
        self.state.locked().is_down = false;
        Ok(())
    }

    fn rotate_key(&mut self) -> Fallible<()> {
        self.state.locked().keys.push(new_key());
        Ok(())
    }
}

fn new_key() -> EcdsaKeyPair {
    let random = SystemRandom::new();
    let document = EcdsaKeyPair::generate_pkcs8(&ES256, &random).expect("there is entropy");
    EcdsaKeyPair::from_pkcs8(&ES256, document.as_ref(), &random).expect("it was just generated")
}

fn renew_token(state: &Mutex<IssuerState>, file: &Path) -> Fallible<String> {
    let token = state.locked().issue(SystemTime::now() + LIFETIME);
    let temporary = file.with_extension("tmp");
    fs::write(&temporary, &token)?;
    fs::rename(temporary, file)?;
    Ok(token)
}

async fn publish_keys(State(state): State<Arc<Mutex<IssuerState>>>) -> Result<String, StatusCode> {
    let state = state.locked();
    if state.is_down {
        return Err(StatusCode::SERVICE_UNAVAILABLE);
    }
    let keys = state.keys.iter().enumerate().rev().take(PUBLISHED_KEYS_MAX).map(|(id, key)| {
        // The first byte marks the point as uncompressed.
        let (x, y) = key.public_key().as_ref()[1..].split_at(32);
        json!({"kty": "EC", "crv": "P-256", "kid": id.to_string(), "x": BASE64.encode(x), "y": BASE64.encode(y)})
    });
    Ok(json!({"keys": Vec::from_iter(keys)}).to_string())
}
