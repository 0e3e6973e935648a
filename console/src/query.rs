//! The query parameters of a request.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::str::FromStr;

use percent_encoding::percent_decode_str;

use crate::response::ApiError;

/// Parameters by name. The last one of a name counts.
#[derive(Debug, Default)]
pub struct Query(BTreeMap<String, String>);

impl Query {
    pub fn parse(text: &str) -> Self {
        let read = |text: &str| {
            let text = text.replace('+', " ");
            percent_decode_str(&text).decode_utf8().map(Cow::into_owned).unwrap_or_default()
        };
        let pairs = text.split('&').filter_map(|pair| pair.split_once('='));
        Self(pairs.map(|(name, value)| (read(name), read(value))).collect())
    }

    /// An optional parameter; an empty one counts as missing.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// The items of a parameter that has one on each line.
    pub fn lines(&self, name: &str) -> impl Iterator<Item = &str> {
        self.get(name).unwrap_or_default().lines().filter(|line| !line.trim().is_empty())
    }

    /// A required parameter. It may be empty, as the id of a group may.
    pub fn required(&self, name: &str) -> Result<&str, ApiError> {
        let value = self.0.get(name).map(String::as_str);
        value.ok_or_else(|| ApiError::InvalidRequest(format!("the request lacks `{name}`")))
    }

    /// An optional parameter, parsed.
    pub fn parsed<T: FromStr>(&self, name: &str) -> Result<Option<T>, ApiError> {
        let read = |text: &str| {
            text.parse().map_err(|_| ApiError::InvalidRequest(format!("`{text}` is not a valid {name}")))
        };
        self.get(name).map(read).transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_arrive_as_they_were_typed() {
        let query = Query::parse("name=a%2Fb%26c%3D+%2B%C5%99&page=2&filter=&broken=%ff");
        assert_eq!(query.get("name"), Some("a/b&c= +ř"));
        assert_eq!(query.parsed::<usize>("page").unwrap(), Some(2));
        assert_eq!((query.get("filter"), query.get("broken"), query.get("else")), (None, None, None));
        assert_eq!(query.required("filter").unwrap(), "");
        assert!(query.required("else").unwrap_err().to_string().contains("`else`"));
        assert!(query.parsed::<usize>("name").is_err());
    }
}
