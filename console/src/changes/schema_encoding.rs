//! Encodes the JSON of a key or a value with a registered schema.

use std::sync::Arc;

use bytes::Bytes;
use serde::Deserialize;
use tokio::sync::Semaphore;
use vltava_health::permissions::Resource;
use vltava_model::access::AclOperation;
use vltava_schemas::client::Version;
use vltava_schemas::{EncoderError, Part, RecordEncoder, SchemaChoice, SchemaEngine};

use crate::response::ApiError;
use crate::sessions::BrowserSession;

/// The defaults are the latest version of the topic's subject, and its first Protobuf message.
#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields)]
pub struct SchemaSelection {
    subject: Option<String>,
    version: Option<u32>,
    message: Option<String>,
}

pub struct EncodedPart {
    pub bytes: Bytes,
    /// A sentence that names the schema.
    pub note: String,
}

pub async fn encode(
    session: &BrowserSession,
    topic: &str,
    part: Part,
    selection: SchemaSelection,
    text: &str,
) -> Result<EncodedPart, ApiError> {
    let name = part.name();
    let topic = vltava_search::subject_topic(&session.admin, topic).await?;
    let topic_subject = format!("{topic}-{name}");
    let subject = selection.subject.unwrap_or_else(|| topic_subject.clone());
    let outside = session.settings.decoder.as_ref().and_then(|decoder| decoder.registry());
    if outside.is_some() {
        // That registry sees the node's credentials, and encoding errors reveal a schema's fields.
        let resource = if subject == topic_subject { &topic } else { &subject };
        session.require(AclOperation::Write, Resource::Topic(resource)).await?;
    }
    let choice = SchemaChoice {
        topic_subject,
        subject,
        version: selection.version.map_or(Version::Latest, Version::Number),
        message: selection.message,
    };
    // The decoders' memory budget allows for one such process. The semaphore is never closed.
    static ENCODERS: Semaphore = Semaphore::const_new(1);
    let _permit = ENCODERS.acquire().await;
    let engine = Arc::new(SchemaEngine::new());
    let encoder = RecordEncoder::of_subject(&engine, outside.unwrap_or(&session.registry), choice).await?;
    let schema = encoder.registration().map(|it| format!("{} (id {})", it.key, it.id)).unwrap_or_default();
    match encoder.encode(&[text.as_bytes()]).await?.remove(0) {
        Ok(bytes) => Ok(EncodedPart { bytes, note: format!("The {name} is encoded with {schema}.") }),
        Err(reason) => Err(ApiError::invalid(format!("The {name} does not match {schema}: {reason}"))),
    }
}

impl From<EncoderError> for ApiError {
    fn from(error: EncoderError) -> Self {
        match error {
            EncoderError::Registry(error) => error.into(),
            error => Self::invalid(error),
        }
    }
}
