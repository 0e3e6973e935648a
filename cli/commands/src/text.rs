//! Parses and formats text of the command line: `name=value`, separators with escapes, names in tables and
//! shell commands.

pub use vltava_health::shell::word as shell_word;
pub use vltava_model::text::{controls_terminal, one_line, printable};
use vltava_node::config::in_own_unit;

/// Parses `name=value`. The value may contain `=`, and blanks are kept.
pub fn pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some(("", _)) | None => Err(format!("`{text}` is not of the form NAME=VALUE")),
        Some((name, value)) => Ok((name.to_owned(), value.to_owned())),
    }
}

/// Parses a config, whose value may have a unit as in `retention.ms=7d`. A mirror's may follow `PATTERN:`.
pub fn config(text: &str) -> Result<(String, String), String> {
    pair(text).map(|(name, value)| {
        let value = in_own_unit(name.rsplit(':').next().unwrap_or(&name), &value);
        (name, value)
    })
}

pub fn header(text: &str) -> Result<(String, String), String> {
    pair(text).map_err(|_| format!("`{text}` is not of the form KEY=VALUE"))
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Separator(pub Vec<u8>);

/// Parses a separator: any text, with the escapes `\t`, `\n`, `\r`, `\0` and `\\`.
pub fn separator(text: &str) -> Result<Separator, String> {
    let mut bytes = Vec::new();
    let mut rest = text.chars();
    while let Some(c) = rest.next() {
        let c = match c {
            '\\' => match rest.next() {
                Some('t') => '\t',
                Some('n') => '\n',
                Some('r') => '\r',
                Some('0') => '\0',
                Some('\\') => '\\',
                other => {
                    let other = other.map(String::from).unwrap_or_default();
                    return Err(format!(
                        "`\\{other}` is not an escape sequence: choose from \\t, \\n, \\r, \\0 and \\\\"
                    ));
                }
            },
            c => c,
        };
        bytes.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
    }
    match bytes.is_empty() {
        true => Err("a separator must have at least one character".into()),
        false => Ok(Separator(bytes)),
    }
}

impl Separator {
    /// The parts before and after the first occurrence in `line`.
    pub fn split<'a>(&self, line: &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
        let at = line.windows(self.0.len()).position(|window| window == self.0)?;
        Some((&line[..at], &line[at + self.0.len()..]))
    }
}

/// The same JSON, which is of one line, without characters that JSON allows and a terminal obeys.
pub fn printable_json(json: String) -> String {
    let escaped =
        |c: char| if controls_terminal(c) { format!("\\u{:04x}", u32::from(c)) } else { c.to_string() };
    if json.contains(controls_terminal) { json.chars().map(escaped).collect() } else { json }
}

/// `alice` for the principal `User:alice`.
pub fn user_name(principal: &str) -> &str {
    principal.strip_prefix("User:").unwrap_or(principal)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_split_at_the_first_equals_sign() {
        assert_eq!(pair("a=b=c"), Ok(("a".into(), "b=c".into())));
        assert_eq!(pair("a="), Ok(("a".into(), String::new())));
        assert!(pair("=b").is_err() && pair("a").is_err());
    }

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(one_line("büro\n\u{1b}[2J\\"), "büro\\n\\u{1b}[2J\\");
    }

    #[test]
    fn separators_have_escapes() {
        assert_eq!(separator(r"\t"), Ok(Separator(vec![b'\t'])));
        assert_eq!(separator("::"), Ok(Separator(b"::".to_vec())));
        assert!(separator("").is_err() && separator(r"\x").is_err() && separator("\\").is_err());
        let colons = separator("::").unwrap();
        assert_eq!(colons.split(b"k::v::w"), Some((&b"k"[..], &b"v::w"[..])));
        assert_eq!(colons.split(b"k:v"), None);
        assert_eq!(colons.split(&[0xff, b':', b':']), Some((&[0xff][..], &b""[..])));
    }
}
