//! SQLite has no type for times. A record's timestamp is text that sorts chronologically, and decoded times keep the form that
//! they have in JSON. The binder converts the operands of each comparison to one [`Scale`].

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use chrono::{DateTime, Datelike, NaiveDateTime, NaiveTime, Timelike};
use rusqlite::Connection;
use rusqlite::functions::Context;
use rusqlite::types::{Value, ValueRef};
use vltava_filter::json::Scalar;
use vltava_filter::times::{NANOS_PER_MS, NANOS_PER_SECOND, nanos, unit_nanos};
use vltava_model::locking::MutexExt;
use vltava_model::timestamps::{is_plausible_time, utc_text};
use vltava_model::value_types::{TimeUnit, ValueType};

use crate::statement::{QueryError, Run};
use crate::{conversions, join_keys, math};

/// The years 0 to 9999, in which the texts sort as the times do.
const RANGE_MS: (i64, i64) = (-62_167_219_200_000, 253_402_300_799_999);
const FORM: &[u8; 23] = b"0000-00-00 00:00:00.000";
const PARSED_MAX: usize = 10_000;

/// To milliseconds since 1970, or to what is wrong.
pub type ParseTime = fn(&str) -> Result<i64, String>;

/// Keeps what it has parsed, also so that `-2h` is one time for a whole statement.
pub struct Times {
    parse: ParseTime,
    parsed: Mutex<HashMap<String, i64>>,
}

pub fn text(ms: i64) -> String {
    let time = DateTime::from_timestamp_millis(ms.clamp(RANGE_MS.0, RANGE_MS.1)).unwrap_or_default();
    let parts = [
        time.year().unsigned_abs(),
        time.month(),
        time.day(),
        time.hour(),
        time.minute(),
        time.second(),
        time.timestamp_subsec_millis(),
    ];
    let mut text = *FORM;
    for (digits, mut number) in text.split_mut(|byte| *byte != b'0').zip(parts) {
        for digit in digits.iter_mut().rev() {
            (*digit, number) = (b'0' + (number % 10) as u8, number / 10);
        }
    }
    String::from_utf8_lossy(&text).into_owned()
}

impl Times {
    pub fn new(parse: ParseTime) -> Self {
        Self { parse, parsed: Mutex::default() }
    }

    pub fn ms(&self, time: &str) -> Result<i64, String> {
        let mut parsed = self.parsed.locked();
        if let Some(ms) = parsed.get(time) {
            return Ok(*ms);
        }
        let ms = (self.parse)(time)?;
        if parsed.len() < PARSED_MAX {
            parsed.insert(time.to_owned(), ms);
        }
        Ok(ms)
    }

    /// Parses what a user or an untyped field gives as a time. `target` tells a time of day from one of today.
    pub fn parse_nanos(&self, text: &str, target: Scale) -> Result<i128, String> {
        let time = match target {
            Scale::Decoded(ValueType::Time(_)) => {
                let time: NaiveTime =
                    text.parse().map_err(|_| format!("`{text}` is not a time of day, such as 10:30:00"))?;
                Some(DateTime::UNIX_EPOCH.date_naive().and_time(time))
            }
            // The general parser would drop everything below a millisecond.
            _ => DateTime::parse_from_rfc3339(text)
                .or_else(|_| DateTime::parse_from_rfc3339(&format!("{text}Z")))
                // A month is a common bound, because it also works as a prefix of the text.
                .or_else(|_| DateTime::parse_from_rfc3339(&format!("{text}-01T00:00:00Z")))
                .ok()
                .map(|it| it.naive_utc()),
        };
        Ok(match time {
            Some(time) => {
                i128::from(time.and_utc().timestamp()) * NANOS_PER_SECOND + i128::from(time.nanosecond())
            }
            None => i128::from(self.ms(text)?) * NANOS_PER_MS,
        })
    }
}

/// The inverse of [`text`].
pub fn parse_text(time: &str) -> Option<i64> {
    let ms = NaiveDateTime::parse_from_str(time, "%F %T%.3f").ok()?.and_utc().timestamp_millis();
    // The ends of the range also stand for all times beyond them.
    (text(ms) == time && RANGE_MS.0 < ms && ms < RANGE_MS.1).then_some(ms)
}

/// Formats a time that is stored as a number.
pub fn display(units: i64, value_type: ValueType) -> Option<String> {
    let nanos = nanos(&Scalar::Integer(units), value_type)?;
    let time = DateTime::from_timestamp(
        nanos.div_euclid(NANOS_PER_SECOND).try_into().ok()?,
        nanos.rem_euclid(NANOS_PER_SECOND) as u32,
    )?;
    let format = match value_type {
        ValueType::Date => "%F",
        // MySQL's times can be negative, or longer than a day.
        ValueType::Time(_) => (time.date_naive() == DateTime::UNIX_EPOCH.date_naive()).then_some("%T%.f")?,
        ValueType::Timestamp(TimeUnit::Millis) => "%F %T%.3f",
        ValueType::Timestamp(TimeUnit::Micros) => "%F %T%.6f",
        _ => "%F %T%.9f",
    };
    Some(time.format(format).to_string())
}

/// How a time is represented.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scale {
    /// Any of the spellings that users may write.
    Unknown,
    /// The text of the `timestamp` column.
    Record,
    Decoded(ValueType),
}

/// Rewritten statements name a scale by its index. Of two scales, a comparison uses the later one.
const SCALES: [Scale; 11] = [
    Scale::Unknown,
    Scale::Decoded(ValueType::Time(TimeUnit::Millis)),
    Scale::Decoded(ValueType::Time(TimeUnit::Micros)),
    Scale::Decoded(ValueType::Time(TimeUnit::Nanos)),
    Scale::Decoded(ValueType::DateObject),
    Scale::Decoded(ValueType::Date),
    Scale::Decoded(ValueType::Timestamp(TimeUnit::Millis)),
    Scale::Decoded(ValueType::Timestamp(TimeUnit::Micros)),
    Scale::Decoded(ValueType::Timestamp(TimeUnit::Nanos)),
    Scale::Decoded(ValueType::TimestampText),
    Scale::Record,
];

impl Scale {
    pub fn of(value_type: ValueType) -> Option<Self> {
        Some(Self::Decoded(value_type)).filter(|scale| SCALES.contains(scale))
    }

    pub fn code(self) -> usize {
        SCALES.iter().position(|scale| *scale == self).unwrap_or_default()
    }

    pub fn common(scales: impl Iterator<Item = Self>) -> Option<Self> {
        scales.max_by_key(|scale| scale.code())
    }

    /// Whether SQLite compares its values correctly. Converting to any other scale yields nanoseconds.
    pub fn is_ordered(self) -> bool {
        self == Self::Record || self.unit_nanos().is_some()
    }

    fn unit_nanos(self) -> Option<i128> {
        match self {
            Self::Decoded(value_type) => unit_nanos(value_type),
            Self::Unknown | Self::Record => None,
        }
    }
}

fn convert(value: ValueRef<'_>, source: Scale, target: Scale, run: &Run) -> Result<Value, String> {
    let Some(bytes) = join_keys::bytes(value) else { return Ok(Value::Null) };
    let spelling = String::from_utf8_lossy(&bytes);
    let nanos = match (source, target.unit_nanos(), math::real(value)) {
        (Scale::Decoded(value_type), ..) => {
            let nanos = match value {
                ValueRef::Integer(units) => nanos(&Scalar::Integer(units), value_type),
                ValueRef::Real(units) => unit_nanos(value_type)
                    .map(|unit| i128::from(units as i64) * unit + (units.fract() * unit as f64) as i128),
                // Text can also be a default, or another branch of a union.
                _ => nanos(&Scalar::Text(spelling.clone()), value_type)
                    .or_else(|| run.times.parse_nanos(&spelling, source).ok()),
            };
            match nanos {
                Some(nanos) => nanos,
                None if value_type == ValueType::DateObject => return Ok(Value::Null),
                None => return Ok(conversions::owned(value)),
            }
        }
        // A number that is compared with a numeric field is in that field's unit.
        (_, Some(unit), Some(number)) => {
            let ms = (number * unit as f64 / 1e6).ceil() as i64;
            if let Scale::Decoded(ValueType::Timestamp(unit)) = target
                && !is_plausible_time(ms)
            {
                let unit = match unit {
                    TimeUnit::Millis => "milliseconds",
                    TimeUnit::Micros => "microseconds",
                    TimeUnit::Nanos => "nanoseconds",
                };
                run.warn(format!(
                    "`{spelling}` is read as {}, because the field counts {unit} since 1970; if you meant another time, write it as in '2026-12-01', '2026-12-01T10:00Z' or '-2h'",
                    utc_text(ms)
                ));
            }
            return Ok(conversions::owned(math::numeric(value)));
        }
        _ => run.times.parse_nanos(&spelling, target)?,
    };
    if target == Scale::Record {
        return Ok(
            text(nanos.div_euclid(NANOS_PER_MS).clamp(RANGE_MS.0.into(), RANGE_MS.1.into()) as i64).into()
        );
    }
    Ok(in_units(nanos, target.unit_nanos().unwrap_or(1)))
}

/// A time between two units lies halfway, which keeps its order among whole units.
fn in_units(nanos: i128, unit: i128) -> Value {
    let whole = i64::try_from(nanos / unit).ok().filter(|_| nanos % unit == 0);
    whole.map_or(Value::Real(nanos.div_euclid(unit) as f64 + 0.5), Value::Integer)
}

/// `None` unless both types are times, and `target` is numeric.
pub fn rescale(value: &Scalar<'_>, source: ValueType, target: ValueType) -> Option<Value> {
    Some(in_units(nanos(value, source)?, unit_nanos(target)?))
}

pub fn register(connection: &Connection, run: &Arc<Run>) -> rusqlite::Result<()> {
    let run = run.clone();
    connection.create_scalar_function("vltava_time_text", 2, math::PURE, |call: &mut Context<'_>| {
        let text = match (call.get_raw(0), SCALES.get(usize::from(call.get::<u8>(1)?))) {
            (ValueRef::Integer(units), Some(Scale::Decoded(value_type))) => display(units, *value_type),
            (ValueRef::Real(units), Some(Scale::Decoded(value_type))) => {
                display(units.floor() as i64, *value_type)
            }
            _ => None,
        };
        Ok(text.map_or_else(|| conversions::owned(call.get_raw(0)), Value::Text))
    })?;
    connection.create_scalar_function("vltava_time", 3, math::PURE, move |call: &mut Context<'_>| {
        let scale = |index| {
            call.get::<u8>(index).map(|code| SCALES.get(usize::from(code)).copied().unwrap_or(Scale::Unknown))
        };
        convert(call.get_raw(0), scale(1)?, scale(2)?, &run).map_err(|why| run.fail(QueryError::Invalid(why)))
    })
}
