//! A text to be found, in each of its spellings.

use std::borrow::Cow;

use memchr::memmem::Finder;

pub struct TextFinder {
    /// In lower case, if the case is ignored.
    spellings: Vec<Finder<'static>>,
    ignores_case: bool,
}

impl TextFinder {
    pub fn new(text: &[u8], ignores_case: bool) -> Self {
        let ignores_case = ignores_case && text.iter().any(u8::is_ascii_alphabetic);
        let mut spellings = vec![text.to_vec()];
        // Many writers of JSON escape all that is not ASCII, and the console shows it unescaped.
        if let Ok(text) = str::from_utf8(text) {
            spellings.push(escaped(text, |unit| format!("\\u{unit:04x}")));
            spellings.push(escaped(text, |unit| format!("\\u{unit:04X}")));
        }
        if ignores_case {
            spellings.iter_mut().for_each(|it| it.make_ascii_lowercase());
        }
        spellings.dedup();
        Self { spellings: spellings.iter().map(|it| Finder::new(it).into_owned()).collect(), ignores_case }
    }

    pub fn is_in(&self, bytes: &[u8]) -> bool {
        let bytes = if self.ignores_case { bytes.to_ascii_lowercase().into() } else { Cow::Borrowed(bytes) };
        self.spellings.iter().any(|it| it.find(&bytes).is_some())
    }
}

fn escaped(text: &str, escape: fn(u16) -> String) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(text.len());
    for unit in text.encode_utf16() {
        match u8::try_from(unit).ok().filter(u8::is_ascii) {
            Some(ascii) => bytes.push(ascii),
            None => bytes.extend(escape(unit).bytes()),
        }
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn characters_are_found_as_json_escapes_them() {
        for (text, ignores_case) in [(r#":"Dvořák 🎻"#, false), (r#":"dVOřáK 🎻"#, true)] {
            let text = TextFinder::new(text.as_bytes(), ignores_case);
            for name in ["Dvořák 🎻", r"Dvo\u0159\u00e1k \ud83c\udfbb", r"Dvo\u0159\u00E1k \uD83C\uDFBB"]
            {
                assert!(text.is_in(format!(r#"{{"name":"{name}"}}"#).as_bytes()), "{name}");
            }
            assert!(!text.is_in(br#"{"name":"Dvo\u0159\u00e9k \ud83c\udfbb"}"#));
        }
    }

    #[test]
    fn ascii_and_binary_data_take_one_pass() {
        for text in [&b"Order 4711"[..], b"\xff\xe1"] {
            assert_eq!(TextFinder::new(text, false).spellings.len(), 1);
        }
    }
}
