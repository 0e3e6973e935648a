//! Conversions between JSON and SQL values, and the functions through which rewritten statements apply them.

use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use chrono::DateTime;
use rusqlite::Connection;
use rusqlite::functions::Context;
use rusqlite::types::{Value, ValueRef};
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
    let digits = text.trim_matches(['-', '0', '.']).bytes().filter(u8::is_ascii_digit).count();
    if matches!(value, Value::Real(_)) && digits > f64::DIGITS as usize {
        run.warn("decimals with more than 15 significant digits are rounded, except when selected directly from a topic");
    }
    value
}

/// Such integers are held as text, because SQLite would round them.
pub fn is_long_integer(text: &str) -> bool {
    let digits = text.strip_prefix('-').unwrap_or(text);
    digits.len() > 18 && digits.bytes().all(|it| it.is_ascii_digit()) && text.parse::<i64>().is_err()
}

/// Text that sorts like the number with these decimal digits.
fn number_key(number: &str) -> String {
    let digits = number.trim_start_matches(['-', '0']);
    let key = format!("{:09}{digits}", digits.find('.').unwrap_or(digits.len()));
    match number.starts_with('-') {
        true => format!("-{}~", key.bytes().map(|it| char::from(b'0' + b'9' - it)).collect::<String>()),
        false => key,
    }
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
