//! Splits a line into the parts of a record. The bytes need not be text.

use bytes::Bytes;
use vltava_model::batch::RecordHeader;

use super::json_record;
use super::record_parts::RecordParts;
use crate::text::Separator;

#[derive(Clone, Debug, Default)]
pub struct LineFormat {
    /// Whether lines are JSON, as `vltava consume --output json` writes them.
    pub json: bool,
    /// Between the headers and the rest of the line.
    pub headers_separator: Option<Separator>,
    /// Between key and value.
    pub key_separator: Option<Separator>,
    /// A key, value or header value with this text is null.
    pub null_marker: Option<Bytes>,
    /// The key of every record, instead of that in the line.
    pub constant_key: Option<Bytes>,
    /// Added to every record, after its own headers.
    pub constant_headers: Vec<RecordHeader>,
}

impl LineFormat {
    /// Parses a line. `None` for an empty line, unless a whole line is a value. The error continues a
    /// sentence about the line.
    pub fn parse(&self, line: &Bytes) -> Result<Option<RecordParts>, String> {
        let has_structure = self.json || self.headers_separator.is_some() || self.key_separator.is_some();
        if has_structure && line.trim_ascii().is_empty() && !self.holds_separators(line) {
            return Ok(None);
        }
        let mut parts = if self.json { json_record::parse(line)? } else { self.split(line)? };
        if let Some(key) = &self.constant_key {
            parts.key = Some(key.clone());
        }
        parts.headers.extend(self.constant_headers.iter().cloned());
        Ok(Some(parts))
    }

    /// A line of blanks is a record if it has a separator, which may be a tab.
    fn holds_separators(&self, line: &[u8]) -> bool {
        let mut separators = self.headers_separator.iter().chain(&self.key_separator);
        separators.any(|separator| separator.split(line).is_some())
    }

    fn split(&self, line: &Bytes) -> Result<RecordParts, String> {
        let (headers, rest) = match &self.headers_separator {
            None => (Vec::new(), &line[..]),
            Some(separator) => {
                let (headers, rest) = separator.split(line).ok_or("has no headers separator")?;
                (self.headers(line, headers)?, rest)
            }
        };
        let (key, value) = match &self.key_separator {
            None => (None, rest),
            Some(separator) => {
                let (key, value) = separator.split(rest).ok_or("has no key separator")?;
                (self.field(line, key), value)
            }
        };
        Ok(RecordParts { key, value: self.field(line, value), headers, ..RecordParts::default() })
    }

    /// `None` if the text is the null marker.
    fn field(&self, line: &Bytes, part: &[u8]) -> Option<Bytes> {
        (self.null_marker.as_deref() != Some(part)).then(|| line.slice_ref(part))
    }

    /// Parses `KEY:VALUE,KEY:VALUE`.
    fn headers(&self, line: &Bytes, text: &[u8]) -> Result<Vec<RecordHeader>, String> {
        if text.is_empty() {
            return Ok(Vec::new());
        }
        let headers = text.split(|byte| *byte == b',').map(|header| {
            let at = header.iter().position(|byte| *byte == b':').ok_or("has a header without `:`")?;
            let key =
                std::str::from_utf8(&header[..at]).map_err(|_| "has a header whose key is not UTF-8")?;
            Ok(RecordHeader::new(key, self.field(line, &header[at + 1..])))
        });
        headers.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text::separator;

    fn header(key: &str, value: &'static [u8]) -> RecordHeader {
        RecordHeader::new(key, Some(Bytes::from_static(value)))
    }

    #[test]
    fn lines_are_split_at_separators() {
        let format = LineFormat {
            headers_separator: Some(separator(r"\t").unwrap()),
            key_separator: Some(separator(":").unwrap()),
            constant_headers: vec![header("src", b"cli")],
            ..LineFormat::default()
        };
        let parts = |line: &'static [u8]| format.parse(&Bytes::from_static(line));
        let found = parts(b"a:1,b:\xff\tkey:value:more").unwrap().unwrap();
        assert_eq!((found.key, found.value), (Some("key".into()), Some("value:more".into())));
        assert_eq!(found.headers, [header("a", b"1"), header("b", b"\xff"), header("src", b"cli")]);
        assert_eq!(parts(b"\tk:v").unwrap().unwrap().headers.len(), 1);
        assert_eq!(parts(b"k:v").unwrap_err(), "has no headers separator");
        assert_eq!(parts(b"\tk").unwrap_err(), "has no key separator");
        assert_eq!(parts(b"a\tk:v").unwrap_err(), "has a header without `:`");
        let plain = LineFormat::default().parse(&"k:v".into()).unwrap().unwrap();
        assert_eq!((plain.key, plain.value), (None, Some("k:v".into())));
    }

    #[test]
    fn empty_lines_are_records_only_without_separators() {
        let tab = LineFormat { key_separator: Some(separator(r"\t").unwrap()), ..LineFormat::default() };
        assert_eq!(tab.parse(&"".into()), Ok(None));
        assert_eq!(tab.parse(&"  ".into()), Ok(None));
        assert_eq!(tab.parse(&"\t".into()).unwrap().unwrap().value, Some("".into()));
        assert_eq!(LineFormat::default().parse(&"".into()).unwrap().unwrap().value, Some("".into()));
        assert_eq!(LineFormat { json: true, ..LineFormat::default() }.parse(&" ".into()), Ok(None));
    }

    #[test]
    fn the_null_marker_and_the_constant_key_apply() {
        let format = LineFormat {
            headers_separator: Some(separator("|").unwrap()),
            key_separator: Some(separator(":").unwrap()),
            null_marker: Some("NULL".into()),
            ..LineFormat::default()
        };
        let parts = format.parse(&"h:NULL|NULL:NULL".into()).unwrap().unwrap();
        assert_eq!((parts.key, parts.value), (None, None));
        assert_eq!(parts.headers, [RecordHeader::new("h", None)]);
        assert_eq!(format.parse(&"|k:null".into()).unwrap().unwrap().value, Some("null".into()));
        let same = LineFormat {
            constant_key: Some("k".into()),
            null_marker: Some("".into()),
            ..LineFormat::default()
        };
        let parts = same.parse(&"".into()).unwrap().unwrap();
        assert_eq!((parts.key, parts.value), (Some("k".into()), None));
    }
}
