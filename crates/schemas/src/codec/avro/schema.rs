//! Parses the parts of an Avro schema that determine the encoding. Names, defaults, aliases and documentation are not
//! validated, because topics contain whatever any past version of Java's parser accepted.

use std::collections::BTreeMap;

use serde_json::Value;
use vltava_model::value_types::TimeUnit::{Micros, Millis, Nanos};
use vltava_model::value_types::ValueType;

use crate::codec::json_writer::member_label;
use crate::codec::{InvalidSchema, SchemaTexts, connect};

/// Types refer to each other by their index, which allows cycles.
pub struct Schema {
    pub types: Vec<Type>,
    pub root: usize,
}

pub enum Type {
    Null,
    Boolean,
    Int(Option<ValueType>),
    Long(Option<ValueType>),
    Float,
    Double,
    String(Option<ValueType>),
    /// `fixed` with a size, and otherwise `bytes`.
    Binary {
        size: Option<u64>,
        meaning: Binary,
    },
    Enum(Vec<String>),
    Array(usize),
    Map(usize),
    Union(Vec<Branch>),
    Record(Record),
    VariableScaleDecimal,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Binary {
    Plain,
    Decimal { scale: i64 },
    BigDecimal,
    Uuid,
    Duration,
}

pub struct Branch {
    pub index: usize,
    /// Whether the union has another record with the same field names.
    pub is_ambiguous: bool,
}

pub struct Record {
    pub name: String,
    pub fields: Vec<Field>,
}

pub struct Field {
    pub label: String,
    pub index: usize,
}

#[derive(Default)]
struct Parser {
    types: Vec<Type>,
    names: BTreeMap<String, usize>,
}

impl Schema {
    pub fn parse(texts: &SchemaTexts) -> Result<Self, InvalidSchema> {
        let mut parser = Parser::default();
        // References may use each other without declaring it, so those that fail get another turn after the rest.
        let mut waiting: Vec<&str> =
            texts.references.iter().map(|reference| reference.text.as_str()).collect();
        while let Some(&first) = waiting.first() {
            let count = waiting.len();
            waiting.retain(|text| parser.parse_text(text).is_err());
            if waiting.len() == count {
                parser.parse_text(first)?;
            }
        }
        let root = parser.parse_text(&texts.text)?;
        parser.mark_ambiguous_branches();
        Ok(Self { types: parser.types, root })
    }
}

impl Parser {
    /// Leaves no partial definitions behind if it fails.
    fn parse_text(&mut self, text: &str) -> Result<usize, InvalidSchema> {
        let count = self.types.len();
        self.parse(&serde_json::from_str(text).map_err(InvalidSchema::new)?, "").inspect_err(|_| {
            self.types.truncate(count);
            self.names.retain(|_, index| *index < count);
        })
    }

    fn parse(&mut self, schema: &Value, namespace: &str) -> Result<usize, InvalidSchema> {
        let type_name = match (schema, &schema["type"]) {
            (Value::String(name), _) | (_, Value::String(name)) => name.as_str(),
            (Value::Array(branches), _) => {
                let branches = branches
                    .iter()
                    .map(|branch| Ok(Branch { index: self.parse(branch, namespace)?, is_ambiguous: false }));
                let union = Type::Union(branches.collect::<Result<_, InvalidSchema>>()?);
                return Ok(self.add(union));
            }
            (_, Value::Null) => return Err(InvalidSchema::new("a type is missing")),
            (_, nested) => return self.parse(nested, namespace),
        };
        let parsed = match type_name {
            "null" => Type::Null,
            "boolean" => Type::Boolean,
            "int" => Type::Int(integer_type(schema)),
            "long" => Type::Long(integer_type(schema)),
            "float" => Type::Float,
            "double" => Type::Double,
            "string" => Type::String(schema["connect.name"].as_str().and_then(connect::string_type)),
            "bytes" => binary(schema, None),
            "array" if schema.is_object() => Type::Array(self.parse(&schema["items"], namespace)?),
            "map" if schema.is_object() => Type::Map(self.parse(&schema["values"], namespace)?),
            "record" | "error" | "enum" | "fixed" if schema.is_object() => {
                return self.define(type_name, schema, namespace);
            }
            name => {
                let index = self.names.get(&full_name(name, namespace)).or(self.names.get(name));
                return index
                    .copied()
                    .ok_or_else(|| InvalidSchema::new(format!("the type `{name}` is not defined")));
            }
        };
        Ok(self.add(parsed))
    }

    fn add(&mut self, parsed: Type) -> usize {
        self.types.push(parsed);
        self.types.len() - 1
    }

    fn define(
        &mut self,
        type_name: &str,
        schema: &Value,
        outer_namespace: &str,
    ) -> Result<usize, InvalidSchema> {
        let name = schema["name"]
            .as_str()
            .ok_or_else(|| InvalidSchema::new(format!("a type `{type_name}` has no name")))?;
        let name = full_name(name, schema["namespace"].as_str().unwrap_or(outer_namespace));
        let namespace = name.rsplit_once('.').map_or("", |(namespace, _)| namespace);
        let invalid = |member: &str| InvalidSchema::new(format!("`{name}` has no valid `{member}`"));
        // The name is known before the fields are parsed, because they may refer to it.
        let index = self.add(Type::Null);
        self.names.insert(name.clone(), index);
        for alias in schema["aliases"].as_array().into_iter().flatten().filter_map(Value::as_str) {
            self.names.entry(full_name(alias, namespace)).or_insert(index);
        }
        self.types[index] = match type_name {
            "fixed" => binary(schema, Some(schema["size"].as_u64().ok_or_else(|| invalid("size"))?)),
            "enum" => {
                Type::Enum(serde_json::from_value(schema["symbols"].clone()).map_err(|_| invalid("symbols"))?)
            }
            _ => {
                let mut fields = Vec::new();
                for field in schema["fields"].as_array().ok_or_else(|| invalid("fields"))? {
                    let label = member_label(field["name"].as_str().ok_or_else(|| invalid("fields"))?);
                    fields.push(Field { label, index: self.parse(&field["type"], namespace)? });
                }
                self.record(Record { name, fields })
            }
        };
        Ok(index)
    }

    fn record(&self, record: Record) -> Type {
        if record.name == connect::VARIABLE_SCALE_DECIMAL
            && let [scale, value] = &record.fields[..]
            && matches!(self.types[scale.index], Type::Int(_))
            && matches!(self.types[value.index], Type::Binary { size: None, .. })
        {
            return Type::VariableScaleDecimal;
        }
        Type::Record(record)
    }

    fn mark_ambiguous_branches(&mut self) {
        // Records with the same field names share a class.
        let mut known = BTreeMap::new();
        let mut classes = Vec::new();
        for (index, parsed) in self.types.iter().enumerate() {
            classes.push(match parsed {
                Type::Record(record) => {
                    let mut labels: Vec<_> = record.fields.iter().map(|field| field.label.clone()).collect();
                    labels.sort_unstable();
                    *known.entry(labels).or_insert(index)
                }
                _ => index,
            });
        }
        for parsed in &mut self.types {
            let Type::Union(branches) = parsed else { continue };
            let mut counts = BTreeMap::new();
            for branch in branches.iter() {
                *counts.entry(classes[branch.index]).or_insert(0_usize) += 1;
            }
            for branch in branches {
                branch.is_ambiguous = counts[&classes[branch.index]] > 1;
            }
        }
    }
}

fn full_name(name: &str, namespace: &str) -> String {
    if name.contains('.') || namespace.is_empty() {
        name.trim_start_matches('.').to_owned()
    } else {
        format!("{namespace}.{name}")
    }
}

fn integer_type(schema: &Value) -> Option<ValueType> {
    Some(match (schema["type"].as_str()?, schema["logicalType"].as_str().unwrap_or_default()) {
        ("int", "date") => ValueType::Date,
        ("int", "time-millis") => ValueType::Time(Millis),
        ("long", "time-micros") => ValueType::Time(Micros),
        ("long", "timestamp-millis" | "local-timestamp-millis") => ValueType::Timestamp(Millis),
        ("long", "timestamp-micros" | "local-timestamp-micros") => ValueType::Timestamp(Micros),
        ("long", "timestamp-nanos" | "local-timestamp-nanos") => ValueType::Timestamp(Nanos),
        _ => return connect::integer_type(schema["connect.name"].as_str()?),
    })
}

fn binary(schema: &Value, size: Option<u64>) -> Type {
    let meaning = match (schema["logicalType"].as_str(), size) {
        (Some("big-decimal"), None) => Binary::BigDecimal,
        (Some("uuid"), None | Some(16)) => Binary::Uuid,
        (Some("duration"), Some(12)) => Binary::Duration,
        _ => decimal_scale(schema).map_or(Binary::Plain, |scale| Binary::Decimal { scale }),
    };
    Type::Binary { size, meaning }
}

fn decimal_scale(schema: &Value) -> Option<i64> {
    if schema["connect.name"] == connect::DECIMAL
        && let Some(scale) = connect::scale(&schema["connect.parameters"])
    {
        return Some(scale);
    }
    // The specification says to ignore a logical type that is invalid.
    let scale = schema.get("scale").map_or(Some(0), Value::as_i64)?;
    (schema["logicalType"] == "decimal" && (0..=schema["precision"].as_i64()?).contains(&scale))
        .then_some(scale)
}
