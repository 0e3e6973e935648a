//! How a record names the schema of its key or value: in a header, or else in front of it.

use std::fmt;

use vltava_model::batch::RecordHeader;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Part {
    Key,
    Value,
}

impl Part {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
        }
    }

    const fn header_name(self) -> &'static str {
        match self {
            Self::Key => "__key_schema_id",
            Self::Value => "__value_schema_id",
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum SchemaId {
    Number(u32),
    Guid(u128),
}

pub struct Encoded<'a> {
    pub id: SchemaId,
    /// What follows the id in a header: for Protobuf, the path of the message.
    pub header_rest: Option<&'a [u8]>,
    pub payload: &'a [u8],
}

impl fmt::Display for SchemaId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => number.fmt(out),
            Self::Guid(guid) => out.write_str(&uuid_text(*guid)),
        }
    }
}

pub fn uuid_text(uuid: u128) -> String {
    let hex = format!("{uuid:032x}");
    format!("{}-{}-{}-{}-{}", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..])
}

fn split_id(bytes: &[u8]) -> Option<(SchemaId, &[u8])> {
    match bytes.split_first()? {
        (0, rest) => {
            rest.split_first_chunk().map(|(id, rest)| (SchemaId::Number(u32::from_be_bytes(*id)), rest))
        }
        (1, rest) => {
            rest.split_first_chunk().map(|(id, rest)| (SchemaId::Guid(u128::from_be_bytes(*id)), rest))
        }
        _ => None,
    }
}

/// The schema that a key or a value appears to name. Other binary data can start with the same bytes.
pub fn schema_id(part: Part, bytes: &[u8], headers: &[RecordHeader]) -> Option<SchemaId> {
    parse(part, bytes, headers).map(|encoded| encoded.id)
}

pub fn parse<'a>(part: Part, bytes: &'a [u8], headers: &'a [RecordHeader]) -> Option<Encoded<'a>> {
    let header = headers.iter().rfind(|header| header.key == part.header_name());
    match header.and_then(|header| split_id(header.value.as_deref()?)) {
        Some((id, rest)) => Some(Encoded { id, header_rest: Some(rest), payload: bytes }),
        None => parse_prefix(bytes),
    }
}

pub fn parse_prefix(bytes: &[u8]) -> Option<Encoded<'_>> {
    // No schema has the id 0, and small numbers in eight bytes begin like it.
    let (id, payload) = split_id(bytes).filter(|(id, _)| matches!(id, SchemaId::Number(1..)))?;
    Some(Encoded { id, header_rest: None, payload })
}
