//! How a record names the schema of its key or value: in a header, or else in front of it.

use std::fmt;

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
            Self::Guid(guid) => {
                let hex = format!("{guid:032x}");
                write!(out, "{}-{}-{}-{}-{}", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..])
            }
        }
    }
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

pub fn parse<'a>(bytes: &'a [u8], header: Option<&'a [u8]>) -> Option<Encoded<'a>> {
    if let Some((id, rest)) = header.and_then(split_id) {
        return Some(Encoded { id, header_rest: Some(rest), payload: bytes });
    }
    // No schema has the id 0, and small numbers in eight bytes begin like it.
    let (id, payload) = split_id(bytes).filter(|(id, _)| matches!(id, SchemaId::Number(1..)))?;
    Some(Encoded { id, header_rest: None, payload })
}
