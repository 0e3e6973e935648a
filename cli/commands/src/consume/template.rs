//! Templates for records, with the placeholders of kcat.

use std::io::{self, Write};

use super::record_view::{FieldStyle, RecordView};

/// The placeholders, for help texts.
pub const PLACEHOLDERS: &str = "\
Placeholders of --format, as in kcat:
  %s value   %S its length, -1 for null   %k key   %K its length, -1 for null   %h headers
  %t topic   %p partition   %o offset     %T timestamp, in ms since 1970        %% a percent sign
  \\n \\t \\r \\0 \\\\ and \\xHH are the usual escape sequences";

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Template(Vec<Piece>);

#[derive(Clone, PartialEq, Eq, Debug)]
enum Piece {
    Text(Vec<u8>),
    Value,
    ValueLength,
    Key,
    KeyLength,
    Topic,
    Partition,
    Offset,
    Timestamp,
    Headers,
}

pub fn template(text: &str) -> Result<Template, String> {
    let mut pieces = Vec::new();
    let mut plain = Vec::new();
    let mut rest = text.chars();
    while let Some(c) = rest.next() {
        let piece = match c {
            '%' => match rest.next() {
                Some('%') => {
                    plain.push(b'%');
                    continue;
                }
                Some('s') => Piece::Value,
                Some('S') => Piece::ValueLength,
                Some('k') => Piece::Key,
                Some('K') => Piece::KeyLength,
                Some('t') => Piece::Topic,
                Some('p') => Piece::Partition,
                Some('o') => Piece::Offset,
                Some('T') => Piece::Timestamp,
                Some('h') => Piece::Headers,
                other => {
                    let other = other.map(String::from).unwrap_or_default();
                    return Err(format!(
                        "`%{other}` is not a placeholder: choose from %s %S %k %K %t %p %o %T %h, and %% for a percent sign"
                    ));
                }
            },
            '\\' => {
                plain.push(escape(&mut rest)?);
                continue;
            }
            c => {
                plain.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
                continue;
            }
        };
        if !plain.is_empty() {
            pieces.push(Piece::Text(std::mem::take(&mut plain)));
        }
        pieces.push(piece);
    }
    if !plain.is_empty() {
        pieces.push(Piece::Text(plain));
    }
    Ok(Template(pieces))
}

fn escape(rest: &mut std::str::Chars<'_>) -> Result<u8, String> {
    Ok(match rest.next() {
        Some('n') => b'\n',
        Some('t') => b'\t',
        Some('r') => b'\r',
        Some('0') => 0,
        Some('\\') => b'\\',
        Some('x') => {
            let digits: String = rest.take(2).collect();
            let is_byte = digits.len() == 2 && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
            let byte = u8::from_str_radix(&digits, 16).ok().filter(|_| is_byte);
            byte.ok_or_else(|| {
                format!("`\\x{digits}` is not a valid byte: write two hexadecimal digits, as in \\x1f")
            })?
        }
        other => {
            let other = other.map(String::from).unwrap_or_default();
            return Err(format!(
                "`\\{other}` is not an escape sequence: choose from \\n, \\t, \\r, \\0, \\\\ and \\xHH"
            ));
        }
    })
}

impl Template {
    pub fn print(
        &self,
        out: &mut impl Write,
        record: &RecordView<'_>,
        style: FieldStyle<'_>,
    ) -> io::Result<()> {
        let length = |bytes: Option<&[u8]>| bytes.map_or(-1, |bytes| bytes.len() as i64);
        for piece in &self.0 {
            match piece {
                Piece::Text(text) => out.write_all(text)?,
                Piece::Value => style.print(out, record.value)?,
                Piece::ValueLength => write!(out, "{}", length(record.value))?,
                Piece::Key => style.print(out, record.key)?,
                Piece::KeyLength => write!(out, "{}", length(record.key))?,
                Piece::Topic => out.write_all(record.topic.as_bytes())?,
                Piece::Partition => write!(out, "{}", record.partition)?,
                Piece::Offset => write!(out, "{}", record.offset)?,
                Piece::Timestamp => write!(out, "{}", record.timestamp_ms.unwrap_or(-1))?,
                Piece::Headers => style.print_headers(out, record.headers, b"=")?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use vltava_model::batch::RecordHeader;

    use super::*;

    #[test]
    fn placeholders_are_replaced() {
        let headers = [RecordHeader::new("a", Some(Bytes::from_static(b"1"))), RecordHeader::new("b", None)];
        let record = RecordView {
            topic: "t",
            partition: 2,
            offset: 7,
            timestamp_ms: Some(99),
            key: None,
            value: Some(b"\xff\0"),
            headers: &headers,
        };
        let print = |format: &str| {
            let mut out = Vec::new();
            template(format)
                .unwrap()
                .print(&mut out, &record, FieldStyle { null: b"NULL", is_terminal: false })
                .unwrap();
            out
        };
        assert_eq!(print("%t/%p@%o %T %k(%K) [%h] %S%%\\n"), b"t/2@7 99 NULL(-1) [a=1,b=NULL] 2%\n");
        assert_eq!(print("%s\\x1f|ž"), [b"\xff\0\x1f|".as_slice(), "ž".as_bytes()].concat());
        assert_eq!(print(""), b"");
    }

    #[test]
    fn errors_name_the_unknown_placeholder() {
        assert!(template("%x").unwrap_err().contains("`%x`"));
        assert!(template("100%").unwrap_err().contains("%%"));
        assert!(template("\\q").unwrap_err().contains("`\\q`"));
        assert!(template("\\x1").unwrap_err().contains("two hexadecimal digits"));
        assert!(template("\\x+1").is_err(), "a sign is no digit");
    }
}
