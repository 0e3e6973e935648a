//! The formats that a user can choose, and the conversions of those that need no schema.

use std::str::FromStr;
use std::sync::Arc;

use bytes::Bytes;
use serde_json::value::RawValue;
use vltava_model::value_types::{ValueType, ValueTypes};

use crate::decoding::{Decoded, FailureKind};
use crate::local_schema::LocalSchema;
use crate::wire::{self, uuid_text};

/// Numbers are big-endian, as Kafka's serializers write them.
#[derive(Clone, Default, Debug)]
pub enum Format {
    /// Decodes what names a schema if there is a registry, and leaves everything else unchanged.
    #[default]
    Auto,
    String,
    Json,
    ConnectJson,
    Int,
    Long,
    Double,
    Uuid,
    Hex,
    Registry,
    Local(Arc<LocalSchema>),
}

#[derive(Clone, Default, Debug)]
pub struct Formats {
    pub key: Format,
    pub value: Format,
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum FormatError {
    #[error("`{name}` is not a format: choose from {names}, or a .proto or .avsc file", name = .0, names = Format::NAMES.join(", "))]
    Unknown(String),
    #[error("the format `registry` needs the address of a schema registry")]
    NoRegistry,
    #[error("{file}: {reason}")]
    Schema { file: String, reason: String },
}

impl Formats {
    pub const fn is_automatic(&self) -> bool {
        matches!((&self.key, &self.value), (Format::Auto, Format::Auto))
    }
}

impl FromStr for Format {
    type Err = FormatError;

    /// Accepts only names, so that a request to the console cannot open a file.
    fn from_str(name: &str) -> Result<Self, FormatError> {
        use Format::{Auto, ConnectJson, Double, Hex, Int, Json, Long, Registry, Uuid};
        let mut formats =
            [Auto, Self::String, Json, ConnectJson, Int, Long, Double, Uuid, Hex, Registry].into_iter();
        formats
            .find(|format| format.name().eq_ignore_ascii_case(name))
            .ok_or_else(|| FormatError::Unknown(format!("{name:.100}")))
    }
}

impl Format {
    pub const NAMES: [&'static str; 10] =
        ["auto", "string", "json", "connect-json", "int", "long", "double", "uuid", "hex", "registry"];

    /// The extension of `file_name` tells the kind of schema. No file is opened.
    pub fn from_schema_text(
        file_name: &str,
        text: String,
        message: Option<String>,
    ) -> Result<Self, FormatError> {
        LocalSchema::new(file_name, text, message, |_| Ok(None)).map(|schema| Self::Local(Arc::new(schema)))
    }

    pub fn name(&self) -> &'static str {
        match self {
            Self::Auto => "auto",
            Self::String => "string",
            Self::Json => "json",
            Self::ConnectJson => "connect-json",
            Self::Int => "int",
            Self::Long => "long",
            Self::Double => "double",
            Self::Uuid => "uuid",
            Self::Hex => "hex",
            Self::Registry => "registry",
            Self::Local(schema) => schema.source.texts.kind.name(),
        }
    }

    /// Whether the text can differ from the stored bytes even if those name no schema.
    pub const fn is_conversion(&self) -> bool {
        !matches!(self, Self::Auto | Self::String)
    }

    /// The bytes of a number, a UUID or hexadecimal digits. Returns `None` for invalid text and for other formats.
    pub fn encode(&self, text: &str) -> Option<Vec<u8>> {
        let text = text.trim();
        match self {
            Self::Int => Some(text.parse::<i32>().ok()?.to_be_bytes().into()),
            Self::Long => Some(text.parse::<i64>().ok()?.to_be_bytes().into()),
            Self::Double => Some(text.parse::<f64>().ok()?.to_be_bytes().into()),
            Self::Uuid => from_hex(&text.replace('-', "")).filter(|bytes| bytes.len() == 16),
            Self::Hex => from_hex(text.strip_prefix("0x").unwrap_or(text)),
            _ => None,
        }
    }

    /// The text that decoding gives for another spelling of a number or of hexadecimal digits.
    pub fn normalize(&self, text: &[u8]) -> Option<Bytes> {
        // A UUID that is stored as text keeps its spelling.
        let stored = self.encode(std::str::from_utf8(text).ok()?).filter(|_| !matches!(self, Self::Uuid))?;
        self.text(&stored.into()).ok()
    }

    /// Decodes without a schema. These conversions take linear time and do not recurse, so they need no child process.
    pub(crate) fn convert(&self, raw: &Bytes) -> Decoded {
        let mut decoded = Decoded::new(self.name(), None, raw);
        match self.text(raw) {
            Ok(text) => decoded.text = text,
            Err(reason) => decoded.fail(FailureKind::Payload, &reason),
        }
        if matches!(self, Self::Int | Self::Long | Self::Double) && decoded.decoding.failure.is_none() {
            let is_finite = decoded.text.last().is_some_and(u8::is_ascii_digit);
            let value_type = if is_finite { ValueType::Number } else { ValueType::Float };
            decoded.decoding.types = ValueTypes::from_iter([(0, value_type)]);
        }
        decoded
    }

    fn text(&self, raw: &Bytes) -> Result<Bytes, String> {
        Ok(match self {
            Self::Int => i32::from_be_bytes(sized(raw)?).to_string().into(),
            Self::Long => i64::from_be_bytes(sized(raw)?).to_string().into(),
            Self::Double => format!("{:?}", f64::from_be_bytes(sized(raw)?)).into(),
            // Kafka's UUIDSerializer writes the text.
            Self::Uuid if std::str::from_utf8(raw).is_ok_and(|text| self.encode(text).is_some()) => {
                raw.clone()
            }
            Self::Uuid => uuid_text(u128::from_be_bytes(sized(raw)?)).into(),
            Self::Hex => {
                let mut digits = vec![0; 2 * raw.len()];
                hex::encode_to_slice(raw, &mut digits).expect("each byte has two digits");
                digits.into()
            }
            Self::Json => {
                let json = wire::parse_prefix(raw).map_or(&raw[..], |encoded| encoded.payload);
                let json = json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json);
                serde_json::from_slice::<&RawValue>(json).map_err(|error| error.to_string())?;
                raw.slice_ref(json)
            }
            Self::Registry => return Err("the data names no schema".to_owned()),
            Self::Auto | Self::String | Self::ConnectJson | Self::Local(_) => raw.clone(),
        })
    }
}

fn sized<const N: usize>(bytes: &[u8]) -> Result<[u8; N], String> {
    bytes.try_into().map_err(|_| format!("expected {N} bytes, found {}", bytes.len()))
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    hex::decode(text.replace(char::is_whitespace, "")).ok()
}
