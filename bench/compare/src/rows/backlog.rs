//! Old records, read as fast as possible: from the page cache, and from the disk.

use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::fs::Advice;
use vltava_kafka::messages::fetch_request::FetchRequest;

use super::fetches::{self, Position};
use super::{Load, bare};
use crate::Fallible;
use crate::connection::Connection;
use crate::load::{Meter, RequestBudget, Span};
use crate::topics::Topic;

const PARTITIONS: usize = 6;
const CONNECTIONS: usize = 2;
const MANY_CONNECTIONS: usize = 50;
const CACHED_BYTES: u64 = 500_000_000;
const DISK_BYTES: u64 = 1_000_000_000;

/// A filled topic.
struct Backlog {
    topic: Topic,
    /// The end offsets, by partition.
    ends: Vec<u64>,
}

impl Backlog {
    fn create(load: &Load<'_, '_>, bytes: u64) -> Fallible<Self> {
        let topic = Topic::create(load.cluster, "backlog", PARTITIONS, load.is_synced)?;
        let span = Span { time: Duration::from_secs(60), bytes };
        bare::fill(&topic, 1, &RequestBudget::new(span, bare::BATCH))?;
        // Keeps writeback out of the measurement.
        rustix::fs::sync();
        let ends = (0..PARTITIONS).map(|partition| topic.end(partition)).collect::<Fallible<_>>()?;
        Ok(Self { topic, ends })
    }

    /// Reads from the positions to the ends, all in each request, but no longer than `until`. Returns the bytes.
    fn read(
        &self,
        connection: &mut Connection,
        mut positions: Vec<Position>,
        until: Instant,
    ) -> Fallible<u64> {
        let mut bytes = 0;
        while !positions.is_empty() && Instant::now() < until {
            connection.send(&fetches::request(&self.topic.name, &positions))?;
            let advance = |response| fetches::advance(&mut positions, &response);
            match connection.response::<FetchRequest, _>(fetches::VERSION, advance)? {
                0 => return Err(format!("no whole batch at {positions:?}").into()),
                more => bytes += more,
            }
            positions.retain(|position| position.offset < self.ends[position.partition]);
        }
        Ok(bytes)
    }

    /// Reads one connection's share of the partitions, one after the other.
    fn read_share(&self, connection: &mut Connection, reader: usize, until: Instant) -> Fallible<u64> {
        let share = (reader..PARTITIONS).step_by(CONNECTIONS);
        share.map(|partition| self.read(connection, vec![Position { partition, offset: 0 }], until)).sum()
    }
}

/// Rate and CPU of two consumers that read the same records again and again.
pub fn cached(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    read_repeatedly(load, CONNECTIONS, Backlog::read_share)
}

/// The same for many consumers of all partitions, each of which is at another place.
pub fn many_consumers(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    read_repeatedly(load, MANY_CONNECTIONS, |backlog, connection, reader, until| {
        let position = |(partition, end): (usize, &u64)| {
            let batch = bare::RECORDS_PER_BATCH as u64;
            Position { partition, offset: end / batch * reader as u64 / MANY_CONNECTIONS as u64 * batch }
        };
        backlog.read(connection, backlog.ends.iter().enumerate().map(position).collect(), until)
    })
}

fn read_repeatedly(
    load: &Load<'_, '_>,
    connections: usize,
    read: impl Fn(&Backlog, &mut Connection, usize, Instant) -> Fallible<u64> + Sync,
) -> Fallible<Vec<f64>> {
    let backlog = Backlog::create(load, CACHED_BYTES)?;
    let address = load.cluster.address();
    let meter = Meter::start(load.cluster)?;
    let until = Instant::now() + load.span.time;
    let bytes = sum_over_threads(connections, |reader| {
        let mut connection = Connection::open(address)?;
        let mut bytes = 0;
        while Instant::now() < until {
            bytes += read(&backlog, &mut connection, reader, until)?;
        }
        Ok(bytes)
    })?;
    let cost = meter.stop()?.of_bytes(bytes);
    backlog.topic.delete(load.cluster)?;
    Ok(vec![cost[1], cost[0]])
}

/// Reads once what is not in the page cache. Returns the rate by that of the disk, the rate, and the CPU.
pub fn from_disk(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let backlog = Backlog::create(load, DISK_BYTES)?;
    let mut segments = Vec::new();
    find_segments(load.cluster.dir(), &mut segments)?;
    // The disk is measured before and after, since it may have a cache of its own.
    let disk_before = disk_rate(&segments)?;
    evict(&segments)?;
    let address = load.cluster.address();
    let meter = Meter::start(load.cluster)?;
    let until = Instant::now() + 10 * load.span.time;
    let read = |reader| backlog.read_share(&mut Connection::open(address)?, reader, until);
    let bytes = sum_over_threads(CONNECTIONS, read)?;
    let cost = meter.stop()?.of_bytes(bytes);
    let disk = (disk_before + disk_rate(&segments)?) / 2.0;
    backlog.topic.delete(load.cluster)?;
    Ok(vec![cost[1] / disk, cost[1], cost[0]])
}

/// Collects the backlog's segments: no other `.log` file of a cluster is that large.
fn find_segments(dir: &Path, segments: &mut Vec<PathBuf>) -> Fallible<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        // Kafka replaces small files all the time.
        let Ok(found) = path.metadata() else { continue };
        if found.is_dir() {
            find_segments(&path, segments)?;
        } else if path.extension().is_some_and(|ending| ending == "log") && found.len() > DISK_BYTES / 50 {
            segments.push(path);
        }
    }
    Ok(())
}

fn evict(segments: &[PathBuf]) -> Fallible<()> {
    if segments.len() != PARTITIONS {
        return Err(format!("{PARTITIONS} partitions have the segments {segments:?}").into());
    }
    segments
        .iter()
        .try_for_each(|path| Ok(rustix::fs::fadvise(File::open(path)?, 0, None, Advice::DontNeed)?))
}

/// The MB/s of as many threads as there are consumers, which read the files and do nothing else.
fn disk_rate(segments: &[PathBuf]) -> Fallible<f64> {
    evict(segments)?;
    let began = Instant::now();
    let bytes = sum_over_threads(CONNECTIONS, |reader| {
        let mut buffer = vec![0; fetches::PARTITION_BYTES];
        let mut bytes = 0;
        for path in segments.iter().skip(reader).step_by(CONNECTIONS) {
            let mut file = File::open(path)?;
            while let more @ 1.. = file.read(&mut buffer)? {
                bytes += more as u64;
            }
        }
        Ok(bytes)
    })?;
    Ok(bytes as f64 / 1e6 / began.elapsed().as_secs_f64())
}

/// Runs `read` on so many threads, each with its number, and sums the results.
fn sum_over_threads(threads: usize, read: impl Fn(usize) -> Fallible<u64> + Sync) -> Fallible<u64> {
    std::thread::scope(|scope| {
        let read = &read;
        let readers: Vec<_> = (0..threads).map(|reader| scope.spawn(move || read(reader))).collect();
        readers.into_iter().map(|reader| reader.join().expect("the thread does not panic")).sum()
    })
}
