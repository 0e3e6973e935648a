//! Decodes text files from any system: configs, passwords, certificates. Escapes text for terminals.
//!
//! Windows editors begin UTF-8 with a byte order mark, and PowerShell writes UTF-16.

use std::borrow::Cow;

/// The file is in none of the supported encodings.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("it is not text in UTF-8, nor in UTF-16 with a byte order mark")]
pub struct TextEncodingError;

/// Decodes UTF-8, or UTF-16 with a byte order mark. Removes the mark and keeps line endings.
///
/// # Errors
/// When the bytes are not valid in these encodings.
pub fn decode(file: &[u8]) -> Result<Cow<'_, str>, TextEncodingError> {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(file);
    if is_malformed { Err(TextEncodingError) } else { Ok(text) }
}

/// Decodes a properties file. Java's tools write those in Latin-1, so that is assumed if [`decode`] fails.
///
/// # Errors
/// When the file is binary, such as a key store that was named by mistake.
pub fn decode_properties(file: &[u8]) -> Result<Cow<'_, str>, TextEncodingError> {
    match decode(file) {
        Err(_) if file.iter().all(|byte| !byte.is_ascii_control() || byte.is_ascii_whitespace()) => {
            Ok(file.strip_prefix(b"\xef\xbb\xbf").unwrap_or(file).iter().copied().map(char::from).collect())
        }
        result => result,
    }
}

/// Escapes control characters in names from other users, so that they break no line of a table and do not
/// control the terminal.
pub fn one_line(text: &str) -> String {
    printable(text.as_bytes())
}

/// The start of an untrusted text of any length, as [`one_line`], for a message.
pub fn excerpt(text: &str, characters_max: usize) -> String {
    match text.char_indices().nth(characters_max) {
        Some((end, _)) => format!("{}…", one_line(&text[..end])),
        None => one_line(text),
    }
}

/// Also what turns the direction of the rest of a line.
pub fn controls_terminal(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// As [`one_line`], and bytes that are not UTF-8 as `\xff`.
pub fn printable(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            if controls_terminal(c) { text.extend(c.escape_default()) } else { text.push(c) }
        }
        text.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_the_same_however_it_was_saved() {
        let text = "heslo = příliš 🦀\r\n";
        let little: Vec<u8> =
            "\u{feff}".encode_utf16().chain(text.encode_utf16()).flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> =
            "\u{feff}".encode_utf16().chain(text.encode_utf16()).flat_map(u16::to_be_bytes).collect();
        for saved in [text.as_bytes(), format!("\u{feff}{text}").as_bytes(), &little, &big] {
            assert_eq!(decode(saved).as_deref(), Ok(text));
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
    }

    #[test]
    fn what_is_no_text_is_refused() {
        for bytes in [&b"\xff"[..], b"\xc3(", b"\xff\xfea", b"\xff\xfe\x00\xdc", b"\x30\x82\x01\x0a\xff"] {
            assert_eq!(decode(bytes), Err(TextEncodingError), "{bytes:?}");
        }
    }

    #[test]
    fn an_excerpt_is_one_line_and_marks_its_cut() {
        assert_eq!(excerpt("é\né", 3), "é\\né");
        assert_eq!(excerpt("é\né", 2), "é\\n…");
    }

    #[test]
    fn properties_fall_back_to_latin_1() {
        assert_eq!(decode_properties(b"a=caf\xe9\n").as_deref(), Ok("a=café\n"));
        assert_eq!(decode_properties("a=café".as_bytes()).as_deref(), Ok("a=café"));
        assert_eq!(decode_properties(b"\x30\x82\x01\x0a\xff"), Err(TextEncodingError));
    }
}
