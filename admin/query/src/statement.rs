//! Runs one statement on a connection of its own. SQLite first checks the statement as written, and each table that it misses is
//! declared together with its fields. The binder's rewritten statement is then executed.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, OnceLock};

use rusqlite::config::DbConfig;
use rusqlite::hooks::{AuthContext, Authorization};
use rusqlite::limits::Limit;
use rusqlite::{Connection, Statement};
use vltava_filter::json::Lookup;
use vltava_model::locking::MutexExt;

use crate::columns::Topic;
use crate::conditions::Coercions;
use crate::functions::{self, NullCounter, Nulls};
use crate::results::{Output, ResultType};
use crate::sample::Sample;
use crate::source::{BoxError, RowOrder, Topics};
use crate::times::{self, ParseTime, Times};
use crate::{
    advice, binder, conversions, decimals, join_keys, math, number_paths, percentiles, permitted, table, text,
};

const WARNINGS_MAX: usize = 10;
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

/// Why a result may not be what its reader expects.
#[derive(Default, Debug)]
pub struct Summary {
    pub nulls: Nulls,
    pub warnings: Vec<String>,
}

#[derive(Clone)]
pub struct Engine {
    pub topics: Arc<dyn Topics>,
    pub parse_time: ParseTime,
    /// For the inner sides of all joins of a statement.
    pub kept_bytes_max: usize,
    /// Whether results show booleans, decimals, bytes and decoded times as such.
    pub has_typed_results: bool,
    pub is_interrupted: Arc<AtomicBool>,
}

/// What the tables and functions of one statement share.
pub struct Run {
    pub engine: Engine,
    pub times: Times,
    /// Set before the statement is executed.
    pub coercions: OnceLock<Coercions>,
    /// Whether the statement joins tables.
    pub has_joins: AtomicBool,
    /// Whether it reads `rowid`, which SQLite does not count among the columns that are used.
    pub has_rowid: AtomicBool,
    /// How decoded JSON spells infinity, once the statement has read one.
    pub infinity: OnceLock<String>,
    /// Whether the statement uses decimals, beside which other numbers are expected to be exact.
    pub has_decimals: AtomicBool,
    warnings: Mutex<Vec<String>>,
    /// The first one, which SQLite knows only as text, or not at all.
    failure: Mutex<Option<QueryError>>,
    nulls: Mutex<NullCounter>,
    rows: AtomicU64,
    cursors_on_rows: AtomicUsize,
    /// Those that are not sorted. SQLite leaves a sorted one on a row when it has found the first ones.
    unsorted_cursors_on_rows: AtomicUsize,
    kept_bytes: AtomicUsize,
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
            rusqlite::Error::MultipleStatement => "only one statement can run at a time".to_owned(),
            other => other.to_string(),
        })
    }
}

impl Run {
    pub fn fail(&self, error: QueryError) -> rusqlite::Error {
        let message = error.to_string();
        self.failure.locked().get_or_insert(error);
        rusqlite::Error::ModuleError(message)
    }

    fn check<T>(&self, result: rusqlite::Result<T>) -> Result<T, QueryError> {
        let interrupted = self.engine.is_interrupted.load(Relaxed).then_some(QueryError::Interrupted);
        interrupted.or_else(|| self.failure.locked().take()).map_or_else(|| Ok(result?), Err)
    }

    pub fn count_null(&self, value: &[u8], found: Lookup<'_>) {
        self.nulls.locked().count(self.is_reading().then(|| self.rows.load(Relaxed)), value, found);
    }

    pub fn note_row(&self) {
        self.rows.fetch_add(1, Relaxed);
    }

    pub fn note_cursor(&self, order: RowOrder, is_on_row: bool) {
        let unsorted = (order == RowOrder::ByPartition).then_some(&self.unsorted_cursors_on_rows);
        for count in unsorted.into_iter().chain([&self.cursors_on_rows]) {
            match is_on_row {
                true => count.fetch_add(1, Relaxed),
                false => count.fetch_sub(1, Relaxed),
            };
        }
    }

    /// Whether a table that is opened now is probably the inner side of a loop.
    pub fn is_looping(&self) -> bool {
        self.unsorted_cursors_on_rows.load(Relaxed) > 0
    }

    fn is_reading(&self) -> bool {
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

    pub fn warn(&self, warning: impl AsRef<str>) {
        let mut warnings = self.warnings.locked();
        if warnings.len() < WARNINGS_MAX && !warnings.iter().any(|it| it == warning.as_ref()) {
            warnings.push(warning.as_ref().to_owned());
        }
    }
}

fn connect(run: &Arc<Run>, topics: &[Arc<Topic>]) -> rusqlite::Result<Connection> {
    let mut connection = Connection::open_in_memory()?;
    connection.execute_batch(SETTINGS)?;
    // Or a mistyped "column" would be a text.
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DQS_DML, false)?;
    connection.set_limit(Limit::SQLITE_LIMIT_ATTACHED, 0)?;
    connection.set_limit(Limit::SQLITE_LIMIT_LENGTH, TEXT_BYTES_MAX)?;
    permitted::remove_extensions(&connection)?;
    math::register(&connection)?;
    percentiles::register(&connection)?;
    join_keys::register(&connection)?;
    conversions::register(&connection, run)?;
    decimals::register(&connection, run)?;
    number_paths::register(&connection, topics, run)?;
    times::register(&connection, run)?;
    functions::register(&connection, run)?;
    topics.iter().try_for_each(|topic| table::register(&connection, topic, run))?;
    let checking = run.clone();
    let authorising = run.clone();
    let has_to_end =
        move || checking.engine.is_interrupted.load(Relaxed) || checking.failure.locked().is_some();
    connection.progress_handler(STEPS_BETWEEN_CHECKS, Some(has_to_end))?;
    connection.authorizer(Some(move |asked: AuthContext<'_>| {
        let refusal = permitted::refusal(&asked.action).map(|why| authorising.fail(QueryError::Invalid(why)));
        if refusal.is_some() { Authorization::Deny } else { Authorization::Allow }
    }))?;
    Ok(connection)
}

fn column_names(statement: &Statement<'_>) -> Result<Vec<String>, QueryError> {
    // `vacuum` asks no authorizer.
    if !statement.readonly() || statement.column_count() == 0 {
        return Err(QueryError::Invalid(permitted::ONLY_SELECT.to_owned()));
    }
    Ok(statement.column_names().map(str::to_owned).collect())
}

fn execute(
    run: &Run,
    mut statement: Statement<'_>,
    results: &[ResultType],
    output: &mut dyn Output,
) -> Result<(), QueryError> {
    let mut rows = statement.query([])?;
    while let Some(row) = run.check(rows.next())? {
        let values = results.iter().enumerate().map(|(index, result)| {
            row.get_ref(result.exact_column.unwrap_or(index)).map(|value| result.present(value, run))
        });
        output.row(&values.collect::<Result<Vec<_>, _>>()?).map_err(QueryError::Other)?;
    }
    Ok(())
}

/// A statement that SQLite has accepted.
struct Declaration {
    connection: Connection,
    topics: Vec<Arc<Topic>>,
    column_names: Vec<String>,
}

impl Engine {
    /// Does nothing for a text without a statement.
    pub fn run(&self, sql: &str, output: &mut dyn Output) -> Result<Summary, QueryError> {
        if text::is_empty(sql) {
            return Ok(Summary::default());
        }
        let run = Arc::new(Run {
            engine: self.clone(),
            times: Times::new(self.parse_time),
            coercions: OnceLock::new(),
            has_joins: AtomicBool::new(false),
            has_rowid: AtomicBool::new(false),
            has_decimals: AtomicBool::new(false),
            infinity: OnceLock::new(),
            warnings: Mutex::default(),
            failure: Mutex::default(),
            nulls: Mutex::default(),
            rows: AtomicU64::new(0),
            cursors_on_rows: AtomicUsize::new(0),
            unsorted_cursors_on_rows: AtomicUsize::new(0),
            kept_bytes: AtomicUsize::new(0),
        });
        let sql = text::end_comments(sql);
        let Declaration { connection, topics, column_names } = self.declare(&run, &sql)?;
        let mut binding = binder::bind(&sql, &topics, &run)?;
        run.coercions.get_or_init(|| binding.coercions);
        // The binder does not know the columns of `explain`.
        binding.results.resize(column_names.len(), ResultType::default());
        let statement = run.check(connection.prepare(&binding.sql))?;
        output.columns(&column_names.iter().map(String::as_str).collect::<Vec<_>>());
        execute(&run, statement, &binding.results, output)?;
        binding.checks.iter().filter_map(|check| check.warning(&sql)).for_each(|warning| run.warn(warning));
        let nulls = run.nulls.locked().nulls;
        if nulls.values_not_json > 0 {
            topics
                .iter()
                .filter_map(|topic| advice::about_encoding(topic))
                .for_each(|warning| run.warn(warning));
        }
        let warnings = std::mem::take(&mut *run.warnings.locked());
        Ok(Summary { nulls, warnings })
    }

    fn declare(&self, run: &Arc<Run>, sql: &str) -> Result<Declaration, QueryError> {
        let mut topics = Vec::new();
        let mut names = Vec::new();
        loop {
            let connection = connect(run, &topics)?;
            let checked = run.check(connection.prepare(sql)).and_then(|statement| column_names(&statement));
            let why = match checked {
                Ok(column_names) => return Ok(Declaration { connection, topics, column_names }),
                Err(QueryError::Invalid(why)) => why,
                Err(other) => return Err(other),
            };
            let Some(name) = why.strip_prefix("no such table: ") else {
                return Err(QueryError::Invalid(advice::explain(why, &topics)));
            };
            if names.is_empty() {
                names = self.topics.names().map_err(QueryError::Other)?;
            }
            advice::check_name(name, &names, &topics, sql).map_err(QueryError::Invalid)?;
            topics.push(Arc::new(Topic::new(Sample::read(&self.topics, name)?, sql)?));
        }
    }

    /// The columns that a topic has besides the built-in ones.
    pub fn fields(&self, topic: &str) -> Result<Vec<String>, QueryError> {
        let mut fields: Vec<_> = Sample::read(&self.topics, topic)?.fields().cloned().collect();
        fields.sort_by_key(|name| name.to_ascii_lowercase());
        Ok(fields)
    }
}
