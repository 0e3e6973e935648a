//! The JSON path syntax of `find`, `query` and the console.

use crate::json::{self, Lookup, PATH_NAMES_MAX};

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PathError {
    #[error("write a path such as customer.id, items[0].price, items[#-1] or \"log.level\"")]
    Syntax,
    #[error("a path has at most {PATH_NAMES_MAX} names")]
    TooLong,
}

/// Member names and array indexes, from the outside in.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JsonPath {
    pub names: Vec<String>,
}

impl JsonPath {
    /// Parses `a.b[0]."c.d"[#-1]`, with an optional leading `$`.
    pub fn parse(text: &str) -> Result<Self, PathError> {
        let mut names = Vec::new();
        let mut rest = match text.strip_prefix('$').unwrap_or(text) {
            rest if Self::is_rooted(text) => rest,
            _ => take_name(text, &mut names)?,
        };
        while !rest.is_empty() {
            if names.len() == PATH_NAMES_MAX {
                return Err(PathError::TooLong);
            }
            rest = match rest.strip_prefix('.') {
                Some(member) => take_name(member, &mut names)?,
                None => take_index(rest, &mut names)?,
            };
        }
        Ok(Self { names })
    }

    /// Whether `text` can only be a path. `$ref`, for example, is an ordinary member name.
    pub fn is_rooted(text: &str) -> bool {
        text == "$" || ["$.", "$[", "["].iter().any(|start| text.starts_with(start))
    }

    /// If the nested field `log.level` is missing, a top-level member of that name is used.
    pub fn lookup<'a>(&self, json: &'a [u8]) -> Lookup<'a> {
        self.or_dotted(json, json::lookup(json, &self.names))
    }

    /// Completes [`Self::lookup`] from what was `found` at the nested path.
    pub(crate) fn or_dotted<'a>(&self, json: &'a [u8], found: Lookup<'a>) -> Lookup<'a> {
        let [first, _, ..] = &self.names[..] else { return found };
        // This check spares most records a second parse.
        let has_dotted_name =
            || memchr::memchr_iter(b'.', json).any(|dot| json[..dot].ends_with(first.as_bytes()));
        match found {
            Lookup::Missing
                if first.len() > QUICK_NAME_BYTES || json.contains(&b'\\') || has_dotted_name() =>
            {
                json::lookup(json, &[self.names.join(".")])
            }
            _ => found,
        }
    }
}

/// For longer names, comparing at every dot could cost more than parsing.
const QUICK_NAME_BYTES: usize = 64;

fn take_name<'a>(text: &'a str, names: &mut Vec<String>) -> Result<&'a str, PathError> {
    let split = match text.strip_prefix('"') {
        Some(quoted) => quoted.split_once('"'),
        None => Some(text.split_at(text.find(['.', '[']).unwrap_or(text.len())))
            .filter(|(name, _)| !name.is_empty()),
    };
    let (name, rest) = split.ok_or(PathError::Syntax)?;
    names.push(name.to_owned());
    Ok(rest)
}

fn take_index<'a>(text: &'a str, names: &mut Vec<String>) -> Result<&'a str, PathError> {
    let (index, rest) = text.strip_prefix('[').and_then(|it| it.split_once(']')).ok_or(PathError::Syntax)?;
    // Wildcards, slices and filters of JSONPath would silently match nothing.
    if index.is_empty()
        || index.starts_with(['*', '?', '-'])
        || index.bytes().all(|it| b"0123456789:".contains(&it)) && index.contains(':')
    {
        return Err(PathError::Syntax);
    }
    names.push(index.trim_matches(['"', '\'']).to_owned());
    Ok(rest)
}
