//! Avro as JSON. A union is its value alone, bytes are base64, and decimals are texts.

use std::sync::Once;

use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::schema::{NamesRef, ResolvedSchema};
use apache_avro::types::Value;
use apache_avro::validator::{
    self, EnumSymbolNameValidator, RecordFieldNameValidator, SchemaNameValidator, SchemaNamespaceValidator,
};
use apache_avro::{AvroResult, BigDecimal, Schema as Type};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::Serialize;
use serde_json::json;

use crate::JSON_BYTES_MAX;
use crate::registry::SchemaTexts;

/// A nested record that may be null takes three levels. The library recurses, with frames that fit a thread only when optimised.
const DEPTH_MAX: usize = 64;
/// Printing a decimal takes time by the square of its digits.
const DECIMAL_DIGITS_MAX: u64 = 1000;
const MISFIT: &str = "the bytes do not fit it";

/// The schema is the last field of a record, after an array of each type that it refers to; a datum gets an empty array for
/// each in front. So a reference may be any type, and define any names.
pub struct Schema {
    wrapped: Type,
    references: usize,
}

/// Old topics have names that Avro has since forbidden, such as those with a dash.
struct AnyName;

impl SchemaNameValidator for AnyName {
    fn validate(&self, name: &str) -> AvroResult<usize> {
        Ok(name.rfind('.').map_or(0, |dot| dot + 1))
    }
}

impl SchemaNamespaceValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}

impl RecordFieldNameValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}

impl EnumSymbolNameValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}

/// The library keeps these for the process, and takes the first that it gets.
fn configure() {
    apache_avro::util::max_allocation_bytes(JSON_BYTES_MAX);
    apache_avro::util::max_decode_recursion_depth(DEPTH_MAX);
    let is_set = validator::set_schema_name_validator(Box::new(AnyName)).is_ok()
        && validator::set_schema_namespace_validator(Box::new(AnyName)).is_ok()
        && validator::set_record_field_name_validator(Box::new(AnyName)).is_ok()
        && validator::set_enum_symbol_name_validator(Box::new(AnyName)).is_ok();
    assert!(is_set, "nothing else parses Avro");
}

/// Decoding needs none, and the library refuses wrong ones that Java has let pass.
fn drop_defaults(schema: &mut serde_json::Value) {
    match schema {
        serde_json::Value::Array(items) => items.iter_mut().for_each(drop_defaults),
        serde_json::Value::Object(members) => {
            members.remove("default");
            members.values_mut().for_each(drop_defaults);
        }
        _ => {}
    }
}

impl Schema {
    pub fn parse(texts: &SchemaTexts) -> Result<Self, String> {
        static CONFIGURED: Once = Once::new();
        CONFIGURED.call_once(configure);
        let parse =
            |text: &str| serde_json::from_str::<serde_json::Value>(text).map_err(|error| error.to_string());
        let mut fields = Vec::new();
        for (_, text) in &texts.references {
            fields.push(json!({"name": format!("r{}", fields.len()), "type": {"type": "array", "items": parse(text)?}}));
        }
        fields.push(json!({"name": "datum", "type": parse(&texts.text)?}));
        let mut wrapped = json!({"type": "record", "name": "__wrapper", "fields": fields});
        drop_defaults(&mut wrapped);
        Ok(Self {
            wrapped: Type::parse(wrapped).map_err(|error| error.to_string())?,
            references: texts.references.len(),
        })
    }

    pub fn decode(&self, payload: &[u8]) -> Result<Vec<u8>, String> {
        let resolved = ResolvedSchema::new(&self.wrapped).map_err(|error| error.to_string())?;
        let mut writer =
            JsonWriter { json: Vec::with_capacity(4 * payload.len()), names: resolved.get_names().clone() };
        let datum = [&vec![0; self.references], payload].concat();
        let (reader, mut rest) = (
            GenericDatumReader::builder(&self.wrapped).resolved_writer_schemata(resolved).build(),
            &datum[..],
        );
        let value = reader
            .and_then(|reader| reader.read_value(&mut rest))
            .map_err(|error| format!("{MISFIT}: {error}"))?;
        // Another schema may read the first bytes without an error.
        if !rest.is_empty() {
            return Err(format!("{MISFIT}: some are left"));
        }
        let (Type::Record(record), Value::Record(values)) = (&self.wrapped, &value) else {
            return Err(MISFIT.to_owned());
        };
        writer.value(&record.fields[self.references].schema, &values[self.references].1)?;
        Ok(writer.json)
    }
}

struct JsonWriter<'a> {
    json: Vec<u8>,
    names: NamesRef<'a>,
}

impl JsonWriter<'_> {
    fn write(&mut self, value: impl Serialize) -> Result<(), String> {
        serde_json::to_writer(&mut self.json, &value).map_err(|error| error.to_string())
    }

    fn decimal(&mut self, number: &BigDecimal) -> Result<(), String> {
        let (digits, scale) = number.as_bigint_and_scale();
        match digits.bits() / 3 <= DECIMAL_DIGITS_MAX && scale.unsigned_abs() <= DECIMAL_DIGITS_MAX {
            true => self.write(number.to_plain_string()),
            false => Err(format!("a decimal has more than {DECIMAL_DIGITS_MAX} digits")),
        }
    }

    /// An array, or with names an object.
    fn all<'v>(
        &mut self,
        [open, close]: [u8; 2],
        items: impl Iterator<Item = (Option<&'v String>, &'v Type, &'v Value)>,
    ) -> Result<(), String> {
        self.json.push(open);
        for (name, schema, value) in items {
            if let Some(name) = name {
                self.write(name)?;
                self.json.push(b':');
            }
            self.value(schema, value)?;
            self.json.push(b',');
        }
        self.json.pop_if(|last| *last == b',');
        self.json.push(close);
        Ok(())
    }

    fn value(&mut self, schema: &Type, value: &Value) -> Result<(), String> {
        match (schema, value) {
            (Type::Ref { name }, _) => self.value(self.names.get(name).copied().ok_or(MISFIT)?, value),
            (Type::Union(union), Value::Union(place, value)) => {
                self.value(union.variants().get(*place as usize).ok_or(MISFIT)?, value)
            }
            (Type::Array(array), Value::Array(items)) => {
                self.all(*b"[]", items.iter().map(|item| (None, &*array.items, item)))
            }
            (Type::Map(map), Value::Map(members)) => {
                let sorted: std::collections::BTreeMap<_, _> = members.iter().collect();
                self.all(*b"{}", sorted.into_iter().map(|(name, value)| (Some(name), &*map.types, value)))
            }
            (Type::Record(record), Value::Record(values)) => self.all(
                *b"{}",
                record
                    .fields
                    .iter()
                    .zip(values)
                    .map(|(field, (name, value))| (Some(name), &field.schema, value)),
            ),
            (Type::Decimal(decimal), Value::Decimal(digits)) => self.decimal(&BigDecimal::new(
                digits.clone().into(),
                decimal.scale.try_into().unwrap_or(i64::MAX),
            )),
            (_, Value::BigDecimal(number)) => self.decimal(number),
            (Type::Null, Value::Null) => self.write(()),
            (_, Value::Boolean(value)) => self.write(value),
            (_, Value::Int(number) | Value::Date(number) | Value::TimeMillis(number)) => self.write(number),
            (
                _,
                Value::Long(number)
                | Value::TimeMicros(number)
                | Value::TimestampMillis(number)
                | Value::TimestampMicros(number)
                | Value::TimestampNanos(number)
                | Value::LocalTimestampMillis(number)
                | Value::LocalTimestampMicros(number)
                | Value::LocalTimestampNanos(number),
            ) => self.write(number),
            (_, Value::Float(number)) if number.is_finite() => self.write(number),
            (_, Value::Double(number)) if number.is_finite() => self.write(number),
            // JSON has no numbers for the others.
            (_, Value::Float(number)) => self.write(number.to_string()),
            (_, Value::Double(number)) => self.write(number.to_string()),
            (_, Value::String(text) | Value::Enum(_, text)) => self.write(text),
            (_, Value::Bytes(bytes) | Value::Fixed(_, bytes)) => self.write(BASE64_STANDARD.encode(bytes)),
            (_, Value::Uuid(id)) => self.write(id.to_string()),
            (_, Value::Duration(it)) => {
                self.write([u32::from(it.months()), it.days().into(), it.millis().into()])
            }
            _ => Err(MISFIT.to_owned()),
        }
    }
}
