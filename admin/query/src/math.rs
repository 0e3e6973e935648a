//! SQLite's math functions. The bundled library includes them only with a compiler flag, which `cargo install --git`
//! would not pass on.

use rusqlite::Connection;
use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::types::{Value, ValueRef};

/// The flags of a function whose result depends only on its arguments.
pub const PURE: FunctionFlags = FunctionFlags::SQLITE_UTF8.union(FunctionFlags::SQLITE_DETERMINISTIC);

type Unary = fn(f64) -> f64;
type Binary = fn(f64, f64) -> f64;

unsafe extern "C" {
    /// `f64::asinh` calls `hypot`, whose current symbol version needs glibc 2.35. RHEL 9 has 2.34.
    safe fn asinh(x: f64) -> f64;
}

const ROUNDING: [(&str, Unary); 4] =
    [("ceil", f64::ceil), ("ceiling", f64::ceil), ("floor", f64::floor), ("trunc", f64::trunc)];

const UNARY: &[(&str, Unary)] = &[
    ("acos", f64::acos),
    ("acosh", f64::acosh),
    ("asin", f64::asin),
    ("asinh", |x| asinh(x)),
    ("atan", f64::atan),
    ("atanh", f64::atanh),
    ("cos", f64::cos),
    ("cosh", f64::cosh),
    ("degrees", f64::to_degrees),
    ("exp", f64::exp),
    ("ln", |x| positive(x).ln()),
    ("log", |x| positive(x).log10()),
    ("log10", |x| positive(x).log10()),
    ("log2", |x| positive(x).log2()),
    ("radians", f64::to_radians),
    ("sin", f64::sin),
    ("sinh", f64::sinh),
    ("sqrt", f64::sqrt),
    ("tan", f64::tan),
    ("tanh", f64::tanh),
];

const BINARY: &[(&str, Binary)] = &[
    ("atan2", f64::atan2),
    ("log", |base, x| if base == 1.0 { f64::NAN } else { positive(x).ln() / positive(base).ln() }),
    ("mod", |x, y| x % y),
    ("pow", f64::powf),
    ("power", f64::powf),
];

/// SQLite turns NaN into null, which is the result outside a function's domain.
fn positive(number: f64) -> f64 {
    if number > 0.0 { number } else { f64::NAN }
}

/// Applies numeric affinity: text that spells a number becomes that number, and other values are unchanged.
pub fn numeric(value: ValueRef<'_>) -> ValueRef<'_> {
    let ValueRef::Text(bytes) = value else { return value };
    let text = str::from_utf8(bytes).unwrap_or_default().trim_matches(|it| matches!(it, ' ' | '\t'..='\r'));
    // Rust would also parse `inf` and `nan`.
    if !text.ends_with(|it: char| it.is_ascii_digit() || it == '.') {
        return value;
    }
    text.parse().map(ValueRef::Integer).or_else(|_| text.parse().map(ValueRef::Real)).unwrap_or(value)
}

pub fn real(value: ValueRef<'_>) -> Option<f64> {
    match numeric(value) {
        ValueRef::Integer(number) => Some(number as f64),
        ValueRef::Real(number) => Some(number),
        _ => None,
    }
}

pub fn register(connection: &Connection) -> rusqlite::Result<()> {
    for (name, round) in ROUNDING {
        connection.create_scalar_function(name, 1, PURE, move |call: &mut Context<'_>| {
            Ok(match numeric(call.get_raw(0)) {
                ValueRef::Integer(number) => Value::Integer(number),
                ValueRef::Real(number) => Value::Real(round(number)),
                _ => Value::Null,
            })
        })?;
    }
    for &(name, function) in UNARY {
        connection.create_scalar_function(name, 1, PURE, move |call: &mut Context<'_>| {
            Ok(real(call.get_raw(0)).map(function))
        })?;
    }
    for &(name, function) in BINARY {
        connection.create_scalar_function(name, 2, PURE, move |call: &mut Context<'_>| {
            Ok(real(call.get_raw(0)).zip(real(call.get_raw(1))).map(|(x, y)| function(x, y)))
        })?;
    }
    connection.create_scalar_function("pi", 0, PURE, |_: &mut Context<'_>| Ok(std::f64::consts::PI))
}
