//! Infers a topic's fields and their types from its newest records.

use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use vltava_filter::Members;
use vltava_filter::json::{self, Lookup, Scalar};
use vltava_model::value_types::ValueType;
use vltava_proto::v1::{Comparison, FieldCondition, Operand, SearchFilter, operand};

use crate::columns::OWN_COLUMNS;
use crate::conversions::is_long_integer;
use crate::source::{Part, RecordPath, Row, RowOrder, Selection, Topics};
use crate::statement::QueryError;

pub const SAMPLE_RECORDS: u64 = 200;
/// Decoding can expand a tiny record to megabytes.
const DECODED_BYTES_MAX: usize = 32 << 20;
/// A topic may have no values at all, and every statement pays for the search.
const SKIPPED_RECORDS_MAX: u64 = 100_000;
/// Each member of a map that is examined costs one pass over the map.
const MEMBERS_MAX: usize = 100;
const NAMES_MAX: usize = 100_000;

pub struct Sample {
    topics: Arc<dyn Topics>,
    pub topic: String,
    pub offsets: Vec<Range<u64>>,
    /// Newest first.
    pub rows: Vec<Row>,
    /// The top-level member names, those of newer records first.
    pub names: Vec<String>,
    /// Whether the search for a value gave up before the start of the topic.
    pub has_only_tombstones: bool,
}

/// What is known about the values of a field or an expression.
#[derive(Default, Debug)]
pub struct Profile {
    pub value_type: Option<ValueType>,
    /// Whether a schema has given the values their types.
    pub is_decoded: bool,
    pub is_boolean: bool,
    /// Whether all sampled values are JSON strings.
    pub is_string: bool,
    pub has_long_integers: bool,
    /// For a field, these two also cover the records that the statement has read.
    pub has_text: AtomicBool,
    pub has_numbers: AtomicBool,
}

impl Profile {
    pub fn text() -> Self {
        Self { has_text: true.into(), ..Self::default() }
    }

    pub fn number() -> Self {
        Self { has_numbers: true.into(), ..Self::default() }
    }

    /// Whether the values are plain numbers of a schema, among which decoded JSON can have strings such as `"NaN"`.
    pub fn is_decoded_number(&self) -> bool {
        match self.value_type {
            Some(value_type) => value_type == ValueType::Float,
            None => self.is_decoded && !self.is_boolean && self.has_numbers.load(Relaxed),
        }
    }

    pub fn observe(&self, value: &Scalar<'_>) {
        match value {
            Scalar::Null => {}
            Scalar::Text(text) if self.has_long_integers && is_long_integer(text) => {}
            Scalar::Text(_) => self.has_text.store(true, Relaxed),
            Scalar::Integer(_) | Scalar::Real(_) => self.has_numbers.store(true, Relaxed),
        }
    }

    fn at(rows: &[Row], path: &RecordPath) -> Option<Self> {
        Self::of(rows.iter().filter_map(|row| Some((row, path.json(row)?))), path.part)
    }

    /// Takes rows with the JSON that they have at one path. `None` if there is only null.
    fn of<'a>(found: impl Iterator<Item = (&'a Row, &'a str)>, part: Part) -> Option<Self> {
        let mut profile = None;
        for (row, json) in found.filter(|(_, json)| *json != "null") {
            let profile =
                profile.get_or_insert_with(|| Self { is_boolean: true, is_string: true, ..Self::default() });
            let value_type = part.type_of(row, json);
            profile.value_type = profile.value_type.or(value_type);
            profile.is_decoded |= part.types(row).is_some();
            profile.is_boolean &= matches!(json, "true" | "false");
            profile.is_string &= json.starts_with('"');
            profile.has_long_integers |= is_long_integer(json);
            if value_type == Some(ValueType::Decimal) {
                profile.has_numbers.store(true, Relaxed);
            } else {
                profile.observe(&Scalar::of_json(json).with_type(value_type));
            }
        }
        profile
    }
}

impl Sample {
    pub fn read(topics: &Arc<dyn Topics>, topic: &str) -> Result<Self, QueryError> {
        let offsets = topics.offsets(topic).map_err(QueryError::Other)?;
        let mut sample = Self {
            topics: topics.clone(),
            topic: topic.to_owned(),
            offsets,
            rows: Vec::new(),
            names: Vec::new(),
            has_only_tombstones: false,
        };
        sample.rows = sample.newest(SearchFilter::default(), SAMPLE_RECORDS, |_| true)?;
        if sample.offset_count() > SAMPLE_RECORDS && sample.rows.iter().all(|row| row.value.is_none()) {
            let older =
                sample.newest(SearchFilter::default(), SKIPPED_RECORDS_MAX, |row| row.value.is_some())?;
            sample.has_only_tombstones =
                older.is_empty() && !sample.rows.is_empty() && sample.offset_count() > SKIPPED_RECORDS_MAX;
            sample.rows.extend(older);
        }
        let mut known = HashSet::new();
        let names = sample.rows.iter().filter_map(|row| row.value.as_deref()).flat_map(json::names);
        sample.names = names
            .filter(|name| !name.is_empty() && !name.contains('\0') && known.insert(name.clone()))
            .take(NAMES_MAX)
            .collect();
        Ok(sample)
    }

    fn offset_count(&self) -> u64 {
        self.offsets.iter().map(|it| it.end.saturating_sub(it.start)).sum()
    }

    /// Takes a sample of the wanted rows among the newest `count` matches.
    fn newest(
        &self,
        filter: SearchFilter,
        count: u64,
        is_wanted: impl Fn(&Row) -> bool,
    ) -> Result<Vec<Row>, QueryError> {
        let selection = Selection { offsets: self.offsets.clone(), filter, order: RowOrder::Sample(count) };
        let mut rows = Vec::new();
        let mut decoded_bytes = 0;
        for chunk in self.topics.search(&self.topic, selection).map_err(QueryError::Other)? {
            let mut chunk = chunk.map_err(QueryError::Other)?;
            chunk.retain(&is_wanted);
            chunk.truncate(SAMPLE_RECORDS as usize - rows.len());
            let values = chunk.iter().filter(|row| row.value_types.is_some()).map(|row| &row.value);
            decoded_bytes += values
                .chain(chunk.iter().map(|row| &row.key))
                .flatten()
                .map(bytes::Bytes::len)
                .sum::<usize>();
            rows.extend(chunk);
            if decoded_bytes >= DECODED_BYTES_MAX || rows.len() as u64 == SAMPLE_RECORDS {
                break;
            }
        }
        Ok(rows)
    }

    /// The names that no built-in column hides.
    pub fn fields(&self) -> impl Iterator<Item = &String> {
        self.names.iter().filter(|name| !OWN_COLUMNS.iter().any(|own| own.eq_ignore_ascii_case(name)))
    }

    /// Whether values seem to be in a schema registry's wire format.
    pub fn has_encoded_values(&self) -> bool {
        self.rows.iter().any(|row| matches!(row.value.as_deref(), Some([0, 0, _, _, _, ..])))
    }

    /// The reason in the newest marker of a value that is not decoded.
    pub fn decoding_failure(&self) -> Option<String> {
        let marker = self
            .rows
            .iter()
            .filter_map(|row| row.value.as_deref())
            .find(|value| value.starts_with(br#"{"not_decoded":"#))?;
        serde_json::from_slice::<serde_json::Value>(marker).ok()?["not_decoded"].as_str().map(str::to_owned)
    }

    /// The name of an item that has the type of all items of the array or map at `path`. `None` if their types differ.
    pub fn typical_item(&self, path: &RecordPath) -> Result<Option<String>, QueryError> {
        let empty = ["null", "{}"];
        let is_unknown = self.rows.iter().filter_map(|row| path.json(row)).all(|json| empty.contains(&json));
        let older = if is_unknown { self.older_with(path, &empty)? } else { Vec::new() };
        for row in self.rows.iter().chain(&older).filter(|row| path.part.types(row).is_some()) {
            let Some(map) = path.json(row) else {
                continue;
            };
            let mut members =
                json::names(map.as_bytes()).into_iter().take(MEMBERS_MAX).filter_map(
                    |name| match json::lookup(map.as_bytes(), std::slice::from_ref(&name)) {
                        Lookup::Found(json) if json != "null" => Some((name, path.part.type_of(row, json))),
                        _ => None,
                    },
                );
            if let Some((name, first)) = members.next() {
                return Ok(members.all(|(_, other)| other == first).then_some(name));
            }
        }
        Ok(Some("0".to_owned()))
    }

    /// Whether the array or object at `path` contains a value with a type of a schema.
    pub fn has_types_within(&self, path: &RecordPath) -> bool {
        let has_types = |row: &Row| {
            let types = path.part.types(row).filter(|it| !it.is_empty())?;
            let json = path.json(row)?;
            let start = json.as_ptr().addr().checked_sub(path.part.bytes(row)?.as_ptr().addr())?;
            Some(types.iter().any(|(offset, _)| start < offset && offset < start + json.len()))
        };
        self.rows.iter().any(|row| has_types(row) == Some(true))
    }

    pub fn profile(&self, path: &RecordPath) -> Result<Arc<Profile>, QueryError> {
        self.or_older(Profile::at(&self.rows, path), path)
    }

    /// The profiles of top-level fields, for which each value is parsed once.
    pub fn field_profiles(
        &self,
        names: &[String],
        members: &Members,
    ) -> Result<Vec<Arc<Profile>>, QueryError> {
        let values = self.rows.iter().filter_map(|row| Some((row, row.value.as_deref()?)));
        let outlined: Vec<_> = values.map(|(row, value)| (row, value, members.outline(value))).collect();
        let profile = |name: &String| {
            let path = RecordPath::new(Part::Value, vec![name.clone()]);
            let found = outlined.iter().filter_map(|(row, value, outline)| {
                let Lookup::Found(json) = members.lookup(value, outline, &path.within.names) else {
                    return None;
                };
                Some((*row, json))
            });
            self.or_older(Profile::of(found, Part::Value), &path)
        };
        names.iter().map(profile).collect()
    }

    /// The type of an optional field decides how it is compared, so the search goes back until it has a value.
    fn or_older(&self, sampled: Option<Profile>, path: &RecordPath) -> Result<Arc<Profile>, QueryError> {
        Ok(Arc::new(match sampled {
            Some(profile) => profile,
            None => Profile::at(&self.older_with(path, &["null"])?, path).unwrap_or_default(),
        }))
    }

    /// Searches a decoded topic beyond the sample for records whose JSON at `path` is none of `unwanted`.
    fn older_with(&self, path: &RecordPath, unwanted: &[&str]) -> Result<Vec<Row>, QueryError> {
        let may_have_more = self.offset_count() > self.rows.len() as u64;
        if !may_have_more || self.rows.iter().all(|row| path.part.types(row).is_none()) {
            return Ok(Vec::new());
        }
        // A search has no conditions on the fields of a key.
        if path.part == Part::Key {
            let is_set = |row: &Row| path.json(row).is_some_and(|json| !unwanted.contains(&json));
            return self.newest(SearchFilter::default(), SKIPPED_RECORDS_MAX, is_set);
        }
        let fields = unwanted.iter().map(|json| FieldCondition {
            path: path.within.names.clone(),
            comparison: Comparison::NotEqual.into(),
            operands: vec![Operand { value: Some(operand::Value::Text((*json).to_owned())) }],
        });
        self.newest(SearchFilter { fields: fields.collect(), ..SearchFilter::default() }, 1, |_| true)
    }
}
