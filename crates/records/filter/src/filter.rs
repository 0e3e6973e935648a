//! The conditions of a search, and one record against them.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::ops::{AddAssign, RangeInclusive, Sub};

use bytes::Bytes;
use vltava_model::batch::NO_TIMESTAMP;
use vltava_model::value_types::{ValueType, ValueTypes};
use vltava_proto::v1::{Header, SearchFilter, SearchOutput};

use crate::fields::Field;
use crate::json::Lookup;
use crate::members::Members;
use crate::path::{JsonPath, PathError};
use crate::text_finder::TextFinder;

/// Of keys, and of one field.
pub const OPERANDS_MAX: usize = 10_000;
pub const TEXT_BYTES_MAX: usize = 64 << 10;
const CONDITIONS_MAX: usize = 64;

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum FilterError {
    #[error("a search has at most {1} {0}")]
    TooMany(&'static str, usize),
    #[error("a field has an unknown comparison, or an operand without a value")]
    UnknownComparison,
    #[error("write a field, one of = != < <= > >=, and a value, as in customer.id=17")]
    NoField,
    #[error(
        "compare a field with a valid absolute time such as 2026-12-01T10:00Z, or put text in double quotes"
    )]
    NoAbsoluteTime,
    #[error(transparent)]
    Path(#[from] PathError),
}

pub struct Filter {
    keys: BTreeSet<Bytes>,
    texts: Vec<TextFinder>,
    headers: Vec<Header>,
    fields: Vec<Field>,
    /// The first name of each field's path.
    members: Members,
    pub(crate) output: SearchOutput,
    /// `None` admits records without a timestamp, too.
    timestamps: Option<RangeInclusive<i64>>,
    batch_span_ms: Option<u64>,
    passes_encoded: bool,
    /// What every record that matches has somewhere in its bytes.
    needle: Option<TextFinder>,
}

pub struct RecordParts<'a, H> {
    pub timestamp_ms: i64,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub headers: H,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Counts {
    /// That were looked at.
    pub records: u64,
    /// Of those that have met all conditions but the fields.
    pub values_not_json: u64,
    pub values_without_field: u64,
}

impl AddAssign for Counts {
    fn add_assign(&mut self, more: Self) {
        self.records += more.records;
        self.values_not_json += more.values_not_json;
        self.values_without_field += more.values_without_field;
    }
}

impl Sub for Counts {
    type Output = Self;

    fn sub(self, earlier: Self) -> Self {
        Self {
            records: self.records - earlier.records,
            values_not_json: self.values_not_json - earlier.values_not_json,
            values_without_field: self.values_without_field - earlier.values_without_field,
        }
    }
}

impl<'a, H: Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + Clone> RecordParts<'a, H> {
    /// Whether its key or value may be in the wire format of a schema registry.
    pub fn may_have_schema(&self) -> bool {
        [self.key, self.value].into_iter().any(|part| matches!(part, Some([0, _, _, _, _, ..])))
            || self.headers.clone().any(|(name, _)| matches!(name, b"__key_schema_id" | b"__value_schema_id"))
    }
}

impl Filter {
    pub fn new(filter: &SearchFilter) -> Result<Self, FilterError> {
        let SearchFilter {
            keys,
            texts,
            headers,
            fields,
            since_ms,
            until_ms,
            batch_span_ms,
            passes_encoded,
            output: _,
        } = filter;
        if keys.len() > OPERANDS_MAX {
            return Err(FilterError::TooMany("keys", OPERANDS_MAX));
        }
        if texts.len() + headers.len() + fields.len() > CONDITIONS_MAX {
            return Err(FilterError::TooMany("texts, headers and fields", CONDITIONS_MAX));
        }
        if texts.iter().any(|it| it.text.len() > TEXT_BYTES_MAX) {
            return Err(FilterError::TooMany("bytes in a text", TEXT_BYTES_MAX));
        }
        let of_content = keys.iter().filter(|_| keys.len() == 1).map(|key| TextFinder::exact(key));
        let of_content = of_content
            .chain(texts.iter().map(|it| TextFinder::new(&it.text, it.ignores_case)))
            .filter(|_| !passes_encoded);
        let of_headers =
            headers.iter().map(|it| TextFinder::exact(it.value.as_deref().unwrap_or(it.key.as_bytes())));
        let needle = of_content.chain(of_headers).max_by_key(TextFinder::text_bytes);
        Ok(Self {
            keys: keys.iter().cloned().collect(),
            texts: texts.iter().map(|it| TextFinder::new(&it.text, it.ignores_case)).collect(),
            headers: headers.clone(),
            fields: fields.iter().map(Field::new).collect::<Result<_, _>>()?,
            members: Members::new(fields.iter().filter_map(|it| it.path.first().cloned()).collect()),
            output: filter.output(),
            timestamps: since_ms.or(*until_ms).map(|_| {
                since_ms.unwrap_or(i64::MIN + 1)..=until_ms.map_or(i64::MAX, |ms| ms.saturating_sub(1))
            }),
            batch_span_ms: *batch_span_ms,
            passes_encoded: *passes_encoded,
            needle,
        })
    }

    /// The largest timestamps that a batch with a matching record can have; `None` for any.
    pub fn batch_timestamps(&self) -> Option<RangeInclusive<i64>> {
        let timestamps = self.timestamps.as_ref()?;
        Some(
            *timestamps.start()
                ..=self.batch_span_ms.map_or(i64::MAX, |span| timestamps.end().saturating_add_unsigned(span)),
        )
    }

    /// Whether a matching record can be among these, by their bytes as a batch has them.
    pub(crate) fn may_match_in(&self, records: &[u8]) -> bool {
        self.output != SearchOutput::Nothing
            && self.needle.as_ref().is_none_or(|needle| needle.may_be_in(records))
    }

    #[inline]
    pub fn matches<'a, H>(&self, record: &RecordParts<'a, H>, counts: &mut Counts) -> bool
    where
        H: Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + Clone,
    {
        self.matches_record(record, None, counts)
    }

    /// Like [`Self::matches`], for a decoded record whose value has these `types`.
    pub fn matches_typed<'a, H>(
        &self,
        record: &RecordParts<'a, H>,
        types: &ValueTypes,
        counts: &mut Counts,
    ) -> bool
    where
        H: Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + Clone,
    {
        self.matches_record(record, Some(types), counts)
    }

    #[inline]
    fn matches_record<'a, H>(
        &self,
        record: &RecordParts<'a, H>,
        types: Option<&ValueTypes>,
        counts: &mut Counts,
    ) -> bool
    where
        H: Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + Clone,
    {
        counts.records += 1;
        let is_in_time = |timestamps: &RangeInclusive<i64>| {
            record.timestamp_ms != NO_TIMESTAMP && timestamps.contains(&record.timestamp_ms)
        };
        let has_header = |wanted: &Header| {
            let mut headers = record.headers.clone();
            headers.any(|(name, value)| {
                name == wanted.key.as_bytes() && (wanted.value.is_none() || wanted.value.as_deref() == value)
            })
        };
        if !(self.timestamps.as_ref().is_none_or(is_in_time) && self.headers.iter().all(has_header)) {
            return false;
        }
        (self.passes_encoded && record.may_have_schema())
            || self.matches_content(record.key, record.value, types, counts)
    }

    fn matches_content(
        &self,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        types: Option<&ValueTypes>,
        counts: &mut Counts,
    ) -> bool {
        let type_of = |json: &str| -> Option<ValueType> { types?.of(value?, json.as_bytes()) };
        let outline = OnceCell::new();
        let find = |value, path: &JsonPath| {
            let outline = outline.get_or_init(|| self.members.outline(value));
            path.or_dotted(value, self.members.lookup(value, outline, &path.names))
        };
        let has_key = self.keys.is_empty() || key.is_some_and(|key| self.keys.contains(key));
        has_key
            && self.texts.iter().all(|text| [value, key].into_iter().flatten().any(|part| text.is_in(part)))
            && self.fields.iter().all(|field| match value.map(|value| find(value, &field.path)) {
                Some(Lookup::Found(json)) => field.is_met_by(json, type_of(json)),
                found => {
                    counts.values_not_json += u64::from(found == Some(Lookup::NotJson));
                    counts.values_without_field += u64::from(found == Some(Lookup::Missing));
                    false
                }
            })
    }
}
