//! Infers the types of expressions, and gives values that are extracted from JSON the types of their schemas.

use std::sync::atomic::Ordering::Relaxed;

use rusqlite::types::ValueRef;
use vltava_filter::json::PATH_NAMES_MAX;
use vltava_model::value_types::ValueType;

use super::alternatives::{unify, unify_results, unify_times};
use super::selects::{Body, Role};
use super::{Affinity, Binder, Edit, Operand, Origin, Result, Type, decimals};
use crate::conversions::{TYPE_FUNCTIONS, is_long_integer};
use crate::decimals::COLLATION;
use crate::functions::SqlPath;
use crate::number_paths::NumberPathId;
use crate::sample::Profile;
use crate::source::Part;
use crate::syntax::{Expr, ExprKind, Relation};
use crate::text::is_one_of;
use crate::times::Scale;

const TEXT_FUNCTIONS: &str =
    "date datetime format hex lower ltrim printf replace rtrim strftime substr substring time trim upper";
const NUMBER_FUNCTIONS: &str = "abs avg count julianday length round sum total unixepoch";
/// These see decimals and bytes as the strings of decoded JSON.
const STRING_FUNCTIONS: &str = "concat concat_ws format glob group_concat json_array json_group_array json_group_object json_insert \
                                json_object json_quote json_replace json_set like lower ltrim printf regexp replace rtrim \
                                string_agg trim upper";
/// These see the text of a decimal, but have a meaning of their own for a blob.
const BLOB_FUNCTIONS: &str = "-> ->> hex instr json json_extract length octet_length quote substr substring";
/// These need no number in place of a decimal.
const EXACT_FUNCTIONS: &str = "coalesce count if ifnull iif max min nullif";
/// These return one of the values of their first argument.
const SELECTING_FUNCTIONS: &str = "first_value lag last_value lead nth_value";

impl Origin {
    pub fn join(self, names: Vec<String>) -> Option<Self> {
        let Self::Json { topic, mut path } = self else { return None };
        path.within.names.extend(names);
        (path.within.names.len() <= PATH_NAMES_MAX).then_some(Self::Json { topic, path })
    }
}

impl Affinity {
    fn of_type_name(name: &str) -> Self {
        match ["int", "char", "clob", "text", "blob"].into_iter().find(|part| name.contains(part)) {
            Some("char" | "clob" | "text") => Self::Text,
            Some("blob") => Self::Blob,
            _ => Self::Numeric,
        }
    }
}

impl Type {
    /// The function that converts a JSON string to this type.
    pub fn conversion(&self) -> Option<&'static str> {
        TYPE_FUNCTIONS.iter().find(|(it, _)| Some(*it) == self.profile.value_type).map(|(_, name)| *name)
    }
}

impl Operand {
    pub fn with_declared_type(mut self) -> Self {
        if self.is_decimal() {
            self.apply("vltava_decimal", "");
        }
        if let Some(NumberPathId { topic, index }) = self.of_type.number_path.take() {
            self.exact_sql = Some(self.sql.clone());
            self.stored_number_sql = Some(self.sql.clone());
            self.apply("vltava_path_number", &format!(", {topic}, {index}"));
        }
        if let Some(function) = self.of_type.conversion() {
            self.apply(function, "");
        }
        self
    }

    pub fn has_type(&self, value_type: ValueType) -> bool {
        self.of_type.profile.value_type == Some(value_type)
    }

    /// Turns converted numbers, such as NaN, back into the strings of decoded JSON.
    pub fn restore_stored_number(&mut self) {
        if let Some(stored) = self.stored_number_sql.take() {
            self.sql = format!("({stored})");
            self.column = None;
        }
    }

    /// If a result shows NaN for this operand, an expression that tells NaN from null.
    pub fn with_nan(&self) -> Option<String> {
        let is_shown = self.exact_sql.is_some() && !self.is_decimal() && !self.is_unrepeatable;
        self.stored_number_sql
            .as_ref()
            .filter(|_| is_shown)
            .map(|stored| format!("ifnull({}, {stored})", self.sql))
    }

    /// Gives bytes and decimals the form that they have in decoded JSON.
    pub fn restore_string(&mut self) {
        self.restore_original();
        if self.has_type(ValueType::Bytes) {
            self.apply("vltava_base64", "");
        }
    }

    /// Passes it to a function as the first argument, which `rest` follows.
    pub fn apply(&mut self, function: &str, rest: &str) {
        self.sql = format!("{function}({}{rest})", self.sql);
        self.of_type.affinity = Affinity::None;
        self.column = None;
    }

    /// Adds a collation if its text does not sort like its values.
    pub fn sort_key(&self) -> String {
        match self.of_type.profile.value_type {
            Some(ValueType::Decimal) => format!("({}) collate {COLLATION}", self.sql),
            _ if self.has_collation => self.sql.clone(),
            Some(ValueType::TimestampText | ValueType::DateObject) => {
                format!("({}) collate vltava_times", self.sql)
            }
            _ if self.of_type.profile.has_long_integers => format!("({}) collate vltava_integers", self.sql),
            _ => self.sql.clone(),
        }
    }

    /// An expression of unknown type that is computed from `parts`.
    pub fn combining(sql: String, parts: &[Self]) -> Self {
        Self {
            sql,
            sources: parts.iter().flat_map(|it| &it.sources).copied().collect(),
            has_collation: parts.iter().any(|it| it.has_collation),
            has_decimal_collation: parts.iter().any(|it| it.has_decimal_collation),
            is_unrepeatable: parts.iter().any(|it| it.is_unrepeatable),
            has_local_names: parts.iter().any(|it| it.has_local_names),
            ..Self::default()
        }
    }
}

impl Binder<'_> {
    pub fn expr(&mut self, expr: &Expr) -> Result<Operand> {
        let is_within_value = std::mem::take(&mut self.is_within_value);
        if let ExprKind::Subquery(select) = &expr.kind {
            let body = self.select(select, Role::Subquery)?;
            self.is_within_value = is_within_value;
            return Ok(Self::subquery(body));
        }
        let is_value = !matches!(expr.kind, ExprKind::Other | ExprKind::Parentheses);
        self.is_within_value = is_within_value || is_value;
        let mut children = Vec::new();
        for child in &expr.children {
            self.is_reading_json = matches!(child.kind, ExprKind::Column { .. })
                && matches!(&expr.kind, ExprKind::Call { name, .. } if is_one_of(name, "-> ->> json_extract"));
            children.push(self.expr(child)?);
            self.is_reading_json = false;
        }
        self.is_within_value = is_within_value;
        if is_value && decimals::hides_collation(&children) {
            self.run.warn("`collate` may have no effect after an aggregate or an alias of a decimal: apply it to the whole left operand");
        }
        let document = self.document(&expr.kind, &children);
        let mut operand = self.node(expr, children)?;
        operand.of_type.origin = document.origin.or(operand.of_type.origin);
        operand.of_type.has_untraced_types |= document.has_untraced_types;
        self.run.has_decimals.fetch_or(operand.is_decimal(), Relaxed);
        if matches!(
            expr.kind,
            ExprKind::Call { .. }
                | ExprKind::Case
                | ExprKind::CaseOf
                | ExprKind::Cast(_)
                | ExprKind::Concatenation
        ) {
            operand.end_decimal_collation();
        }
        Ok(operand)
    }

    fn subquery(body: Body) -> Operand {
        let members: Vec<_> = (0..)
            .zip(body.columns)
            .map(|(index, column)| Operand {
                sql: format!("c{index}"),
                of_type: column.operand.of_type,
                ..Operand::default()
            })
            .collect();
        let of_type = members.first().map(|it| it.of_type.clone()).unwrap_or_default();
        Operand {
            sql: format!("({})", body.sql),
            of_type,
            members,
            is_subquery: true,
            is_unrepeatable: true,
            ..Operand::default()
        }
    }

    fn assemble(&self, expr: &Expr, children: &[Operand]) -> Operand {
        let edits = expr
            .children
            .iter()
            .zip(children)
            .map(|(child, operand)| Edit { span: child.span.clone(), sql: operand.sql.clone() });
        Operand::combining(self.splice(&expr.span, edits.collect()), children)
    }

    fn node(&mut self, expr: &Expr, mut children: Vec<Operand>) -> Result<Operand> {
        let mut of_type = Type::default();
        match &expr.kind {
            ExprKind::Call { name, arguments } => return self.call(expr, name, *arguments, children),
            ExprKind::Comparison(Relation::Equal) if self.is_join(&children[0], &children[1]) => {
                let sql = self.join_condition(children[0].clone(), children[1].clone());
                return Ok(Operand { is_unrepeatable: true, ..Operand::combining(sql, &children) });
            }
            ExprKind::Comparison(relation) => {
                self.compare(*relation, children.iter_mut().collect(), Some(&expr.span))
            }
            ExprKind::CaseOf => {
                let last = children.len() - 1;
                let compared = children
                    .iter_mut()
                    .enumerate()
                    .filter(|(index, _)| *index == 0 || (index % 2 == 1 && *index < last));
                self.compare(Relation::Identity, compared.map(|(_, it)| it).collect(), Some(&expr.span));
                of_type = unify_results(&mut children[1..]);
            }
            ExprKind::Case => of_type = unify_results(&mut children),
            ExprKind::Concatenation => children.iter_mut().for_each(Operand::restore_string),
            ExprKind::Pattern => {
                children.iter_mut().for_each(Operand::restore_string);
                if let [subject, pattern, ..] = &mut children[..] {
                    self.match_pattern(subject, pattern);
                }
            }
            ExprKind::Cast(name) if name.contains("int") && children[0].is_decimal() => {
                children[0].apply("vltava_whole", "")
            }
            ExprKind::Cast(name) if Affinity::of_type_name(name) == Affinity::Numeric => {
                self.cast_literals.extend(children[0].literal.clone());
                children[0].round_decimal()
            }
            ExprKind::Cast(_) => children[0].restore_original(),
            ExprKind::Arithmetic => decimals::compute(self.sql, expr, &mut children),
            ExprKind::RangeKey => children[0].round_decimal(),
            ExprKind::GroupKey | ExprKind::SortKey => children[0].collate_decimal(),
            _ => {}
        }
        let mut operand = Operand { of_type, ..self.assemble(expr, &children) };
        match &expr.kind {
            ExprKind::Column { table, name } => return self.column(table.as_deref(), name, operand.sql),
            ExprKind::Number if is_long_integer(&operand.sql) => {
                operand.sql = format!("'{}'", operand.sql);
                operand.of_type = Type::of(Profile { has_long_integers: true, ..Profile::default() });
            }
            ExprKind::Number | ExprKind::Arithmetic => operand.of_type = decimals::computed_type(&children),
            ExprKind::Text(text) => {
                operand.of_type = Type::of(Profile::text());
                operand.literal = Some(text.clone());
            }
            ExprKind::Null => operand.is_null = true,
            ExprKind::Parentheses if children.len() == 1 => {
                operand = Operand { sql: operand.sql, ..children.remove(0) }
            }
            ExprKind::Parentheses => operand.members = children,
            ExprKind::GroupKey => operand.sql = children[0].with_nan().unwrap_or(operand.sql),
            ExprKind::SortKey | ExprKind::RangeKey if !children[0].is_decimal() => {
                operand.sql = children[0].sort_key()
            }
            ExprKind::Plus => {
                operand.of_type = Type { affinity: Affinity::None, ..children.remove(0).of_type }
            }
            ExprKind::Collate => {
                self.binding.coercions.has_collations = true;
                operand.has_collation = true;
                operand.column = children[0].column.filter(|_| !children[0].is_decimal());
                operand.of_type = Type { time: None, ..children.remove(0).of_type };
            }
            ExprKind::Cast(name) => operand.of_type.affinity = Affinity::of_type_name(name),
            ExprKind::Table(name) => {
                let table = name.as_ref().and_then(|name| {
                    self.common_tables.iter().rfind(|it| it.name.eq_ignore_ascii_case(name))
                });
                match table {
                    Some(table) => {
                        let sql = format!("select * from {}", operand.sql);
                        operand = Self::subquery(Body { sql, columns: table.columns.clone() });
                    }
                    None => self.binding.coercions.converts_columns = true,
                }
            }
            _ => {}
        }
        Ok(operand)
    }

    fn call(&mut self, expr: &Expr, name: &str, count: usize, mut children: Vec<Operand>) -> Result<Operand> {
        let first = children
            .first()
            .map(|it| Type { affinity: Affinity::None, ..it.of_type.clone() })
            .unwrap_or_default();
        let arguments = &mut children[..count];
        convert_time_arguments(name, arguments);
        if is_one_of(name, STRING_FUNCTIONS) {
            arguments.iter_mut().for_each(Operand::restore_string);
        } else if is_one_of(name, BLOB_FUNCTIONS) {
            arguments.iter_mut().for_each(Operand::restore_original);
        } else if !is_one_of(name, EXACT_FUNCTIONS) && !is_one_of(name, SELECTING_FUNCTIONS) {
            arguments.iter_mut().for_each(Operand::round_decimal);
        }
        match (name, &mut *arguments) {
            ("like" | "glob" | "regexp", [pattern, subject, ..]) => self.match_pattern(subject, pattern),
            ("format" | "printf", all) => decimals::round_formatted(all),
            ("group_concat" | "json_group_array", [listed]) => listed.collate_decimal(),
            ("count", [counted]) => counted.collate_decimal(),
            _ => {}
        }
        let of_type = match (name, count) {
            ("->", 2) => {
                let member = Type {
                    origin: self.follow(first.origin.clone(), &expr.children[1]),
                    ..Type::of(Profile::text())
                };
                Type { has_untraced_types: self.loses_types(&first, &member), ..member }
            }
            ("->>" | "json_extract", 2) => {
                let mut operand = self.assemble(expr, &children);
                if matches!(first.origin, Some(Origin::Headers)) {
                    operand.apply("vltava_header", "");
                    return Ok(Operand { of_type: Type::of(Profile::text()), ..operand });
                }
                operand.of_type = self.type_at(self.follow(first.origin.clone(), &expr.children[1]))?;
                self.warn_of_lost_types(&first, &operand.of_type);
                return Ok(operand.with_declared_type());
            }
            ("min" | "max" | "nullif", _) if arguments.iter().any(Operand::is_decimal) => {
                let of_type = decimals::unify(&mut *arguments).unwrap_or(first);
                arguments[0].collate_decimal();
                of_type
            }
            ("nullif", 2) => {
                let original = arguments[0].sql.clone();
                let mut pair = arguments.to_vec();
                self.compare(Relation::Identity, pair.iter_mut().collect(), None);
                if pair[0].sql == original {
                    arguments[1].sql.clone_from(&pair[1].sql);
                } else if !pair[0].is_unrepeatable {
                    let sql = format!("iif(({}) = ({}), null, {original})", pair[0].sql, pair[1].sql);
                    return Ok(Operand {
                        of_type: first,
                        is_unrepeatable: true,
                        ..Operand::combining(sql, &pair)
                    });
                }
                first
            }
            ("min" | "max", _) => {
                let time = unify_times(arguments.iter_mut().collect());
                let target = time.as_ref().unwrap_or(&first).time;
                if let Some(target) = target.filter(|it| it.is_ordered()) {
                    let is_untyped =
                        |it: &Type| it.time.is_none() || (it.has_untyped_values && it.time == Some(target));
                    // A fallback such as 'none' must stay as it is.
                    for argument in
                        arguments.iter_mut().filter(|it| is_untyped(&it.of_type) && !it.has_collation)
                    {
                        if self.invalid_time(argument, target).is_none() {
                            argument.convert_time(target);
                        }
                    }
                }
                arguments.iter_mut().for_each(|it| it.sql = it.sort_key());
                time.unwrap_or(first)
            }
            ("coalesce" | "ifnull", _) => unify(arguments.iter_mut().collect()).unwrap_or_else(|| {
                if first.time.is_none() && !first.profile.is_boolean { first } else { Type::default() }
            }),
            ("iif" | "if", _) => unify_results(arguments),
            ("lag" | "lead", 3) => unify_times(arguments.iter_mut().step_by(2).collect())
                .or_else(|| decimals::unify(arguments.iter_mut().step_by(2)))
                .unwrap_or(first),
            _ if is_one_of(name, SELECTING_FUNCTIONS) => first,
            ("abs" | "ceil" | "ceiling" | "floor" | "sum" | "trunc", 1)
                if arguments[0].of_type.is_from_decimal =>
            {
                decimals::computed_type(arguments)
            }
            _ if is_one_of(name, TEXT_FUNCTIONS) => Type::of(Profile::text()),
            _ if is_one_of(name, NUMBER_FUNCTIONS) => Type::of(Profile::number()),
            _ => Type::default(),
        };
        let operand = self.assemble(expr, &children);
        Ok(Operand { of_type, is_unrepeatable: operand.is_unrepeatable || name == "random", ..operand })
    }

    /// `None` unless the path is a literal.
    pub fn follow(&self, origin: Option<Origin>, path: &Expr) -> Option<Origin> {
        let path = match &path.kind {
            ExprKind::Text(text) => ValueRef::from(text.as_str()),
            ExprKind::Number => ValueRef::Integer(self.text(&path.span).parse().ok()?),
            _ => return None,
        };
        origin?.join(SqlPath::parse(path).ok()?.into_names())
    }

    pub fn type_at(&self, origin: Option<Origin>) -> Result<Type> {
        let Some(Origin::Json { topic: position, path }) = &origin else { return Ok(Type::default()) };
        let topic = &self.topics[*position];
        let profile = topic.sample.profile(path)?;
        topic.time_paths.watch(path, &profile);
        if path.part == Part::Value && topic.sample.has_only_tombstones {
            self.run.warn(format!(
                "the newest records of {} are all tombstones, so the types of its fields are unknown",
                topic.sample.topic
            ));
        }
        // `google.type.Decimal` has its text in the member `value`.
        let is_decimal = profile.value_type == Some(ValueType::Decimal)
            && path.within.names.last().is_some_and(|it| it == "value");
        let number_path = (is_decimal || profile.is_decoded_number())
            .then(|| NumberPathId { topic: *position, index: topic.number_paths.watch(path, is_decimal) });
        Ok(Type { origin, number_path, ..Type::of(profile) })
    }
}

/// SQLite's time functions would read a decoded time as a Julian day.
fn convert_time_arguments(function: &str, arguments: &mut [Operand]) {
    if is_one_of(function, "date datetime julianday strftime time timediff unixepoch")
        && !arguments.iter().any(|it| is_one_of(&it.sql, "'unixepoch' 'julianday' 'auto'"))
    {
        arguments
            .iter_mut()
            .filter(|it| it.of_type.time.is_some())
            .for_each(|it| it.convert_time(Scale::Record));
    }
}
