//! The columns of a topic: the built-in ones, the fields that the statement names, and a join key for each.

use std::borrow::Cow;
use std::collections::HashSet;
use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use rusqlite::types::{Value, ValueRef};
use vltava_filter::Members;
use vltava_filter::json::{self, Lookup, Scalar};
use vltava_model::value_types::ValueType;

use crate::number_paths::NumberPaths;
use crate::sample::{Profile, Sample};
use crate::source::{Part, Row};
use crate::statement::{QueryError, Run};
use crate::time_paths::TimePaths;
use crate::{conversions, decimals, join_keys, math, text, times};

pub const OWN_COLUMNS: [&str; 6] = ["partition", "offset", "timestamp", "key", "value", "headers"];
/// SQLite allows 2,000 columns, and each field takes two.
const FIELDS_MAX: usize = 990;

#[derive(Clone, Debug)]
pub enum Column {
    Partition,
    Offset,
    Timestamp,
    Key,
    Value,
    Headers,
    Field {
        name: String,
        profile: Arc<Profile>,
    },
    /// A key or value whose format is a number, or a time that is stored as one.
    Numeric {
        column: Box<Column>,
        time: Option<times::Scale>,
    },
    /// A key or value whose schema is a decimal.
    Decimal(Box<Column>),
    JoinKey(Box<Column>),
}

pub enum Cell<'a> {
    Borrowed(ValueRef<'a>),
    Owned(Value),
}

impl Cell<'_> {
    pub fn get(&self) -> ValueRef<'_> {
        match self {
            Self::Borrowed(value) => *value,
            Self::Owned(value) => value.into(),
        }
    }
}

/// A topic as one statement sees it.
pub struct Topic {
    pub sample: Sample,
    /// Excludes the join keys, which follow in the same order.
    pub columns: Vec<Column>,
    /// The names of the fields among them.
    pub members: Members,
    pub time_paths: TimePaths,
    pub number_paths: NumberPaths,
}

impl Topic {
    pub fn new(sample: Sample, sql: &str) -> Result<Self, QueryError> {
        let typed = |column, part: Part| {
            let value_type = sample.rows.iter().find_map(|row| part.types(row)?.at(0));
            let time = value_type.and_then(times::Scale::of).filter(|it| it.is_ordered());
            if value_type == Some(ValueType::Decimal) {
                Column::Decimal(Box::new(column))
            } else if value_type == Some(ValueType::Number) || time.is_some() {
                Column::Numeric { column: Box::new(column), time }
            } else {
                column
            }
        };
        let key = typed(Column::Key, Part::Key);
        let value = typed(Column::Value, Part::Value);
        let mut columns =
            vec![Column::Partition, Column::Offset, Column::Timestamp, key, value, Column::Headers];
        let spellings: HashSet<String> = text::names(sql).collect();
        let mut undeclared: HashSet<String> =
            spellings.iter().map(|name| name.to_ascii_lowercase()).collect();
        // SQL ignores the case of names, so of `id` and `ID`, the statement's own spelling wins.
        let fields = sample.fields().filter(|name| spellings.contains(*name)).chain(sample.fields());
        let names: Vec<_> = fields
            .filter(|name| undeclared.remove(&name.to_ascii_lowercase()))
            .take(FIELDS_MAX)
            .cloned()
            .collect();
        let members = Members::new(names.clone());
        let profiles = sample.field_profiles(&names, &members)?;
        columns
            .extend(names.into_iter().zip(profiles).map(|(name, profile)| Column::Field { name, profile }));
        Ok(Self {
            sample,
            columns,
            members,
            time_paths: TimePaths::default(),
            number_paths: NumberPaths::default(),
        })
    }

    pub fn declaration(&self) -> String {
        let columns = self.columns.iter().map(|column| {
            let declared_type = match column {
                Column::Partition | Column::Offset | Column::Numeric { .. } => "integer",
                // Any other type would convert values in comparisons.
                Column::Field { .. } | Column::JoinKey(_) => "blob hidden",
                Column::Decimal(_) => &format!("blob collate {}", decimals::COLLATION),
                Column::Timestamp | Column::Key | Column::Value | Column::Headers => "text",
            };
            format!("{} {declared_type}", text::quote(column.name()))
        });
        let keys =
            (0..self.columns.len()).map(|index| format!("{} blob hidden", join_keys::column_name(index)));
        format!("create table x({})", columns.chain(keys).collect::<Vec<_>>().join(", "))
    }
}

fn text_or_bytes(bytes: Option<&[u8]>) -> Cell<'_> {
    Cell::Borrowed(match bytes {
        None => ValueRef::Null,
        Some(text) if std::str::from_utf8(text).is_ok() => ValueRef::Text(text),
        Some(bytes) => ValueRef::Blob(bytes),
    })
}

fn header_json(value: &[u8]) -> serde_json::Value {
    str::from_utf8(value)
        .map_or_else(|_| serde_json::json!({ "base64": BASE64_STANDARD.encode(value) }), Into::into)
}

/// Looks up a path in a value.
pub type FindField<'a, 'f> = &'f dyn Fn(&'a [u8], &[String]) -> Lookup<'a>;

fn field<'a>(
    row: &'a Row,
    name: &String,
    profile: &Profile,
    run: &Run,
    find: FindField<'a, '_>,
) -> Option<Cell<'a>> {
    let value = row.value.as_deref()?;
    let json = run.found(value, find(value, std::slice::from_ref(name)))?;
    run.check_digits(json);
    let scalar = Scalar::of_json(json);
    let value_type = Part::Value.type_of(row, json);
    if value_type != profile.value_type
        && scalar != Scalar::Null
        && [value_type, profile.value_type].into_iter().flatten().any(|it| times::Scale::of(it).is_some())
    {
        if let Some(time) =
            value_type.zip(profile.value_type).and_then(|(own, newest)| times::rescale(&scalar, own, newest))
        {
            run.warn(format!("the time unit of {name} differs between records, and expressions convert it to that of the newest"));
            return Some(Cell::Owned(time));
        }
        run.warn(format!(
            "the time type of {name} differs between records, and comparisons assume that of the newest"
        ));
    }
    let is_decimal = value_type == Some(ValueType::Decimal);
    if is_decimal && value_type != profile.value_type {
        let newest = if profile.is_string { "text" } else { "plain numbers" };
        run.warn(format!("{name} is a decimal only in older records, so its values are read as {newest}"));
    }
    let is_exact = is_decimal && (value_type == profile.value_type || profile.is_string);
    if !is_exact
        && let (
            Scalar::Text(text),
            Some(value_type @ (ValueType::Decimal | ValueType::Float | ValueType::Bytes)),
        ) = (&scalar, value_type)
    {
        return Some(Cell::Owned(conversions::typed(text, value_type, run)));
    }
    if !is_exact {
        profile.observe(&scalar);
    }
    Some(match scalar {
        Scalar::Text(Cow::Borrowed(text)) => Cell::Borrowed(text.into()),
        other => Cell::Owned(conversions::value_of(other)),
    })
}

impl Column {
    pub fn is_decimal(&self) -> bool {
        match self {
            Self::Field { profile, .. } => profile.value_type == Some(ValueType::Decimal),
            other => matches!(other, Self::Decimal(_)),
        }
    }

    pub fn name(&self) -> &str {
        match self {
            Self::Partition => "partition",
            Self::Offset => "offset",
            Self::Timestamp => "timestamp",
            Self::Key => "key",
            Self::Value => "value",
            Self::Headers => "headers",
            Self::Field { name, .. } => name,
            Self::Numeric { column, .. } | Self::Decimal(column) | Self::JoinKey(column) => column.name(),
        }
    }

    pub fn reads_value(&self) -> bool {
        match self {
            Self::Partition | Self::Offset | Self::Timestamp | Self::Key | Self::Headers => false,
            Self::Value | Self::Field { .. } => true,
            Self::Numeric { column, .. } | Self::Decimal(column) | Self::JoinKey(column) => {
                column.reads_value()
            }
        }
    }

    pub fn of<'a>(&self, row: &'a Row, run: &Run) -> Cell<'a> {
        self.read(row, run, &json::lookup)
    }

    pub fn read<'a>(&self, row: &'a Row, run: &Run, find: FindField<'a, '_>) -> Cell<'a> {
        match self {
            Self::Partition => Cell::Owned(row.partition.into()),
            Self::Offset => Cell::Owned(row.offset.cast_signed().into()),
            Self::Timestamp => Cell::Owned(row.timestamp_ms.map(times::text).into()),
            Self::Key => text_or_bytes(row.key.as_deref()),
            Self::Value => text_or_bytes(row.value.as_deref()),
            Self::Headers => {
                let headers = row
                    .headers
                    .iter()
                    .map(|it| (it.key.clone(), it.value.as_deref().map(header_json).unwrap_or_default()));
                Cell::Owned(serde_json::Value::Object(headers.collect()).to_string().into())
            }
            Self::Field { name, profile } => match field(row, name, profile, run, find) {
                Some(Cell::Owned(value)) if self.is_decimal() => Cell::Owned(decimals::from_number(value)),
                cell => cell.unwrap_or(Cell::Owned(Value::Null)),
            },
            Self::Decimal(column) => column.of(row, run),
            Self::Numeric { column, .. } => {
                Cell::Owned(conversions::owned(math::numeric(column.of(row, run).get())))
            }
            Self::JoinKey(column) => Cell::Owned(join_keys::bucket(column.of(row, run).get()).into()),
        }
    }
}
