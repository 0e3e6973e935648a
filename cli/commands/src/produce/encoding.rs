//! Detects a text file's encoding by its byte-order mark, and converts UTF-16 to UTF-8.

use std::io;

use bytes::BytesMut;

/// The byte-order mark of UTF-8, as Notepad and Excel write it.
pub const UTF8_MARK: &[u8] = b"\xef\xbb\xbf";

/// Bytes that are examined when there is no mark.
const SAMPLE_BYTES: usize = 64;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Encoding {
    /// Too few bytes have been read.
    Unknown,
    /// UTF-8, or any other encoding in which a line feed is one byte.
    Bytes,
    /// Written by PowerShell, and by Notepad as "Unicode".
    Utf16(Utf16),
}

impl Encoding {
    /// Detects the encoding by the first bytes of the input; `is_end` means that there are no more. Returns
    /// also the length of the byte-order mark, which is not part of the text.
    ///
    /// # Errors
    /// For UTF-32, and UTF-16 without a mark.
    pub fn detect(first: &[u8], is_end: bool) -> io::Result<(Self, usize)> {
        const UTF32: [&[u8]; 2] = [b"\xff\xfe\0\0", b"\0\0\xfe\xff"];
        let marks: [&[u8]; 5] = [UTF8_MARK, b"\xff\xfe", b"\xfe\xff", UTF32[0], UTF32[1]];
        if !is_end && marks.iter().any(|mark| first.len() < mark.len() && mark.starts_with(first)) {
            return Ok((Self::Unknown, 0));
        }
        if UTF32.iter().any(|mark| first.starts_with(mark)) {
            return Err(refused("UTF-32", "iconv -f UTF-32 -t UTF-8"));
        }
        Ok(match first {
            [0xef, 0xbb, 0xbf, ..] => (Self::Bytes, UTF8_MARK.len()),
            [0xff, 0xfe, ..] => (Self::Utf16(Utf16::new(false)), 2),
            [0xfe, 0xff, ..] => (Self::Utf16(Utf16::new(true)), 2),
            _ => match unmarked_utf16(first) {
                Some(name) => {
                    return Err(refused(
                        &format!("{name} without a byte-order mark"),
                        &format!("iconv -f {name} -t UTF-8"),
                    ));
                }
                None => (Self::Bytes, 0),
            },
        })
    }
}

fn refused(found: &str, remedy: &str) -> io::Error {
    let message = format!(
        "it looks like {found}: convert it with `{remedy}`, or take `--input bytes` to send its bytes as they are"
    );
    io::Error::new(io::ErrorKind::InvalidData, message)
}

/// Whether every second byte is zero and all others are plain text.
fn unmarked_utf16(first: &[u8]) -> Option<&'static str> {
    let (pairs, _) = first[..first.len().min(SAMPLE_BYTES)].as_chunks::<2>();
    let is_text = |byte: u8| byte.is_ascii_graphic() || byte.is_ascii_whitespace();
    let all = |is: &dyn Fn(&[u8; 2]) -> bool| pairs.len() >= 4 && pairs.iter().all(is);
    match () {
        () if all(&|[low, high]| is_text(*low) && *high == 0) => Some("UTF-16LE"),
        () if all(&|[high, low]| is_text(*low) && *high == 0) => Some("UTF-16BE"),
        () => None,
    }
}

/// Converts UTF-16 to UTF-8, in pieces of any length.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Utf16 {
    is_big_endian: bool,
    /// An incomplete character at the end of the last piece.
    rest: Vec<u8>,
}

impl Utf16 {
    const fn new(is_big_endian: bool) -> Self {
        Self { is_big_endian, rest: Vec::new() }
    }

    /// Appends the complete characters to `text`; `is_end` means that no bytes follow.
    ///
    /// # Errors
    /// When the bytes are not UTF-16.
    pub fn decode(&mut self, bytes: &[u8], is_end: bool, text: &mut BytesMut) -> io::Result<()> {
        self.rest.extend_from_slice(bytes);
        let (pairs, odd) = self.rest.as_chunks::<2>();
        let unit = |pair: &[u8; 2]| match self.is_big_endian {
            true => u16::from_be_bytes(*pair),
            false => u16::from_le_bytes(*pair),
        };
        let whole = match pairs {
            // The first half of a character.
            [whole @ .., last] if !is_end && (0xd800..0xdc00).contains(&unit(last)) => whole,
            all => all,
        };
        let no_text = || {
            let message = "it begins with the byte-order mark of UTF-16 but is not valid UTF-16: use `--input bytes` \
                 to send its bytes as they are";
            io::Error::new(io::ErrorKind::InvalidData, message)
        };
        for character in char::decode_utf16(whole.iter().map(unit)) {
            let character = character.map_err(|_| no_text())?;
            text.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        }
        if is_end && !odd.is_empty() {
            return Err(no_text());
        }
        let taken = whole.len() * 2;
        self.rest.drain(..taken);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodings_are_detected_by_their_marks() {
        let of = |bytes: &[u8], is_end| Encoding::detect(bytes, is_end).map_err(|error| error.to_string());
        assert_eq!(of(b"", false), Ok((Encoding::Unknown, 0)));
        assert_eq!(of(b"a", false), Ok((Encoding::Bytes, 0)));
        assert_eq!(of(b"\xef\xbb", false), Ok((Encoding::Unknown, 0)));
        assert_eq!(of(b"\xef\xbb", true), Ok((Encoding::Bytes, 0)));
        assert_eq!(of(b"\xef\xbb\xbfa", false), Ok((Encoding::Bytes, 3)));
        assert!(matches!(of(b"\xff\xfea\0", false), Ok((Encoding::Utf16(_), 2))));
        assert!(matches!(of(b"\xfe\xff", true), Ok((Encoding::Utf16(_), 2))));
        assert!(of(b"\xff\xfe\0\0a\0\0\0", false).unwrap_err().contains("iconv -f UTF-32"));
        assert!(of(b"a\0b\0\n\0c\0", false).unwrap_err().contains("iconv -f UTF-16LE"));
        assert!(of(b"\0a\0b\0\n\0c", false).unwrap_err().contains("iconv -f UTF-16BE"));
        assert_eq!(of(b"a\0b\0", false), Ok((Encoding::Bytes, 0)), "too little to go by");
        assert_eq!(of(b"\x08\0\x01\0\x02\0\x03\0", false), Ok((Encoding::Bytes, 0)), "not text");
    }

    #[test]
    fn utf16_is_decoded_in_pieces_of_any_length() {
        let text = "klíč:первый 🦀\r\n";
        let little: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for (is_big_endian, bytes) in [(false, little), (true, big)] {
            for step in 1..6 {
                let (mut decoder, mut read) = (Utf16::new(is_big_endian), BytesMut::new());
                bytes.chunks(step).for_each(|chunk| decoder.decode(chunk, false, &mut read).unwrap());
                decoder.decode(b"", true, &mut read).unwrap();
                assert_eq!(read, text, "in pieces of {step}");
            }
            let mut decoder = Utf16::new(is_big_endian);
            assert!(decoder.decode(&bytes[..3], true, &mut BytesMut::new()).is_err());
        }
        let lone = [0x00, 0xdc, 0x41, 0x00];
        assert!(Utf16::new(false).decode(&lone, false, &mut BytesMut::new()).is_err());
    }
}
