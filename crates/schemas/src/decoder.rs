//! Decodes the key and the value of a record, and keeps the schemas that it has fetched.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use tokio::sync::OnceCell;
use tokio::time::Instant;
use vltava_model::batch::RecordHeader;
use vltava_transport::WebAddress;

use crate::registry::{FetchError, Registry, SchemaTexts};
use crate::wire::{self, Encoded, SchemaId};
use crate::{avro, protobuf};

/// With more, all are fetched again.
const SCHEMAS_MAX: usize = 2_000;
/// For so long a failure is the answer.
const FAILURE_KEPT: Duration = Duration::from_secs(10);
/// In that time. Binary values that begin with a zero name ever new ids.
const MISSES_MAX: u32 = 100;

pub struct Decoder {
    registry: Registry,
    state: Mutex<State>,
}

type Entry = Arc<OnceCell<(Instant, Result<Arc<Schema>, FetchError>)>>;

#[derive(Default)]
struct State {
    schemas: BTreeMap<SchemaId, Entry>,
    /// Since when, how many ids were unknown.
    misses: Option<(Instant, u32)>,
    outage: Option<(Instant, FetchError)>,
}

enum Schema {
    Avro(avro::Schema),
    Protobuf(protobuf::Schema),
    Json,
}

impl fmt::Debug for Decoder {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Decoder").finish_non_exhaustive()
    }
}

impl Schema {
    fn parse(texts: &SchemaTexts) -> Result<Self, String> {
        match texts.format.as_str() {
            "AVRO" => avro::Schema::parse(texts).map(Self::Avro),
            "PROTOBUF" => protobuf::Schema::parse(texts).map(Self::Protobuf),
            "JSON" => Ok(Self::Json),
            other => Err(format!("it has the unknown type {other:.40}")),
        }
    }

    fn decode(&self, encoded: &Encoded<'_>) -> Result<Vec<u8>, String> {
        match self {
            Self::Avro(schema) => schema.decode(encoded.payload),
            Self::Protobuf(schema) => schema.decode(encoded),
            Self::Json => Ok(encoded.payload.to_vec()),
        }
    }
}

impl Decoder {
    /// `user_info` is `USER:PASSWORD`. Sends no request.
    pub fn new(url: WebAddress, user_info: Option<&str>) -> Self {
        Self { registry: Registry::new(url, user_info), state: Mutex::default() }
    }

    /// Replaces a key and a value that name a schema by JSON; a mere string is not quoted. What can't be decoded becomes
    /// `{"not_decoded": WHY, "base64": BYTES}`, and the first reason is returned.
    pub async fn decode(
        &self,
        key: &mut Option<Bytes>,
        value: &mut Option<Bytes>,
        headers: &[RecordHeader],
    ) -> Option<String> {
        let mut failure = None;
        for (part, name) in [(value, "__value_schema_id"), (key, "__key_schema_id")] {
            let header =
                headers.iter().rfind(|header| header.key == name).and_then(|header| header.value.as_deref());
            let Some(bytes) = part else { continue };
            let Some(encoded) = wire::parse(bytes, header) else { continue };
            let decoded = self.schema(encoded.id).await.map_err(|error| error.to_string());
            let json = decoded.and_then(|schema| schema.decode(&encoded)).unwrap_or_else(|why| {
                let why = format!("schema {}: {why:.300}", encoded.id);
                let mark = format!(
                    r#"{{"not_decoded":{},"base64":"{}"}}"#,
                    serde_json::Value::from(why.as_str()),
                    BASE64_STANDARD.encode(&bytes)
                );
                failure.get_or_insert(why);
                mark.into()
            });
            let text =
                json.starts_with(b"\"").then(|| serde_json::from_slice::<String>(&json).ok()).flatten();
            *bytes = text.map_or(json, String::into_bytes).into();
        }
        failure
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn schema(&self, id: SchemaId) -> Result<Arc<Schema>, FetchError> {
        let entry = self.state().entry(id)?;
        entry.get_or_init(|| self.fetch(id)).await.1.clone()
    }

    async fn fetch(&self, id: SchemaId) -> (Instant, Result<Arc<Schema>, FetchError>) {
        let schema = match self.registry.fetch(id).await {
            Ok(texts) => {
                let parsed = tokio::task::spawn_blocking(move || Schema::parse(&texts))
                    .await
                    .unwrap_or_else(|error| Err(error.to_string()));
                parsed.map(Arc::new).map_err(|why| FetchError::Unusable(format!("it can't be read: {why}")))
            }
            Err(error) => Err(error),
        };
        let (now, mut state) = (Instant::now(), self.state());
        match &schema {
            Err(FetchError::Missing) => state.misses.get_or_insert((now, 0)).1 += 1,
            Err(error @ FetchError::Unavailable(_)) => state.outage = Some((now, error.clone())),
            Ok(_) | Err(FetchError::Unusable(_)) => {}
        }
        (now, schema)
    }
}

impl State {
    fn entry(&mut self, id: SchemaId) -> Result<Entry, FetchError> {
        let is_recent = |at: &Instant| at.elapsed() < FAILURE_KEPT;
        let is_valid =
            |entry: &&Entry| entry.get().is_none_or(|(at, schema)| schema.is_ok() || is_recent(at));
        if let Some(entry) = self.schemas.get(&id).filter(is_valid) {
            return Ok(entry.clone());
        }
        if let Some((_, error)) = self.outage.as_ref().filter(|(at, _)| is_recent(at)) {
            return Err(error.clone());
        }
        self.misses.take_if(|(since, _)| !is_recent(since));
        if self.misses.is_some_and(|(_, count)| count >= MISSES_MAX) {
            return Err(FetchError::Unusable(format!(
                "the registry is not asked now, since it lacks {MISSES_MAX} others"
            )));
        }
        if self.schemas.len() >= SCHEMAS_MAX {
            self.schemas.clear();
        }
        Ok(self.schemas.entry(id).insert_entry(Entry::default()).get().clone())
    }
}
