//! History files with their checker and report, and the payloads of checked records.
//!
//! Each input is tried as a record's value, as a history file, and as the body of a file's only frame.

use vltava_history::event::{Event, PolledRecords};
use vltava_history::format::{Reader, Writer};
use vltava_history::generate::{HistoryOptions, good_history};
use vltava_history::{Checker, Options, Payload, report};

/// The checker's work grows with the number of records that a history claims, so larger ones are only
/// decoded.
const RECORDS_MAX: u64 = 20_000;

pub(super) fn run(input: &[u8]) {
    if let Ok(payload) = Payload::decode(input) {
        assert_eq!(payload.encode(input.len()).len(), input.len());
    }
    read(input);
    read(&framed(input));
}

/// The bytes as the body of one frame, with its checksum.
fn framed(body: &[u8]) -> Vec<u8> {
    let length = u32::try_from(body.len()).expect("an input is small").to_le_bytes();
    [&b"VLTHIST2"[..], &length, &crc32c::crc32c(body).to_le_bytes(), body].concat()
}

fn read(bytes: &[u8]) {
    let Ok(mut reader) = Reader::new(bytes) else { return };
    let events: Vec<Event> = reader.by_ref().map_while(Result::ok).collect();
    let mut writer = Writer::new(Vec::new()).expect("writing to memory can't fail");
    events.iter().for_each(|event| writer.append(event).expect("writing to memory can't fail"));
    let written = writer.finish().expect("writing to memory can't fail");
    let back = Reader::new(&written[..]).expect("the writer wrote the magic").collect::<Result<Vec<_>, _>>();
    assert_eq!(back.expect("what was written can be read"), events);
    if events.iter().map(record_count).fold(0, u64::saturating_add) > RECORDS_MAX {
        return;
    }
    let mut checker = Checker::new(Options::default());
    events.iter().for_each(|event| checker.observe(event));
    let verdict = checker.finish();
    let _ = report::full(&verdict);
}

fn record_count(event: &Event) -> u64 {
    match event {
        Event::Produce(produce) => u64::from(produce.count),
        Event::Poll(poll) => {
            let counts = poll.seen.iter().map(|seen| match seen {
                PolledRecords::Records { count, .. } => u64::from(*count),
                PolledRecords::Invalid { .. } => 1,
            });
            counts.sum()
        }
        _ => 0,
    }
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let shape = HistoryOptions { length: std::time::Duration::from_millis(900), ..HistoryOptions::SMALL };
    let mut seeds = Vec::new();
    for seed in 0..3 {
        let mut writer = Writer::new(Vec::new()).expect("writing to memory can't fail");
        let events = good_history(seed, shape);
        events.iter().for_each(|event| writer.append(event).expect("writing to memory can't fail"));
        let file = writer.finish().expect("writing to memory can't fail");
        // The body of its only frame, and the whole file.
        seeds.push(file[16..].to_vec());
        seeds.push(file);
    }
    seeds
}
