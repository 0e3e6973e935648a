//! Detects a text file's encoding by its byte-order mark, and converts UTF-16 to UTF-8.

use std::io;

use bytes::BytesMut;
use encoding_rs::{Decoder, DecoderResult, UTF_8};

/// The byte-order mark of UTF-8, as Notepad and Excel write it.
pub const UTF8_MARK: &[u8] = b"\xef\xbb\xbf";

/// Bytes that are examined when there is no mark.
const SAMPLE_BYTES: usize = 64;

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
        if let Some(name) = unmarked_utf16(first) {
            return Err(refused(
                &format!("{name} without a byte-order mark"),
                &format!("iconv -f {name} -t UTF-8"),
            ));
        }
        Ok(match encoding_rs::Encoding::for_bom(first).unwrap_or((UTF_8, 0)) {
            (encoding, mark) if encoding == UTF_8 => (Self::Bytes, mark),
            (encoding, mark) => (Self::Utf16(Utf16(encoding.new_decoder_without_bom_handling())), mark),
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
pub struct Utf16(Decoder);

impl Utf16 {
    /// Appends the complete characters to `text`; `is_end` means that no bytes follow.
    ///
    /// # Errors
    /// When the bytes are not UTF-16.
    pub fn decode(&mut self, bytes: &[u8], is_end: bool, text: &mut BytesMut) -> io::Result<()> {
        let known = text.len();
        let length_max = self.0.max_utf8_buffer_length_without_replacement(bytes.len());
        text.resize(known + length_max.expect("a piece is far smaller than the address space"), 0);
        let (result, _, written) =
            self.0.decode_to_utf8_without_replacement(bytes, &mut text[known..], is_end);
        text.truncate(known + written);
        match result {
            DecoderResult::InputEmpty => Ok(()),
            DecoderResult::OutputFull => unreachable!("the buffer has room for the longest result"),
            DecoderResult::Malformed(..) => Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "it begins with the byte-order mark of UTF-16 but is not valid UTF-16: use `--input bytes` to send its \
                 bytes as they are",
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodings_are_detected_by_their_marks() {
        let of = |bytes: &[u8], is_end| Encoding::detect(bytes, is_end).map_err(|error| error.to_string());
        assert!(matches!(of(b"", false), Ok((Encoding::Unknown, 0))));
        assert!(matches!(of(b"a", false), Ok((Encoding::Bytes, 0))));
        assert!(matches!(of(b"\xef\xbb", false), Ok((Encoding::Unknown, 0))));
        assert!(matches!(of(b"\xef\xbb", true), Ok((Encoding::Bytes, 0))));
        assert!(matches!(of(b"\xef\xbb\xbfa", false), Ok((Encoding::Bytes, 3))));
        assert!(matches!(of(b"\xff\xfea\0", false), Ok((Encoding::Utf16(_), 2))));
        assert!(matches!(of(b"\xfe\xff", true), Ok((Encoding::Utf16(_), 2))));
        assert!(of(b"\xff\xfe\0\0a\0\0\0", false).err().unwrap().contains("iconv -f UTF-32"));
        assert!(of(b"a\0b\0\n\0c\0", false).err().unwrap().contains("iconv -f UTF-16LE"));
        assert!(of(b"\0a\0b\0\n\0c", false).err().unwrap().contains("iconv -f UTF-16BE"));
        assert!(matches!(of(b"a\0b\0", false), Ok((Encoding::Bytes, 0))), "too little to go by");
        assert!(matches!(of(b"\x08\0\x01\0\x02\0\x03\0", false), Ok((Encoding::Bytes, 0))), "not text");
    }

    #[test]
    fn utf16_is_decoded_in_pieces_of_any_length() {
        let text = "klíč:первый 🦀\r\n";
        let little: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
        let decoder_of =
            |encoding: &'static encoding_rs::Encoding| Utf16(encoding.new_decoder_without_bom_handling());
        for (encoding, bytes) in [(encoding_rs::UTF_16LE, little), (encoding_rs::UTF_16BE, big)] {
            for step in 1..6 {
                let (mut decoder, mut read) = (decoder_of(encoding), BytesMut::new());
                bytes.chunks(step).for_each(|chunk| decoder.decode(chunk, false, &mut read).unwrap());
                decoder.decode(b"", true, &mut read).unwrap();
                assert_eq!(read, text, "in pieces of {step}");
            }
            let mut decoder = decoder_of(encoding);
            assert!(decoder.decode(&bytes[..3], true, &mut BytesMut::new()).is_err());
        }
        let lone = [0x00, 0xdc, 0x41, 0x00];
        assert!(decoder_of(encoding_rs::UTF_16LE).decode(&lone, false, &mut BytesMut::new()).is_err());
    }
}
