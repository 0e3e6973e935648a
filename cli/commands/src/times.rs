//! Parses points in time: dates, durations before now, seconds and milliseconds since 1970. Commands print
//! the parsed time by [`time_text`], so that the user can check it.

use chrono::{
    DateTime, FixedOffset, Local, NaiveDate, NaiveDateTime, NaiveTime, SecondsFormat, TimeZone, Utc,
};
use vltava_node::config::parse_duration;

/// The accepted forms, for help texts.
pub const FORMS: &str = "\
Times:
  2026-12-01, 2026-12-01T10:00, '2026-12-01 10:00:30', 10:00   in this machine's time zone
  2026-12-01T10:00Z, 2026-12-01T10:00+02:00                    in another zone
  -10m, -2h, -7d, now                                          relative to now
  1796083200, 1796083200000                                    since 1970, in s or ms";

/// The same for `--to-datetime`, where a time without a zone is in UTC as in Kafka's tool.
pub const FORMS_IN_UTC: &str = "\
Times:
  2026-12-01, 2026-12-01T10:00, '2026-12-01 10:00:30', 10:00   in UTC, as in Kafka's tool
  2026-12-01T10:00+02:00                                       in another zone
  -10m, -2h, -7d, now                                          relative to now
  1796083200, 1796083200000                                    since 1970, in s or ms";

/// Ranges of numbers in seconds, microseconds and nanoseconds since 1970, with the factor and the divisor
/// that convert them to milliseconds. All others are milliseconds: as those, the first range would be in the
/// years 1970 to 1973, and the others after the year 5138.
const UNITS: [(std::ops::Range<i64>, i64, i64); 3] = [
    (1_000_000_000..100_000_000_000, 1000, 1),
    (100_000_000_000_000..100_000_000_000_000_000, 1, 1000),
    (100_000_000_000_000_000..i64::MAX, 1, 1_000_000),
];

/// Parses a flag's time to milliseconds since 1970. Without a zone it is in this machine's.
pub fn time(text: &str) -> Result<i64, String> {
    time_at(text.trim(), Local::now())
        .inspect(|time_ms| warn_if_ambiguous(text.trim(), "local time", *time_ms))
}

/// As [`time`], but without a zone it is in UTC.
pub fn flag_time_in_utc(text: &str) -> Result<i64, String> {
    time_in_utc(text).inspect(|time_ms| warn_if_ambiguous(text.trim(), "UTC", *time_ms))
}

/// As [`flag_time_in_utc`] without a warning, for SQL, where all times are in UTC.
pub fn time_in_utc(text: &str) -> Result<i64, String> {
    time_at(text.trim(), Utc::now())
}

/// Commands differ in their default zone, so the same text can select different records in each.
fn warn_if_ambiguous(text: &str, zone: &str, time_ms: i64) {
    let now = Local::now();
    if time_at(text, now) != time_at(text, now.to_utc()) {
        eprintln!(
            "vltava: warning: `{text}` has no time zone, and this command reads it as {zone}: {}\n  \
             to be explicit, write a date and a time that ends in Z or in an offset such as +02:00",
            time_text(time_ms)
        );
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

fn time_at<Z: TimeZone>(text: &str, now: DateTime<Z>) -> Result<i64, String> {
    let wrong = || {
        format!(
            "`{text}` is not a valid time: write a date as in 2026-12-01 or 2026-12-01T10:00, how long ago as in -10m or -2h, or \
             milliseconds since 1970"
        )
    };
    if text == "now" {
        return Ok(now.timestamp_millis());
    }
    if let Some(back) = text.strip_prefix('-') {
        if back.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(format!("`{text}` has no unit: write {text}s, {text}m or {text}h for how long ago"));
        }
        let back = parse_duration(back).map_err(|_| wrong())?;
        return Ok(now
            .timestamp_millis()
            .saturating_sub(i64::try_from(back.as_millis()).unwrap_or(i64::MAX)));
    }
    if let Ok(number) = text.parse::<i64>() {
        let unit = UNITS.iter().find(|(range, ..)| range.contains(&number));
        return Ok(unit.map_or(number, |(_, times, parts)| number * times / parts));
    }
    if let Some(time) = zoned(text) {
        return Ok(time);
    }
    let local = local(text, now.date_naive()).ok_or_else(wrong)?;
    let time = now.timezone().from_local_datetime(&local).earliest();
    let time =
        time.ok_or_else(|| format!("there is no {text} in this time zone: clocks were put forward then"))?;
    Ok(time.timestamp_millis())
}

fn zoned(text: &str) -> Option<i64> {
    let text = match text.strip_suffix(['Z', 'z']) {
        Some(time) => format!("{time}+00:00"),
        None => text.to_owned(),
    };
    let formats =
        ["%Y-%m-%dT%H:%M:%S%.f%#z", "%Y-%m-%dT%H:%M%#z", "%Y-%m-%d %H:%M:%S%.f%#z", "%Y-%m-%d %H:%M%#z"];
    let time = formats.iter().find_map(|format| DateTime::parse_from_str(&text, format).ok())?;
    Some(time.timestamp_millis())
}

/// A date, a time of today, or both.
fn local(text: &str, today: NaiveDate) -> Option<NaiveDateTime> {
    let formats = ["%Y-%m-%dT%H:%M:%S%.f", "%Y-%m-%dT%H:%M", "%Y-%m-%d %H:%M:%S%.f", "%Y-%m-%d %H:%M"];
    let moment = formats.iter().find_map(|format| NaiveDateTime::parse_from_str(text, format).ok());
    let time = || {
        let formats = ["%H:%M:%S%.f", "%H:%M"];
        let time = formats.iter().find_map(|format| NaiveTime::parse_from_str(text, format).ok())?;
        Some(today.and_time(time))
    };
    let date = || Some(NaiveDate::parse_from_str(text, "%Y-%m-%d").ok()?.and_time(NaiveTime::MIN));
    moment.or_else(date).or_else(time)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 10:30 on 21 December 2026, two hours east of Greenwich.
    fn read(text: &str) -> Result<i64, String> {
        let zone = FixedOffset::east_opt(7200).unwrap();
        time_at(text, zone.with_ymd_and_hms(2026, 12, 21, 10, 30, 0).unwrap())
    }

    #[test]
    fn times_are_read_as_people_type_them() {
        const NOW: i64 = 1_797_841_800_000;
        const FIRST: i64 = 1_796_083_200_000;
        const HOUR: i64 = 3_600_000;
        for (text, expected) in [
            ("now", NOW),
            ("-10m", NOW - HOUR / 6),
            ("-2h", NOW - 2 * HOUR),
            ("-1d", NOW - 24 * HOUR),
            ("2026-12-01", FIRST - 2 * HOUR),
            ("2026-12-01T10:00", FIRST + 8 * HOUR),
            ("2026-12-01 10:00:30.5", FIRST + 8 * HOUR + 30_500),
            ("2026-12-01T10:00Z", FIRST + 10 * HOUR),
            ("2026-12-01T10:00:00.000Z", FIRST + 10 * HOUR),
            ("2026-12-01T10:00+01:00", FIRST + 9 * HOUR),
            ("2026-12-01 10:00:00+0100", FIRST + 9 * HOUR),
            ("2026-12-01T10:00-05", FIRST + 15 * HOUR),
            ("10:00", NOW - HOUR / 2),
            ("1796083200", FIRST),
            ("1796083200000", FIRST),
            ("1796083200000000", FIRST),
            ("1796083200000000000", FIRST),
            ("5", 5),
            ("0", 0),
        ] {
            assert_eq!(read(text), Ok(expected), "{text}");
        }
    }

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

    #[test]
    fn ambiguous_times_are_refused() {
        for text in ["01/02/2026", "yesterday", "", "2026-13-01", "-soon", "12-01", "1.5"] {
            assert!(read(text).unwrap_err().contains("2026-12-01"), "{text}");
        }
        assert!(read("-10").unwrap_err().contains("-10m"));
    }
}
