//! When a record is due, and whether it replaces others: by its headers and its batch alone, so that every replica
//! finds the same. What was accepted once must be read alike for ever.

use chrono::{DateTime, Datelike};
use vltava_model::batch::{BatchHeader, RecordHeader, RecordView};
use vltava_model::durations::{DurationError, parse_duration_ms};
use vltava_model::seeded::{SeededBug, seeded};
use vltava_model::timestamps::{is_plausible_time, parse_zoned_time, utc_text};

pub(crate) const DELIVER_AT: &str = "deliver-at";
pub(crate) const DELIVER_AFTER: &str = "deliver-after";
pub(crate) const DELIVER_REPLACE: &str = "deliver-replace";
/// Of a copy: when it was due.
pub(crate) const DELIVERED_AT: &str = "delivered-at";

/// The end of the year 9999.
const DUE_MAX_MS: i64 = 253_402_300_799_999;
/// As milliseconds these are in 1970; as seconds, between 2001 and 2286.
const LIKE_SECONDS: std::ops::Range<i64> = 1_000_000_000..10_000_000_000;
/// How much of a value an error repeats, in bytes.
const SHOWN_BYTES: usize = 64;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Timing {
    /// In milliseconds since 1970, and not before then.
    pub due_ms: i64,
    pub effect: Effect,
}

/// What a record does to those that wait with its key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Effect {
    Add,
    Replace,
    /// It is not delivered itself.
    Cancel,
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TimingError {
    #[error(
        "its header {DELIVER_AT} is {0:?}, not milliseconds since 1970 or a date with its zone, as in \
         2030-01-31T09:00:00+01:00"
    )]
    Date(String),
    #[error("its header {DELIVER_AT} is {0}, which looks like seconds: give milliseconds since 1970")]
    Seconds(i64),
    #[error(
        "its header {DELIVER_AFTER} is {0:?}, not a duration with units, as in 500ms, 1.5s, 1h30m, 7d or PT5M"
    )]
    Duration(String),
    #[error("its header {0} names a time after the year 9999")]
    TooLate(&'static str),
    #[error("it has the header {DELIVER_REPLACE}, but no key that says which records it replaces")]
    NoKey,
}

impl Timing {
    /// For a record that is appended at `append_ms`, and due at `default_ms` unless it says otherwise. Of several
    /// headers with one name the last counts.
    #[inline]
    pub fn parse(record: &RecordView<'_>, append_ms: i64, default_ms: i64) -> Result<Self, TimingError> {
        let (mut at, mut after, mut replaces) = (None, None, false);
        for (name, value) in record.headers() {
            let value = value.unwrap_or_default().trim_ascii();
            if name == DELIVER_AT.as_bytes() {
                at = Some(date(value)?);
            } else if name == DELIVER_AFTER.as_bytes() {
                let due_ms = duration(value)?.saturating_add(append_ms);
                after = Some(within_range(due_ms, DELIVER_AFTER)?);
            } else if name == DELIVER_REPLACE.as_bytes() {
                replaces = !value.eq_ignore_ascii_case(b"false");
            }
        }
        let effect = match (replaces, record.key, record.value) {
            (false, Some(_), _) if seeded(SeededBug::ReplacesByKeyAlone) => Effect::Replace,
            (false, _, _) => Effect::Add,
            (true, None, _) => return Err(TimingError::NoKey),
            (true, Some(_), Some(_)) => Effect::Replace,
            (true, Some(_), None) => Effect::Cancel,
        };
        Ok(Self { due_ms: at.or(after).unwrap_or(default_ms).max(0), effect })
    }

    /// For a record of a log; `None` if it was appended while the topic had no `deliver.to`.
    #[inline]
    pub fn of(batch: &BatchHeader, record: &RecordView<'_>) -> Option<Self> {
        // The leader has refused every record that can't be parsed.
        batch.is_scheduled.then(|| Self::parse(record, batch.max_timestamp, batch.base_timestamp).ok())?
    }
}

/// Whether a record with these headers replaces or cancels the waiting records with its key.
pub fn is_replacement(headers: &[RecordHeader]) -> bool {
    let header = headers.iter().rfind(|header| header.key == DELIVER_REPLACE);
    header.is_some_and(|it| {
        !it.value.as_deref().unwrap_or_default().trim_ascii().eq_ignore_ascii_case(b"false")
    })
}

/// Prepares the headers of a record that was not written for a scheduled topic, such as a dead letter. Renames those for
/// which the topic would refuse it, and those by which it would cancel other records.
pub fn ignore_unsafe_headers(headers: &mut [RecordHeader], append_ms: i64) {
    for header in headers {
        let value = header.value.as_deref().unwrap_or_default().trim_ascii();
        let is_safe = match header.key.as_str() {
            DELIVER_AT => date(value).is_ok(),
            DELIVER_AFTER => duration(value).is_ok_and(|ms| ms.saturating_add(append_ms) <= DUE_MAX_MS),
            name => name != DELIVER_REPLACE,
        };
        if !is_safe {
            header.key.insert_str(0, "ignored-");
        }
    }
}

/// Whether a copy keeps the headers of this name. A consumer that passes all headers on to a retry topic must not pass
/// on a time that is over.
pub(crate) fn is_copied(name: &[u8]) -> bool {
    let is_own =
        [DELIVER_AT, DELIVER_AFTER, DELIVER_REPLACE, DELIVERED_AT].iter().any(|own| own.as_bytes() == name);
    !is_own || seeded(SeededBug::CopiesScheduleHeaders)
}

/// A warning if this header is a `deliver-at` with a number that was probably meant as a delay or a date.
/// Such numbers have always been accepted, so they can't be refused.
pub fn implausible_header_warning(name: &[u8], value: &[u8]) -> Option<String> {
    if name != DELIVER_AT.as_bytes() {
        return None;
    }
    let value = value.trim_ascii();
    let due_ms = number(value).filter(|ms| !is_plausible_time(*ms) && date(value).is_ok())?;
    Some(format!(
        "the header {DELIVER_AT}={due_ms} is read as {}; if you meant another time, write milliseconds since 1970 \
         or a date as in 2030-01-31T09:00Z, or use {DELIVER_AFTER} for a delay",
        utc_text(due_ms)
    ))
}

fn date(value: &[u8]) -> Result<i64, TimingError> {
    let due_ms = match number(value) {
        Some(number) if LIKE_SECONDS.contains(&number) => return Err(TimingError::Seconds(number)),
        Some(number) => number,
        None => {
            let date = std::str::from_utf8(value).ok().and_then(parse_zoned_time);
            // With an abbreviated year, the record would be delivered at once.
            let date = date.filter(|date| date.year() >= 1000 || is_rfc_3339(value));
            let date = date.ok_or_else(|| TimingError::Date(shown(value)))?;
            // Rounded up: never early.
            date.timestamp_millis() + i64::from(date.timestamp_subsec_nanos() % 1_000_000 != 0)
        }
    };
    within_range(due_ms, DELIVER_AT)
}

/// Returns milliseconds. A negative delay, as computed from a deadline that has passed, counts as 0.
fn duration(value: &[u8]) -> Result<i64, TimingError> {
    let invalid = || TimingError::Duration(shown(value));
    let text = std::str::from_utf8(value).map_err(|_| invalid())?;
    let parsed = match text.strip_prefix('-') {
        Some(length) => parse_duration_ms(length).map(|_| 0),
        // Java puts a sign on each field.
        None if text.starts_with("PT-") => parse_duration_ms(&text.replace('-', "")).map(|_| 0),
        None => parse_duration_ms(text),
    };
    parsed.map_err(|error| match error {
        DurationError::Invalid(_) => invalid(),
        DurationError::TooLong(_) => TimingError::TooLate(DELIVER_AFTER),
    })
}

/// Saturates instead of overflowing.
fn number(digits: &[u8]) -> Option<i64> {
    let is_number = !digits.is_empty() && digits.iter().all(u8::is_ascii_digit);
    is_number.then(|| {
        digits.iter().fold(0_i64, |sum, digit| sum.saturating_mul(10).saturating_add(i64::from(digit - b'0')))
    })
}

fn is_rfc_3339(value: &[u8]) -> bool {
    std::str::from_utf8(value).is_ok_and(|text| DateTime::parse_from_rfc3339(text).is_ok())
}

fn within_range(due_ms: i64, header: &'static str) -> Result<i64, TimingError> {
    if due_ms <= DUE_MAX_MS { Ok(due_ms) } else { Err(TimingError::TooLate(header)) }
}

fn shown(value: &[u8]) -> String {
    String::from_utf8_lossy(&value[..value.len().min(SHOWN_BYTES)]).into_owned()
}

#[cfg(test)]
mod tests {
    use vltava_model::batch::{BatchBuilder, Compression};

    use super::*;

    const APPENDED: i64 = 1_800_000_000_000;
    const DEFAULT: i64 = APPENDED + 7;

    fn parse(
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[(&str, &str)],
    ) -> Result<Timing, TimingError> {
        let header = |(name, value): &(&str, &str)| RecordHeader::new(*name, Some(value.to_string().into()));
        let mut batch = BatchBuilder::new(Compression::None);
        batch.append(5, key, value, &headers.iter().map(header).collect::<Vec<_>>()).unwrap();
        let mut parsed = None;
        batch.build_batch().visit(|record| parsed = Some(Timing::parse(&record, APPENDED, DEFAULT))).unwrap();
        parsed.unwrap()
    }

    fn due(headers: &[(&str, &str)]) -> Result<i64, TimingError> {
        parse(None, None, headers).map(|timing| timing.due_ms)
    }

    #[test]
    fn a_date_goes_before_a_duration_and_that_before_the_default() {
        assert_eq!(due(&[("other", "1")]), Ok(DEFAULT));
        assert_eq!(due(&[(DELIVER_AFTER, "1s")]), Ok(APPENDED + 1000));
        assert_eq!(due(&[(DELIVER_AT, "12"), (DELIVER_AFTER, "1s")]), Ok(12));
        assert_eq!(due(&[(DELIVER_AT, "12"), (DELIVER_AT, " 13 ")]), Ok(13));
    }

    #[test]
    fn dates_need_a_zone_and_are_rounded_up() {
        for (text, ms) in [
            ("2027-01-15T08:00:00Z", 1_800_000_000_000),
            ("2027-01-15 09:00:00+01:00", 1_800_000_000_000),
            ("2027-01-15T08:00:00.000001Z", 1_800_000_000_001),
            ("1800000000000", 1_800_000_000_000),
            ("1969-01-01T00:00:00Z", 0),
        ] {
            assert_eq!(due(&[(DELIVER_AT, text)]), Ok(ms), "{text}");
        }
        for text in [
            "",
            "tomorrow",
            "2027-01-15",
            "2027-01-15T08:00:00",
            "2027-02-30T08:00:00Z",
            "-5",
            "1.5",
            "30-01-31T09:00Z",
            "now",
        ] {
            assert_eq!(due(&[(DELIVER_AT, text)]), Err(TimingError::Date(text.to_owned())));
        }
        assert_eq!(due(&[(DELIVER_AT, "1800000000")]), Err(TimingError::Seconds(1_800_000_000)));
        assert_eq!(due(&[(DELIVER_AT, &"9".repeat(30))]), Err(TimingError::TooLate(DELIVER_AT)));
    }

    #[test]
    fn only_unsafe_headers_are_ignored() {
        for (name, value, is_kept) in [
            (DELIVER_AT, "tomorrow", false),
            (DELIVER_AT, "2027-01-15T08:00Z", true),
            (DELIVER_AFTER, "", false),
            (DELIVER_AFTER, "2930000d", false),
            (DELIVER_AFTER, "5m", true),
            (DELIVER_REPLACE, "true", false),
            ("other", "", true),
        ] {
            let mut headers = [RecordHeader::new(name, Some(value.into()))];
            ignore_unsafe_headers(&mut headers, APPENDED);
            assert_eq!(headers[0].key == name, is_kept, "{name}={value}");
            assert!(due(&[(&headers[0].key, value)]).is_ok(), "{name}={value}");
        }
    }

    #[test]
    fn durations_need_units() {
        for (text, ms) in
            [("0", 0), ("500ms", 500), ("90s", 90_000), ("1h30m", 5_400_000), ("7d", 604_800_000)]
        {
            assert_eq!(due(&[(DELIVER_AFTER, text)]), Ok(APPENDED + ms), "{text}");
        }
        for text in ["", "90", "s", "1h30", "-1", "--1s", "P1M"] {
            assert_eq!(due(&[(DELIVER_AFTER, text)]), Err(TimingError::Duration(text.to_owned())));
        }
        let endless = format!("{}d", "9".repeat(30));
        assert_eq!(due(&[(DELIVER_AFTER, &endless)]), Err(TimingError::TooLate(DELIVER_AFTER)));
    }

    #[test]
    fn times_and_delays_have_many_spellings() {
        for (name, text, delay_ms) in [
            (DELIVER_AFTER, "0", 0),
            (DELIVER_AFTER, "1m1s1ms", 61_001),
            (DELIVER_AT, " 1800000000000", 0),
            (DELIVER_AT, "2027-01-15 08:00:00z", 0),
            (DELIVER_AFTER, "1.5s", 1500),
            (DELIVER_AFTER, "1S", 1000),
            (DELIVER_AFTER, "1m 1s", 61_000),
            (DELIVER_AFTER, "PT5M", 300_000),
            (DELIVER_AFTER, "-5s", 0),
            (DELIVER_AFTER, "PT-1M-5S", 0),
            (DELIVER_AT, "2027-01-15T08:00Z", 0),
            (DELIVER_AT, "2027-01-15T09:00:00+0100", 0),
            (DELIVER_AT, "20270115T080000Z", 0),
        ] {
            assert_eq!(due(&[(name, text)]), Ok(APPENDED + delay_ms), "{text}");
        }
    }

    #[test]
    fn only_the_header_makes_a_record_replace_others() {
        let effect = |key, value, headers| parse(key, value, headers).map(|timing| timing.effect);
        assert_eq!(effect(Some(b"k"), None, &[]), Ok(Effect::Add));
        assert_eq!(effect(Some(b"k"), Some(b""), &[(DELIVER_REPLACE, "")]), Ok(Effect::Replace));
        assert_eq!(effect(Some(b"k"), None, &[(DELIVER_REPLACE, "true")]), Ok(Effect::Cancel));
        assert_eq!(effect(Some(b"k"), None, &[(DELIVER_REPLACE, "False")]), Ok(Effect::Add));
        assert_eq!(effect(None, None, &[(DELIVER_REPLACE, "")]), Err(TimingError::NoKey));
    }
}
