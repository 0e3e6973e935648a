//! How a request wants its records shown: their formats, and the fields that are columns.

use std::sync::Arc;

use bytes::Bytes;
use serde::Deserialize;
use vltava_client::ConsumedRecord;
use vltava_filter::JsonPath;
use vltava_model::value_types::ValueTypes;
use vltava_schemas::{Decoder, Decoding, Format, Formats};
use vltava_search::{DecodedRecord, DecodedRecords};

use super::consumer_offsets;
use super::record_view::{RecordView, Room};
use crate::query::Query;
use crate::response::ApiError;
use crate::sessions::BrowserSession;

/// Each column costs one pass over every value.
const COLUMNS_MAX: usize = 16;

pub struct Presentation {
    pub decoder: Option<Arc<Decoder>>,
    pub formats: Formats,
    columns: Vec<JsonPath>,
}

/// The body of a POST request. The node never opens a schema file itself.
#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields)]
struct SchemaFiles {
    key: Option<SchemaFile>,
    value: Option<SchemaFile>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SchemaFile {
    name: String,
    text: String,
    /// The Protobuf message.
    message: Option<String>,
}

fn format(name: Option<&str>, file: Option<SchemaFile>) -> Result<Format, ApiError> {
    match (name, file) {
        (None, _) => Ok(Format::Auto),
        (Some("file"), None) => Err(ApiError::invalid("Choose a .proto or .avsc file.")),
        (Some("file"), Some(file)) => {
            Format::from_schema_text(&file.name, file.text, file.message).map_err(ApiError::invalid)
        }
        (Some(name), _) => name.parse::<Format>().map_err(ApiError::invalid),
    }
}

impl Presentation {
    pub async fn automatic(session: &BrowserSession) -> Result<Self, ApiError> {
        Ok(Self { decoder: session.decoder().await?, formats: Formats::default(), columns: Vec::new() })
    }

    /// Reads `key_format`, `value_format` and `columns`. It compiles uploaded schemas, so check permissions first.
    pub async fn parse(session: &BrowserSession, query: &Query, body: &[u8]) -> Result<Self, ApiError> {
        let files: SchemaFiles = match body {
            [] => SchemaFiles::default(),
            _ => serde_json::from_slice(body).map_err(ApiError::invalid)?,
        };
        let formats = Formats {
            key: format(query.get("key_format"), files.key)?,
            value: format(query.get("value_format"), files.value)?,
        };
        let columns = columns(query)?;
        let decoder = match session.decoder().await? {
            decoder if formats.is_automatic() => decoder,
            Some(decoder) => {
                Some(Arc::new(decoder.with_formats(formats.clone()).await.map_err(ApiError::invalid)?))
            }
            None => {
                return Err(ApiError::invalid("This console has no decoder, so formats cannot be chosen."));
            }
        };
        Ok(Self { decoder, formats, columns })
    }

    /// Each result still needs [`Self::decode_internal`].
    pub fn decode(&self, records: Vec<ConsumedRecord>) -> DecodedRecords<'_> {
        DecodedRecords::new(self.decoder.as_deref(), records)
    }

    /// Decodes those parts of a record in `__consumer_offsets` for which no format was chosen.
    pub fn decode_internal(&self, mut decoded: DecodedRecord) -> DecodedRecord {
        let DecodedRecord { record, key, value } = &mut decoded;
        if &*record.topic == consumer_offsets::TOPIC
            && let Some(stored_key) = stored(record.key.as_ref(), key.as_deref())
            && let Some(json) =
                consumer_offsets::decode(stored_key, stored(record.value.as_ref(), value.as_deref()))
        {
            if matches!(self.formats.key, Format::Auto) {
                *key = record.key.replace(json.key.into()).map(internal_decoding);
            }
            if let (Format::Auto, Some(json)) = (&self.formats.value, json.value) {
                *value = record.value.replace(json.into()).map(internal_decoding);
            }
        }
        decoded
    }

    pub fn view(&self, decoded: &DecodedRecord, room: Room) -> RecordView {
        RecordView::new(decoded, &self.columns, room)
    }
}

fn columns(query: &Query) -> Result<Vec<JsonPath>, ApiError> {
    if query.lines("columns").count() > COLUMNS_MAX {
        return Err(ApiError::invalid(format!("At most {COLUMNS_MAX} fields can be shown as columns.")));
    }
    let parse = |path: &str| {
        JsonPath::parse(path).map_err(|error| ApiError::invalid(format!("Column {path}: {error}")))
    };
    query.lines("columns").map(parse).collect()
}

fn stored(shown: Option<&Bytes>, decoding: Option<&Decoding>) -> Option<Bytes> {
    decoding.map(|decoding| &decoding.raw).or(shown).cloned()
}

fn internal_decoding(raw: Bytes) -> Box<Decoding> {
    Box::new(Decoding {
        format: "consumer-offsets",
        schema_id: None,
        raw,
        types: ValueTypes::default(),
        failure: None,
        warning: None,
    })
}
