//! Conversions between JSON and SQL values, and the functions through which rewritten statements apply them.

use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use chrono::DateTime;
use rusqlite::Connection;
use rusqlite::functions::Context;
use rusqlite::types::{Value, ValueRef};
use vltava_filter::decimal_key;
use vltava_filter::json::Scalar;
use vltava_model::value_types::ValueType;

use crate::math::PURE;
use crate::statement::Run;

/// The types that JSON holds as strings, with the functions that convert them.
pub const TYPE_FUNCTIONS: [(ValueType, &str); 3] = [
    (ValueType::Decimal, "vltava_decimal"),
    (ValueType::Float, "vltava_float"),
    (ValueType::Bytes, "vltava_bytes"),
];

pub fn owned(value: ValueRef<'_>) -> Value {
    match value {
        ValueRef::Null => Value::Null,
        ValueRef::Integer(number) => number.into(),
        ValueRef::Real(number) => number.into(),
        ValueRef::Text(text) => {
            String::from_utf8(text.to_vec()).map_or_else(|error| error.into_bytes().into(), Value::Text)
        }
        ValueRef::Blob(bytes) => bytes.to_vec().into(),
    }
}

pub fn value_of(scalar: Scalar<'_>) -> Value {
    match scalar {
        Scalar::Null => Value::Null,
        Scalar::Integer(number) => Value::Integer(number),
        Scalar::Real(number) => Value::Real(number),
        Scalar::Text(text) => Value::Text(text.into_owned()),
    }
}

/// Text that is not of the type stays text, since it can be another branch of a union.
pub fn typed(text: &str, value_type: ValueType, run: &Run) -> Value {
    if value_type == ValueType::Bytes {
        return BASE64_STANDARD.decode(text).map_or_else(|_| text.to_owned().into(), Value::Blob);
    }
    let value = value_of(Scalar::Text(text.into()).with_type(Some(value_type)));
    if matches!(value, Value::Real(_)) && is_long_decimal(text) {
        run.warn("decimals with more than 15 significant digits are rounded, except when selected directly from a topic");
    }
    value
}

/// Whether a real could lose some of its digits.
pub fn is_long_decimal(text: &str) -> bool {
    text.trim_matches(['-', '0', '.']).bytes().filter(u8::is_ascii_digit).count() > f64::DIGITS as usize
}

/// Writes at least `scale` fractional digits.
pub fn decimal_text(number: f64, scale: usize) -> String {
    let shortest = number.to_string();
    let (whole, fraction) = shortest.split_once('.').unwrap_or((&shortest, ""));
    let zeros = "0".repeat(scale.saturating_sub(fraction.len()));
    format!("{whole}.{fraction}{zeros}").trim_end_matches('.').to_owned()
}

/// Such integers are held as text, because SQLite would round them.
pub fn is_long_integer(text: &str) -> bool {
    let digits = text.strip_prefix('-').unwrap_or(text);
    digits.len() > 18 && digits.bytes().all(|it| it.is_ascii_digit()) && text.parse::<i64>().is_err()
}

fn number_key(number: &str) -> String {
    decimal_key(number).unwrap_or_default()
}

fn text_key(text: &str) -> String {
    if is_long_integer(text) { number_key(text) } else { format!("t{text}") }
}

/// Preserves SQLite's order of values, except that long integers sort among the numbers.
fn magnitude(value: ValueRef<'_>) -> Value {
    match owned(value) {
        Value::Integer(number) => number_key(&number.to_string()).into(),
        Value::Real(number) => number_key(&(number.clamp(f64::MIN, f64::MAX) + 0.0).to_string()).into(),
        Value::Text(text) => text_key(&text).into(),
        other => other,
    }
}

fn binary_header(value: ValueRef<'_>) -> Option<Value> {
    let base64 = value.as_str().ok()?.strip_prefix(r#"{"base64":""#)?.strip_suffix("\"}")?;
    BASE64_STANDARD.decode(base64).ok().filter(|bytes| str::from_utf8(bytes).is_err()).map(Value::Blob)
}

pub fn register(connection: &Connection, run: &Arc<Run>) -> rusqlite::Result<()> {
    for (value_type, name) in TYPE_FUNCTIONS {
        let run = run.clone();
        connection.create_scalar_function(name, 1, PURE, move |call: &mut Context<'_>| {
            let value = call.get_raw(0);
            Ok(value.as_str().map_or_else(|_| owned(value), |text| typed(text, value_type, &run)))
        })?;
    }
    connection.create_scalar_function("vltava_base64", 1, PURE, |call: &mut Context<'_>| {
        Ok(match call.get_raw(0) {
            ValueRef::Blob(bytes) => Value::Text(BASE64_STANDARD.encode(bytes)),
            other => owned(other),
        })
    })?;
    connection.create_scalar_function("vltava_decimal_text", 2, PURE, |call: &mut Context<'_>| {
        Ok(match call.get_raw(0) {
            ValueRef::Real(number) => Value::Text(decimal_text(number, call.get::<u16>(1)?.into())),
            ValueRef::Integer(number) => Value::Text(number.to_string()),
            other => owned(other),
        })
    })?;
    connection.create_scalar_function("vltava_decimal_key", 1, PURE, |call: &mut Context<'_>| {
        let value = call.get_raw(0);
        Ok(value.as_str().ok().and_then(decimal_key).map_or_else(|| magnitude(value), Value::Text))
    })?;
    connection.create_scalar_function("vltava_header", 1, PURE, |call: &mut Context<'_>| {
        Ok(binary_header(call.get_raw(0)).unwrap_or_else(|| owned(call.get_raw(0))))
    })?;
    connection.create_scalar_function("vltava_magnitude", 1, PURE, |call: &mut Context<'_>| {
        Ok(magnitude(call.get_raw(0)))
    })?;
    connection.create_collation("vltava_integers", |one, other| {
        text_key(one).cmp(&text_key(other)).then(one.cmp(other))
    })?;
    connection.create_collation("vltava_times", |one, other| {
        let time = |text: &str| {
            let date = || vltava_filter::times::nanos(&Scalar::Text(text.into()), ValueType::DateObject);
            (DateTime::parse_from_rfc3339(text).ok(), date())
        };
        time(one).cmp(&time(other)).then(one.cmp(other))
    })
}
