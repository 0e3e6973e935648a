//! `regexp`, and replacements for `->>`, `->` and `json_extract`. SQLite's own end a statement at the first
//! value that is not JSON, and round long integers.

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use regex_lite::Regex;
use rusqlite::Connection;
use rusqlite::functions::{Context, FunctionFlags, SubType};
use rusqlite::types::{Value, ValueRef};
use vltava_filter::JsonPath;
use vltava_filter::json::{self, Lookup, Scalar};

use crate::math::PURE;
use crate::statement::Run;
use crate::{conversions, decimals, join_keys};

const COUNTED_MAX: usize = 100_000;

/// From a field's JSON.
type Convert = fn(&str) -> (Value, SubType);

/// Tells SQLite's JSON functions to embed a text instead of quoting it.
const JSON_SUBTYPE: SubType = Some(b'J' as u32);

/// How often a field was null because of its record's value.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Nulls {
    pub values_not_json: u64,
    pub values_without_field: u64,
}

/// Counts a record once, however many of its fields are taken.
#[derive(Default)]
pub struct NullCounter {
    pub nulls: Nulls,
    last_row: Option<u64>,
    /// Hashes of values: SQLite takes a field once more after it has sorted the rows.
    counted: HashSet<u64>,
    hasher: RandomState,
}

impl NullCounter {
    /// `row` differs from record to record, and is `None` when no topic is being read.
    pub fn count(&mut self, row: Option<u64>, value: &[u8], found: Lookup<'_>) {
        let hash = self.hasher.hash_one(value);
        let is_new =
            row.map_or_else(|| !self.counted.contains(&hash), |row| self.last_row.replace(row) != Some(row));
        if row.is_some() && self.counted.len() < COUNTED_MAX {
            self.counted.insert(hash);
        }
        self.nulls.values_not_json += u64::from(is_new && found == Lookup::NotJson);
        self.nulls.values_without_field += u64::from(is_new && found == Lookup::Missing);
    }
}

/// The right operand of `->>`. Without `$`, it is a member name as in SQLite, or else a path as in `find`.
pub struct SqlPath {
    names: Vec<String>,
    fallback: Option<Vec<String>>,
}

impl SqlPath {
    pub fn parse(path: ValueRef<'_>) -> Result<Self, String> {
        let text = match path {
            ValueRef::Integer(index) if index < 0 => format!("[#{index}]"),
            ValueRef::Integer(index) => format!("[{index}]"),
            other => text_of(other).unwrap_or_default(),
        };
        let parsed = JsonPath::parse(&text).map(|path| path.names);
        if JsonPath::is_rooted(&text) {
            let names = parsed.map_err(|error| format!("`{text}` is not a valid path: {error}"))?;
            return Ok(Self { names, fallback: None });
        }
        let names = vec![text];
        Ok(Self { fallback: parsed.ok().filter(|parsed| *parsed != names), names })
    }

    pub fn into_names(self) -> Vec<String> {
        self.fallback.unwrap_or(self.names)
    }

    fn lookup<'a>(&self, value: &'a [u8]) -> Lookup<'a> {
        match (json::lookup(value, &self.names), &self.fallback) {
            (Lookup::Missing, Some(fallback)) => json::lookup(value, fallback),
            (found, _) => found,
        }
    }
}

fn text_of(value: ValueRef<'_>) -> Option<String> {
    join_keys::bytes(value).map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
}

fn as_json(json: &str) -> (Value, SubType) {
    (json::minify(json).into(), JSON_SUBTYPE)
}

fn as_sql(json: &str) -> (Value, SubType) {
    if json.starts_with(['{', '[']) {
        as_json(json)
    } else {
        (conversions::value_of(Scalar::of_json(json)), None)
    }
}

fn regexp(call: &mut Context<'_>) -> rusqlite::Result<Option<bool>> {
    let pattern = call.get_or_create_aux(0, |pattern| {
        text_of(pattern)
            .map(|text| {
                Regex::new(&text)
                    .map_err(|error| format!("`{text}` is not a valid regular expression: {error}"))
            })
            .transpose()
    })?;
    Ok((*pattern).as_ref().zip(text_of(call.get_raw(1))).map(|(pattern, text)| pattern.is_match(&text)))
}

pub fn register(connection: &Connection, run: &Arc<Run>) -> rusqlite::Result<()> {
    let functions: [(_, Convert); 3] =
        [("->>", |json| (as_sql(json).0, None)), ("json_extract", as_sql), ("->", as_json)];
    for (name, convert) in functions {
        let run = run.clone();
        let extract = move |call: &mut Context<'_>| {
            let path = call.get_or_create_aux(1, SqlPath::parse)?;
            let value = call.get_raw(0).as_bytes().ok().filter(|_| call.get_raw(1) != ValueRef::Null);
            Ok(value
                .and_then(|value| run.found(value, path.lookup(value)))
                .inspect(|json| {
                    if name != "->" {
                        run.check_digits(json);
                    }
                })
                .map_or((Value::Null, None), convert))
        };
        let flags = if name == "->>" { PURE } else { PURE | FunctionFlags::SQLITE_RESULT_SUBTYPE };
        connection.create_scalar_function(name, 2, flags, extract)?;
    }
    connection.create_scalar_function("regexp", 2, PURE, regexp)
}

impl Run {
    /// Takes a literal or a field's JSON before it becomes an SQL value.
    pub fn check_digits(&self, json: &str) {
        if self.has_decimals.load(Relaxed) {
            decimals::warn_if_rounded(json, self);
        }
    }

    /// The field's JSON. Counts why there is none.
    pub fn found<'a>(&self, value: &[u8], found: Lookup<'a>) -> Option<&'a str> {
        if let Lookup::Found(field) = found {
            return Some(field);
        }
        self.count_null(value, found);
        None
    }
}
