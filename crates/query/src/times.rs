//! SQLite has no type for times. A timestamp is text in the form that its functions take, and its column has a collation that
//! reads the other side of a comparison as a time. So `timestamp > '2026-12-01T10:00Z'` is exact wherever it stands.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

use chrono::{DateTime, Datelike, Timelike};

pub const COLLATION: &str = "time";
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
        let mut parsed = self.parsed.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(ms) = parsed.get(time) {
            return Ok(*ms);
        }
        let ms = (self.parse)(time)?;
        if parsed.len() < PARSED_MAX {
            parsed.insert(time.to_owned(), ms);
        }
        Ok(ms)
    }

    /// In the form of the column.
    pub fn normal<'a>(&self, time: &'a str) -> Result<Cow<'a, str>, String> {
        let fits = |(byte, form): (u8, &u8)| byte == *form || (*form == b'0' && byte.is_ascii_digit());
        match time.len() == FORM.len() && time.bytes().zip(FORM).all(fits) {
            true => Ok(time.into()),
            false => Ok(text(self.ms(time)?).into()),
        }
    }
}
