//! Reads the lines of the input on a thread of its own: as exact bytes, or as text.
//!
//! Text may have a byte-order mark, UTF-16, and line ends of Windows, which do not become part of a line.

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsFd, BorrowedFd};

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::{mpsc, watch};

use super::encoding::{Encoding, UTF8_MARK};

const BLOCK_BYTES: usize = 256 * 1024;
/// No topic accepts a record of a longer line.
const MAX_LINE_BYTES: usize = 256 << 20;
/// Blocks that are read ahead.
const BLOCKS_AHEAD: usize = 4;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LineKind {
    Text,
    /// All bytes up to a line feed.
    Bytes,
    /// All bytes of the input, as one line.
    Whole,
}

#[derive(Debug, Default)]
pub struct Block {
    /// The lines, without their line breaks.
    pub lines: Vec<Bytes>,
    /// Bytes of the input up to the end of this block.
    pub position: u64,
    /// A message for the user about the encoding or the line ends.
    pub note: Option<String>,
}

pub struct LineReader {
    blocks: mpsc::Receiver<io::Result<Block>>,
    stop: watch::Sender<bool>,
}

impl LineReader {
    /// Starts to read a file, a pipe or a terminal. Must be called within a tokio runtime.
    pub fn start(file: File, reading: LineKind) -> Self {
        let (sender, blocks) = mpsc::channel(BLOCKS_AHEAD);
        let (stop, stopped) = watch::channel(false);
        let runtime = tokio::runtime::Handle::current();
        std::thread::spawn(move || {
            let wait_for_input = |file: &File| runtime.block_on(has_input(file.as_fd(), stopped.clone()));
            let mut lines = LineParser::new(file, reading, wait_for_input);
            while let Some(block) = lines.next_block().transpose() {
                let failed = block.is_err();
                if sender.blocking_send(block).is_err() || failed {
                    return;
                }
            }
        });
        Self { blocks, stop }
    }

    /// `None` at the end of the input.
    pub async fn next(&mut self) -> Option<io::Result<Block>> {
        self.blocks.recv().await
    }

    /// Reads no more input. Lines that were read already are still returned.
    pub fn stop(&self) {
        self.stop.send_replace(true);
    }
}

/// Waits until a read does not block. Returns false after [`LineReader::stop`].
async fn has_input(input: BorrowedFd<'_>, mut stopped: watch::Receiver<bool>) -> bool {
    // Registered for each read: the edge-triggered registration of an earlier one would not report bytes that
    // it left. SAFETY: the descriptor is borrowed, and so stays open, for longer than it is registered.
    let Ok(input) = (unsafe { AsyncFd::register_with_interest(input, Interest::READABLE) }) else {
        // A regular file can't be registered: reading it does not block.
        return !*stopped.borrow();
    };
    tokio::select! {
        biased;
        // An error means that the `LineReader` was dropped.
        _ = stopped.wait_for(|stopped| *stopped) => false,
        _ = input.readable() => true,
    }
}

struct LineParser<R, F> {
    input: R,
    reading: LineKind,
    /// Waits for input. Returns whether to read on.
    wait_for_input: F,
    encoding: Encoding,
    /// An incomplete line.
    rest: BytesMut,
    position: u64,
    /// The number of lines so far.
    number: u64,
    ended: bool,
    notes: PrintedNotes,
}

/// Each note is returned only once.
#[derive(Default)]
struct PrintedNotes {
    has_windows_line_ends: bool,
    has_other_encoding: bool,
}

impl<R: Read, F: FnMut(&R) -> bool> LineParser<R, F> {
    fn new(input: R, reading: LineKind, wait_for_input: F) -> Self {
        let encoding = if reading == LineKind::Text { Encoding::Unknown } else { Encoding::Bytes };
        let (rest, notes) = (BytesMut::new(), PrintedNotes::default());
        Self { input, reading, wait_for_input, encoding, rest, position: 0, number: 0, ended: false, notes }
    }

    /// The lines that the next read completes; `None` at the end.
    fn next_block(&mut self) -> io::Result<Option<Block>> {
        while !self.ended {
            if !(self.wait_for_input)(&self.input) {
                self.ended = true;
                return Ok(self.incomplete_line());
            }
            let known = self.rest.len();
            let was_unknown = matches!(self.encoding, Encoding::Unknown);
            self.read_more()?;
            let whole = match self.ended {
                true => self.rest.split(),
                // Line breaks were not searched before the encoding was known.
                false => self.complete_lines(if was_unknown { 0 } else { known }),
            };
            if !whole.is_empty() {
                return self.block(whole.freeze()).map(Some);
            }
            if self.rest.len() > MAX_LINE_BYTES {
                return Err(io::Error::other(format!("a line is longer than {MAX_LINE_BYTES} bytes")));
            }
        }
        Ok(None)
    }

    /// Reads once, and appends the bytes. UTF-16 is converted to UTF-8.
    fn read_more(&mut self) -> io::Result<()> {
        let known = self.rest.len();
        self.rest.resize(known + BLOCK_BYTES, 0);
        let read = loop {
            match self.input.read(&mut self.rest[known..]) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                result => break result?,
            }
        };
        self.rest.truncate(known + read);
        self.position += read as u64;
        self.ended = read == 0;
        let raw = match &self.encoding {
            Encoding::Bytes => return Ok(()),
            Encoding::Utf16(_) => self.rest.split_off(known),
            Encoding::Unknown => {
                let (encoding, mark) = Encoding::detect(&self.rest, self.ended)?;
                self.encoding = encoding;
                self.rest.advance(mark);
                if !matches!(self.encoding, Encoding::Utf16(_)) {
                    return Ok(());
                }
                self.rest.split()
            }
        };
        if let Encoding::Utf16(decoder) = &mut self.encoding {
            decoder.decode(&raw, self.ended, &mut self.rest)?;
        }
        Ok(())
    }

    /// Removes the complete lines. There is no line break before `searched`.
    fn complete_lines(&mut self, searched: usize) -> BytesMut {
        if matches!(self.encoding, Encoding::Unknown) || self.reading == LineKind::Whole {
            return BytesMut::new();
        }
        let searched = searched.min(self.rest.len());
        match self.rest[searched..].iter().rposition(|byte| *byte == b'\n') {
            Some(last) => self.rest.split_to(searched + last + 1),
            None => BytesMut::new(),
        }
    }

    fn block(&mut self, whole: Bytes) -> io::Result<Block> {
        if self.reading == LineKind::Whole {
            return Ok(Block { lines: vec![whole], position: self.position, note: None });
        }
        if self.reading == LineKind::Text && self.ended && self.number == 0 {
            refuse_carriage_returns(&whole)?;
        }
        let mut lines = Vec::new();
        let (mut start, mut is_windows) = (0, false);
        for line in whole.split(|byte| *byte == b'\n') {
            // The empty text after the last line break is no line.
            if start < whole.len() {
                let mut text = line;
                if self.reading == LineKind::Text {
                    // Concatenated files have several marks.
                    text = text.strip_prefix(UTF8_MARK).unwrap_or(text);
                    if let Some(before) = text.strip_suffix(b"\r") {
                        (text, is_windows) = (before, true);
                    }
                }
                lines.push(whole.slice_ref(text));
            }
            start += line.len() + 1;
        }
        let note = self.note(&whole, is_windows);
        self.number += lines.len() as u64;
        Ok(Block { lines, position: self.position, note })
    }

    fn note(&mut self, whole: &[u8], is_windows: bool) -> Option<String> {
        if self.reading == LineKind::Bytes {
            return None;
        }
        if !self.notes.has_other_encoding
            && let Err(error) = std::str::from_utf8(whole)
        {
            self.notes.has_other_encoding = true;
            let before = whole[..error.valid_up_to()].iter().filter(|byte| **byte == b'\n').count() as u64;
            return Some(format!(
                "line {} is not UTF-8, as in a file in a Windows code page: its bytes are sent as they are (`iconv -f CP1252 \
                 -t UTF-8` converts such a file; `--input bytes` says that it is meant)",
                self.number + before + 1
            ));
        }
        if is_windows && !std::mem::replace(&mut self.notes.has_windows_line_ends, true) {
            return Some("lines end as on Windows: the CR is not sent (`--input bytes` keeps it)".into());
        }
        None
    }

    /// The note about an incomplete line when reading is stopped: it is not sent.
    fn incomplete_line(&mut self) -> Option<Block> {
        let bytes = self.rest.len();
        let note =
            format!("the last {bytes} bytes that were read are not a complete line: they were not sent");
        (bytes > 0).then(|| Block { lines: Vec::new(), position: self.position, note: Some(note) })
    }
}

/// Refuses text with carriage returns as the only line breaks, as on old Macs.
fn refuse_carriage_returns(whole: &[u8]) -> io::Result<()> {
    let has_feed = whole.contains(&b'\n');
    let breaks = whole.strip_suffix(b"\r").unwrap_or(whole).iter().filter(|byte| **byte == b'\r').count();
    if has_feed || breaks == 0 {
        return Ok(());
    }
    let message = format!(
        "it holds {breaks} carriage returns and no line feed, as an old Mac ends its lines: convert it with `tr '\\r' '\\n'`, \
         or take `--input bytes` to send it as one record"
    );
    Err(io::Error::new(io::ErrorKind::InvalidData, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a few bytes at a time, like a pipe.
    struct SlowInput<'a>(&'a [u8], usize);

    impl Read for SlowInput<'_> {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            let count = self.1.min(self.0.len()).min(buffer.len());
            buffer[..count].copy_from_slice(&self.0[..count]);
            self.0 = &self.0[count..];
            Ok(count)
        }
    }

    fn read(input: &[u8], step: usize, reading: LineKind) -> (Vec<Bytes>, Vec<String>) {
        let mut lines = LineParser::new(SlowInput(input, step), reading, |_| true);
        let (mut all, mut notes) = (Vec::new(), Vec::new());
        while let Some(block) = lines.next_block().unwrap() {
            all.extend(block.lines);
            notes.extend(block.note);
        }
        assert_eq!(lines.position, input.len() as u64);
        (all, notes)
    }

    #[test]
    fn lines_are_exact_bytes_however_they_arrive() {
        let long = vec![b'x'; BLOCK_BYTES + 7];
        let inputs: [&[u8]; 8] =
            [b"", b"\n", b"a", b"a\n", b"a\nb", b"\n\na\r\n\xff\xfe\0\n", b"one\ntwo\n\nfour", &long];
        for input in inputs {
            let mut expected: Vec<&[u8]> = input.split(|byte| *byte == b'\n').collect();
            if expected.last().is_some_and(|last| last.is_empty()) {
                expected.pop();
            }
            for step in [1, 3, 1 << 20] {
                if input.len() / step < 10_000 {
                    let (lines, notes) = read(input, step, LineKind::Bytes);
                    assert_eq!(lines, expected, "{} bytes by {step}", input.len());
                    assert!(notes.is_empty());
                }
            }
        }
    }

    #[test]
    fn text_is_the_same_in_all_encodings_and_line_ends() {
        let text = "klíč:1\n\nk:два 🦀\nlast";
        let windows = text.replace('\n', "\r\n");
        let utf16 = |mark: &[u8], unit: fn(u16) -> [u8; 2]| {
            [mark.to_vec(), windows.encode_utf16().flat_map(unit).collect()].concat()
        };
        let saved = [
            text.as_bytes().to_vec(),
            [text.as_bytes(), b"\n"].concat(),
            windows.as_bytes().to_vec(),
            [UTF8_MARK, windows.as_bytes()].concat(),
            utf16(b"\xff\xfe", u16::to_le_bytes),
            utf16(b"\xfe\xff", u16::to_be_bytes),
        ];
        let expected: Vec<&str> = text.split('\n').collect();
        for (i, input) in saved.iter().enumerate() {
            for step in [1, 2, 7, 1 << 20] {
                let (lines, notes) = read(input, step, LineKind::Text);
                assert_eq!(lines, expected, "{i} by {step}");
                assert_eq!(notes.len(), usize::from(i > 1), "{notes:?}");
            }
        }
        let joined = [UTF8_MARK, b"a\n", UTF8_MARK, b"b\n"].concat();
        assert_eq!(read(&joined, 1 << 20, LineKind::Text).0, ["a", "b"]);
    }

    #[test]
    fn doubtful_text_gets_a_note() {
        let (lines, notes) = read(b"a\nb\xe1\nc\xe1\n", 1 << 20, LineKind::Text);
        assert_eq!(lines[1], &b"b\xe1"[..]);
        assert!(notes.len() == 1 && notes[0].starts_with("line 2 is not UTF-8"), "{notes:?}");
        let mut old = LineParser::new(&b"a\rb\r"[..], LineKind::Text, |_: &&[u8]| true);
        assert!(old.next_block().unwrap_err().to_string().contains("old Mac"));
        assert_eq!(read(b"a\rb\nc", 1 << 20, LineKind::Text).0, ["a\rb", "c"]);
    }

    #[test]
    fn an_incomplete_line_is_not_returned_when_reading_is_stopped() {
        let mut reads = 2;
        let mut lines = LineParser::new(SlowInput(b"a\nbcdef\n", 4), LineKind::Text, |_: &SlowInput<'_>| {
            reads -= 1;
            reads >= 0
        });
        assert_eq!(lines.next_block().unwrap().unwrap().lines, ["a"]);
        assert_eq!(lines.next_block().unwrap().unwrap().lines, ["bcdef"]);
        assert!(lines.next_block().unwrap().is_none());
        let mut reads = 1;
        let mut lines = LineParser::new(SlowInput(b"a\nbcdef\n", 4), LineKind::Text, |_: &SlowInput<'_>| {
            reads -= 1;
            reads >= 0
        });
        assert_eq!(lines.next_block().unwrap().unwrap().lines, ["a"]);
        let last = lines.next_block().unwrap().unwrap();
        assert!(last.lines.is_empty() && last.note.unwrap().contains("the last 2 bytes"));
        assert!(lines.next_block().unwrap().is_none());
    }

    #[tokio::test]
    async fn a_pipe_is_read_until_it_ends_or_is_stopped() {
        use std::io::Write;
        let (reader, mut writer) = io::pipe().unwrap();
        let mut input = LineReader::start(File::from(std::os::fd::OwnedFd::from(reader)), LineKind::Text);
        writer.write_all(b"a\nb\n").unwrap();
        assert_eq!(input.next().await.unwrap().unwrap().lines, ["a", "b"]);
        input.stop();
        assert!(input.next().await.is_none(), "though the other end is open");

        let mut file = tempfile::tempfile().unwrap();
        file.write_all(b"a\nb").unwrap();
        io::Seek::rewind(&mut file).unwrap();
        let mut input = LineReader::start(file, LineKind::Text);
        let mut lines = Vec::new();
        while let Some(block) = input.next().await {
            lines.extend(block.unwrap().lines);
        }
        assert_eq!(lines, ["a", "b"]);
    }
}
