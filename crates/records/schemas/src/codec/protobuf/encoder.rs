//! JSON as Protobuf. Fields are written in the order of their numbers and without implicit defaults, as generated code does,
//! so that a key goes to the same partition as it would from an application.

use std::collections::{BTreeMap, HashMap};

use prost_reflect::prost::encoding::{WireType, encode_key, encode_varint};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};

use super::compiler::{Compilation, SourceFacts, compile};
use super::forms::as_text;
use super::printer::json_name;
use super::repairs::declared_name;
use super::schema::{choose_message, effective_file};
use super::well_known::WellKnown;
use super::well_known_input;
use crate::codec::encoder::{check_limits, expect, expect_bytes, expect_float, put_zigzag, to_zigzag};
use crate::codec::json_tree::Json;
use crate::codec::{EncodeError, InvalidSchema, SchemaTexts};

pub struct Encoder {
    message: MessageDescriptor,
    /// The position of the message in the file and in each enclosing message. An imported message has none.
    indexes: Option<Vec<usize>>,
    facts: SourceFacts,
    /// By the full names of the messages.
    fields: HashMap<String, FieldIndex>,
}

/// Spares a record the search through all fields of its message.
struct FieldIndex {
    by_json_name: HashMap<String, FieldDescriptor>,
    required: Vec<FieldDescriptor>,
}

impl FieldIndex {
    fn of(message: &MessageDescriptor, facts: &SourceFacts) -> Self {
        let mut by_json_name = HashMap::new();
        for field in message.fields() {
            by_json_name.entry(json_name(field.name())).or_insert(field);
        }
        Self { by_json_name, required: message.fields().filter(|field| facts.is_required(field)).collect() }
    }
}

/// What fields and extensions have in common.
struct Slot {
    number: u32,
    kind: Kind,
    is_list: bool,
    is_map: bool,
    is_packed: bool,
    is_delimited: bool,
    has_presence: bool,
    oneof: Option<i32>,
}

impl Encoder {
    pub fn compile(texts: &SchemaTexts) -> Result<Self, InvalidSchema> {
        let Compilation { file, facts } = compile(&*as_text(texts)?)?;
        let file = effective_file(file);
        let message = choose_message(&file, texts.message.as_deref())?;
        let ancestors: Vec<_> =
            std::iter::successors(Some(message.clone()), MessageDescriptor::parent_message).collect();
        let indexes = ancestors.iter().rev().map(|inner| match inner.parent_message() {
            Some(outer) => outer
                .child_messages()
                .filter(|child| !facts.generated_messages.contains(child.full_name()))
                .position(|child| child == *inner),
            None => file.messages().position(|other| other == *inner),
        });
        let messages = file.parent_pool().all_messages();
        let fields = messages.map(|it| (it.full_name().to_owned(), FieldIndex::of(&it, &facts))).collect();
        Ok(Self { message, indexes: indexes.collect(), facts, fields })
    }

    pub fn encode(&self, value: &Json, has_prefix: bool, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        match self.indexes.as_deref() {
            _ if !has_prefix => {}
            Some([0]) => out.push(0),
            Some(indexes) => {
                [indexes.len()].iter().chain(indexes).for_each(|number| put_zigzag(*number as i64, out))
            }
            None => {
                let name = self.message.full_name();
                return Err(EncodeError::new(format!(
                    "{name} is imported; use the subject of the file that defines it"
                )));
            }
        }
        out.extend(self.encode_message(&self.message, value, 0)?);
        Ok(())
    }

    fn encode_message(
        &self,
        message: &MessageDescriptor,
        value: &Json,
        depth: usize,
    ) -> Result<Vec<u8>, EncodeError> {
        check_limits(depth, 0)?;
        match WellKnown::of(message) {
            Some(WellKnown::Any) if value.get("@type").is_some() => self.encode_any(message, value, depth),
            Some(well_known) => {
                let fields = well_known_input::as_fields(well_known, message, value)?;
                self.encode_fields(message, fields.as_ref().unwrap_or(value), depth)
            }
            None => self.encode_fields(message, value, depth),
        }
    }

    fn encode_any(
        &self,
        any: &MessageDescriptor,
        value: &Json,
        depth: usize,
    ) -> Result<Vec<u8>, EncodeError> {
        let url = value["@type"].as_str().unwrap_or_default();
        let message = expect(&value["@type"], "a @type that the schema defines or imports", |_| {
            any.parent_pool().get_message_by_name(url.rsplit('/').next()?)
        })?;
        let contents = match WellKnown::of(&message) {
            None | Some(WellKnown::Date | WellKnown::DecimalText) => &value.without(&["@type"]),
            Some(_) => &value["value"],
        };
        let mut out = Vec::new();
        put_field(1, WireType::LengthDelimited, url.as_bytes(), &mut out);
        put_field(
            2,
            WireType::LengthDelimited,
            &self.encode_message(&message, contents, depth + 1)?,
            &mut out,
        );
        Ok(out)
    }

    fn encode_fields(
        &self,
        message: &MessageDescriptor,
        value: &Json,
        depth: usize,
    ) -> Result<Vec<u8>, EncodeError> {
        let mut encoded = BTreeMap::new();
        let mut oneofs = BTreeMap::new();
        let index = &self.fields[message.full_name()];
        for (name, member) in expect(value, "an object", Json::as_object)? {
            let slot =
                self.find_slot(message, index, name).ok_or_else(|| unknown_field(message).in_field(name))?;
            if *member == Json::Null && (slot.is_list || !has_null(&slot.kind)) {
                continue;
            }
            if let Some(other) = slot.oneof.and_then(|oneof| oneofs.insert(oneof, name)) {
                return Err(
                    EncodeError::new(format!("`{other}` of the same oneof is also set")).in_field(name)
                );
            }
            let bytes = self.encode_slot(&slot, member, depth).map_err(|error| error.in_field(name))?;
            if encoded.insert(slot.number, bytes).is_some() {
                return Err(EncodeError::new("it is also set under its other name").in_field(name));
            }
        }
        match index.required.iter().find(|field| !encoded.contains_key(&self.facts.wire_number(field))) {
            Some(field) => Err(EncodeError::new("it is required").in_field(field.name())),
            None => Ok(encoded.into_values().flatten().collect()),
        }
    }

    fn find_slot(&self, message: &MessageDescriptor, index: &FieldIndex, name: &str) -> Option<Slot> {
        let field = message.get_field_by_name(name).or_else(|| index.by_json_name.get(name).cloned());
        if let Some(field) = field {
            return Some(self.slot(&field));
        }
        let extension = message.get_extension_by_json_name(name)?;
        Some(Slot {
            number: extension.number(),
            kind: extension.kind(),
            is_list: extension.is_list(),
            is_map: extension.is_map(),
            is_packed: extension.is_packed(),
            is_delimited: extension.is_group(),
            has_presence: true,
            oneof: None,
        })
    }

    fn slot(&self, field: &FieldDescriptor) -> Slot {
        Slot {
            number: self.facts.wire_number(field),
            kind: field.kind(),
            is_list: field.is_list(),
            is_map: field.is_map(),
            is_packed: self.facts.is_packed(field),
            is_delimited: self.facts.is_delimited(field),
            has_presence: self.facts.has_presence(field)
                || field.parent_message().is_map_entry()
                || field.kind().as_enum().is_some_and(|symbols| symbols.default_value().number() != 0),
            oneof: field.field_descriptor_proto().oneof_index,
        }
    }

    fn encode_slot(&self, slot: &Slot, value: &Json, depth: usize) -> Result<Vec<u8>, EncodeError> {
        let wire_type = if slot.is_delimited { WireType::StartGroup } else { slot.kind.wire_type() };
        let mut out = Vec::new();
        if slot.is_map {
            for (key, member) in expect(value, "an object", Json::as_object)? {
                let entry =
                    self.encode_entry(&slot.kind, key, member, depth).map_err(|error| error.in_field(key))?;
                put_field(slot.number, wire_type, &entry, &mut out);
            }
        } else if slot.is_list {
            let mut packed = Vec::new();
            for (index, item) in expect(value, "an array", Json::as_array)?.iter().enumerate() {
                let bytes =
                    self.encode_value(&slot.kind, item, depth).map_err(|error| error.in_item(index))?;
                if slot.is_packed {
                    packed.extend(bytes)
                } else {
                    put_field(slot.number, wire_type, &bytes, &mut out)
                }
            }
            if !packed.is_empty() {
                put_field(slot.number, WireType::LengthDelimited, &packed, &mut out);
            }
        } else {
            let bytes = self.encode_value(&slot.kind, value, depth)?;
            let is_default = bytes.iter().all(|byte| *byte == 0 && wire_type != WireType::LengthDelimited);
            if slot.has_presence || !is_default {
                put_field(slot.number, wire_type, &bytes, &mut out);
            }
        }
        Ok(out)
    }

    fn encode_entry(
        &self,
        entry: &Kind,
        key: &str,
        value: &Json,
        depth: usize,
    ) -> Result<Vec<u8>, EncodeError> {
        let mut out = Vec::new();
        let key = Json::String(key.to_owned());
        for (field, part) in
            entry.as_message().into_iter().flat_map(MessageDescriptor::fields).zip([&key, value])
        {
            out.extend(self.encode_slot(&self.slot(&field), part, depth)?);
        }
        Ok(out)
    }

    /// Returns a value without its tag and length.
    fn encode_value(&self, kind: &Kind, value: &Json, depth: usize) -> Result<Vec<u8>, EncodeError> {
        match kind {
            Kind::Message(message) => self.encode_message(message, value, depth + 1),
            _ => encode_scalar(kind, value),
        }
    }
}

fn encode_scalar(kind: &Kind, value: &Json) -> Result<Vec<u8>, EncodeError> {
    Ok(match kind {
        Kind::String => expect(value, "a string", Json::as_str)?.into(),
        Kind::Bytes | Kind::Message(_) => expect_bytes(value)?,
        Kind::Float => expect_float::<f32>(value)?.to_le_bytes().into(),
        Kind::Double => expect_float::<f64>(value)?.to_le_bytes().into(),
        // The keys of maps are strings.
        Kind::Bool => vec![
            expect(value, "true or false", |value| value.as_bool().or_else(|| value.as_str()?.parse().ok()))?
                .into(),
        ],
        Kind::Int32 => varint(i64::from(integer::<i32>(value, "an int32")?).cast_unsigned()),
        Kind::Int64 => varint(integer::<i64>(value, "an int64")?.cast_unsigned()),
        Kind::Uint32 => varint(integer::<u32>(value, "a uint32")?.into()),
        Kind::Uint64 => varint(integer(value, "a uint64")?),
        Kind::Sint32 => varint(to_zigzag(integer::<i32>(value, "an sint32")?.into())),
        Kind::Sint64 => varint(to_zigzag(integer(value, "an sint64")?)),
        Kind::Fixed32 => integer::<u32>(value, "a fixed32")?.to_le_bytes().into(),
        Kind::Fixed64 => integer::<u64>(value, "a fixed64")?.to_le_bytes().into(),
        Kind::Sfixed32 => integer::<i32>(value, "an sfixed32")?.to_le_bytes().into(),
        Kind::Sfixed64 => integer::<i64>(value, "an sfixed64")?.to_le_bytes().into(),
        Kind::Enum(_) if *value == Json::Null && has_null(kind) => vec![0],
        Kind::Enum(symbols) => {
            let named = value.as_str().and_then(|name| {
                symbols
                    .get_value_by_name(name)
                    .or_else(|| symbols.values().find(|it| declared_name(it.name()) == name))
            });
            let number = named.map(|symbol| symbol.number()).or(value.as_integer()).ok_or_else(|| {
                let names: Vec<_> =
                    symbols.values().map(|symbol| declared_name(symbol.name()).to_owned()).collect();
                EncodeError::expected(&format!("one of {}", names.join(", ")), value)
            })?;
            varint(i64::from(number).cast_unsigned())
        }
    })
}

/// Protobuf's JSON mapping quotes large integers.
fn integer<T: TryFrom<i128>>(value: &Json, what: &str) -> Result<T, EncodeError> {
    expect(value, what, |value| {
        value.as_integer().or_else(|| value.as_str()?.parse::<i128>().ok()?.try_into().ok())
    })
}

fn varint(number: u64) -> Vec<u8> {
    let mut out = Vec::new();
    encode_varint(number, &mut out);
    out
}

/// For all other kinds, null means that the field is not set.
fn has_null(kind: &Kind) -> bool {
    match kind {
        Kind::Message(message) => message.full_name() == "google.protobuf.Value",
        Kind::Enum(symbols) => symbols.full_name() == "google.protobuf.NullValue",
        _ => false,
    }
}

fn unknown_field(message: &MessageDescriptor) -> EncodeError {
    let names: Vec<_> = message.fields().map(|field| field.name().to_owned()).collect();
    EncodeError::new(format!("{} has no such field; it has {}", message.full_name(), names.join(", ")))
}

fn put_field(number: u32, wire_type: WireType, bytes: &[u8], out: &mut Vec<u8>) {
    encode_key(number, wire_type, out);
    if wire_type == WireType::LengthDelimited {
        encode_varint(bytes.len() as u64, out);
    }
    out.extend_from_slice(bytes);
    if wire_type == WireType::StartGroup {
        encode_key(number, WireType::EndGroup, out);
    }
}
