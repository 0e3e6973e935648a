//! Conversions between JSON and SQL values, and the functions through which rewritten statements apply them.

use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use chrono::DateTime;
use rusqlite::Connection;
use rusqlite::functions::Context;
use rusqlite::types::{Value, ValueRef};
use vltava_filter::decimal_key;
use vltava_filter::json::{self, Lookup, Scalar};
use vltava_model::value_types::ValueType;

use crate::decimals;
use crate::math::PURE;
use crate::statement::Run;

/// The types that JSON holds as strings, with the functions that convert them.
pub const TYPE_FUNCTIONS: [(ValueType, &str); 2] =
    [(ValueType::Float, "vltava_float"), (ValueType::Bytes, "vltava_bytes")];

pub const NAN_WARNING: &str = "NaN is null in expressions and in the results of subqueries: compare the field with 'NaN' directly on its topic";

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
    match value_type {
        ValueType::Bytes => BASE64_STANDARD.decode(text).map_or_else(|_| text.to_owned().into(), Value::Blob),
        ValueType::Decimal => decimals::to_number(text, run),
        ValueType::Float if is_non_finite(text) => {
            let value = value_of(Scalar::Text(text.into()).with_type(Some(value_type)));
            if value == Value::Null {
                run.warn(NAN_WARNING);
            } else {
                run.infinity.get_or_init(|| text.trim_start_matches('-').to_owned());
            }
            value
        }
        _ => text.to_owned().into(),
    }
}

/// Whether the text names NaN or an infinity.
pub fn is_non_finite(text: &str) -> bool {
    text.ends_with(char::is_alphabetic) && text.parse::<f64>().is_ok()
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
    connection.create_scalar_function("vltava_minify", 1, PURE, |call: &mut Context<'_>| {
        let value = call.get_raw(0);
        let is_container = |text: &&str| {
            text.starts_with(['[', '{']) && json::lookup(text.as_bytes(), &[]) != Lookup::NotJson
        };
        Ok(value
            .as_str()
            .ok()
            .filter(is_container)
            .map_or_else(|| owned(value), |text| json::minify(text).into()))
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
