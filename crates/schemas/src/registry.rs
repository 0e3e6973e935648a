//! Fetches a schema with all that it refers to.

use std::collections::BTreeSet;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use tokio::sync::OnceCell;
use vltava_transport::{ClientTls, Dialer, WebAddress, WebError};

use crate::wire::SchemaId;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const ATTEMPTS: u32 = 3;
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Of a schema with all that it refers to.
const SCHEMA_BYTES_MAX: usize = 8 << 20;
const REFERENCES_MAX: usize = 500;

pub struct Registry {
    url: WebAddress,
    authorization: Option<String>,
    dialer: OnceCell<Dialer>,
}

#[derive(Clone, Debug, thiserror::Error)]
pub enum FetchError {
    #[error("the registry does not have it")]
    Missing,
    #[error("{0}")]
    Unavailable(String),
    #[error("{0}")]
    Unusable(String),
}

#[derive(Deserialize)]
struct StoredSchema {
    schema: String,
    /// Absent for Avro.
    #[serde(rename = "schemaType")]
    format: Option<String>,
    references: Option<Vec<Reference>>,
}

#[derive(Deserialize)]
struct Reference {
    name: String,
    subject: String,
    version: i64,
}

pub struct SchemaTexts {
    pub format: String,
    pub text: String,
    /// Names with their texts, each once, and after those that it refers to.
    pub references: Vec<(String, String)>,
}

impl Registry {
    /// `user_info` is `USER:PASSWORD`.
    pub fn new(url: WebAddress, user_info: Option<&str>) -> Self {
        let authorization = user_info.map(|it| format!("Basic {}", BASE64_STANDARD.encode(it)));
        Self { url, authorization, dialer: OnceCell::new() }
    }

    pub async fn fetch(&self, id: SchemaId) -> Result<SchemaTexts, FetchError> {
        let kind = if matches!(id, SchemaId::Guid(_)) { "guids" } else { "ids" };
        let StoredSchema { schema: text, format, references } =
            self.get(&format!("schemas/{kind}/{id}")).await?;
        let mut texts =
            SchemaTexts { format: format.unwrap_or_else(|| "AVRO".to_owned()), text, references: Vec::new() };
        // JSON explains itself.
        let wanted = references.filter(|_| texts.format != "JSON").unwrap_or_default();
        let (mut seen, mut bytes) = (BTreeSet::new(), texts.text.len());
        // The way from the schema to the one that is fetched, with what each still refers to.
        let mut way = vec![(None, wanted)];
        while let Some((_, wanted)) = way.last_mut() {
            let Some(Reference { name, subject, version }) = wanted.pop() else {
                texts.references.extend(way.pop().and_then(|(named, _)| named));
                continue;
            };
            if !seen.insert(name.clone()) {
                continue;
            }
            if seen.len() > REFERENCES_MAX || bytes > SCHEMA_BYTES_MAX {
                return Err(FetchError::Unusable(format!(
                    "it refers to more than {REFERENCES_MAX} schemas, or 8 MiB"
                )));
            }
            let path = format!(
                "subjects/{}/versions/{version}?deleted=true",
                utf8_percent_encode(&subject, NON_ALPHANUMERIC)
            );
            let referred = self.get(&path).await.map_err(|error| match error {
                FetchError::Missing => FetchError::Unusable(format!(
                    "the registry lacks version {version} of {subject}, to which it refers"
                )),
                error => error,
            })?;
            bytes += referred.schema.len();
            way.push((Some((name, referred.schema)), referred.references.unwrap_or_default()));
        }
        Ok(texts)
    }

    async fn get(&self, path: &str) -> Result<StoredSchema, FetchError> {
        let unavailable = |why: &dyn std::fmt::Display| {
            FetchError::Unavailable(format!("the registry at {}: {why}", self.url.server()))
        };
        let url: WebAddress = format!("{}/{path}", self.url.to_string().trim_end_matches('/'))
            .parse()
            .map_err(|error| unavailable(&error))?;
        let dialer = self
            .dialer
            .get_or_try_init(|| dialer(self.url.is_https()))
            .await
            .map_err(|error| unavailable(&error))?;
        let mut attempt = 1;
        loop {
            let response = tokio::time::timeout(
                REQUEST_TIMEOUT,
                url.get_json_as(dialer, self.authorization.as_deref(), SCHEMA_BYTES_MAX),
            );
            match response
                .await
                .map_err(|_| unavailable(&format!("no answer within {} s", REQUEST_TIMEOUT.as_secs())))?
            {
                Ok(json) => {
                    return serde_json::from_slice(&json)
                        .map_err(|_| unavailable(&"its response is not a schema"));
                }
                Err(WebError::Status(status)) if status.as_u16() == 404 => return Err(FetchError::Missing),
                Err(WebError::Status(status)) if status.is_client_error() && status.as_u16() != 429 => {
                    return Err(unavailable(&format!("it answers {status}")));
                }
                Err(error) if attempt == ATTEMPTS => return Err(unavailable(&error)),
                Err(_) => tokio::time::sleep(attempt * RETRY_PAUSE).await,
            }
            attempt += 1;
        }
    }
}

async fn dialer(is_https: bool) -> Result<Dialer, String> {
    if !is_https {
        return Ok(Dialer::default());
    }
    let tls =
        tokio::task::spawn_blocking(|| ClientTls::for_web(None)).await.map_err(|error| error.to_string())?;
    Ok(Dialer::tls(tls.map_err(|error| error.to_string())?))
}
