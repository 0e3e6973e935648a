//! Resolves the names of a statement and rewrites it into plain SQL, so that its meaning does not depend on SQLite's plan.
//!
//! | module | contents |
//! |---|---|
//! | `selects` | common tables, compounds and result columns |
//! | `scope` | the tables of a `select`, and name resolution |
//! | `expressions` | infers the types of expressions |
//! | `comparisons` | converts the operands of times, decimals and long integers |
//! | `alternatives` | gives the branches of `case`, `coalesce` and compounds one type |
//! | `decimals`, `decimal_columns` | keep decimals exact, and decide where they become numbers |
//! | `documents` | follows types through JSON functions |
//! | `patterns` | chooses the text that `like` sees |
//! | `joins`, `join_indexes` | join a number with its text, and give joins an index |

mod alternatives;
mod comparisons;
mod decimal_columns;
mod decimals;
mod documents;
mod expressions;
mod join_indexes;
mod joins;
mod patterns;
mod scope;
mod selects;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use self::comparisons::TypeCheck;
use self::scope::{Scope, SourceId};
use crate::columns::{Column, Topic};
use crate::conditions::Coercions;
use crate::number_paths::NumberPathId;
use crate::results::ResultType;
use crate::sample::Profile;
use crate::source::RecordPath;
use crate::statement::{QueryError, Run};
use crate::syntax::{self, Span};
use crate::times::Scale;

const STACK_BYTES_MIN: usize = 2 << 20;
const STACK_BYTES_PER_LEVEL: usize = 16 << 10;

type Result<T> = std::result::Result<T, QueryError>;

#[derive(Default)]
pub struct Binding {
    pub sql: String,
    pub results: Vec<ResultType>,
    pub coercions: Coercions,
    pub checks: Vec<TypeCheck>,
    /// The positions of the tables that are joined without an index.
    unindexed_sources: BTreeSet<usize>,
}

struct Binder<'a> {
    sql: &'a str,
    topics: &'a [Arc<Topic>],
    run: &'a Run,
    /// Innermost last.
    scopes: Vec<Scope>,
    common_tables: Vec<CommonTable>,
    /// Set while binding the `value` of `value->>'name'`, which cannot be mistaken for a field.
    is_reading_json: bool,
    /// Set within any expression other than `and`, `or`, `not` and the like.
    is_within_value: bool,
    /// The string literals that are cast to numbers.
    cast_literals: Vec<String>,
    /// The positions of the tables that may get computed join keys.
    keyed_sources: BTreeSet<usize>,
    binding: Binding,
}

struct CommonTable {
    name: String,
    columns: Vec<NamedOperand>,
    /// False while its own body is bound, where a reference is recursive.
    is_complete: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Affinity {
    #[default]
    None,
    Blob,
    Text,
    Numeric,
    /// The arms of a compound differ.
    Mixed,
}

/// The part of a record that a value was taken from.
#[derive(Clone)]
enum Origin {
    Json { topic: usize, path: RecordPath },
    Headers,
}

/// The properties of an expression that pass through a subquery.
#[derive(Clone, Default)]
struct Type {
    affinity: Affinity,
    profile: Arc<Profile>,
    time: Option<Scale>,
    /// Whether some values are not on the scale of `time`, such as the default in `coalesce(at, '2030-01-01')`.
    has_untyped_values: bool,
    /// Whether it is a number that was computed from a decimal, and so must not be divided as an integer.
    is_from_decimal: bool,
    origin: Option<Origin>,
    /// Whether it is JSON with typed members that `origin` does not describe.
    has_untraced_types: bool,
    /// Set until the strings at this path have been converted.
    number_path: Option<NumberPathId>,
}

/// A rewritten expression.
#[derive(Clone, Default)]
struct Operand {
    sql: String,
    of_type: Type,
    /// An expression for the stored form that a result shows, such as a time in its own unit.
    exact_sql: Option<String>,
    /// For a decoded number, an expression that leaves strings such as `"NaN"` and `"2.5e8"` as they are.
    stored_number_sql: Option<String>,
    /// The tables that it reads.
    sources: BTreeSet<SourceId>,
    /// Set if it is just a column of its only source.
    column: Option<usize>,
    /// Whether that column is a field of a topic.
    is_field: bool,
    /// The columns of a row value or a subquery.
    members: Vec<Operand>,
    is_subquery: bool,
    is_null: bool,
    /// The content of a string literal.
    literal: Option<String>,
    has_collation: bool,
    /// Whether the binder has added an explicit collation for decimals within it.
    has_decimal_collation: bool,
    /// Whether its text must not be repeated, because it is random or could grow exponentially.
    is_unrepeatable: bool,
    /// Whether it has names that only its own `select` resolves, such as the alias of a result.
    has_local_names: bool,
}

#[derive(Clone)]
struct NamedOperand {
    name: String,
    operand: Operand,
}

struct Edit {
    span: Span,
    sql: String,
}

/// SQLite must have accepted the statement.
pub fn bind(sql: &str, topics: &[Arc<Topic>], run: &Run) -> Result<Binding> {
    // The deepest statements that SQLite accepts need more stack than the caller's thread has.
    let levels = crate::text::tokens(sql).take(syntax::DEPTH_MAX).count();
    std::thread::scope(|scope| {
        std::thread::Builder::new()
            .stack_size(STACK_BYTES_MIN + levels * STACK_BYTES_PER_LEVEL)
            .spawn_scoped(scope, || bind_with_indexes(sql, topics, run))
            .map_err(|error| {
                QueryError::Other(format!("cannot start a thread for the query: {error}").into())
            })?
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// A computed key makes SQLite copy its table, so only those get one that turn out to have no index without it.
fn bind_with_indexes(sql: &str, topics: &[Arc<Topic>], run: &Run) -> Result<Binding> {
    let mut binding = bind_statement(sql, topics, run, BTreeSet::new())?;
    if !binding.unindexed_sources.is_empty() {
        binding = bind_statement(sql, topics, run, binding.unindexed_sources)?;
    }
    if !binding.unindexed_sources.is_empty() {
        run.warn(
            "a join has no index, and may compare all pairs of records: in an inner or left join, compare values that \
             each come from one table",
        );
    }
    Ok(binding)
}

fn bind_statement(
    sql: &str,
    topics: &[Arc<Topic>],
    run: &Run,
    keyed_sources: BTreeSet<usize>,
) -> Result<Binding> {
    let select = syntax::parse(sql)?;
    let mut binder = Binder {
        sql,
        topics,
        run,
        scopes: Vec::new(),
        common_tables: Vec::new(),
        is_reading_json: false,
        is_within_value: false,
        cast_literals: Vec::new(),
        keyed_sources,
        binding: Binding::default(),
    };
    let is_explained =
        crate::text::names(sql).next().is_some_and(|word| word.eq_ignore_ascii_case("explain"));
    let body = binder
        .select(&select, if is_explained { selects::Role::Subquery } else { selects::Role::Statement })?;
    run.has_decimals.fetch_or(topics.iter().flat_map(|it| &it.columns).any(Column::is_decimal), Relaxed);
    // The literals that have become decimals are quoted by now.
    let tokens = crate::text::tokens(&body.sql).map(|(_, token)| token);
    tokens.chain(binder.cast_literals.iter().map(String::as_str)).for_each(|it| run.check_digits(it));
    Ok(Binding { sql: format!("{}{}", &sql[..select.span.start], body.sql), ..binder.binding })
}

impl Type {
    fn of(profile: impl Into<Arc<Profile>>) -> Self {
        let profile: Arc<Profile> = profile.into();
        Self { time: profile.value_type.and_then(Scale::of), profile, ..Self::default() }
    }
}

impl Binder<'_> {
    fn text(&self, span: &Span) -> &str {
        &self.sql[span.clone()]
    }

    /// The text of `span` with `edits` applied, which must not overlap.
    fn splice(&self, span: &Span, mut edits: Vec<Edit>) -> String {
        edits.retain(|edit| edit.sql != self.text(&edit.span));
        edits.sort_by_key(|edit| (edit.span.start, edit.span.end));
        let mut sql = String::new();
        let mut copied = span.start;
        for edit in &edits {
            sql.extend([&self.sql[copied..edit.span.start], " ", &edit.sql, " "]);
            copied = edit.span.end;
        }
        sql + &self.sql[copied..span.end]
    }

    fn scope(&mut self) -> &mut Scope {
        self.scopes.last_mut().expect("expressions are bound within a select")
    }
}
