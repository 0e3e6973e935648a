//! SQLite has no exact numbers, so a decimal stays the text that was decoded, and a collation compares it as a number.

use std::cmp::{Ordering, Reverse};
use std::sync::Arc;

use rusqlite::Connection;
use rusqlite::functions::Context;
use rusqlite::types::Value;
use vltava_filter::decimal_key;

use crate::conversions::owned;
use crate::math::PURE;
use crate::statement::Run;

pub const COLLATION: &str = "vltava_decimals";
const EXPONENT_MAX: u32 = 1000;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Magnitude<'a> {
    whole_digits: usize,
    whole: &'a str,
    fraction: &'a str,
}

/// The variants are in ascending order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Parsed<'a> {
    NegativeInfinity,
    Negative(Reverse<Magnitude<'a>>),
    NotNegative(Magnitude<'a>),
    Infinity,
    Text(&'a str),
}

/// Accepts only what a decoder writes, so that a string such as `007` in a union stays text.
fn parse(text: &str) -> Parsed<'_> {
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, "0"));
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|it| it.is_ascii_digit());
    if !is_digits(whole) || !is_digits(fraction) || (whole.len() > 1 && whole.starts_with('0')) {
        return match text {
            "inf" => Parsed::Infinity,
            "-inf" => Parsed::NegativeInfinity,
            _ => Parsed::Text(text),
        };
    }
    let magnitude = Magnitude { whole_digits: whole.len(), whole, fraction: fraction.trim_end_matches('0') };
    if text.starts_with('-') && (whole != "0" || !magnitude.fraction.is_empty()) {
        Parsed::Negative(Reverse(magnitude))
    } else {
        Parsed::NotNegative(magnitude)
    }
}

fn compare(one: &str, other: &str) -> Ordering {
    parse(one).cmp(&parse(other))
}

/// Text whose bytes sort as the collation does.
fn key(text: &str) -> String {
    match parse(text) {
        Parsed::NegativeInfinity => "a".to_owned(),
        Parsed::Negative(_) | Parsed::NotNegative(_) => format!("b{}", decimal_key(text).unwrap_or_default()),
        Parsed::Infinity => "c".to_owned(),
        Parsed::Text(_) => format!("d{text}"),
    }
}

/// The nearest real. `None` unless the text is a decimal.
pub fn real(text: &str) -> Option<f64> {
    text.parse().ok().filter(|_| !matches!(parse(text), Parsed::Text(_)))
}

/// Rewrites a number such as `+.25e3` in the notation that the collation accepts. `None` for other text.
pub fn plain_notation(text: &str) -> Option<String> {
    let real = text.parse::<f64>().ok().filter(|it| it.is_finite())?;
    let unsigned = text.trim_start_matches(['+', '-']);
    let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
    let Some(exponent) = exponent.parse::<i32>().ok().filter(|it| it.unsigned_abs() <= EXPONENT_MAX) else {
        return Some(real.to_string());
    };
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let left_shift = usize::try_from(-exponent).unwrap_or(0);
    let right_shift = usize::try_from(exponent).unwrap_or(0);
    let digits = format!("{}{whole}{fraction:0<right_shift$}", "0".repeat(left_shift));
    let (whole, fraction) = digits.split_at(whole.len() + right_shift);
    let sign = if text.starts_with('-') { "-" } else { "" };
    let point = if fraction.is_empty() { "" } else { "." };
    Some(format!("{sign}{:0>1}{point}{fraction}", whole.trim_start_matches('0')))
}

/// Turns a number into a decimal, and leaves other values unchanged.
pub fn from_number(value: Value) -> Value {
    match value {
        Value::Integer(number) => number.to_string().into(),
        // Without the point, a later division would be that of integers.
        Value::Real(number) if number.fract() == 0.0 => format!("{number}.0").into(),
        Value::Real(number) => number.to_string().into(),
        other => other,
    }
}

/// Warns if digits may be lost. Text that is no decimal stays text.
pub fn to_number(text: &str, run: &Run) -> Value {
    let Some(real) = real(text) else { return text.to_owned().into() };
    if let Ok(integer) = text.parse() {
        return Value::Integer(integer);
    }
    if text.trim_matches(['-', '0', '.']).bytes().filter(u8::is_ascii_digit).count() > f64::DIGITS as usize {
        run.warn("decimals with more than 15 significant digits are rounded in arithmetic, and where they are mixed with other types");
    }
    Value::Real(real)
}

pub fn register(connection: &Connection, run: &Arc<Run>) -> rusqlite::Result<()> {
    let run = run.clone();
    connection.create_scalar_function("vltava_decimal", 1, PURE, |call: &mut Context<'_>| {
        Ok(from_number(owned(call.get_raw(0))))
    })?;
    connection.create_scalar_function("vltava_decimal_key", 1, PURE, |call: &mut Context<'_>| {
        Ok(match from_number(owned(call.get_raw(0))) {
            Value::Text(text) => key(&text).into(),
            other => other,
        })
    })?;
    connection.create_scalar_function("vltava_number", 1, PURE, move |call: &mut Context<'_>| {
        let value = call.get_raw(0);
        Ok(value.as_str().map_or_else(|_| owned(value), |text| to_number(text, &run)))
    })?;
    connection.create_collation(COLLATION, compare)
}
