//! A path that holds plain numbers in the newest records can hold decimals, NaN or infinities in older ones. `->>` sees those as
//! strings, so this module notes their types before SQLite gets the records, and converts them.
//! It does the same for `google.type.Decimal`, whose producer chooses the notation.

use std::sync::{Arc, Mutex, MutexGuard};

use rusqlite::Connection;
use rusqlite::functions::Context;
use rusqlite::types::Value;
use vltava_model::locking::MutexExt;
use vltava_model::value_types::ValueType;

use crate::columns::Topic;
use crate::conversions::{owned, typed};
use crate::decimals;
use crate::math::PURE;
use crate::source::{RecordPath, Row};
use crate::statement::Run;

struct NumberPath {
    path: RecordPath,
    /// Whether the statement expects decimals, of which only those in another notation need converting.
    is_decimal: bool,
    seen: Vec<ValueType>,
}

#[derive(Default)]
pub struct NumberPaths(Mutex<Vec<NumberPath>>);

/// Identifies a watched path in a rewritten statement.
#[derive(Clone, Copy)]
pub struct NumberPathId {
    pub topic: usize,
    pub index: usize,
}

impl NumberPath {
    fn new_type_in(&self, row: &Row) -> Option<ValueType> {
        let is_new =
            |it: &ValueType| matches!(it, ValueType::Decimal | ValueType::Float) && !self.seen.contains(it);
        let part = self.path.part;
        let value = part.bytes(row)?;
        let name = self.path.within.names.last()?;
        // Looking at the name before each typed value spares most records the parsing.
        let may_be_at = |offset: usize| {
            value
                .get(..offset)
                .and_then(|it| it.strip_suffix(b"\":"))
                .is_none_or(|it| it.ends_with(name.as_bytes()))
                || name.contains(|it: char| it.is_control() || matches!(it, '"' | '\\'))
        };
        part.types(row)?.iter().find(|(offset, it)| is_new(it) && may_be_at(*offset))?;
        let json = self.path.json(row)?;
        part.type_of(row, json)
            .filter(is_new)
            .filter(|_| !self.is_decimal || decimals::real(json.trim_matches('"')).is_none())
    }
}

impl NumberPaths {
    fn paths(&self) -> MutexGuard<'_, Vec<NumberPath>> {
        self.0.locked()
    }

    /// Returns the index of the path.
    pub fn watch(&self, path: &RecordPath, is_decimal: bool) -> usize {
        let mut paths = self.paths();
        paths.iter().position(|it| it.path == *path).unwrap_or_else(|| {
            paths.push(NumberPath { path: path.clone(), is_decimal, seen: Vec::new() });
            paths.len() - 1
        })
    }

    pub fn observe(&self, rows: &[Row]) {
        for watched in self.paths().iter_mut() {
            for row in rows {
                watched.seen.extend(watched.new_type_in(row));
            }
        }
    }

    fn convert(&self, index: usize, text: &str, run: &Run) -> Option<Value> {
        let paths = self.paths();
        let path = paths.get(index).filter(|it| !it.seen.is_empty())?;
        if path.is_decimal {
            return decimals::plain_notation(text).map(Value::Text);
        }
        path.seen.iter().map(|it| typed(text, *it, run)).find(|it| !matches!(it, Value::Text(_)))
    }
}

pub fn register(connection: &Connection, topics: &[Arc<Topic>], run: &Arc<Run>) -> rusqlite::Result<()> {
    let topics = topics.to_vec();
    let run = run.clone();
    connection.create_scalar_function("vltava_path_number", 3, PURE, move |call: &mut Context<'_>| {
        let value = call.get_raw(0);
        let Ok(text) = value.as_str() else { return Ok(owned(value)) };
        let topic = topics.get(call.get::<u32>(1)? as usize);
        let index = call.get::<u32>(2)? as usize;
        Ok(topic.and_then(|it| it.number_paths.convert(index, text, &run)).unwrap_or_else(|| owned(value)))
    })
}
