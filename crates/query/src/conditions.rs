//! Turns the conditions on a table into a search. The search may find more than they allow, never less: SQLite checks each row.

use std::ops::Range;

use bytes::Bytes;
use rusqlite::types::{Value, ValueRef};
use vltava_filter::json::Scalar;
use vltava_filter::{OPERANDS_MAX, TEXT_BYTES_MAX};
use vltava_proto::v1::{Comparison, FieldCondition, Operand, SearchFilter, SearchText, operand};

use crate::columns::Column;
use crate::source::Selection;
use crate::times::Times;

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

/// What is equal in a join has the same bytes. A number equals its text, so that a key joins a field that holds a number.
pub fn join_key(value: ValueRef<'_>) -> Option<Vec<u8>> {
    match value {
        ValueRef::Null => None,
        ValueRef::Integer(number) => Some(number.to_string().into()),
        ValueRef::Real(number) if number.fract() == 0.0 => Some(format!("{:.0}", number + 0.0).into()),
        ValueRef::Real(number) => Some(number.to_string().into()),
        ValueRef::Text(bytes) | ValueRef::Blob(bytes) => Some(bytes.to_vec()),
    }
}

/// `None` for null.
pub fn time_ms(value: &Value, times: &Times) -> Result<Option<i64>, String> {
    join_key(value.into()).map(|text| times.ms(&String::from_utf8_lossy(&text))).transpose()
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

fn operands(condition: &Condition, value: &Value) -> Option<Vec<Operand>> {
    let mut forms = match value {
        Value::Null => Vec::new(),
        Value::Integer(number) => vec![operand::Value::Integer(*number)],
        Value::Real(number) => vec![operand::Value::Real(*number)],
        Value::Text(text) => vec![operand::Value::Text(text.clone())],
        Value::Blob(_) => return None,
    };
    if condition.is_join {
        let text = String::from_utf8(join_key(value.into())?).ok()?;
        let number = match Scalar::of_number(&text) {
            Some(Scalar::Integer(number)) => Some(operand::Value::Integer(number)),
            _ => text.parse().ok().filter(|number: &f64| !number.is_nan()).map(operand::Value::Real),
        };
        forms.extend(number.into_iter().chain([operand::Value::Text(text)]));
    }
    Some(forms.into_iter().map(|form| Operand { value: Some(form) }).collect())
}

/// The longest text that everything has which the pattern matches.
fn text_of_pattern(operator: Operator, pattern: &str) -> Option<&str> {
    let wildcards: &[char] = if operator == Operator::Like { &['%', '_'] } else { &['*', '?'] };
    // SQLite reads no further than a NUL.
    let plain = pattern.split(['[', '\0']).next()?;
    plain.split(wildcards).max_by_key(|text| text.len())
}

/// Takes each condition with its operands. Fails with what is wrong with a time.
pub fn selection<'a>(
    offsets: &[Range<u64>],
    conditions: impl Iterator<Item = (&'a Condition, &'a Vec<Value>)>,
    times: &Times,
) -> Result<Selection, String> {
    let mut selection =
        Selection { offsets: offsets.to_vec(), filter: SearchFilter::default(), sample: None };
    for (condition, values) in conditions {
        match (&condition.column, condition.operator) {
            (Column::Timestamp, Operator::Compare(_) | Operator::In) => {
                let ms: Vec<_> = values
                    .iter()
                    .filter_map(|value| time_ms(value, times).transpose())
                    .collect::<Result<_, _>>()?;
                narrow_times(&mut selection.filter, comparison(condition), &ms);
            }
            _ => _ = narrow(&mut selection, condition, values),
        }
    }
    Ok(selection)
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
    let bytes =
        |value: &Value| join_key(value.into()).filter(|_| !matches!(value, Value::Real(_))).map(Bytes::from);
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
        (Column::Key, ..) if comparison(condition) == Comparison::Equal && values.len() <= OPERANDS_MAX => {
            filter.keys = values.iter().map(bytes).collect::<Option<_>>()?;
        }
        (Column::Field(name), ..) if values.len() <= OPERANDS_MAX => {
            let operands =
                values.iter().map(|value| operands(condition, value)).collect::<Option<Vec<_>>>()?.concat();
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
