//! `->>` sees only JSON text, so it assumes that a time has the same unit in all records. This module warns if it does not.

use std::sync::Mutex;

use vltava_model::locking::MutexExt;
use vltava_model::value_types::ValueType;

use crate::sample::Profile;
use crate::source::{RecordPath, Row};
use crate::statement::Run;
use crate::times::Scale;

#[derive(PartialEq)]
struct TimePath {
    path: RecordPath,
    assumed: ValueType,
}

#[derive(Default)]
pub struct TimePaths(Mutex<Vec<TimePath>>);

impl TimePath {
    fn differs_in(&self, row: &Row) -> bool {
        let is_other = |it: ValueType| it != self.assumed && Scale::of(it).is_some();
        let Some(types) = self.path.part.types(row) else { return false };
        // The first test spares most records the parsing.
        types.iter().any(|(_, it)| is_other(it))
            && self.path.json(row).and_then(|json| self.path.part.type_of(row, json)).is_some_and(is_other)
    }
}

impl TimePaths {
    pub fn watch(&self, path: &RecordPath, profile: &Profile) {
        let Some(assumed) = profile.value_type.filter(|it| Scale::of(*it).is_some()) else { return };
        let watched = TimePath { path: path.clone(), assumed };
        let mut paths = self.0.locked();
        if !paths.contains(&watched) {
            paths.push(watched);
        }
    }

    pub fn check(&self, rows: &[Row], run: &Run) {
        let paths = self.0.locked();
        for watched in paths.iter().filter(|it| rows.iter().any(|row| it.differs_in(row))) {
            run.warn(format!(
                "the time unit at {} differs between records, but a path assumes that of the newest: use a field column or `vltava find`",
                watched.path.within.names.join(".")
            ));
        }
    }
}
