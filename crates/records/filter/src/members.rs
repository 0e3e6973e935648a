//! Finds several fields of a JSON object with one parse.

use std::fmt;
use std::ops::Range;

use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, Visitor};
use serde_json::value::RawValue;

use crate::json::{self, Lookup};

/// The names of the top-level members that are wanted.
pub struct Members {
    /// Sorted.
    names: Vec<String>,
}

/// The bytes of each wanted member in one text. `None` if each lookup parses the text itself.
pub struct Outline(Option<Vec<Option<Range<usize>>>>);

impl Members {
    pub fn new(mut names: Vec<String>) -> Self {
        names.sort_unstable();
        Self { names }
    }

    fn position(&self, name: &str) -> Option<usize> {
        self.names.binary_search_by(|it| it.as_str().cmp(name)).ok()
    }

    pub fn outline(&self, json: &[u8]) -> Outline {
        let Some(text) = str::from_utf8(json).ok().filter(|_| self.names.len() > 1) else {
            return Outline(None);
        };
        let text = json::without_byte_order_mark(text);
        let parse = |text: &str| {
            let mut parser = serde_json::Deserializer::from_str(text);
            let start = text.as_ptr().addr().wrapping_sub(json.len() - text.len());
            let spans = parser.deserialize_map(Spans { members: self, start }).ok()?;
            parser.end().is_ok().then_some(spans)
        };
        Outline(parse(text).or_else(|| parse(&json::mask_non_finite(text)?)))
    }

    /// Like [`json::lookup`], with the outline of `json`.
    pub fn lookup<'a>(&self, json: &'a [u8], outline: &Outline, path: &[String]) -> Lookup<'a> {
        let Some(span) = outline.0.as_ref().and_then(|spans| spans.get(self.position(path.first()?)?)) else {
            return json::lookup(json, path);
        };
        match (span.clone().map(|span| &json[span]), &path[1..]) {
            (None, _) => Lookup::Missing,
            (Some(member), []) => str::from_utf8(member).map_or(Lookup::NotJson, Lookup::Found),
            // `NaN` is JSON only within an object, and has no members.
            (Some(member), rest) => match json::lookup(member, rest) {
                Lookup::NotJson => Lookup::Missing,
                found => found,
            },
        }
    }
}

struct Spans<'m> {
    members: &'m Members,
    /// The address at which offsets start.
    start: usize,
}

impl<'de> Visitor<'de> for Spans<'_> {
    type Value = Vec<Option<Range<usize>>>;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Self::Value, A::Error> {
        let mut spans = vec![None; self.members.names.len()];
        while let Some(position) = object.next_key_seed(Position(self.members))? {
            match position.map(|it| &mut spans[it]) {
                Some(span @ None) => {
                    let member = object.next_value::<&RawValue>()?.get();
                    let start = member.as_ptr().addr().wrapping_sub(self.start);
                    *span = Some(start..start + member.len());
                }
                _ => _ = object.next_value::<IgnoredAny>()?,
            }
        }
        Ok(spans)
    }
}

/// Looks a name up among the wanted ones.
struct Position<'m>(&'m Members);

impl<'de> DeserializeSeed<'de> for Position<'_> {
    type Value = Option<usize>;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<Self::Value, D::Error> {
        parser.deserialize_str(self)
    }
}

impl Visitor<'_> for Position<'_> {
    type Value = Option<usize>;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("a name")
    }

    fn visit_str<E: Error>(self, name: &str) -> Result<Self::Value, E> {
        Ok(self.0.position(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outline_finds_what_a_lookup_finds() {
        let members = Members::new(["b", "a", "0", "a", "é"].map(str::to_owned).into());
        let objects = [
            r#" {"a": {"x": [1, 2]}, "b": "t", "a": 3, "c": 4} "#,
            "\u{feff}{\"b\": -Infinity, \"a\": {\"x\": NaN}, \"\\u00e9\": null}",
            r#"{"a": NaN}"#,
            "{}",
        ];
        for text in objects.into_iter().chain([r#"[{"x": 1}]"#, r#"{"a": 1} x"#, r#"{"a": 1, "#, "7", ""]) {
            let outline = members.outline(text.as_bytes());
            assert_eq!(outline.0.is_some(), objects.contains(&text), "{text}");
            for path in ["", "a", "b", "c", "é", "0 x", "a x", "a x 1", "b x"] {
                let path: Vec<_> = path.split_whitespace().map(str::to_owned).collect();
                let expected = json::lookup(text.as_bytes(), &path);
                assert_eq!(members.lookup(text.as_bytes(), &outline, &path), expected, "{path:?} in {text}");
            }
        }
    }
}
