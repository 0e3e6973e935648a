//! Bounds the memory of a source's export before it is decoded: two bytes of protobuf can become a struct of hundreds.
//!
//! The bound follows from the schema's descriptors, so it also covers fields that are added later.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use prost::Message;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, FileDescriptorSet};
use vltava_proto::v1::{CatalogPartition, GroupPosition};

/// The largest inline size of a string, a byte string or a vector.
const HANDLE_BYTES: usize = 32;
/// A map takes more than a vector.
const COLLECTION_BYTES: usize = 48;
/// An optional number of 64 bits.
const NUMBER_BYTES: usize = 16;
/// A vector starts with room for this many elements, and then doubles.
const FIRST_CAPACITY: usize = 4;

static EXPORT: LazyLock<Layout> = LazyLock::new(|| layout(".vltava.v1.MirrorExportResponse"));
static POSITION: LazyLock<Layout> = LazyLock::new(|| layout(".vltava.v1.GroupPosition"));
static PARTITION: LazyLock<Layout> = LazyLock::new(|| layout(".vltava.v1.CatalogPartition"));

/// An upper bound of the memory of a decoded `MirrorExportResponse`; `None` if its framing is malformed.
pub(super) fn decoded_bytes(export: &[u8]) -> Option<usize> {
    EXPORT.decoded_bytes(export)
}

pub(super) fn share_group_bytes(positions: &[GroupPosition]) -> Option<usize> {
    positions.iter().map(|position| POSITION.decoded_bytes(&position.encode_to_vec())).sum()
}

pub(super) fn schedule_bytes(partitions: &[CatalogPartition]) -> Option<usize> {
    partitions.iter().map(|partition| PARTITION.decoded_bytes(&partition.encode_to_vec())).sum()
}

fn layout(name: &str) -> Layout {
    let files = FileDescriptorSet::decode(vltava_proto::DESCRIPTORS).expect("the build encoded them").file;
    let mut messages = BTreeMap::new();
    for file in &files {
        index(&format!(".{}", file.package()), &file.message_type, &mut messages);
    }
    Layout::of(name, &messages)
}

type Messages<'a> = BTreeMap<String, &'a DescriptorProto>;

fn index<'a>(scope: &str, descriptors: &'a [DescriptorProto], messages: &mut Messages<'a>) {
    for descriptor in descriptors {
        let name = format!("{scope}.{}", descriptor.name());
        index(&name, &descriptor.nested_type, messages);
        messages.insert(name, descriptor);
    }
}

#[derive(Default)]
struct Layout {
    struct_bytes: usize,
    fields: BTreeMap<u32, Field>,
}

struct Field {
    kind: FieldKind,
    /// 0 unless the field is repeated.
    element_bytes: usize,
}

enum FieldKind {
    Number,
    Bytes,
    Message(Layout),
}

impl Layout {
    /// No message of an export contains itself.
    fn of(name: &str, messages: &Messages<'_>) -> Self {
        let mut layout = Self::default();
        for field in &messages[name].field {
            let kind = match field.r#type() {
                Type::Message => FieldKind::Message(Self::of(field.type_name(), messages)),
                Type::String | Type::Bytes => FieldKind::Bytes,
                _ => FieldKind::Number,
            };
            let value_bytes = match &kind {
                FieldKind::Number => NUMBER_BYTES,
                FieldKind::Bytes => HANDLE_BYTES,
                FieldKind::Message(message) => message.struct_bytes,
            };
            let is_repeated = field.label() == Label::Repeated;
            layout.struct_bytes += if is_repeated { COLLECTION_BYTES } else { value_bytes };
            let element_bytes = if is_repeated { value_bytes } else { 0 };
            layout.fields.insert(field.number().cast_unsigned(), Field { kind, element_bytes });
        }
        layout
    }

    fn decoded_bytes(&self, input: &[u8]) -> Option<usize> {
        // The message may itself be in a vector, and all of its input may be strings.
        Some(2 * self.struct_bytes + input.len() + self.collection_bytes(input)?)
    }

    fn collection_bytes(&self, mut input: &[u8]) -> Option<usize> {
        let mut total = 0;
        let mut previous_tag = None;
        while !input.is_empty() {
            let (tag, wire_type) = decode_key(&mut input).ok()?;
            let content: &[u8] = if wire_type == WireType::LengthDelimited {
                // The decoder notices that a field overruns its message only after it has allocated the field.
                let length = usize::try_from(decode_varint(&mut input).ok()?).ok()?;
                input.split_off(..length)?
            } else {
                skip_field(wire_type, tag, &mut input, DecodeContext::default()).ok()?;
                &[]
            };
            let Some(field) = self.fields.get(&tag) else { continue };
            let slots = if previous_tag.replace(tag) == Some(tag) { 2 } else { FIRST_CAPACITY };
            total += slots * field.element_bytes;
            total += match &field.kind {
                // Each byte may be a packed number.
                FieldKind::Number => content.len() * 2 * size_of::<u64>(),
                FieldKind::Bytes => 0,
                FieldKind::Message(message) => message.collection_bytes(content)?,
            };
        }
        Some(total)
    }
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::{CatalogGroup, MirrorExportResponse};

    use super::*;

    #[test]
    fn the_bound_covers_empty_messages_and_packed_numbers() {
        let numbers = GroupPosition { done_dead_letters: vec![0; 4097], ..GroupPosition::default() };
        for positions in [vec![GroupPosition::default(); 4097], vec![numbers]] {
            let share_group = Some(CatalogGroup { positions, ..CatalogGroup::default() });
            let export =
                MirrorExportResponse { share_group, ..MirrorExportResponse::default() }.encode_to_vec();
            let decoded = MirrorExportResponse::decode(&export[..]).unwrap().share_group.unwrap().positions;
            let actual =
                decoded.capacity() * size_of::<GroupPosition>() + decoded[0].done_dead_letters.capacity() * 8;
            let bound = decoded_bytes(&export).unwrap();
            assert!((actual..3 * actual).contains(&bound), "{bound} for {actual} bytes");
        }
    }

    #[test]
    fn a_field_that_overruns_its_message_is_refused() {
        assert!(decoded_bytes(&[0x12, 4, 0x1a, 2, 0x10, 1]).is_some());
        assert_eq!(decoded_bytes(&[0x12, 2, 0x1a, 2, 0x10, 1]), None);
    }
}
