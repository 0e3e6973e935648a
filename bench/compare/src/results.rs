//! The result file, which is rewritten after every row so that a run can be continued.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Write};
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::Fallible;
use crate::report::{self, RowResult, Warmth};
use crate::rows;

/// What all rows of a file have in common: versions, binaries, host and settings, by name.
pub type Conditions = BTreeMap<String, String>;

/// The rows that were measured under the same conditions, in the order of [`rows::ALL`].
pub struct Results {
    pub conditions: Conditions,
    pub rows: Vec<RowResult>,
}

#[derive(Serialize, Deserialize)]
struct Stored<Rows> {
    conditions: Conditions,
    rows: Rows,
}

/// The measured parts of [`report::json`]. Ratios and verdicts are derived again.
#[derive(Deserialize)]
struct StoredRow {
    id: String,
    figures: Vec<StoredFigure>,
    warm_up: Vec<Warmth>,
    problem: Option<String>,
}

#[derive(Deserialize)]
struct StoredFigure {
    what: String,
    /// By column. JSON has `null` for NaN.
    samples: BTreeMap<String, Vec<Option<f64>>>,
}

impl StoredRow {
    fn samples(&self, column: &str) -> Vec<Vec<f64>> {
        let repetition = |at: usize| -> Option<Vec<f64>> {
            let sample =
                |figure: &StoredFigure| Some(figure.samples.get(column)?.get(at)?.unwrap_or(f64::NAN));
            self.figures.iter().map(sample).collect()
        };
        (0..).map_while(repetition).collect()
    }

    fn into_result(self) -> Fallible<RowResult> {
        let names = || self.figures.iter().map(|figure| figure.what.as_str());
        let row = rows::ALL
            .iter()
            .find(|row| row.id == self.id && row.figures.iter().map(|figure| figure.what).eq(names()))
            .ok_or_else(|| format!("row '{}' is from another version of this program", self.id))?;
        Ok(RowResult {
            row,
            samples: row.columns.iter().map(|column| self.samples(column.name())).collect(),
            baseline: self.samples(report::BASELINE),
            warm_up: self.warm_up,
            problem: self.problem,
        })
    }
}

impl Results {
    /// Reads a result file; `None` if it does not exist.
    pub fn read(path: &Path) -> Fallible<Option<Self>> {
        let bytes = match std::fs::read(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            other => other.map_err(|error| format!("{}: {error}", path.display()))?,
        };
        let stored: Stored<Vec<StoredRow>> = serde_json::from_slice(&bytes)
            .map_err(|error| format!("{} is not a result file: {error}", path.display()))?;
        let rows = stored.rows.into_iter().map(StoredRow::into_result).collect::<Fallible<_>>()?;
        Ok(Some(Self { conditions: stored.conditions, rows }))
    }

    /// Continues the run in a file, or starts one. Refuses to mix figures of different conditions.
    pub fn resume(path: Option<&Path>, conditions: Conditions) -> Fallible<Self> {
        let Some(earlier) = path.map(Self::read).transpose()?.flatten() else {
            return Ok(Self { conditions, rows: Vec::new() });
        };
        for name in conditions.keys().chain(earlier.conditions.keys()) {
            let [then, now] =
                [&earlier.conditions, &conditions].map(|all| all.get(name).map_or("", String::as_str));
            if then != now {
                return Err(format!(
                    "the result file has {name} '{then}', not '{now}': give --json a new file"
                )
                .into());
            }
        }
        Ok(earlier)
    }

    /// Whether a row was measured without an error.
    pub fn has(&self, id: &str) -> bool {
        self.rows.iter().any(|result| result.row.id == id && result.problem.is_none())
    }

    /// Adds a row, or replaces its earlier result.
    pub fn insert(&mut self, result: RowResult) {
        self.rows.retain(|earlier| earlier.row.id != result.row.id);
        self.rows.push(result);
        self.rows.sort_by_key(|result| rows::ALL.iter().position(|row| row.id == result.row.id));
    }

    /// Replaces the file atomically, so that an interruption loses no finished row.
    pub fn write(&self, path: &Path) -> Fallible<()> {
        let stored = Stored { conditions: self.conditions.clone(), rows: report::json(&self.rows) };
        let bytes = serde_json::to_vec_pretty(&stored)?;
        let partial = path.with_added_extension("partial");
        let write = || {
            let mut file = std::fs::File::create(&partial)?;
            file.write_all(&bytes)?;
            file.sync_all()?;
            std::fs::rename(&partial, path)
        };
        Ok(write().map_err(|error| format!("{}: {error}", path.display()))?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::tests::{cold, result};

    #[test]
    fn a_run_continues_only_under_the_same_conditions() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("results.json");
        let resume = |host: &str| Results::resume(Some(&path), [("Host".to_owned(), host.to_owned())].into());
        let mut first = resume("a").unwrap();
        first.insert(RowResult { problem: Some("no disk".to_owned()), ..result("tail", vec![vec![]; 2]) });
        first.insert(result("batches", vec![vec![]; 2]));
        let samples = vec![vec![vec![4.0, f64::NAN], vec![5.0, 6.0]], vec![vec![1.0, 2.0], vec![3.0, 8.0]]];
        first.insert(RowResult { baseline: vec![vec![2.0, 3.0]], ..cold(result("batches", samples)) });
        first.write(&path).unwrap();

        let second = resume("a").unwrap();
        assert_eq!(second.rows.iter().map(|result| result.row.id).collect::<Vec<_>>(), ["batches", "tail"]);
        assert_eq!(report::table(&second.rows), report::table(&first.rows));
        assert!(second.has("batches") && !second.has("tail"));
        assert!(resume("b").err().unwrap().to_string().contains("Host 'a', not 'b'"));
        std::fs::write(&path, "[]").unwrap();
        assert!(resume("a").err().unwrap().to_string().contains("not a result file"));
    }
}
