//! The tables of a `select`, and name resolution by SQLite's rules.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;

use vltava_model::value_types::ValueType;

use super::selects::Role;
use super::{Affinity, Binder, Edit, NamedOperand, Operand, Origin, Result, Type};
use crate::columns::{Column, OWN_COLUMNS};
use crate::join_keys;
use crate::sample::Profile;
use crate::source::{Part, RecordPath};
use crate::statement::QueryError;
use crate::syntax::{self, Expr, SourceKind};
use crate::text::quote;
use crate::times::Scale;

const JSON_EACH_COLUMNS: [&str; 8] = ["key", "value", "type", "atom", "id", "parent", "fullkey", "path"];

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SourceId {
    pub scope: usize,
    pub index: usize,
}

#[derive(Default)]
pub(super) struct Scope {
    pub sources: Vec<Source>,
    pub aliases: Vec<NamedOperand>,
    /// Set within `on` and `where`, to the parenthesized join that the clause belongs to.
    pub joining_group: Option<usize>,
    /// The indexes of the sources that this clause joins.
    pub joined_sources: Range<usize>,
    /// Whether SQLite chooses the order of its tables.
    pub may_reorder: bool,
    /// For each source that an equality joins to an earlier one, whether any of those equalities has an index.
    pub has_index: BTreeMap<usize, bool>,
    pub lookups: Vec<IndexLookup>,
    /// Whether `using` and `natural` were rewritten to `on`.
    pub has_rewritten_using: bool,
}

/// For a row of one source, an index finds those of another.
pub(super) struct IndexLookup {
    pub from: usize,
    pub to: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Provider {
    Topic(usize),
    Subquery,
    /// `json_each` and the like.
    Function,
    /// A recursive reference, or a table of SQLite.
    Other,
}

pub(super) struct Source {
    pub name: String,
    /// Where it is in the statement.
    pub position: usize,
    group_alias: Option<String>,
    pub group: usize,
    pub provider: Provider,
    sql: String,
    pub columns: Vec<SourceColumn>,
    /// The columns that need a join key.
    pub join_keys: BTreeSet<usize>,
    /// Whether a subquery around it has to provide the join keys.
    pub is_wrapped: bool,
    /// The result columns of that subquery for the join keys of expressions.
    pub computed_keys: Vec<String>,
    /// Whether one of the outer joins that are bound so far supplies nulls for it.
    pub may_be_absent: bool,
    /// SQLite builds no index for the right side of a `right` or `full` join.
    pub may_get_index: bool,
}

pub(super) struct SourceColumn {
    pub name: String,
    pub operand: Operand,
    pub is_hidden: bool,
    /// On the left of `using`: the meaning of the unqualified name.
    pub merged: Option<Operand>,
    /// On the right of `using`: only the qualified name refers to it.
    pub is_merged_away: bool,
}

/// A source before it has a name and a position.
struct Contents {
    provider: Provider,
    sql: String,
    columns: Vec<NamedOperand>,
}

impl Source {
    fn is_named(&self, name: &str) -> bool {
        std::iter::once(&self.name).chain(&self.group_alias).any(|it| it.eq_ignore_ascii_case(name))
    }

    /// The subquery that adds the join keys.
    fn wrapped(&self) -> String {
        let is_topic = self.provider != Provider::Subquery;
        let key = |index: &usize| match (is_topic, join_keys::column_name(*index)) {
            (true, column) => column,
            (false, column) => format!("vltava_bucket({}) as {column}", quote(&self.columns[*index].name)),
        };
        let fields = self.columns.iter().filter(|it| it.is_hidden).map(|it| quote(&it.name));
        let added: Vec<_> =
            fields.chain(self.join_keys.iter().map(key)).chain(self.computed_keys.clone()).collect();
        // Both endings prevent flattening, after which computed keys would be expressions that SQLite cannot index. The
        // empty arm lets outer conditions in, which is safe only if each column has one affinity.
        let ending = if is_topic && self.computed_keys.is_empty() {
            String::new()
        } else if self.columns.iter().any(|it| it.operand.of_type.affinity == Affinity::Mixed) {
            "limit -1 offset 0".to_owned()
        } else {
            let count = self.columns.len() + self.join_keys.len() + self.computed_keys.len();
            format!("union all select {} where 0", vec!["null"; count].join(", "))
        };
        format!("(select *, {} from {} as {} {ending})", added.join(", "), self.sql, quote(&self.name))
    }

    pub fn edit(&self, syntax: &syntax::Source) -> Edit {
        let mut sql = if self.is_wrapped { self.wrapped() } else { self.sql.clone() };
        if syntax.alias.is_none() && (self.is_wrapped || self.provider == Provider::Subquery) {
            sql += &format!(" as {}", quote(&self.name));
        }
        Edit { span: syntax.span.clone(), sql }
    }
}

impl Scope {
    /// Whether `*` would mean other columns in the rewritten statement.
    pub fn changes_columns(&self) -> bool {
        self.has_rewritten_using || self.sources.iter().any(|source| source.is_wrapped)
    }

    /// Whether every column can be written with a qualifier. SQLite allows two tables of one name.
    pub fn is_addressable(&self) -> bool {
        let mut names = HashSet::new();
        self.sources.iter().all(|it| !it.columns.is_empty() && names.insert(it.name.to_ascii_lowercase()))
    }

    fn columns(&self, table: Option<&str>) -> impl Iterator<Item = (&Source, &SourceColumn)> {
        let sources =
            self.sources.iter().filter(move |source| table.is_none_or(|name| source.is_named(name)));
        sources
            .flat_map(|source| source.columns.iter().map(move |column| (source, column)))
            .filter(move |(_, column)| table.is_some() || !column.is_merged_away)
    }

    /// The columns of `*` or `table.*`.
    pub fn expand(&self, table: Option<&str>) -> Vec<NamedOperand> {
        let visible = self.columns(table).map(|(_, column)| column).filter(|column| !column.is_hidden);
        visible
            .map(|it| NamedOperand {
                name: it.name.clone(),
                operand: it.merged.as_ref().unwrap_or(&it.operand).clone(),
            })
            .collect()
    }
}

fn column_of_type(name: &str, of_type: Type) -> NamedOperand {
    NamedOperand { name: name.to_owned(), operand: Operand { of_type, ..Operand::default() } }
}

fn type_of(topic: usize, column: &Column) -> Type {
    let text = Type { affinity: Affinity::Text, ..Type::of(Profile::text()) };
    let origin = |part, names| Some(Origin::Json { topic, path: RecordPath::new(part, names) });
    match column {
        Column::Partition | Column::Offset => {
            Type { affinity: Affinity::Numeric, ..Type::of(Profile::number()) }
        }
        Column::Numeric { time, .. } => Type {
            time: *time,
            affinity: Affinity::Numeric,
            ..Type::of(Profile { value_type: Some(ValueType::Number), ..Profile::number() })
        },
        Column::Decimal(_) => Type {
            affinity: Affinity::Blob,
            ..Type::of(Profile { value_type: Some(ValueType::Decimal), ..Profile::number() })
        },
        Column::Timestamp => Type { time: Some(Scale::Record), ..text },
        Column::JoinKey(_) => text,
        Column::Key => Type { origin: origin(Part::Key, Vec::new()), ..text },
        Column::Value => Type { origin: origin(Part::Value, Vec::new()), ..text },
        Column::Headers => Type { origin: Some(Origin::Headers), ..text },
        Column::Field { name, profile } => Type {
            affinity: Affinity::Blob,
            origin: origin(Part::Value, vec![name.clone()]),
            ..Type::of(profile.clone())
        },
    }
}

/// SQLite names the duplicates in a subquery `id:1`, `id:2` and so on.
fn unique_name(mut name: String, taken: &mut HashSet<String>) -> String {
    let stem =
        name.trim_end_matches(|it: char| it.is_ascii_digit()).strip_suffix(':').unwrap_or(&name).to_owned();
    let mut count = 0;
    while !taken.insert(name.to_ascii_lowercase()) {
        count += 1;
        name = format!("{stem}:{count}");
    }
    name
}

impl Binder<'_> {
    /// Opens the scope of a `select`.
    pub fn enter(&mut self, sources: &[syntax::Source]) -> Result<()> {
        self.scopes.push(Scope::default());
        for (index, source) in sources.iter().enumerate() {
            let Contents { provider, sql, columns } = self.contents(source)?;
            let name = source.alias.clone().unwrap_or_else(|| match &source.kind {
                SourceKind::Table(name) | SourceKind::Function { name, .. } => name.clone(),
                SourceKind::Subquery(_) => format!("vltava_subquery_{}", source.span.start),
            });
            let id = SourceId { scope: self.scopes.len() - 1, index };
            let mut taken = HashSet::new();
            let columns = columns.into_iter().enumerate().map(|(index, column)| {
                let own_name = unique_name(column.name, &mut taken);
                let of_type = column.operand.of_type;
                let is_hidden = matches!(provider, Provider::Topic(_)) && index >= OWN_COLUMNS.len();
                let is_converted = is_hidden
                    && (of_type.profile.value_type == Some(ValueType::Float)
                        || (of_type.time.is_some_and(Scale::is_ordered)
                            && !self.run.engine.has_typed_results));
                let stored = || format!("{}.value->>'{}'", quote(&name), own_name.replace('\'', "''"));
                let mut operand = Operand {
                    sql: format!("{}.{}", quote(&name), quote(&own_name)),
                    exact_sql: is_converted.then(stored),
                    stored_number_sql: (is_hidden && of_type.profile.is_decoded_number()).then(stored),
                    of_type,
                    sources: [id].into(),
                    column: Some(index),
                    is_field: is_hidden,
                    ..Operand::default()
                };
                if operand.is_decimal() && matches!(provider, Provider::Function | Provider::Other) {
                    // These columns lack the collation, and can hold numbers.
                    operand.apply("vltava_decimal", "");
                }
                SourceColumn { name: own_name, operand, is_hidden, merged: None, is_merged_away: false }
            });
            let columns = columns.collect();
            self.scope().sources.push(Source {
                name,
                position: source.span.start,
                group_alias: source.group_alias.clone(),
                group: source.group,
                provider,
                sql,
                columns,
                join_keys: BTreeSet::new(),
                is_wrapped: false,
                computed_keys: Vec::new(),
                may_be_absent: false,
                may_get_index: true,
            });
        }
        Ok(())
    }

    fn contents(&mut self, source: &syntax::Source) -> Result<Contents> {
        let name = match &source.kind {
            SourceKind::Subquery(select) => {
                // A subquery sees the enclosing selects, but not the tables beside it.
                let siblings = std::mem::take(self.scope());
                let body = self.select(select, Role::Subquery)?;
                *self.scope() = siblings;
                return Ok(Contents {
                    provider: Provider::Subquery,
                    sql: format!("({})", body.sql),
                    columns: body.columns,
                });
            }
            SourceKind::Function { name, arguments } => return self.table_function(name, arguments),
            SourceKind::Table(name) => name,
        };
        let sql = self.text(&source.span).to_owned();
        let has_schema = crate::text::tokens(&sql).count() > 1;
        if let Some(table) =
            self.common_tables.iter().rfind(|it| !has_schema && it.name.eq_ignore_ascii_case(name))
        {
            let provider = if table.is_complete { Provider::Subquery } else { Provider::Other };
            return Ok(Contents { provider, sql, columns: table.columns.clone() });
        }
        let Some(topic) = self.topics.iter().position(|it| it.sample.topic.eq_ignore_ascii_case(name)) else {
            return Ok(Contents { provider: Provider::Other, sql, columns: Vec::new() });
        };
        let columns =
            self.topics[topic].columns.iter().map(|it| column_of_type(it.name(), type_of(topic, it)));
        Ok(Contents { provider: Provider::Topic(topic), sql, columns: columns.collect() })
    }

    fn table_function(&mut self, name: &str, arguments: &[Expr]) -> Result<Contents> {
        let mut operands = arguments.iter().map(|it| self.expr(it)).collect::<Result<Vec<_>>>()?;
        operands.iter_mut().for_each(Operand::restore_original);
        let mut array = operands
            .first()
            .and_then(|it| it.of_type.origin.clone())
            .filter(|_| name.eq_ignore_ascii_case("json_each"));
        if let Some(path) = arguments.get(1) {
            array = self.follow(array, path);
        }
        let item = match &array {
            Some(Origin::Json { topic, path }) => self.topics[*topic].sample.typical_item(path)?,
            _ => Some("0".to_owned()),
        };
        let is_uniform = item.is_some();
        if !is_uniform {
            self.run.warn("json_each reads members of different types, so its decimals are text and its times are plain values");
        }
        let item = self.type_at(array.zip(item).and_then(|(array, item)| array.join(vec![item])))?;
        if let Some(document) = operands.first().filter(|_| is_uniform) {
            self.warn_of_lost_types(&document.of_type, &item);
        }
        let columns = JSON_EACH_COLUMNS.map(|name| {
            let of_type = if matches!(name, "value" | "atom") { item.clone() } else { Type::default() };
            column_of_type(name, Type { affinity: Affinity::Blob, ..of_type })
        });
        let arguments: Vec<_> = operands.into_iter().map(|it| it.sql).collect();
        Ok(Contents {
            provider: Provider::Function,
            sql: format!("{}({})", quote(name), arguments.join(", ")),
            columns: columns.into(),
        })
    }

    /// Resolves a reference that is written as `sql`.
    pub fn column(&self, table: Option<&str>, name: &str, sql: String) -> Result<Operand> {
        for scope in self.scopes.iter().rev() {
            if let Some((source, column)) =
                scope.columns(table).find(|(_, it)| it.name.eq_ignore_ascii_case(name))
            {
                if let Provider::Topic(topic) = source.provider {
                    self.check_spelling(topic, column, name)?;
                }
                let operand = match column.merged.clone().filter(|_| table.is_none()) {
                    Some(merged) if scope.has_rewritten_using => merged,
                    Some(merged) => Operand { sql, ..merged },
                    None if source.provider == Provider::Function => {
                        Operand { sql, ..column.operand.clone() }.with_declared_type()
                    }
                    None => Operand { sql, ..column.operand.clone() },
                };
                let has_local_names = table.is_some_and(|table| !table.eq_ignore_ascii_case(&source.name));
                return Ok(Operand { has_local_names, ..operand });
            }
            if let Some(alias) =
                scope.aliases.iter().find(|it| table.is_none() && it.name.eq_ignore_ascii_case(name))
            {
                let mut operand = Operand {
                    sql,
                    members: Vec::new(),
                    is_subquery: false,
                    has_local_names: true,
                    ..alias.operand.clone()
                };
                if operand.is_decimal() {
                    // The result column may yet be collated, or rounded for a compound.
                    operand.column = None;
                    operand.has_decimal_collation = true;
                }
                return Ok(operand);
            }
        }
        // `rowid` has integer affinity. The other unresolved names are constants, such as `true`.
        let is_rowid = crate::text::is_one_of(name, "rowid oid _rowid_");
        let affinity = if is_rowid { Affinity::Numeric } else { Affinity::None };
        self.run.has_rowid.fetch_or(is_rowid, Relaxed);
        let of_type = Type { affinity, ..Type::default() };
        Ok(Operand { sql, of_type, has_local_names: true, ..Operand::default() })
    }

    /// Reports the fields that `name` could mean, but does not.
    fn check_spelling(&self, topic: usize, column: &SourceColumn, name: &str) -> Result<()> {
        let sample = &self.topics[topic].sample;
        let topic = &sample.topic;
        let own = &column.name;
        for field in sample
            .names
            .iter()
            .filter(|it| it.eq_ignore_ascii_case(name) && !(column.is_hidden && *it == own))
        {
            let remedy = format!("write value->>'{field}'");
            if column.is_hidden && field == name {
                return Err(QueryError::Invalid(format!(
                    "SQL cannot tell the fields {own} and {field} of {topic} apart: {remedy}"
                )));
            }
            if !self.is_reading_json {
                let kind = if column.is_hidden { "field" } else { "built-in column" };
                self.run.warn(format!(
                    "the {kind} {own} hides the field {field} of {topic}: to read that field, {remedy}"
                ));
            }
        }
        Ok(())
    }
}
