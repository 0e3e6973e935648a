//! Turns the conditions on a table into a search. The search may find more than they allow, never less: SQLite checks each row.

use std::ops::Range;

use bytes::Bytes;
use rusqlite::types::{Value, ValueRef};
use vltava_filter::{OPERANDS_MAX, TEXT_BYTES_MAX};
use vltava_proto::v1::{Comparison, FieldCondition, Operand, SearchFilter, SearchText, operand};

use crate::columns::Column;
use crate::source::{Row, RowOrder, Selection};
use crate::statement::Run;
use crate::{decimals, join_keys, math, times};

/// Half of what a broker takes; SQLite has no trouble with the rest.
pub const CONDITIONS_MAX: usize = 32;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Operator {
    Compare(Comparison),
    In,
    Like,
    Glob,
}

#[derive(Clone, Debug)]
pub struct Condition {
    pub column: Column,
    pub operator: Operator,
    /// An equality with what is no literal: mostly with a column of another table.
    pub is_join: bool,
}

impl Condition {
    /// The bucket of either side of a join.
    pub fn bucket(&self, value: ValueRef<'_>, run: &Run) -> Option<Vec<u8>> {
        let converts_text =
            matches!(self.column, Column::Partition | Column::Offset | Column::Numeric { .. })
                || run.coercions.get().is_none_or(|it| it.converts_columns);
        if converts_text { join_keys::rounded_bucket(value) } else { join_keys::bucket(value) }
    }
}

/// What a statement's comparisons can do to a column's values. SQLite does not tell a virtual table, and brokers compare values as
/// they are.
#[derive(Clone, Copy, Default)]
pub struct Coercions {
    /// As in `amount < cast('10' as integer)`, which turns the text `7` into a number.
    pub converts_columns: bool,
    /// The subquery of `in` may have a collation of its own.
    pub has_collations: bool,
}

impl Coercions {
    /// Whether a broker decides this condition as SQLite does.
    fn allow(self, condition: &Condition, values: &[Value]) -> bool {
        let is_plain_text = |value: &Value| matches!(math::numeric(value.into()), ValueRef::Text(text) if text.first().is_some_and(u8::is_ascii_alphabetic));
        match (&condition.column, condition.operator) {
            (Column::Partition | Column::Offset | Column::Timestamp, _)
            | (_, Operator::Like | Operator::Glob) => true,
            (_, Operator::In) if self.has_collations => false,
            _ => {
                !self.converts_columns
                    || (comparison(condition) == Comparison::Equal && values.iter().all(is_plain_text))
            }
        }
    }
}

/// A condition on a decimal or a time, whose value in SQL can differ from the stored one that a search would compare. Applying it
/// before SQLite does keeps the inner side of a join small.
pub struct NumericRange {
    column: Column,
    min: f64,
    max: f64,
}

fn real(column: &Column, value: ValueRef<'_>) -> Option<f64> {
    if column.is_decimal() {
        return decimals::real(value.as_str().ok()?);
    }
    value.as_i64().map(|it| it as f64).or(value.as_f64()).ok()
}

impl NumericRange {
    pub fn of(condition: &Condition, values: &[Value]) -> Option<Self> {
        let Column::Field { profile, .. } = &condition.column else { return None };
        let is_converted =
            condition.column.is_decimal() || profile.value_type.and_then(times::Scale::of).is_some();
        if !is_converted || matches!(condition.operator, Operator::Like | Operator::Glob) {
            return None;
        }
        let numbers: Vec<f64> = values
            .iter()
            .filter(|it| **it != Value::Null)
            .map(|it| real(&condition.column, it.into()))
            .collect::<Option<_>>()?;
        let mut range = Self {
            column: condition.column.clone(),
            min: numbers.iter().copied().reduce(f64::min)?,
            max: numbers.iter().copied().reduce(f64::max)?,
        };
        match comparison(condition) {
            Comparison::Equal => {}
            Comparison::NotEqual => return None,
            Comparison::Less | Comparison::AtMost => range.min = f64::NEG_INFINITY,
            Comparison::Greater | Comparison::AtLeast => range.max = f64::INFINITY,
        }
        Some(range)
    }

    pub fn may_match(&self, row: &Row, run: &Run) -> bool {
        let cell = self.column.of(row, run);
        match real(&self.column, cell.get()) {
            Some(number) => (self.min..=self.max).contains(&number),
            None => cell.get() != ValueRef::Null,
        }
    }
}

/// The first and the last number that can meet the comparison with one of `numbers`.
fn bounds(comparison: Comparison, numbers: &[i64]) -> Option<(i64, i64)> {
    let (min, max) = (*numbers.iter().min()?, *numbers.iter().max()?);
    Some(match comparison {
        Comparison::Equal => (min, max),
        Comparison::NotEqual => return None,
        Comparison::Less => (i64::MIN, max.saturating_sub(1)),
        Comparison::AtMost => (i64::MIN, max),
        Comparison::Greater => (min.saturating_add(1), i64::MAX),
        Comparison::AtLeast => (min, i64::MAX),
    })
}

fn operand(value: &Value) -> Option<Operand> {
    let value = match value {
        Value::Integer(number) => operand::Value::Integer(*number),
        Value::Real(number) => operand::Value::Real(*number),
        Value::Text(text) => operand::Value::Text(text.clone()),
        Value::Null | Value::Blob(_) => return None,
    };
    Some(Operand { value: Some(value) })
}

/// The longest text that everything has which the pattern matches.
fn text_of_pattern(operator: Operator, pattern: &str) -> Option<&str> {
    let wildcards: &[char] = if operator == Operator::Like { &['%', '_'] } else { &['*', '?'] };
    // SQLite reads no further than a NUL.
    let plain = pattern.split(['[', '\0']).next()?;
    plain.split(wildcards).max_by_key(|text| text.len())
}

/// Takes each condition with its operands.
pub fn selection<'a>(
    offsets: &[Range<u64>],
    conditions: impl Iterator<Item = (&'a Condition, &'a Vec<Value>)>,
    coercions: Coercions,
) -> Selection {
    let mut selection = Selection {
        offsets: offsets.to_vec(),
        filter: SearchFilter::default(),
        order: RowOrder::ByPartition,
    };
    for (condition, values) in conditions.filter(|(condition, values)| coercions.allow(condition, values)) {
        narrow(&mut selection, condition, values);
    }
    selection
}

const fn comparison(condition: &Condition) -> Comparison {
    match condition.operator {
        Operator::Compare(comparison) => comparison,
        Operator::In | Operator::Like | Operator::Glob => Comparison::Equal,
    }
}

fn narrow_times(filter: &mut SearchFilter, comparison: Comparison, ms: &[i64]) {
    if let Some((first, last)) = bounds(comparison, ms) {
        filter.since_ms = filter.since_ms.max((first > i64::MIN).then_some(first));
        filter.until_ms = filter.until_ms.into_iter().chain(last.checked_add(1)).min();
    }
}

/// `None` if the condition is of no use for a search.
fn narrow(
    Selection { offsets, filter, .. }: &mut Selection,
    condition: &Condition,
    values: &[Value],
) -> Option<()> {
    let integers =
        || values.iter().map(|value| ValueRef::from(value).as_i64().ok()).collect::<Option<Vec<_>>>();
    // A real has several texts.
    let bytes = |value: &Value| {
        join_keys::bytes(value.into()).filter(|_| !matches!(value, Value::Real(_))).map(Bytes::from)
    };
    let mut require = |text: Bytes, ignores_case| {
        filter.texts.extend(
            (!text.is_empty() && text.len() <= TEXT_BYTES_MAX).then_some(SearchText { text, ignores_case }),
        );
    };
    match (&condition.column, condition.operator, values) {
        (
            Column::Key | Column::Value,
            operator @ (Operator::Like | Operator::Glob),
            [Value::Text(pattern)],
        ) => {
            require(text_of_pattern(operator, pattern)?.to_owned().into(), operator == Operator::Like);
        }
        (_, Operator::Like | Operator::Glob, _) => {}
        // A broker would take the operands for strings.
        (column, ..) if column.is_decimal() => {}
        // A search would order the decimals of older records as numbers, which the column shows as text.
        (Column::Field { profile, .. }, ..)
            if profile.is_decoded
                && profile.is_string
                && comparison(condition) != Comparison::Equal
                && values.iter().any(|it| math::real(it.into()).is_some()) => {}
        (Column::Timestamp, ..) => {
            let ms = values.iter().map(|value| times::parse_text(ValueRef::from(value).as_str().ok()?));
            narrow_times(filter, comparison(condition), &ms.collect::<Option<Vec<_>>>()?);
        }
        (Column::Partition, ..) => {
            let numbers = integers()?;
            let ((first, last), is_list) =
                (bounds(comparison(condition), &numbers)?, condition.operator == Operator::In);
            let is_left_out =
                |index: &i64| !(first..=last).contains(index) || (is_list && !numbers.contains(index));
            (0..)
                .zip(offsets)
                .filter(|(index, _)| is_left_out(index))
                .for_each(|(_, offsets)| offsets.end = offsets.start);
        }
        (Column::Offset, ..) => {
            let (first, last) = bounds(comparison(condition), &integers()?)?;
            let (start, end) = (first.max(0).cast_unsigned(), last.saturating_add(1).max(0).cast_unsigned());
            offsets.iter_mut().for_each(|offsets| *offsets = offsets.start.max(start)..offsets.end.min(end));
        }
        (Column::Value, Operator::Compare(Comparison::Equal), [value]) => require(bytes(value)?, false),
        (Column::JoinKey(column), Operator::Compare(Comparison::Equal), [Value::Blob(bucket)])
            // A number, an array or an object has too many spellings to search for.
            if matches!(**column, Column::Key) && String::from_utf8_lossy(bucket).parse::<f64>().is_err()
                && !matches!(bucket[..], [b'[' | b'{', ..]) =>
        {
            require(bucket.clone().into(), true);
        }
        (Column::Key, ..) if comparison(condition) == Comparison::Equal && values.len() <= OPERANDS_MAX => {
            filter.keys = values.iter().map(bytes).collect::<Option<_>>()?;
        }
        (Column::Field { name, .. }, ..) if values.len() <= OPERANDS_MAX => {
            let operands =
                values.iter().filter(|value| **value != Value::Null).map(operand).collect::<Option<_>>()?;
            filter.fields.push(FieldCondition {
                path: vec![name.clone()],
                comparison: comparison(condition).into(),
                operands,
            });
        }
        _ => {}
    }
    Some(())
}
