//! Reads a backlog repeatedly from the page cache, and compares that with plain `sendfile` of as many bytes:
//! the best that a broker could do.

use std::fs::File;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};
use vltava_kafka::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use vltava_kafka::messages::fetch_response::FetchResponse;
use vltava_model::batch::BatchHeader;

use super::{Load, bare};
use crate::Fallible;
use crate::connection::{self, Connection};
use crate::load::{Meter, RequestBudget, Span};
use crate::topics::Topic;

const PARTITIONS: usize = 6;
const CONNECTIONS: usize = 2;
/// Bytes per fetch request.
const CHUNK: usize = 1 << 20;
const BACKLOG: Span = Span { time: Duration::from_secs(60), bytes: 500_000_000 };
/// The last version of Fetch that uses topic names.
const VERSION: i16 = 12;

/// Reads the backlog until time is up. Returns rate and CPU as ratios to `sendfile`, then as absolute
/// figures.
pub fn read(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let topic = Topic::create(load.cluster, "backlog", PARTITIONS, load.is_synced)?;
    bare::fill(&topic, 1, &RequestBudget::new(BACKLOG, CHUNK / 64))?;
    // Keeps writeback out of the measurement.
    rustix::fs::sync();
    let meter = Meter::start(load.cluster)?;
    let until = Instant::now() + load.span.time;
    let bytes = sum_over_connections(|reader| read_until(&topic, reader, until))?;
    let broker = meter.stop()?.of_bytes(bytes);
    topic.delete(load.cluster)?;
    let baseline = sendfile_baseline(&load.cluster.site().dir, load.span.time)?;
    Ok(vec![broker[1] / baseline[1], broker[0] / baseline[0], broker[1], broker[0]])
}

/// Runs `read` on one thread per connection and sums the results.
fn sum_over_connections(read: impl Fn(usize) -> Fallible<u64> + Sync) -> Fallible<u64> {
    std::thread::scope(|scope| {
        let readers: Vec<_> = (0..CONNECTIONS)
            .map(|reader| {
                scope.spawn({
                    let read = &read;
                    move || read(reader)
                })
            })
            .collect();
        readers.into_iter().map(|reader| reader.join().expect("the thread does not panic")).sum()
    })
}

/// Reads a reader's share of the partitions from start to end, repeatedly. Returns the bytes read.
fn read_until(topic: &Topic, reader: usize, until: Instant) -> Fallible<u64> {
    let mut bytes = 0;
    let mine: Vec<usize> = (reader..PARTITIONS).step_by(CONNECTIONS).collect();
    for partition in mine.iter().copied().cycle() {
        let mut connection = Connection::open(&topic.leaders[partition])?;
        let mut next = 0;
        let end = topic.end(partition)?;
        while next < end {
            if Instant::now() > until {
                return Ok(bytes);
            }
            connection.send(&request(&topic.name, partition, next))?;
            let (more, after) =
                connection.response::<FetchRequest, _>(VERSION, |response| scan_batches(&response, next))?;
            (bytes, next) = (bytes + more, after);
        }
    }
    Ok(bytes)
}

fn request(topic: &str, partition: usize, offset: u64) -> Vec<u8> {
    let partition = FetchPartition {
        partition: partition as i32,
        fetch_offset: offset as i64,
        partition_max_bytes: CHUNK as i32,
        ..FetchPartition::default()
    };
    let topic = FetchTopic { topic: topic.to_owned(), partitions: vec![partition], ..FetchTopic::default() };
    let request = FetchRequest {
        max_wait_ms: 500,
        min_bytes: 1,
        max_bytes: CHUNK as i32,
        topics: vec![topic],
        ..FetchRequest::default()
    };
    connection::frame(VERSION, &request)
}

/// Returns the number of record bytes and the next offset to fetch. Parses only the batch headers.
fn scan_batches(response: &FetchResponse, from: u64) -> Fallible<(u64, u64)> {
    let found = response
        .responses
        .iter()
        .flat_map(|topic| &topic.partitions)
        .next()
        .ok_or("a response without partitions")?;
    let records = found.records.as_ref().filter(|_| found.error_code == 0);
    let records = records.ok_or_else(|| format!("fetching from {from}: error {}", found.error_code))?;
    let mut at = 0;
    let mut next = from;
    while let Ok(Some(header)) = BatchHeader::peek(&records[at..])
        && at + header.length <= records.len()
    {
        if header.base_offset.get() != next {
            return Err(format!("{} follows {next}", header.base_offset).into());
        }
        next = header.end_offset().get();
        at += header.length;
    }
    if next == from {
        return Err(format!("no whole batch at {from}").into());
    }
    Ok((records.len() as u64, next))
}

/// CPU and rate of a server that only calls `sendfile`, with the same chunk size and number of connections.
fn sendfile_baseline(dir: &Path, time: Duration) -> Fallible<Vec<f64>> {
    let mut file = tempfile::tempfile_in(dir)?;
    let piece = vec![b'v'; CHUNK];
    let pieces = BACKLOG.bytes / CHUNK as u64;
    for _ in 0..pieces {
        file.write_all(&piece)?;
    }
    file.sync_all()?;
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?.to_string();
    let until = Instant::now() + time;
    std::thread::scope(|scope| {
        let senders: Vec<_> =
            (0..CONNECTIONS).map(|_| scope.spawn(|| serve(listener.accept()?.0, &file, pieces))).collect();
        let began = Instant::now();
        let bytes = sum_over_connections(|_| {
            let mut connection = Connection::open(&address)?;
            let mut bytes = 0;
            while Instant::now() < until {
                connection.send(&[1])?;
                bytes += connection.skip_response()? as u64;
            }
            Ok(bytes)
        })?;
        let seconds = began.elapsed().as_secs_f64();
        let cpu: f64 = senders
            .into_iter()
            .map(|sender| sender.join().expect("the thread does not panic"))
            .sum::<Fallible<f64>>()?;
        Ok(vec![cpu / (bytes as f64 / 1e9), bytes as f64 / 1e6 / seconds])
    })
}

/// Sends a chunk for each byte received. Returns the thread's CPU time in seconds.
fn serve(mut stream: TcpStream, file: &File, pieces: u64) -> Fallible<f64> {
    stream.set_nodelay(true)?;
    let mut trigger = [0];
    let mut piece = 0;
    while stream.read(&mut trigger)? > 0 {
        stream.write_all(&(CHUNK as u32).to_be_bytes())?;
        let mut at = piece * CHUNK as u64;
        let end = (piece + 1) * CHUNK as u64;
        while at < end {
            let left = (end - at) as usize;
            rustix::fs::sendfile(&stream, file, Some(&mut at), left)?;
        }
        piece = (piece + 1) % pieces;
    }
    let used = clock_gettime(ClockId::ThreadCPUTime);
    Ok(used.tv_sec as f64 + used.tv_nsec as f64 / 1e9)
}
