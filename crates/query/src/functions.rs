//! `->>`, `->` and `json_extract`. SQLite's own end a statement at the first value that is not JSON, and round long integers.

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use rusqlite::Connection;
use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::types::{Value, ValueRef};
use vltava_filter::json::{self, Lookup, PATH_NAMES_MAX, Scalar};

use crate::statement::Run;

const COUNTED_MAX: usize = 100_000;

/// From a field's JSON.
type Convert = fn(&str) -> Value;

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

/// Reads `$.a.b[0]."c.d"`; any other text is one name.
fn parse_path(text: &str) -> Option<Vec<String>> {
    let Some(mut rest) = text.strip_prefix('$').or(text.starts_with('[').then_some(text)) else {
        return Some(vec![text.to_owned()]);
    };
    let mut names = Vec::new();
    while !rest.is_empty() {
        let name;
        (name, rest) = match (rest.strip_prefix(".\""), rest.strip_prefix('.')) {
            (Some(quoted), _) => quoted.split_once('"')?,
            (None, Some(plain)) => Some(plain.split_at(plain.find(['.', '[']).unwrap_or(plain.len())))
                .filter(|(name, _)| !name.is_empty())?,
            (None, None) => {
                rest.strip_prefix('[')?.split_once(']').filter(|(place, _)| place.parse::<u32>().is_ok())?
            }
        };
        names.push(name.to_owned());
    }
    (names.len() <= PATH_NAMES_MAX).then_some(names)
}

fn path(path: ValueRef<'_>) -> Result<Vec<String>, String> {
    let text = match path {
        ValueRef::Integer(place) => format!("[{place}]"),
        other => String::from_utf8_lossy(other.as_bytes().unwrap_or(b"$?")).into_owned(),
    };
    parse_path(&text).ok_or_else(|| {
        format!("`{text}` is not a valid path: write a name, a place from 0, or as in $.items[0].price")
    })
}

fn scalar(json: &str) -> Value {
    match Scalar::of_json(json) {
        Scalar::Null => Value::Null,
        Scalar::Integer(number) => Value::Integer(number),
        Scalar::Real(number) => Value::Real(number),
        Scalar::Text(text) => Value::Text(text.into_owned()),
    }
}

pub fn register(connection: &Connection, run: &Arc<Run>) -> rusqlite::Result<()> {
    let functions: [(_, Convert); 3] =
        [("->>", scalar), ("json_extract", scalar), ("->", |json| Value::Text(json.to_owned()))];
    for (name, convert) in functions {
        let run = run.clone();
        let extract = move |call: &mut Context<'_>| {
            let path = call.get_or_create_aux(1, path)?;
            let field = call.get_raw(0).as_bytes().ok().and_then(|value| run.field(value, &path));
            Ok(field.map_or(Value::Null, convert))
        };
        connection.create_scalar_function(
            name,
            2,
            FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_DETERMINISTIC,
            extract,
        )?;
    }
    Ok(())
}

impl Run {
    /// The field's JSON. Counts why there is none.
    pub fn field<'a>(&self, value: &'a [u8], path: &[String]) -> Option<&'a str> {
        let found = json::lookup(value, path);
        if let Lookup::Found(field) = found {
            return Some(field);
        }
        self.count_null(value, found);
        None
    }
}
