//! Times on the command line: each command's default zone, and warnings on standard error. Commands print the
//! parsed time with [`time_text`], so that the user can check it.

use std::collections::BTreeSet;
use std::sync::Mutex;

use chrono::{DateTime, FixedOffset, Local, SecondsFormat, TimeZone, Utc};
use vltava_model::locking::MutexExt;
use vltava_model::timestamps::parse_time;

/// The accepted forms, for help texts.
pub const FORMS: &str = "\
Times:
  2026-12-01, 2026-12-01T10:00, '2026-12-01 10:00:30', 10:00   in this machine's time zone
  2026-12-01T10:00Z, 2026-12-01T10:00+02:00                    in another zone
  -10m, 2h, 1h30m, PT5M, now, yesterday                        relative to now
  1796083200, 1796083200000                                    since 1970, in s or ms";

/// The same for `--to-datetime`, where a time without a zone is in UTC as in Kafka's tool.
pub const FORMS_IN_UTC: &str = "\
Times:
  2026-12-01, 2026-12-01T10:00, '2026-12-01 10:00:30', 10:00   in UTC, as in Kafka's tool
  2026-12-01T10:00+02:00                                       in another zone
  -10m, 2h, 1h30m, PT5M, now, yesterday                        relative to now
  1796083200, 1796083200000                                    since 1970, in s or ms";

/// SQL can parse a time for every row.
const WARNINGS_MAX: usize = 5;

pub fn now_ms() -> i64 {
    Utc::now().timestamp_millis()
}

/// Parses a flag's time to milliseconds since 1970. Without a zone it is in this machine's.
pub fn time(text: &str) -> Result<i64, String> {
    time_in(text, &Local).inspect(|time_ms| warn_if_ambiguous(text.trim(), "local time", *time_ms))
}

/// As [`time`], but without a zone it is in UTC.
pub fn flag_time_in_utc(text: &str) -> Result<i64, String> {
    time_in_utc(text).inspect(|time_ms| warn_if_ambiguous(text.trim(), "UTC", *time_ms))
}

/// As [`flag_time_in_utc`] without a warning about the zone, for SQL, where all times are in UTC.
pub fn time_in_utc(text: &str) -> Result<i64, String> {
    time_in(text, &Utc)
}

fn time_in<Z: TimeZone>(text: &str, zone: &Z) -> Result<i64, String> {
    let time = parse_time(text, Utc::now().timestamp_millis(), zone).map_err(|error| error.to_string())?;
    if let Some(warning) = time.warning {
        warn_once(&warning);
    }
    Ok(time.ms)
}

/// Prints only the first few distinct warnings.
pub fn warn_once(warning: &str) {
    static PRINTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    let mut printed = PRINTED.locked();
    if printed.len() < WARNINGS_MAX && printed.insert(warning.to_owned()) {
        eprintln!("vltava: warning: {warning}");
    }
}

/// Commands differ in their default zone, so the same text can select different records in each.
fn warn_if_ambiguous(text: &str, zone: &str, time_ms: i64) {
    let now_ms = Utc::now().timestamp_millis();
    if parse_time(text, now_ms, &Local) != parse_time(text, now_ms, &Utc) {
        warn_once(&format!(
            "`{text}` has no time zone, and this command reads it as {zone}: {}\n  \
             to be explicit, write a date and a time that ends in Z or in an offset such as +02:00",
            time_text(time_ms)
        ));
    }
}

/// A time in this machine's zone, and in UTC if that is another one.
pub fn time_text(time_ms: i64) -> String {
    time_text_in(time_ms, &Local)
}

fn time_text_in<Z: TimeZone>(time_ms: i64, zone: &Z) -> String {
    let Some(utc) = DateTime::from_timestamp_millis(time_ms) else {
        return format!("{time_ms} ms after 1970");
    };
    let text = |time: DateTime<FixedOffset>| time.to_rfc3339_opts(SecondsFormat::AutoSi, true);
    let local = utc.with_timezone(zone).fixed_offset();
    match local.offset().local_minus_utc() {
        0 => text(utc.fixed_offset()),
        _ => format!("{} ({})", text(local), text(utc.fixed_offset())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_without_a_zone_is_read_in_the_one_that_its_flag_has() {
        assert_eq!(time_in_utc("2026-12-01T10:00:00.000"), time("2026-12-01T10:00:00Z"));
        assert_eq!(time_in_utc("2026-12-01T10:00-05:00"), time("2026-12-01T10:00-05:00"));
    }

    #[test]
    fn times_are_shown_with_their_zone() {
        let east = FixedOffset::east_opt(7200).unwrap();
        assert_eq!(
            time_text_in(1_796_083_200_000, &east),
            "2026-12-01T02:00:00+02:00 (2026-12-01T00:00:00Z)"
        );
        assert_eq!(time_text_in(1_796_083_200_500, &Utc), "2026-12-01T00:00:00.500Z");
        assert_eq!(time_text_in(i64::MAX, &Utc), "9223372036854775807 ms after 1970");
    }
}
