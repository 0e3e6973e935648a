//! Finds a field in JSON without building a tree, and keeps all digits of its numbers.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::VecDeque;
use std::fmt;

use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;
use vltava_model::value_types::ValueType;

use crate::spelling;

pub(crate) const BYTE_ORDER_MARK: &str = "\u{feff}";

/// Each name of a path is a level of recursion.
pub const PATH_NAMES_MAX: usize = 32;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Lookup<'a> {
    /// The field's JSON.
    Found(&'a str),
    Missing,
    NotJson,
}

/// A value as SQLite has it.
#[derive(Clone, PartialEq, Debug)]
pub enum Scalar<'a> {
    Null,
    Integer(i64),
    Real(f64),
    Text(Cow<'a, str>),
}

/// For duplicate keys, the first one wins. Within an array, a name is an index from 0, or `#-1` for the last item.
/// A byte order mark, `NaN` and `Infinity` are accepted, because common producers write them.
pub fn lookup<'a>(json: &'a [u8], path: &[String]) -> Lookup<'a> {
    // Checked at once, which is faster than for each string.
    let Ok(json) = std::str::from_utf8(json) else { return Lookup::NotJson };
    let json = without_byte_order_mark(json);
    let found = lookup_strict(json, path);
    if found != Lookup::NotJson {
        return found;
    }
    let Some(strict) = mask_non_finite(json) else { return found };
    match lookup_strict(&strict, path) {
        Lookup::Found(field) => {
            let start = field.as_ptr().addr() - strict.as_ptr().addr();
            Lookup::Found(&json[start..start + field.len()])
        }
        Lookup::Missing => Lookup::Missing,
        Lookup::NotJson => Lookup::NotJson,
    }
}

pub(crate) fn without_byte_order_mark(json: &str) -> &str {
    json.strip_prefix(BYTE_ORDER_MARK).unwrap_or(json)
}

/// Overwrites `NaN` and `Infinity` with digits, so that all offsets stay valid. `None` if there is neither.
pub(crate) fn mask_non_finite(json: &str) -> Option<String> {
    const WORDS: [&str; 2] = ["NaN", "Infinity"];
    if !json.trim_start().starts_with(['{', '[']) || !WORDS.iter().any(|word| json.contains(word)) {
        return None;
    }
    let mut masked = json.as_bytes().to_vec();
    for (at, (_, is_in_string)) in spelling::mark_strings(json.as_bytes(), false).enumerate() {
        if !is_in_string
            && let Some(word) = WORDS.iter().find(|word| masked[at..].starts_with(word.as_bytes()))
        {
            masked[at..at + word.len()].fill(b'1');
        }
    }
    String::from_utf8(masked).ok()
}

/// Removes the whitespace between tokens.
pub fn minify(json: &str) -> String {
    String::from_utf8_lossy(&spelling::minify(json.as_bytes(), false)).into_owned()
}

fn lookup_strict<'a>(json: &'a str, path: &[String]) -> Lookup<'a> {
    let mut parser = serde_json::Deserializer::from_str(json);
    match Path(path).deserialize(&mut parser).and_then(|found| parser.end().map(|()| found)) {
        Ok(Some(field)) => Lookup::Found(field),
        Ok(None) => Lookup::Missing,
        Err(_) => Lookup::NotJson,
    }
}

/// The names of an object's members; none for anything else.
pub fn names(json: &[u8]) -> Vec<String> {
    let json = without_byte_order_mark(str::from_utf8(json).unwrap_or_default());
    let masked = mask_non_finite(json);
    let members: Result<std::collections::BTreeMap<String, IgnoredAny>, _> =
        serde_json::from_str(masked.as_deref().unwrap_or(json));
    members.map(|members| members.into_keys().collect()).unwrap_or_default()
}

impl<'a> Scalar<'a> {
    /// Takes what [`lookup`] has found. Objects, arrays and integers beyond 64 bits become their text.
    pub fn of_json(json: &'a str) -> Self {
        match json.as_bytes() {
            b"null" | b"NaN" => Self::Null,
            b"Infinity" => Self::Real(f64::INFINITY),
            b"-Infinity" => Self::Real(f64::NEG_INFINITY),
            b"true" => Self::Integer(1),
            b"false" => Self::Integer(0),
            [b'"', inner @ .., b'"'] if !inner.contains(&b'\\') => Self::Text(json[1..json.len() - 1].into()),
            // Half of a surrogate pair stays as it is written.
            [b'"', ..] => Self::Text(serde_json::from_str::<String>(json).map_or(json.into(), Cow::Owned)),
            _ => Self::of_number(json).unwrap_or(Self::Text(json.into())),
        }
    }

    /// Converts a string that a schema declares to be a number.
    #[must_use]
    pub fn with_type(self, value_type: Option<ValueType>) -> Self {
        match (&self, value_type) {
            (Self::Text(text), Some(ValueType::Decimal | ValueType::Number)) => {
                Self::of_number(text).unwrap_or(self)
            }
            (Self::Text(text), Some(ValueType::Float)) => match text.parse::<f64>() {
                Ok(number) if number.is_nan() => Self::Null,
                Ok(number) => Self::Real(number),
                Err(_) => self,
            },
            _ => self,
        }
    }

    /// `None` unless it is a number that loses no digit before its point.
    pub fn of_number(text: &str) -> Option<Self> {
        let is_real = || {
            text.contains(['.', 'e', 'E']) && text.starts_with(|it: char| it == '-' || it.is_ascii_digit())
        };
        text.parse()
            .ok()
            .map(Self::Integer)
            .or_else(|| is_real().then(|| text.parse().ok().map(Self::Real))?)
    }

    /// As in SQLite: every number is less than every text, and null is neither.
    pub fn compare(&self, other: &Scalar<'_>) -> Option<Ordering> {
        match (self, other) {
            (Self::Null, _) | (_, Scalar::Null) => None,
            (Self::Text(one), Scalar::Text(other)) => Some(one.as_bytes().cmp(other.as_bytes())),
            (Self::Text(_), _) => Some(Ordering::Greater),
            (_, Scalar::Text(_)) => Some(Ordering::Less),
            (Self::Integer(one), Scalar::Integer(other)) => Some(one.cmp(other)),
            (Self::Real(one), Scalar::Real(other)) => one.partial_cmp(other),
            // Many large integers round to the same real.
            (Self::Integer(one), Scalar::Real(other)) => {
                Some((*one as f64).partial_cmp(other)?.then(i128::from(*one).cmp(&(*other as i128))))
            }
            (Self::Real(_), Scalar::Integer(_)) => other.compare(self).map(Ordering::reverse),
        }
    }
}

#[derive(Clone, Copy)]
struct Path<'p>(&'p [String]);

/// Tells whether a member has this name.
struct Name<'p>(&'p str);

impl<'de> DeserializeSeed<'de> for Path<'_> {
    type Value = Option<&'de str>;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<Self::Value, D::Error> {
        match self.0 {
            [] => Ok(Some(<&RawValue>::deserialize(parser)?.get())),
            _ => parser.deserialize_any(self),
        }
    }
}

macro_rules! has_no_fields {
    ($($visit:ident($($value:ty)?)),*) => {
        $(fn $visit<E: Error>(self $(, _: $value)?) -> Result<Self::Value, E> {
            Ok(None)
        })*
    };
}

impl<'de> Visitor<'de> for Path<'_> {
    type Value = Option<&'de str>;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("JSON")
    }

    has_no_fields!(
        visit_unit(),
        visit_bool(bool),
        visit_i64(i64),
        visit_u64(u64),
        visit_f64(f64),
        visit_str(&str)
    );

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Self::Value, A::Error> {
        let mut found = None;
        while let Some(is_wanted) = members.next_key_seed(Name(&self.0[0]))? {
            match is_wanted && found.is_none() {
                true => found = Some(members.next_value_seed(Path(&self.0[1..]))?),
                false => _ = members.next_value::<IgnoredAny>()?,
            }
        }
        Ok(found.flatten())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self::Value, A::Error> {
        if let Some(from_end) = self.0[0].strip_prefix("#-").and_then(|it| it.parse::<u16>().ok()) {
            let mut last = VecDeque::new();
            while let Some(item) = items.next_element::<&RawValue>()? {
                last.push_back(item.get());
                if last.len() > usize::from(from_end) {
                    last.pop_front();
                }
            }
            let item = last.front().copied().filter(|_| last.len() == usize::from(from_end));
            return Ok(match item.map(|item| lookup_strict(item, &self.0[1..])) {
                Some(Lookup::Found(field)) => Some(field),
                _ => None,
            });
        }
        let (wanted, mut found) = (self.0[0].parse::<usize>().ok(), None);
        for place in 0.. {
            let has_more = match Some(place) == wanted {
                true => items.next_element_seed(Path(&self.0[1..]))?.map(|item| found = item).is_some(),
                false => items.next_element::<IgnoredAny>()?.is_some(),
            };
            if !has_more {
                break;
            }
        }
        Ok(found)
    }
}

impl<'de> DeserializeSeed<'de> for Name<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<bool, D::Error> {
        parser.deserialize_str(self)
    }
}

impl Visitor<'_> for Name<'_> {
    type Value = bool;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("a name")
    }

    fn visit_str<E: Error>(self, name: &str) -> Result<bool, E> {
        Ok(name == self.0)
    }
}
