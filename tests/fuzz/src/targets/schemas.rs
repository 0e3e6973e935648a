//! Schemas, and the payloads that they describe.
//!
//! Input: the schema's text, a zero byte, and the payload. Without a text, a schema with every kind of type is used.

use std::sync::LazyLock;

use serde_json::value::RawValue;
use vltava_schemas::codec::{
    self, Codec, Direction, Encoder, Framing, JSON_BYTES_MAX, JsonWriter, Payload, Policy, SchemaKind,
    SchemaTexts, Validation,
};

/// A few bytes may legitimately expand up to the output limit.
pub(super) const OUTPUT_BYTES: usize = JSON_BYTES_MAX;

const AVRO: &str = r#"{"type":"record","name":"a.R","fields":[
    {"name":"u","type":["null","boolean","int","float","double","string","bytes","R"]},
    {"name":"m","type":{"type":"map","values":{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}}},
    {"name":"l","type":{"type":"array","items":{"type":"long","logicalType":"timestamp-micros"}}},
    {"name":"e","type":{"type":"enum","name":"E","symbols":["A","B"]}},
    {"name":"b","type":{"type":"bytes","logicalType":"big-decimal"}},
    {"name":"f","type":{"type":"fixed","name":"F","size":12,"logicalType":"duration"}}]}"#;
const PROTOBUF: &str = r#"edition = "2023"; package google.protobuf; import "confluent/type/decimal.proto";
    import "google/protobuf/any.proto"; import "google/protobuf/struct.proto";
    import "google/protobuf/timestamp.proto"; import "google/protobuf/duration.proto";
    message M { Any a = 1; map<sint32, M> m = 2; repeated double d = 3; Timestamp t = 4; Duration u = 5;
      oneof o { string s = 6; bytes b = 7; } Value v = 8; confluent.type.Decimal c = 9 [(x) = { y: 1 }];
      enum E { A = 0; } repeated E e = 10; M g = 11; reserved old; }"#;
const JSON_SCHEMA: &str = r#"{"properties":{"l":{"items":{"title":"io.debezium.time.Date"}},
    "m":{"additionalProperties":{"title":"io.debezium.data.VariableScaleDecimal"}}}}"#;

pub(super) fn run_avro(input: &[u8]) {
    static FIXTURE: LazyLock<Codec> = LazyLock::new(|| fixture(SchemaKind::Avro, AVRO));
    run(SchemaKind::Avro, &FIXTURE, input);
}

pub(super) fn run_protobuf(input: &[u8]) {
    static FIXTURE: LazyLock<Codec> = LazyLock::new(|| fixture(SchemaKind::Protobuf, PROTOBUF));
    run(SchemaKind::Protobuf, &FIXTURE, input);
}

pub(super) fn run_json(input: &[u8]) {
    run(SchemaKind::JsonSchema, &fixture(SchemaKind::ConnectJson, ""), input);
}

pub(super) fn avro_seeds() -> Vec<Vec<u8>> {
    seeds(AVRO, b"\x0a\x02s\x04\x02z\x02\xfb\x02y\x02\x01\0\x01\x02\x02\0\x02\x06\x02\x07\x03123456789012")
}

pub(super) fn protobuf_seeds() -> Vec<Vec<u8>> {
    seeds(PROTOBUF, b"\x0a\x18\x0a\x12/google.protobuf.M\x12\x02\x50\x01\x12\x04\x08\x03\x12\0\x1a\x0812345678\
          \x22\x02\x08\x01\x2a\x02\x10\x01\x32\x01s\x3a\x01b\x42\x04\x32\x02\x0a\0\x4a\x05\x0a\x01\x7b\x18\x02\x5b\x5c")
}

pub(super) fn json_seeds() -> Vec<Vec<u8>> {
    seeds(
        JSON_SCHEMA,
        br#"{"l":[1,null],"m":{"k":{"scale":1,"value":"A+k="}},"payload":{"d":"BNI="},"schema":{"fields":[
            {"field":"d","name":"org.apache.kafka.connect.data.Decimal","parameters":{"scale":"2"}}]}}"#,
    )
}

fn seeds(schema: &str, payload: &[u8]) -> Vec<Vec<u8>> {
    ["", schema].map(|text| [text.as_bytes(), &[0], payload].concat()).into()
}

fn fixture(kind: SchemaKind, text: &str) -> Codec {
    Codec::compile(&SchemaTexts::new(kind, text.to_owned())).expect("the fixture is valid")
}

fn run(kind: SchemaKind, fixture: &Codec, input: &[u8]) {
    let mut parts = input.splitn(2, |byte| *byte == 0);
    let text = String::from_utf8_lossy(parts.next().unwrap_or_default());
    let payload = parts.next().unwrap_or_default();
    if text.is_empty() {
        return check(fixture, payload);
    }
    let schema = SchemaTexts::new(kind, text.into_owned());
    check_registration(&schema, payload);
    match Codec::compile(&schema) {
        Ok(codec) => check(&codec, payload),
        Err(error) => {
            assert!(!error.to_string().is_empty(), "an empty reason would mean success to the parent")
        }
    }
}

fn check_registration(schema: &SchemaTexts, document: &[u8]) {
    let Ok(analysis) = codec::analyze(schema, Validation::Strict) else { return };
    let stored = SchemaTexts::new(schema.kind, analysis.text.clone());
    assert_eq!(codec::analyze(&stored, Validation::Lenient), Ok(analysis), "a stored schema is found again");
    // These may refuse their input, but must not panic.
    let _ = codec::check(schema, &stored, Direction::Backward, Policy::Strict);
    let _ = Encoder::compile(schema).map(|encoder| encoder.encode(Some(1), document));
}

fn check(codec: &Codec, bytes: &[u8]) {
    let mut out = JsonWriter::default();
    for framing in [Framing::Prefix, Framing::Unknown] {
        if codec.decode(Payload { bytes, framing, is_key: true }, &mut out).is_err() {
            continue;
        }
        let json = out.json();
        serde_json::from_slice::<&RawValue>(json).expect("the output is JSON");
        assert!(out.types().is_sorted_by(|left, right| left.0 < right.0), "types are ordered by offset");
        for &(offset, _) in out.types() {
            let before = json[..offset].trim_ascii_end().last();
            assert!(matches!(before, None | Some(b':' | b',' | b'[')), "a type is at the start of a value");
        }
    }
}
