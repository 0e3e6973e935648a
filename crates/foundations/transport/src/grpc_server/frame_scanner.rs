//! Follows the frames that a client sends, for two things that the HTTP/2 library can't do.
//!
//! - A client that was given a list of addresses sends the list as its `:authority`, which the library rejects. Nothing
//!   here reads that header, so it is overwritten. Its length stays, and with it the state of the header compression.
//! - The library does not tell which flow-control window the client has announced.

const PREFACE_BYTES: usize = 24;
const HEADER_BYTES: usize = 9;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const CONTINUATION: u8 = 9;
const SETTING_BYTES: usize = 6;

/// `SETTINGS_INITIAL_WINDOW_SIZE` with its highest value.
const UNLIMITED_WINDOW: [u8; SETTING_BYTES] = [0, 4, 0x7f, 0xff, 0xff, 0xff];
/// The header's name after its length, as gRPC's C core sends it. No legal header has a line feed.
const AUTHORITY: &[u8] = b"\x0a:authority";

pub(super) struct FrameScanner {
    /// The type of the current frame; `None` for the connection's preface.
    kind: Option<u8>,
    payload_left: usize,
    /// The start of the next frame's header, or of a setting.
    partial: Vec<u8>,
    authority: AuthorityScan,
    has_unlimited_window: bool,
}

#[derive(Clone, Copy)]
enum AuthorityScan {
    /// This many bytes of [`AUTHORITY`] have matched.
    Name(usize),
    /// Within a length that takes several bytes (RFC 7541, section 5.1).
    Length {
        length: usize,
        shift: u32,
    },
    Value {
        left: usize,
    },
}

impl FrameScanner {
    pub fn new() -> Self {
        Self {
            kind: None,
            payload_left: PREFACE_BYTES,
            partial: Vec::with_capacity(HEADER_BYTES),
            authority: AuthorityScan::Name(0),
            has_unlimited_window: false,
        }
    }

    /// Whether the client has turned flow control off, so that it can hold a response back only by not reading.
    pub fn has_unlimited_window(&self) -> bool {
        self.has_unlimited_window
    }

    /// Takes the connection's next bytes.
    pub fn scan(&mut self, mut bytes: &mut [u8]) {
        while !bytes.is_empty() {
            let is_header = self.payload_left == 0;
            let wanted = if is_header { HEADER_BYTES - self.partial.len() } else { self.payload_left };
            let piece;
            (piece, bytes) = bytes.split_at_mut(wanted.min(bytes.len()));
            if is_header { self.scan_header(piece) } else { self.scan_payload(piece) }
        }
    }

    fn scan_header(&mut self, piece: &[u8]) {
        self.partial.extend_from_slice(piece);
        if let [a, b, c, kind, _, _, _, _, _] = self.partial[..] {
            self.payload_left = u32::from_be_bytes([0, a, b, c]) as usize;
            self.kind = Some(kind);
            self.partial.clear();
            if kind != CONTINUATION {
                self.authority = AuthorityScan::Name(0);
            }
        }
    }

    fn scan_payload(&mut self, piece: &mut [u8]) {
        self.payload_left -= piece.len();
        match self.kind {
            Some(HEADERS | CONTINUATION) => {
                piece.iter_mut().for_each(|byte| self.authority = self.authority.next(byte));
            }
            Some(SETTINGS) => {
                for byte in piece {
                    self.partial.push(*byte);
                    if self.partial.len() == SETTING_BYTES {
                        self.has_unlimited_window |= self.partial == UNLIMITED_WINDOW;
                        self.partial.clear();
                    }
                }
                if self.payload_left == 0 {
                    self.partial.clear();
                }
            }
            _ => {}
        }
    }
}

impl AuthorityScan {
    fn next(self, byte: &mut u8) -> Self {
        let value = |left| if left == 0 { Self::Name(0) } else { Self::Value { left } };
        match self {
            Self::Name(matched) => match (AUTHORITY.get(matched), *byte) {
                (Some(expected), byte) if byte == *expected => Self::Name(matched + 1),
                (Some(_), byte) => Self::Name(usize::from(byte == AUTHORITY[0])),
                (None, length @ ..0x7f) => value(length.into()),
                (None, 0x7f) => Self::Length { length: 0x7f, shift: 0 },
                // The value has a Huffman code.
                (None, _) => Self::Name(0),
            },
            // The library refuses a header of that length.
            Self::Length { shift: 21.., .. } => Self::Name(0),
            Self::Length { length, shift } => {
                let length = length + (usize::from(*byte & 0x7f) << shift);
                if *byte & 0x80 == 0 { value(length) } else { Self::Length { length, shift: shift + 7 } }
            }
            Self::Value { left } => {
                *byte = b'x';
                value(left - 1)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, payload: &[u8]) -> Vec<u8> {
        [&(payload.len() as u32).to_be_bytes()[1..], &[kind, 0, 0, 0, 0, 1], payload].concat()
    }

    #[test]
    fn only_an_authority_is_overwritten_however_the_bytes_are_split() {
        let connection = |short: &[u8], long: &[u8]| {
            let field = |length: &[u8], value: &[u8]| [b"\x40", AUTHORITY, length, value, b"\x83"].concat();
            let long = field(&[0x7f, 0xad, 0x01], long);
            [
                vec![0; PREFACE_BYTES],
                frame(SETTINGS, &[0, 4, 0x7f, 0xff, 0xff, 0xfe, 1]),
                frame(HEADERS, &field(&[9], short)),
                frame(0, &field(&[9], b"a:1%2Cb:2")),
                frame(HEADERS, &long[..5]),
                frame(CONTINUATION, &long[5..]),
            ]
            .concat()
        };
        for piece_bytes in [1, 2, 7, 1000] {
            let mut bytes = connection(b"a:1%2Cb:2", &[b':'; 300]);
            let mut scanner = FrameScanner::new();
            bytes.chunks_mut(piece_bytes).for_each(|piece| scanner.scan(piece));
            assert_eq!(bytes, connection(&[b'x'; 9], &[b'x'; 300]));
            assert!(!scanner.has_unlimited_window());
            let mut settings = frame(SETTINGS, &[[0, 2, 0, 0, 0, 0], UNLIMITED_WINDOW].concat());
            settings.chunks_mut(piece_bytes).for_each(|piece| scanner.scan(piece));
            assert!(scanner.has_unlimited_window());
        }
    }
}
