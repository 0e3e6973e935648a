//! Runs one statement, on a connection of its own. Its tables are not known before: where SQLite misses a table or a column,
//! that is looked for, and the statement is prepared again.

use std::cmp::Ordering;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rusqlite::config::DbConfig;
use rusqlite::hooks::{AuthContext, Authorization};
use rusqlite::limits::Limit;
use rusqlite::types::ValueRef;
use rusqlite::{Connection, Statement};
use vltava_filter::json::Lookup;
use vltava_model::configs::nearest;
use vltava_proto::v1::SearchFilter;

use crate::columns::{self, OWN_COLUMNS};
use crate::functions::{self, NullCounter, Nulls};
use crate::source::{BoxError, Selection, Topics};
use crate::table::{self, Topic};
use crate::times::{self, ParseTime, Times};
use crate::{math, permitted, text};

/// Fields are taken from so many of a topic's newest records.
const SAMPLE_RECORDS: u64 = 200;
/// Sorts and temporary tables go to files without a name beyond 8 MiB, which other threads sort meanwhile. SQLite as a
/// whole gets 1 GiB.
const SETTINGS: &str = "pragma temp_store = file; pragma cache_size = -8192; pragma threads = 2; pragma hard_heap_limit = 1073741824";
const TEXT_BYTES_MAX: i32 = 256 << 20;
const STEPS_BETWEEN_CHECKS: i32 = 10_000;

#[derive(Debug, thiserror::Error)]
pub enum QueryError {
    /// The statement is wrong.
    #[error("{0}")]
    Invalid(String),
    #[error("a join keeps at most {} MiB in memory, and {topic} has more: add conditions on it, or raise --join-memory", bytes_max >> 20)]
    JoinTooLarge { topic: String, bytes_max: usize },
    #[error("interrupted")]
    Interrupted,
    /// Of [`Topics`] or [`Output`].
    #[error(transparent)]
    Other(BoxError),
}

pub trait Output {
    fn columns(&mut self, names: &[&str]);
    fn row(&mut self, values: &[ValueRef<'_>]) -> Result<(), BoxError>;
}

#[derive(Clone)]
pub struct Engine {
    pub topics: Arc<dyn Topics>,
    pub parse_time: ParseTime,
    /// For the inner sides of all joins of a statement.
    pub kept_bytes_max: usize,
    pub is_interrupted: Arc<AtomicBool>,
}

/// What the tables and functions of one statement share. The threads that sort call the collation, too.
pub struct Run {
    pub engine: Engine,
    pub times: Times,
    /// The first one, which SQLite knows only as text, or not at all.
    failure: Mutex<Option<QueryError>>,
    nulls: Mutex<NullCounter>,
    rows: AtomicU64,
    cursors_on_rows: AtomicUsize,
    kept_bytes: AtomicUsize,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl From<rusqlite::Error> for QueryError {
    fn from(error: rusqlite::Error) -> Self {
        use rusqlite::ErrorCode::{CannotOpen, DiskFull, SystemIoFailure};
        // The database is in memory, so its only files are temporary ones.
        if matches!(error.sqlite_error_code(), Some(CannotOpen | DiskFull | SystemIoFailure)) {
            return Self::Invalid(format!(
                "the query cannot write its temporary files ({error}): set TMPDIR to a writable directory with enough space"
            ));
        }
        Self::Invalid(match error {
            rusqlite::Error::SqlInputError { msg, .. } | rusqlite::Error::SqliteFailure(_, Some(msg)) => msg,
            rusqlite::Error::MultipleStatement => "that is more than one statement".to_owned(),
            other => other.to_string(),
        })
    }
}

impl Run {
    pub fn fail(&self, error: QueryError) -> rusqlite::Error {
        let message = error.to_string();
        locked(&self.failure).get_or_insert(error);
        rusqlite::Error::ModuleError(message)
    }

    fn check<T>(&self, result: rusqlite::Result<T>) -> Result<T, QueryError> {
        let interrupted = self.engine.is_interrupted.load(Relaxed).then_some(QueryError::Interrupted);
        interrupted.or_else(|| locked(&self.failure).take()).map_or_else(|| Ok(result?), Err)
    }

    pub fn count_null(&self, value: &[u8], found: Lookup<'_>) {
        locked(&self.nulls).count(self.is_reading().then(|| self.rows.load(Relaxed)), value, found);
    }

    pub fn note_row(&self) {
        self.rows.fetch_add(1, Relaxed);
    }

    pub fn note_cursor(&self, is_on_row: bool) {
        match is_on_row {
            true => self.cursors_on_rows.fetch_add(1, Relaxed),
            false => self.cursors_on_rows.fetch_sub(1, Relaxed),
        };
    }

    pub fn is_reading(&self) -> bool {
        self.cursors_on_rows.load(Relaxed) > 0
    }

    pub fn room(&self) -> usize {
        self.engine.kept_bytes_max.saturating_sub(self.kept_bytes.load(Relaxed))
    }

    pub fn hold(&self, bytes: usize) {
        self.kept_bytes.fetch_add(bytes, Relaxed);
    }

    pub fn release(&self, bytes: usize) {
        self.kept_bytes.fetch_sub(bytes, Relaxed);
    }

    fn compare_times(&self, one: &str, other: &str) -> Ordering {
        let order = self.times.normal(one).and_then(|one| Ok(one.cmp(&self.times.normal(other)?)));
        order.unwrap_or_else(|why| {
            // A collation can't fail, so the next check does.
            self.fail(QueryError::Invalid(why));
            one.cmp(other)
        })
    }
}

fn connect(run: &Arc<Run>, topics: &[Topic]) -> rusqlite::Result<Connection> {
    let mut connection = Connection::open_in_memory()?;
    connection.execute_batch(SETTINGS)?;
    // Or a mistyped "column" would be a text.
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DQS_DML, false)?;
    connection.set_limit(Limit::SQLITE_LIMIT_ATTACHED, 0)?;
    connection.set_limit(Limit::SQLITE_LIMIT_LENGTH, TEXT_BYTES_MAX)?;
    permitted::remove_extensions(&connection)?;
    math::register(&connection)?;
    functions::register(&connection, run)?;
    topics.iter().try_for_each(|topic| table::register(&connection, topic, run))?;
    let [comparing, checking, authorising] = std::array::from_fn(|_| run.clone());
    connection.create_collation(times::COLLATION, move |one, other| comparing.compare_times(one, other))?;
    let has_to_end =
        move || checking.engine.is_interrupted.load(Relaxed) || locked(&checking.failure).is_some();
    connection.progress_handler(STEPS_BETWEEN_CHECKS, Some(has_to_end))?;
    connection.authorizer(Some(move |asked: AuthContext<'_>| {
        let refusal = permitted::refusal(&asked.action).map(|why| authorising.fail(QueryError::Invalid(why)));
        if refusal.is_some() { Authorization::Deny } else { Authorization::Allow }
    }))?;
    Ok(connection)
}

fn execute(run: &Run, mut statement: Statement<'_>, output: &mut dyn Output) -> Result<(), QueryError> {
    // `vacuum` asks no authorizer.
    if !statement.readonly() || statement.column_count() == 0 {
        return Err(QueryError::Invalid(permitted::ONLY_SELECT.to_owned()));
    }
    let count = statement.column_count();
    output.columns(&statement.column_names().collect::<Vec<_>>());
    let mut rows = statement.query([])?;
    while let Some(row) = run.check(rows.next())? {
        let values = (0..count).map(|column| row.get_ref(column)).collect::<Result<Vec<_>, _>>()?;
        output.row(&values).map_err(QueryError::Other)?;
    }
    Ok(())
}

impl Engine {
    /// Does nothing for a text without a statement.
    pub fn run(&self, sql: &str, output: &mut dyn Output) -> Result<Nulls, QueryError> {
        if text::is_empty(sql) {
            return Ok(Nulls::default());
        }
        let run = Arc::new(Run {
            engine: self.clone(),
            times: Times::new(self.parse_time),
            failure: Mutex::default(),
            nulls: Mutex::default(),
            rows: AtomicU64::new(0),
            cursors_on_rows: AtomicUsize::new(0),
            kept_bytes: AtomicUsize::new(0),
        });
        let (sql, mut topics, mut sampled, mut names) =
            (text::quote_long_integers(sql), Vec::<Topic>::new(), 0, None);
        loop {
            let connection = connect(&run, &topics)?;
            let why = match run.check(connection.prepare(&sql)) {
                Ok(statement) => return execute(&run, statement, output).map(|()| locked(&run.nulls).nulls),
                Err(QueryError::Invalid(why)) => why,
                Err(other) => return Err(other),
            };
            if let Some(name) = why.strip_prefix("no such table: ") {
                let names = match &mut names {
                    Some(names) => names,
                    None => names.insert(self.topics.names().map_err(QueryError::Other)?),
                };
                check_name(name, names, &topics, &sql).map_err(QueryError::Invalid)?;
                topics.push(self.topic(name)?);
            } else if sampled < topics.len()
                && (why.starts_with("no such column: ") || why.starts_with("cannot join using column"))
            {
                for topic in &mut topics[sampled..] {
                    topic.fields = self.sample(topic)?;
                }
                sampled = topics.len();
            } else {
                return Err(QueryError::Invalid(explain(why, &topics)));
            }
        }
    }

    /// The columns that a topic has besides [`OWN_COLUMNS`].
    pub fn fields(&self, topic: &str) -> Result<Vec<String>, QueryError> {
        self.sample(&self.topic(topic)?)
    }

    fn topic(&self, name: &str) -> Result<Topic, QueryError> {
        Ok(Topic {
            name: name.to_owned(),
            offsets: self.topics.offsets(name).map_err(QueryError::Other)?,
            fields: Vec::new(),
        })
    }

    fn sample(&self, topic: &Topic) -> Result<Vec<String>, QueryError> {
        let selection = Selection {
            offsets: topic.offsets.clone(),
            filter: SearchFilter::default(),
            sample: Some(SAMPLE_RECORDS),
        };
        let chunks =
            self.topics.search(&topic.name, selection).and_then(Iterator::collect::<Result<Vec<_>, _>>);
        Ok(columns::fields(&chunks.map_err(QueryError::Other)?.concat()))
    }
}

fn check_name(name: &str, names: &[String], known: &[Topic], sql: &str) -> Result<(), String> {
    if known.iter().any(|topic| topic.name == name) {
        return Err(format!("the name of this topic needs quotes: \"{name}\""));
    }
    let mut alike = names.iter().filter(|other| other.eq_ignore_ascii_case(name) && *other != name);
    if !names.iter().any(|other| other == name) {
        let near =
            alike.next().map(String::as_str).or_else(|| nearest(name, names.iter().map(String::as_str)));
        let advice = near.map_or_else(
            || "`vltava topics list` shows those that you may see".to_owned(),
            |near| format!("did you mean {near}?"),
        );
        return Err(format!("there is no topic {name}: {advice}"));
    }
    match alike.find(|other| text::has_name(sql, other)) {
        Some(other) => Err(format!(
            "SQL can't tell the topics {name} and {other} apart: a statement names only one of them"
        )),
        None => Ok(()),
    }
}

fn explain(why: String, topics: &[Topic]) -> String {
    if why.starts_with("near \"-\"") {
        return format!("{why}; a name with a dash needs quotes, as in \"my-topic\"");
    }
    let Some(missing) = why.strip_prefix("no such column: ") else { return why };
    let (name, is_quoted) = missing
        .strip_prefix('"')
        .and_then(|rest| rest.split_once('"'))
        .map_or((missing, false), |(name, _)| (name, true));
    let column = if is_quoted { name } else { name.rsplit('.').next().unwrap_or(name) };
    let columns =
        OWN_COLUMNS.into_iter().chain(topics.iter().flat_map(|topic| &topic.fields).map(String::as_str));
    let advice = match nearest(column, columns).filter(|near| *near != column) {
        Some(near) => format!("did you mean {near}?"),
        None if is_quoted => format!("a text stands in single quotes, as in '{name}'"),
        None => format!(
            "a field that the newest {SAMPLE_RECORDS} records lack is value->>'{column}', and one within another value->>'$.a.b'"
        ),
    };
    format!("there is no column {name}: {advice}")
}
