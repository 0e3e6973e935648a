//! SQLite has no exact numbers, so a decimal stays the text that was decoded, and a collation compares it as a number.

use std::cmp::{Ordering, Reverse};
use std::sync::Arc;

use rusqlite::Connection;
use rusqlite::functions::Context;
use rusqlite::types::{Value, ValueRef};
use vltava_filter::decimal_key;

use crate::conversions::owned;
use crate::math::PURE;
use crate::statement::Run;

pub const COLLATION: &str = "vltava_decimals";
/// Ends a decimal that was made from a number, so that results and text functions can see that number again. Unicode
/// reserves this noncharacter for internal use.
pub const NUMBER_MARK: char = '\u{fdd0}';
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

pub fn unmarked(text: &str) -> &str {
    text.strip_suffix(NUMBER_MARK).unwrap_or(text)
}

/// The inverse of [`from_number`].
pub fn original(value: ValueRef<'_>) -> ValueRef<'_> {
    let Some(number) = value.as_str().ok().and_then(|it| it.strip_suffix(NUMBER_MARK)) else { return value };
    number.parse().map(ValueRef::Integer).or_else(|_| number.parse().map(ValueRef::Real)).unwrap_or(value)
}

/// Accepts only what a decoder writes, so that a string such as `007` in a union stays text.
fn parse(text: &str) -> Parsed<'_> {
    let text = unmarked(text);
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
        Parsed::Negative(_) | Parsed::NotNegative(_) => {
            format!("b{}", decimal_key(unmarked(text)).unwrap_or_default())
        }
        Parsed::Infinity => "c".to_owned(),
        Parsed::Text(_) => format!("d{text}"),
    }
}

/// The nearest real. `None` unless the text is a decimal.
pub fn real(text: &str) -> Option<f64> {
    unmarked(text).parse().ok().filter(|_| !matches!(parse(text), Parsed::Text(_)))
}

pub fn significant_digits(decimal: &str) -> usize {
    decimal.trim_matches(['-', '0', '.']).bytes().filter(u8::is_ascii_digit).count()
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

/// Warns if the text is a number whose digits a real cannot hold. Integers are kept exactly.
pub fn warn_if_rounded(number: &str, run: &Run) {
    if number.len() <= f64::DIGITS as usize || !number.contains(['.', 'e', 'E']) {
        return;
    }
    if let Ok(real) = number.parse::<f64>()
        && plain_notation(number).is_some_and(|exact| compare(&exact, &real.to_string()).is_ne())
    {
        run.warn("a literal or JSON number with more than 15 significant digits is rounded, so it can match the wrong decimal: write the literal as a string without a cast, or read the JSON number with ->");
    }
}

/// Turns a number into a decimal, and leaves other values unchanged.
pub fn from_number(value: Value) -> Value {
    match value {
        Value::Integer(number) => format!("{number}{NUMBER_MARK}").into(),
        // Without the point, a later division would be that of integers.
        Value::Real(number) if number.fract() == 0.0 => format!("{number}.0{NUMBER_MARK}").into(),
        Value::Real(number) => format!("{number}{NUMBER_MARK}").into(),
        other => other,
    }
}

/// Warns if digits may be lost. Text that is no decimal stays text.
pub fn to_number(text: &str, run: &Run) -> Value {
    let Some(real) = real(text) else { return text.to_owned().into() };
    if text.ends_with(NUMBER_MARK) {
        return owned(original(text.into()));
    }
    let mut digits = text;
    if significant_digits(text) > f64::DIGITS as usize {
        run.warn("decimals with more than 15 significant digits can be rounded in arithmetic and numeric functions");
        // An integer holds more digits than a real.
        digits = text.trim_end_matches('0').strip_suffix('.').unwrap_or(text);
    }
    digits.parse().map_or(Value::Real(real), Value::Integer)
}

/// Drops the fraction without passing through a real, if the rest fits an integer.
fn to_whole(text: &str, run: &Run) -> Value {
    let whole = text.split('.').next().and_then(|it| it.parse().ok());
    whole.map_or_else(|| to_number(text, run), Value::Integer)
}

pub fn register(connection: &Connection, run: &Arc<Run>) -> rusqlite::Result<()> {
    connection.create_scalar_function("vltava_decimal", 1, PURE, |call: &mut Context<'_>| {
        Ok(from_number(owned(call.get_raw(0))))
    })?;
    connection.create_scalar_function("vltava_decimal_key", 1, PURE, |call: &mut Context<'_>| {
        Ok(match from_number(owned(call.get_raw(0))) {
            Value::Text(text) => key(&text).into(),
            other => other,
        })
    })?;
    for (name, convert) in
        [("vltava_number", to_number as fn(&str, &Run) -> Value), ("vltava_whole", to_whole)]
    {
        let run = run.clone();
        connection.create_scalar_function(name, 1, PURE, move |call: &mut Context<'_>| {
            let value = call.get_raw(0);
            Ok(value.as_str().map_or_else(|_| owned(value), |text| convert(text, &run)))
        })?;
    }
    connection.create_scalar_function("vltava_original", 1, PURE, |call: &mut Context<'_>| {
        Ok(owned(original(call.get_raw(0))))
    })?;
    connection.create_collation(COLLATION, compare)
}
