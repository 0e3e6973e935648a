//! The Kafka protocol: requests as they arrive, and every other message that a broker or a client reads.
//!
//! Input: a byte that chooses the message, one for its version, then its encoding. The last choice is a
//! frame: a header and a request, without the byte for the version.

use bytes::Bytes;
use vltava_kafka::probe::PROBES;
use vltava_kafka::{ApiKey, Request, decode_header};

const FRAME: u8 = u8::MAX;

pub(super) fn run(input: &[u8]) {
    match input {
        [FRAME, frame @ ..] => request(Bytes::copy_from_slice(frame)),
        [kind, version, body @ ..] => {
            message(usize::from(*kind), i16::from(*version), Bytes::copy_from_slice(body))
        }
        _ => {}
    }
}

fn request(mut frame: Bytes) {
    let Ok(header) = decode_header(&mut frame) else { return };
    let key = ApiKey::from_number(header.api_key).expect("a header that was read names an API");
    let decoded = Request::decode(key, header.api_version, frame);
    assert!(decoded.is_err() || key.versions().contains(&header.api_version));
}

/// A decoded message survives a round trip.
fn message(kind: usize, version: i16, body: Bytes) {
    let probe = &PROBES[kind % PROBES.len()];
    let (first, last) = probe.versions.clone().into_inner();
    let version = first + version % (last - first + 1);
    let Ok(passed) = (probe.pass)(version, body) else { return };
    let again = (probe.pass)(version, passed.encoded.clone()).expect("what was written can be read");
    assert!(
        again.debug_text == passed.debug_text && again.encoded == passed.encoded,
        "{} {version} loses nothing",
        probe.name
    );
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    assert!(PROBES.len() <= usize::from(FRAME), "a byte has room for all messages and the frame");
    let frames: [&[u8]; 3] = [
        b"\0\x12\0\x03\0\0\0\x07\0\x02me\0\x05name\x021\0",
        b"\0\x03\0\x0c\0\0\0\x07\xff\xff\0\x02\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x07orders\0\x01\0\0",
        b"\0\x0c\0\0\0\0\0\x07\xff\xff\0\x01g\0\0\0\x05\0\x01m",
    ];
    frames.iter().map(|frame| [&[FRAME], *frame].concat()).collect()
}
