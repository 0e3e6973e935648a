//! Protobuf as JSON, with the names of the schema, fields that have their defaults, and integers as numbers.

use std::collections::BTreeMap;

use prost_reflect::prost::encoding::decode_varint;
use prost_reflect::{DynamicMessage, FileDescriptor, MessageDescriptor, SerializeOptions};
use protox::file::{File, FileResolver, GoogleFileResolver};

use crate::JSON_BYTES_MAX;
use crate::registry::SchemaTexts;
use crate::wire::Encoded;

const MAIN_FILE: &str = "schema.of.registry.proto";
/// The parser recurses.
const NESTING_MAX: usize = 64;

/// Schemas import these without a reference, since registries know them: file, package, and what is in it.
const BUILT_IN: [(&str, &str, &str); 8] = [
    (
        "confluent/meta.proto",
        "confluent",
        r#"import "google/protobuf/descriptor.proto";
           message Meta { string doc = 1; map<string, string> params = 2; repeated string tags = 3; }
           extend google.protobuf.FileOptions { Meta file_meta = 1088; }
           extend google.protobuf.MessageOptions { Meta message_meta = 1088; }
           extend google.protobuf.FieldOptions { Meta field_meta = 1088; }
           extend google.protobuf.EnumOptions { Meta enum_meta = 1088; }
           extend google.protobuf.EnumValueOptions { Meta enum_value_meta = 1088; }"#,
    ),
    (
        "confluent/type/decimal.proto",
        "confluent.type",
        "message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }",
    ),
    (
        "google/type/date.proto",
        "google.type",
        "message Date { int32 year = 1; int32 month = 2; int32 day = 3; }",
    ),
    ("google/type/decimal.proto", "google.type", "message Decimal { string value = 1; }"),
    (
        "google/type/fraction.proto",
        "google.type",
        "message Fraction { int64 numerator = 1; int64 denominator = 2; }",
    ),
    (
        "google/type/latlng.proto",
        "google.type",
        "message LatLng { double latitude = 1; double longitude = 2; }",
    ),
    (
        "google/type/money.proto",
        "google.type",
        "message Money { string currency_code = 1; int64 units = 2; int32 nanos = 3; }",
    ),
    (
        "google/type/timeofday.proto",
        "google.type",
        "message TimeOfDay { int32 hours = 1; int32 minutes = 2; int32 seconds = 3; int32 nanos = 4; }",
    ),
];

pub struct Schema(FileDescriptor);

/// Texts by their names. It opens no file.
struct Files(BTreeMap<String, String>);

/// Fails beyond the limit.
struct Bounded(Vec<u8>);

impl FileResolver for Files {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        let built_in = BUILT_IN.iter().find(|(file, ..)| *file == name);
        let built_in = || {
            built_in.map(|(_, package, content)| format!("syntax = \"proto3\"; package {package}; {content}"))
        };
        // Google's own first: options can extend only the descriptors that the compiler has.
        GoogleFileResolver::new().open_file(name).or_else(|missing| {
            File::from_source(name, &self.0.get(name).cloned().or_else(built_in).ok_or(missing)?)
        })
    }
}

impl std::io::Write for Bounded {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        match self.0.len() > JSON_BYTES_MAX {
            true => Err(std::io::Error::other("it has more than 64 MiB as JSON")),
            false => self.0.write(bytes),
        }
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

fn nesting(text: &str) -> usize {
    let depths = text.bytes().scan(0_usize, |depth, byte| {
        *depth = if byte == b'{' { *depth + 1 } else { depth.saturating_sub(usize::from(byte == b'}')) };
        Some(*depth)
    });
    depths.max().unwrap_or(0)
}

impl Schema {
    pub fn parse(texts: &SchemaTexts) -> Result<Self, String> {
        let files: BTreeMap<_, _> =
            texts.references.iter().cloned().chain([(MAIN_FILE.to_owned(), texts.text.clone())]).collect();
        if files.values().any(|text| nesting(text) > NESTING_MAX) {
            return Err(format!("it is nested more than {NESTING_MAX} times"));
        }
        let mut compiler = protox::Compiler::with_file_resolver(Files(files));
        compiler.open_file(MAIN_FILE).map_err(|error| error.to_string())?;
        compiler
            .descriptor_pool()
            .get_file_by_name(MAIN_FILE)
            .map(Self)
            .ok_or_else(|| "it is empty".to_owned())
    }

    pub fn decode(&self, encoded: &Encoded<'_>) -> Result<Vec<u8>, String> {
        // Some old serializers wrote the path without zigzag.
        self.decode_with(encoded, true).or_else(|why| self.decode_with(encoded, false).map_err(|_| why))
    }

    fn decode_with(&self, encoded: &Encoded<'_>, is_zigzag: bool) -> Result<Vec<u8>, String> {
        let mut payload = encoded.payload;
        let message = match encoded.header_rest {
            Some([]) => self.0.messages().next(),
            Some(mut path) => self.message(&mut path, is_zigzag),
            None => self.message(&mut payload, is_zigzag),
        };
        let message =
            DynamicMessage::decode(message.ok_or("it lacks the message that the record names")?, payload);
        let message = message.map_err(|error| format!("the bytes do not fit it: {error}"))?;
        let options = SerializeOptions::new()
            .stringify_64_bit_integers(false)
            .use_proto_field_name(true)
            .skip_default_fields(false);
        let mut json = serde_json::Serializer::new(Bounded(Vec::new()));
        message.serialize_with_options(&mut json, &options).map_err(|error| error.to_string())?;
        Ok(json.into_inner().0)
    }

    /// Reads a count, then the place of the message in the file and in each message around it. No places mean the first.
    fn message(&self, path: &mut &[u8], is_zigzag: bool) -> Option<MessageDescriptor> {
        let mut next = || match decode_varint(path).ok()? {
            number if is_zigzag => (number % 2 == 0).then_some(number as usize / 2),
            number => Some(number as usize),
        };
        let count = next()?;
        let outer = self.0.messages().nth(if count == 0 { 0 } else { next()? })?;
        (1..count).try_fold(outer, |outer, _| outer.child_messages().nth(next()?))
    }
}
