//! Readable forms of the dates and times that a schema stores as numbers. The JSON keeps its numbers, so that copied text
//! still finds its record.

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};
use vltava_model::value_types::{TimeUnit, ValueType, ValueTypes};

const NOTES_MAX: usize = 100;
const SECONDS_PER_DAY: i64 = 86_400;
const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// By the position of each number in UTF-16 code units, in which JavaScript counts. `json` may be truncated.
pub fn time_notes(json: &str, types: &ValueTypes) -> BTreeMap<usize, String> {
    let notes = types.iter().take_while(|(at, _)| *at < json.len()).filter_map(|(at, value_type)| {
        let (before, rest) = json.split_at_checked(at)?;
        let length = rest.find(|next: char| next != '-' && !next.is_ascii_digit())?;
        let note = note(rest[..length].parse().ok()?, value_type)?;
        Some((before.encode_utf16().count(), note))
    });
    notes.take(NOTES_MAX).collect()
}

fn note(number: i64, value_type: ValueType) -> Option<String> {
    match value_type {
        ValueType::Date => {
            Some(DateTime::from_timestamp(number.checked_mul(SECONDS_PER_DAY)?, 0)?.date_naive().to_string())
        }
        // Debezium also stores intervals in this type, which would wrap around.
        ValueType::Time(unit) if (0..SECONDS_PER_DAY * unit.per_second()).contains(&number) => {
            Some(instant(number, unit)?.time().to_string())
        }
        ValueType::Timestamp(unit) => Some(instant(number, unit)?.to_string()),
        _ => None,
    }
}

fn instant(number: i64, unit: TimeUnit) -> Option<DateTime<Utc>> {
    let per_second = unit.per_second();
    let nanos = number.rem_euclid(per_second) * (NANOS_PER_SECOND / per_second);
    DateTime::from_timestamp(number.div_euclid(per_second), u32::try_from(nanos).ok()?)
}
