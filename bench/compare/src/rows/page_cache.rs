//! How much of the page cache is left for consumers, and what they find there after a failover.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use vltava_kafka::messages::fetch_request::FetchRequest;

use super::fetches::{self, Position};
use super::{Load, bare, moves};
use crate::Fallible;
use crate::connection::Connection;
use crate::load::{Meter, RequestBudget, Span};
use crate::memory_limit::MemoryLimit;
use crate::runtime::wait_until;
use crate::systems::Cluster;
use crate::topics::{self, Topic, led_by};

const PARTITIONS: usize = 6;

/// The memory of all three nodes together.
const MEMORY_BYTES: u64 = 1_500_000_000;

/// The scrubber starts at once when it gets a rate.
pub const SETTINGS: &[&str] = &["log.scrubber.interval.ms = 100", "log.scrubber.io.max.bytes.per.second = 0"];

/// The cached lag in MB, the part of it that background work leaves, and the cost of producing with a full cache.
pub fn cached_lag(load: &mut Load<'_, '_>, records_per_batch: usize) -> Fallible<Vec<f64>> {
    let _limit = MemoryLimit::apply(&load.cluster.pids(), MEMORY_BYTES)?;
    let figures = measure_lag(load.cluster, load.span.scale(MEMORY_BYTES as usize) as u64, records_per_batch);
    load.cluster.kill_all();
    figures
}

fn measure_lag(cluster: &Cluster<'_>, bytes: u64, records_per_batch: usize) -> Fallible<Vec<f64>> {
    let old = Topic::create_unreplicated(cluster, "old", PARTITIONS, true)?;
    fill(&old, bytes, bare::RECORDS_PER_LARGE_BATCH)?;
    let old_folders = folder_names(cluster)?;
    let topic = Topic::create(cluster, "consumed", PARTITIONS, true)?;
    let meter = Meter::start(cluster)?;
    let written = fill(&topic, bytes, records_per_batch)?;
    let cost = meter.stop()?;
    cost.print_counts("batch", written as f64 / (records_per_batch * bare::RECORD) as f64);
    let folders = &folder_names(cluster)? - &old_folders;
    let segment = |(partition, leader): (usize, usize)| -> Fallible<PathBuf> {
        let folder = folders.iter().find(|name| name.to_string_lossy().ends_with(&format!("-{partition}")));
        let folder = folder.ok_or("a partition has no folder")?;
        Ok(cluster.dir().join(format!("node{leader}")).join(folder).join(format!("{:020}.log", 0)))
    };
    let segments: Vec<_> =
        moves::leaders(cluster, &topic)?.into_iter().enumerate().map(segment).collect::<Fallible<_>>()?;
    let lag = || segments.iter().map(|path| Ok(cached_end(path)? as f64 / 1e6)).sum::<Fallible<f64>>();
    let undisturbed = lag()?;

    topics::configure_brokers(cluster, "log.scrubber.io.max.bytes.per.second", "100000000")?;
    let targets: Vec<_> =
        moves::leaders(cluster, &old)?.iter().map(|id| vec![id % cluster.count() + 1]).collect();
    moves::reassign(cluster, &old, &targets)?;
    let mut least = undisturbed;
    wait_until("the move and the scrubber", || {
        least = least.min(lag()?);
        let has_moved =
            moves::leaders(cluster, &Topic::find(cluster, &old.name, PARTITIONS)?)? == targets.concat();
        Ok(has_moved && cluster.metric(1, "vltava_scrubber_bytes_total")? >= (bytes / 3) as f64)
    })?;
    Ok([vec![undisturbed, least / undisturbed], cost.of_bytes(written)].concat())
}

fn fill(topic: &Topic, bytes: u64, records_per_batch: usize) -> Fallible<u64> {
    let span = Span { time: Duration::from_secs(300), bytes };
    bare::fill_with(topic, -1, records_per_batch, &RequestBudget::new(span, records_per_batch * bare::RECORD))
}

fn folder_names(cluster: &Cluster<'_>) -> io::Result<BTreeSet<OsString>> {
    fs::read_dir(cluster.dir().join("node1"))?.map(|entry| Ok(entry?.file_name())).collect()
}

/// The cached bytes at the end of a file. A real consumer would change the cache by measuring it.
fn cached_end(path: &Path) -> io::Result<usize> {
    let file = File::open(path)?;
    let len = file.metadata()?.len() as usize;
    // SAFETY: the mapping is new and never accessed, and `pages` has a byte for each of its pages.
    unsafe {
        let page_bytes = libc::sysconf(libc::_SC_PAGESIZE) as usize;
        let mut pages = vec![0; len.div_ceil(page_bytes)];
        let address =
            libc::mmap(std::ptr::null_mut(), len, libc::PROT_NONE, libc::MAP_SHARED, file.as_raw_fd(), 0);
        if address == libc::MAP_FAILED
            || libc::mincore(address, len, pages.as_mut_ptr()) != 0
            || libc::munmap(address, len) != 0
        {
            return Err(io::Error::last_os_error());
        }
        Ok(cached_pages_at_end(pages.iter().map(|page| page & 1 == 1)) * page_bytes)
    }
}

/// Counts the cached pages in the longest tail of which at least 95% is cached. Some kernels reclaim scattered idle pages
/// whatever the memory limit is, and a single such page would otherwise hide all that are cached before it.
fn cached_pages_at_end(are_cached: impl DoubleEndedIterator<Item = bool>) -> usize {
    let mut cached = 0;
    let mut counted = 0;
    for (length, is_cached) in (1..).zip(are_cached.rev()) {
        cached += usize::from(is_cached);
        if cached * 100 >= length * 95 {
            counted = cached;
        }
    }
    counted
}

/// The p99 of fetches from a new leader, for consumers that lag by 4 MB and by 24 MB in each partition.
pub fn fetches_after_failover(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let topic = Topic::create_assigned(load.cluster, "consumed", &vec![led_by(1); PARTITIONS])?;
    fill(&topic, load.span.bytes / 8, bare::RECORDS_PER_BATCH)?;
    load.cluster.kill(1);
    let topic = Topic::wait_for(load.cluster, &topic.name, PARTITIONS)?;
    [4_000_000, 24_000_000].into_iter().map(|lag| catch_up(&topic, lag)).collect()
}

/// Returns the p99 in milliseconds. The fetches are small, so that there are enough of them.
fn catch_up(topic: &Topic, lag_bytes: usize) -> Fallible<f64> {
    let mut latencies = bare::latencies()?;
    for (partition, leader) in topic.leaders.iter().enumerate() {
        let mut connection = Connection::open(leader)?;
        let end = topic.end(partition)?;
        let offset = end.saturating_sub((lag_bytes / bare::BATCH * bare::RECORDS_PER_BATCH) as u64);
        let mut positions = [Position { partition, offset }];
        while positions[0].offset < end {
            let request = FetchRequest { max_bytes: 64 << 10, ..fetches::unencoded(&topic.name, &positions) };
            let began = Instant::now();
            let response = connection.call(fetches::VERSION, &request)?;
            latencies.record(began.elapsed().as_micros() as u64)?;
            fetches::advance(&mut positions, &response)?;
        }
    }
    Ok(bare::quantiles(&latencies)[1])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The runs of pages are alternately cached and missing, from the start of the file.
    fn count(runs: &[usize]) -> usize {
        cached_pages_at_end(runs.iter().enumerate().flat_map(|(at, pages)| vec![at % 2 == 0; *pages]))
    }

    #[test]
    fn only_small_gaps_are_bridged_and_none_is_counted() {
        assert_eq!(count(&[0, 100, 60, 5, 35]), 95);
        assert_eq!(count(&[0, 100, 60, 6, 35]), 35);
        assert_eq!(count(&[100, 6]), 0);
    }
}
