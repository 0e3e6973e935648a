//! The types of `descriptor.proto`, with the custom options that a schema can use.

use std::sync::LazyLock;

use prost_reflect::prost_types::FileDescriptorProto;
use prost_reflect::{DescriptorPool, MessageDescriptor};
use protox::file::{File, FileResolver, GoogleFileResolver};

use super::built_in;
use crate::codec::InvalidSchema;

const DESCRIPTOR_FILE: &str = "google/protobuf/descriptor.proto";
const META_FILE: &str = "confluent/meta.proto";

/// The compiler's `descriptor.proto` predates editions. These messages are merged into it.
const ADDITIONS: &str = "
    message FileDescriptorProto { optional int32 edition = 14; }
    message FileOptions { optional FeatureSet features = 50; }
    message MessageOptions { optional FeatureSet features = 12; }
    message FieldOptions { optional bool debug_redact = 16; optional FeatureSet features = 21; }
    message OneofOptions { optional FeatureSet features = 1; }
    message EnumOptions { optional FeatureSet features = 7; }
    message EnumValueOptions { optional FeatureSet features = 2; }
    message FeatureSet {
      enum Presence { EXPLICIT = 1; IMPLICIT = 2; LEGACY_REQUIRED = 3; }
      enum Openness { OPEN = 1; CLOSED = 2; }
      enum Packing { PACKED = 1; EXPANDED = 2; }
      enum Utf8 { VERIFY = 2; NONE = 3; }
      enum Framing { LENGTH_PREFIXED = 1; DELIMITED = 2; }
      enum Json { ALLOW = 1; LEGACY_BEST_EFFORT = 2; }
      enum Naming { STYLE2024 = 1; STYLE_LEGACY = 2; }
      optional Presence field_presence = 1; optional Openness enum_type = 2;
      optional Packing repeated_field_encoding = 3; optional Utf8 utf8_validation = 4;
      optional Framing message_encoding = 5; optional Json json_format = 6;
      optional Naming enforce_naming_style = 7;
      extensions 1000 to 10000;
    }";

/// Connect's converter uses these without importing them.
const META_OPTIONS: &str = "
    import 'google/protobuf/descriptor.proto';
    extend google.protobuf.FileOptions { Meta file_meta = 1088; }
    extend google.protobuf.MessageOptions { Meta message_meta = 1088; }
    extend google.protobuf.FieldOptions { Meta field_meta = 1088; }
    extend google.protobuf.EnumOptions { Meta enum_meta = 1088; }
    extend google.protobuf.EnumValueOptions { Meta enum_value_meta = 1088; }";

/// The type of a file's descriptor, which knows the options that the files of `schema` define.
pub fn file_type(schema: &DescriptorPool) -> Result<MessageDescriptor, InvalidSchema> {
    static BASE: LazyLock<Result<DescriptorPool, InvalidSchema>> = LazyLock::new(base_pool);
    let mut pool = BASE.clone()?;
    if schema
        .all_extensions()
        .any(|extension| extension.containing_message().package_name() == "google.protobuf")
        && pool.add_file_descriptor_protos(schema.file_descriptor_protos().cloned()).is_err()
    {
        // The schema has its own copy of a built-in file under another name.
        pool = schema.clone();
    }
    pool.get_message_by_name("google.protobuf.FileDescriptorProto")
        .ok_or_else(|| InvalidSchema::new("it redefines the package google.protobuf"))
}

fn base_pool() -> Result<DescriptorPool, InvalidSchema> {
    let original = GoogleFileResolver::new().open_file(DESCRIPTOR_FILE).map_err(InvalidSchema::new)?;
    let mut descriptor = original.file_descriptor_proto().clone();
    for addition in parse(DESCRIPTOR_FILE, ADDITIONS)?.message_type {
        match descriptor.message_type.iter_mut().find(|message| message.name == addition.name) {
            Some(message) => {
                message.field.retain(|old| addition.field.iter().all(|new| new.name != old.name));
                message.field.extend(addition.field);
            }
            None => descriptor.message_type.push(addition),
        }
    }
    let meta = parse(META_FILE, &(built_in::text(META_FILE).unwrap_or_default() + META_OPTIONS))?;
    let mut pool = DescriptorPool::new();
    pool.add_file_descriptor_protos([descriptor, meta]).map_err(InvalidSchema::new)?;
    Ok(pool)
}

fn parse(name: &str, text: &str) -> Result<FileDescriptorProto, InvalidSchema> {
    Ok(File::from_source(name, text).map_err(InvalidSchema::new)?.file_descriptor_proto().clone())
}
