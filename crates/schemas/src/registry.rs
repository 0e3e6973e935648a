//! Fetches a schema with all that it refers to.

use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use tokio::sync::OnceCell;
use vltava_transport::{ClientTls, ClientTlsOptions, Dialer, Pem, WebAddress, WebError};

use crate::codec::{NamedText, SchemaKind, SchemaTexts};
use crate::wire::SchemaId;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const ATTEMPTS: u32 = 3;
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// The limit for a schema together with its references.
pub const SCHEMA_BYTES_MAX: usize = 8 << 20;
pub const REFERENCES_MAX: usize = 500;
const QUERY_ESCAPES: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

#[derive(Clone, Default)]
pub struct RegistryOptions {
    /// The instances of one registry, which are tried in turn.
    pub urls: Vec<WebAddress>,
    /// `USER:PASSWORD`.
    pub user_info: Option<String>,
    /// Replaces the system's certificate authorities.
    pub truststore: Option<Pem>,
    /// The client's private key and certificate chain.
    pub keystore: Option<Pem>,
}

pub struct Registry {
    options: RegistryOptions,
    /// The index of the URL that answered last.
    preferred: AtomicUsize,
    tls: OnceCell<ClientTls>,
}

#[derive(Clone, Debug, thiserror::Error)]
pub enum FetchError {
    #[error("the registry does not have it")]
    Missing,
    #[error("{0}")]
    Unavailable(String),
    /// The registry has rejected the request, as it does for wrong credentials.
    #[error("{0}")]
    Refused(String),
    #[error("{0}")]
    Unusable(String),
}

#[derive(Deserialize)]
struct StoredSchema {
    schema: String,
    /// Absent for Avro.
    #[serde(rename = "schemaType")]
    kind: Option<String>,
    subject: Option<String>,
    references: Option<VecDeque<Reference>>,
}

#[derive(Deserialize)]
struct Reference {
    name: String,
    subject: String,
    version: i64,
}

/// A schema whose references are being fetched. The main schema has no text here.
struct Referrer {
    text: Option<NamedText>,
    pending: VecDeque<Reference>,
}

impl StoredSchema {
    /// A subject without a context is in the context of the schema that refers to it.
    fn take_references(&mut self) -> VecDeque<Reference> {
        let mut references = self.references.take().unwrap_or_default();
        if let Some((context, _)) =
            self.subject.as_deref().and_then(|subject| subject.strip_prefix(":.")?.split_once(':'))
        {
            for reference in references.iter_mut().filter(|reference| !reference.subject.starts_with(":.")) {
                reference.subject.insert_str(0, &format!(":.{context}:"));
            }
        }
        references
    }
}

impl Registry {
    pub fn new(options: RegistryOptions) -> Self {
        Self { options, preferred: AtomicUsize::new(0), tls: OnceCell::new() }
    }

    pub async fn fetch(&self, id: SchemaId, subject: &str) -> Result<SchemaTexts, FetchError> {
        let mut stored = self.get_by_id(id, subject).await?;
        let kind = match stored.kind.as_deref() {
            None | Some("AVRO") => SchemaKind::Avro,
            Some("PROTOBUF") => SchemaKind::Protobuf,
            // JSON can be read without the references.
            Some("JSON") => return Ok(SchemaTexts::new(SchemaKind::JsonSchema, stored.schema)),
            Some(other) => return Err(FetchError::Unusable(format!("it has the unknown type {other:.40}"))),
        };
        let mut stack = vec![Referrer { text: None, pending: stored.take_references() }];
        let mut bytes = stored.schema.len();
        let mut texts = SchemaTexts::new(kind, stored.schema);
        let mut seen = BTreeSet::new();
        while let Some(referrer) = stack.last_mut() {
            let Some(Reference { name, subject, version }) = referrer.pending.pop_front() else {
                texts.references.extend(stack.pop().and_then(|referrer| referrer.text));
                continue;
            };
            if !seen.insert(name.clone()) {
                continue;
            }
            let path = format!(
                "subjects/{}/versions/{version}?deleted=true",
                utf8_percent_encode(&subject, NON_ALPHANUMERIC)
            );
            let mut referred = self.get(&path).await.map_err(|error| match error {
                FetchError::Missing => FetchError::Unusable(format!(
                    "the registry lacks version {version} of {subject}, to which it refers"
                )),
                error => error,
            })?;
            bytes += referred.schema.len();
            if seen.len() > REFERENCES_MAX || bytes > SCHEMA_BYTES_MAX {
                return Err(FetchError::Unusable(format!(
                    "it exceeds {REFERENCES_MAX} references or {} MiB",
                    SCHEMA_BYTES_MAX >> 20
                )));
            }
            let pending = referred.take_references();
            stack.push(Referrer { text: Some(NamedText { name, text: referred.schema }), pending });
        }
        Ok(texts)
    }

    async fn get_by_id(&self, id: SchemaId, subject: &str) -> Result<StoredSchema, FetchError> {
        match id {
            SchemaId::Guid(_) => self.get(&format!("schemas/guids/{id}")).await,
            // Ids are signed, and some registries answer a larger number with an error.
            SchemaId::Number(number) if i32::try_from(number).is_err() => Err(FetchError::Missing),
            SchemaId::Number(_) => {
                // An id is unique only within a context, which the registry finds by the subject.
                let path =
                    format!("schemas/ids/{id}?subject={}", utf8_percent_encode(subject, QUERY_ESCAPES));
                match self.get(&path).await {
                    // The subject may be named after the record instead of the topic.
                    Err(FetchError::Missing | FetchError::Refused(_)) => {
                        self.get(&format!("schemas/ids/{id}")).await
                    }
                    result => result,
                }
            }
        }
    }

    async fn get(&self, path: &str) -> Result<StoredSchema, FetchError> {
        let urls = &self.options.urls;
        let first = self.preferred.load(Ordering::Relaxed);
        let mut reasons = Vec::new();
        for index in (first..urls.len()).chain(0..first) {
            match self.get_from(&urls[index], path).await {
                Err(FetchError::Unavailable(reason)) => reasons.push(reason),
                answer => {
                    self.preferred.store(index, Ordering::Relaxed);
                    return answer;
                }
            }
        }
        Err(FetchError::Unavailable(reasons.join("; ")))
    }

    async fn get_from(&self, base: &WebAddress, path: &str) -> Result<StoredSchema, FetchError> {
        let describe = |why: &dyn std::fmt::Display| format!("the registry at {}: {why}", base.server());
        let unavailable = |why: &dyn std::fmt::Display| FetchError::Unavailable(describe(why));
        let url: WebAddress = format!("{}/{path}", base.to_string().trim_end_matches('/'))
            .parse()
            .map_err(|error| unavailable(&error))?;
        let dialer = self.dialer(base).await.map_err(|error| unavailable(&error))?;
        let authorization = self
            .options
            .user_info
            .as_ref()
            .map(|user_info| format!("Basic {}", BASE64_STANDARD.encode(user_info)));
        let mut attempt = 1;
        loop {
            let request = url.get_json_as(&dialer, authorization.as_deref(), SCHEMA_BYTES_MAX);
            let Ok(response) = tokio::time::timeout(REQUEST_TIMEOUT, request).await else {
                return Err(unavailable(&format!("no answer within {} s", REQUEST_TIMEOUT.as_secs())));
            };
            match response {
                Ok(json) => {
                    return serde_json::from_slice(&json)
                        .map_err(|_| unavailable(&"its response is not a schema"));
                }
                Err(WebError::Status(status)) if status.as_u16() == 404 => return Err(FetchError::Missing),
                Err(WebError::Status(status)) if status.is_client_error() && status.as_u16() != 429 => {
                    return Err(FetchError::Refused(describe(&format!("it answers {status}"))));
                }
                // With TLS 1.3, a server rejects the client only after the handshake seems complete.
                Err(WebError::Http(error)) if attempt == ATTEMPTS && base.is_https() => {
                    let hint =
                        "if it requires a client certificate, check schema.registry.ssl.keystore.location";
                    return Err(unavailable(&format!("{error}; {hint}")));
                }
                Err(error) if attempt == ATTEMPTS => return Err(unavailable(&error)),
                Err(_) => tokio::time::sleep(attempt * RETRY_PAUSE).await,
            }
            attempt += 1;
        }
    }

    async fn dialer(&self, url: &WebAddress) -> Result<Dialer, String> {
        if !url.is_https() {
            return Ok(Dialer::default());
        }
        let RegistryOptions { keystore, truststore, .. } = self.options.clone();
        let loaded = self.tls.get().cloned();
        let load = tokio::task::spawn_blocking(move || match loaded {
            // A node outlives its certificates.
            Some(tls) => tls.refresh().map(|_| tls),
            None => ClientTls::new(ClientTlsOptions { keystore, truststore, check_name: true }),
        });
        let tls = load.await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
        Ok(Dialer::tls(self.tls.get_or_init(|| std::future::ready(tls)).await.clone()))
    }
}
