//! Equality in joins, where a number also equals its text.

use rusqlite::Connection;
use rusqlite::functions::Context;
use rusqlite::types::ValueRef;

use crate::decimals;
use crate::math::{self, PURE};

/// The most significant digits that the shortest text of a real can have.
const REAL_DIGITS_MAX: usize = 17;

/// The hidden column that holds the [`bucket`] of the column at `index`.
pub fn column_name(index: usize) -> String {
    format!("vltava_bucket_{index}")
}

/// The text of a number, or the bytes of another value. `None` for null.
pub fn bytes(value: ValueRef<'_>) -> Option<Vec<u8>> {
    match value {
        ValueRef::Null => None,
        ValueRef::Integer(number) => Some(number.to_string().into()),
        ValueRef::Real(number) if number.fract() == 0.0 => Some(format!("{:.0}", number + 0.0).into()),
        ValueRef::Real(number) => Some(number.to_string().into()),
        ValueRef::Text(bytes) | ValueRef::Blob(bytes) => Some(bytes.to_vec()),
    }
}

/// The integer that a text such as `12.00` spells, which a real could round.
fn whole_decimal(value: ValueRef<'_>) -> Option<i64> {
    value.as_str().ok()?.trim_end_matches('0').strip_suffix('.')?.parse().ok()
}

/// Values that are equal under any affinity or collation share a bucket. An index on buckets therefore only narrows the
/// candidates, and the comparison itself decides.
pub fn rounded_bucket(value: ValueRef<'_>) -> Option<Vec<u8>> {
    let value = value.as_str().map_or(value, |text| decimals::unmarked(text).into());
    match math::numeric(value) {
        // A path yields arrays and objects without their spaces.
        ValueRef::Text(text @ [b'[' | b'{', ..]) => {
            Some(text.iter().filter(|it| !it.is_ascii_whitespace()).map(u8::to_ascii_lowercase).collect())
        }
        real @ ValueRef::Real(_) => bytes(whole_decimal(value).map_or(real, ValueRef::Integer)),
        ValueRef::Text(text) => Some(text.trim_ascii_end().to_ascii_lowercase()),
        other => bytes(other),
    }
}

/// Like [`rounded_bucket`], for comparisons that do not convert text to numbers. It keeps long numbers apart, since
/// sequential IDs would all round to the same real.
pub fn bucket(value: ValueRef<'_>) -> Option<Vec<u8>> {
    let long = value
        .as_str()
        .ok()
        .filter(|text| text.len() > REAL_DIGITS_MAX)
        .map(|text| decimals::unmarked(text).trim_ascii_end())
        .filter(|text| {
            decimals::real(text).is_some() && decimals::significant_digits(text) > REAL_DIGITS_MAX
        });
    match long {
        Some(text) if text.contains('.') => Some(text.trim_end_matches('0').trim_end_matches('.').into()),
        Some(text) => Some(text.into()),
        None => rounded_bucket(value),
    }
}

/// Whether the values are identical, or a number and its text. `None` if either is null.
fn is_same(one: ValueRef<'_>, other: ValueRef<'_>) -> Option<bool> {
    match (one, other) {
        (ValueRef::Null, _) | (_, ValueRef::Null) => None,
        (ValueRef::Text(text), number @ (ValueRef::Integer(_) | ValueRef::Real(_)))
        | (number @ (ValueRef::Integer(_) | ValueRef::Real(_)), ValueRef::Text(text)) => {
            Some(bytes(number)? == text)
        }
        _ => Some(one == other),
    }
}

pub fn register(connection: &Connection) -> rusqlite::Result<()> {
    connection.create_scalar_function("vltava_bucket", 1, PURE, |call: &mut Context<'_>| {
        Ok(bucket(call.get_raw(0)))
    })?;
    connection.create_scalar_function("vltava_rounded_bucket", 1, PURE, |call: &mut Context<'_>| {
        Ok(rounded_bucket(call.get_raw(0)))
    })?;
    connection.create_scalar_function("vltava_same", 2, PURE, |call: &mut Context<'_>| {
        Ok(is_same(call.get_raw(0), call.get_raw(1)))
    })
}
