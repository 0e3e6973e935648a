//! Bounds the memory of a source's export before it is decoded: two bytes of protobuf can become a struct of hundreds.

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

const BYTES_MAX: usize = 4 << 20;
const NESTED_FIELDS_MAX: usize = 200_000;
/// No message of an export is nested more deeply.
const DEPTH_MAX: usize = 8;

pub(super) fn is_acceptable(export: &[u8]) -> bool {
    export.len() <= BYTES_MAX && nested_fields(export, DEPTH_MAX) <= NESTED_FIELDS_MAX
}

/// An estimate, since a string may look like a message.
fn nested_fields(mut bytes: &[u8], depth: usize) -> usize {
    let mut count = 0;
    while depth > 0
        && !bytes.is_empty()
        && let Ok((tag, wire_type)) = decode_key(&mut bytes)
    {
        if wire_type == WireType::LengthDelimited {
            let length = decode_varint(&mut bytes).ok().and_then(|length| usize::try_from(length).ok());
            let (field, rest) = bytes.split_at(length.unwrap_or(0).min(bytes.len()));
            count += 1 + nested_fields(field, depth - 1);
            bytes = rest;
        } else if skip_field(wire_type, tag, &mut bytes, DecodeContext::default()).is_err() {
            break;
        }
    }
    count
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use vltava_proto::v1::{CatalogGroup, GroupPosition, MirrorExportResponse};

    use super::*;

    fn export(positions: usize) -> Vec<u8> {
        let group =
            CatalogGroup { positions: vec![GroupPosition::default(); positions], ..CatalogGroup::default() };
        MirrorExportResponse { share_group: Some(group), ..MirrorExportResponse::default() }.encode_to_vec()
    }

    #[test]
    fn a_short_export_with_too_many_messages_is_refused() {
        assert!(is_acceptable(&export(10_000)));
        assert!(!is_acceptable(&export(NESTED_FIELDS_MAX)));
        assert!(!is_acceptable(&vec![0; BYTES_MAX + 1]));
    }
}
