//! Mirroring compared with MirrorMaker 2. Both copy from one Kafka node into three Vltava replicas with fsync.
//! CPU time is that of the target's brokers, plus MirrorMaker's in its column.

pub mod backlog;
mod link;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use vltava_kafka::messages::offset_fetch_request::OffsetFetchRequest;

use super::events::{self, Reader, Writer};
use super::{Load, bare, clients, groups};
use crate::Fallible;
use crate::connection::Connection;
use crate::load::Meter;
use crate::source::Route;
use crate::systems::Cluster;
use crate::topics::Topic;
use link::{Link, wait_for_records};

const PARTITIONS: usize = 6;
const CUTOVER_PARTITIONS: usize = 1_000;
/// Records per second of the steady load.
const RATE: usize = 1_000;
const COMPRESSED: Route = Route { is_compressed: true, is_distant: false };

fn writer(link: &Link) -> Fallible<Writer<'_>> {
    let mut config = clients::config(&link.topic().leaders[0]);
    config.set("linger.ms", "0");
    Writer::new(config, link.topic(), 1)
}

/// The p50 and p99 from a producer of the source to a consumer of the target, and the p99 relative to 50 ms.
pub fn lag(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let link = Link::open(load, COMPRESSED, PARTITIONS)?;
    let mut writer = writer(&link)?;
    let readers = [Reader::join(clients::config(&load.cluster.bootstrap()), &link.topic().name, "lag")?];
    readers[0].read(PARTITIONS, None)?;
    events::stream(&mut writer, &readers, RATE, RATE)?;
    let meter = Meter::start(load.cluster)?;
    let records = 2 * RATE * load.span.time.as_secs() as usize;
    let lag = bare::quantiles(&events::stream(&mut writer, &readers, records, RATE)?);
    meter.stop()?;
    drop((writer, readers));
    link.close(load.cluster)?;
    Ok(vec![lag[0], lag[1], lag[1] / 50.0])
}

/// Seconds from the last commit at the source until the group can move, and the records that it would read again
/// if it moved then.
pub fn group(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let link = Link::open(load, COMPRESSED, 1)?;
    let cluster = &*load.cluster;
    let name = &link.topic().name;
    // MirrorMaker restarts tasks when it discovers a group, which a real group has long behind it.
    commit_end(cluster, link.topic())?;
    let earlier = wait_for_offset(cluster, name, 0)?;
    writer(&link)?.write(RATE, Some(RATE))?;
    link.wait_until_copied(cluster)?;
    let end = commit_end(cluster, link.topic())?;
    let began = Instant::now();
    if !cluster.uses_mirror_maker {
        // An operator waits for this, which takes longer than copying the offset.
        link.command(cluster, "status", &["--group", name, "--wait", "1m"])?;
    }
    let offset = wait_for_offset(cluster, name, earlier + 1)?;
    let took = began.elapsed().as_secs_f64();
    if offset > end {
        return Err(format!("the group would skip records: offset {end} became {offset}").into());
    }
    link.close(cluster)?;
    Ok(vec![took, (end - offset) as f64])
}

/// Commits a source topic's end offset for the group of the same name, and returns that offset.
fn commit_end(cluster: &Cluster<'_>, topic: &Topic) -> Fallible<i64> {
    let end = i64::try_from(topic.records()?)?;
    let request = groups::commit(&topic.name, &topic.name, 1, end);
    groups::retry(|| {
        let coordinator = groups::coordinator(&cluster.source()?.kafka, &topic.name)?;
        groups::check(&Connection::open(&coordinator)?.call(groups::COMMIT_VERSION, &request)?)
    })?;
    Ok(end)
}

fn wait_for_offset(cluster: &Cluster<'_>, group: &str, minimum: i64) -> Fallible<i64> {
    groups::retry(|| {
        std::thread::sleep(Duration::from_millis(50));
        match committed(cluster, group)? {
            offset if offset >= minimum => Ok(offset),
            offset => Err(format!("{group} is still at offset {offset}").into()),
        }
    })
}

fn committed(cluster: &Cluster<'_>, group: &str) -> Fallible<i64> {
    let request =
        OffsetFetchRequest { group_id: group.to_owned(), topics: None, ..OffsetFetchRequest::default() };
    let response = Connection::open(&groups::coordinator(cluster, group)?)?.call(7, &request)?;
    let mut offsets =
        response.topics.iter().flat_map(|topic| &topic.partitions).map(|found| found.committed_offset);
    Ok(offsets.find(|offset| *offset >= 0).ok_or_else(|| format!("{group} has no offset: {response:?}"))?)
}

/// Seconds from killing the target's leader until a record written after that is copied, and the duplicates.
pub fn leader_killed(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let link = Link::open(load, COMPRESSED, 1)?;
    let cluster = &mut *load.cluster;
    let copy = Topic::wait_for(cluster, &link.topic().name, 1)?;
    let leader = cluster.node_at(&copy.leaders[0]).ok_or("the leader is unknown")?;
    let gap = std::thread::scope(|scope| -> Fallible<_> {
        let writing = scope.spawn(|| writer(&link)?.write(4 * RATE, Some(RATE)));
        wait_for_records(cluster, link.topic(), RATE as u64)?;
        let began = Instant::now();
        cluster.kill(leader);
        link.append_to_each_partition()?;
        link.wait_until_copied(cluster)?;
        let gap = began.elapsed().as_secs_f64();
        writing.join().expect("the thread does not panic")?;
        Ok(gap)
    })?;
    cluster.spawn(leader)?;
    cluster.wait_ready()?;
    link.wait_until_copied(cluster)?;
    // With duplicates, the counts are equal before the last record has arrived.
    std::thread::sleep(Duration::from_secs(2));
    let records = link.topic().records()?;
    let duplicates = wait_for_records(cluster, link.topic(), records)? - records;
    link.close(cluster)?;
    Ok(vec![gap, duplicates as f64])
}

pub fn promote(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let link = Link::open(load, COMPRESSED, load.span.scale(CUTOVER_PARTITIONS))?;
    let took = cut_over(load.cluster, &link, "promote", &[])?;
    link.close(load.cluster)?;
    Ok(vec![took])
}

pub fn failover(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let link = Link::open(load, COMPRESSED, load.span.scale(CUTOVER_PARTITIONS))?;
    // As in a real disaster, any request to the source would have to time out.
    pause_source(load.cluster, true)?;
    let took = cut_over(load.cluster, &link, "failover", &["--yes"])?;
    pause_source(load.cluster, false)?;
    link.close(load.cluster)?;
    Ok(vec![took])
}

fn pause_source(cluster: &mut Cluster<'_>, is_paused: bool) -> Fallible<()> {
    cluster.source.as_mut().ok_or("no source runs")?.kafka.pause(1, is_paused)
}

/// Seconds from the start of the command until each broker has accepted a record for its last partition.
fn cut_over(cluster: &Cluster<'_>, link: &Link, verb: &str, options: &[&str]) -> Fallible<f64> {
    let began = Instant::now();
    link.command(cluster, verb, options)?;
    groups::retry(|| {
        let copy = Topic::find(cluster, &link.topic().name, link.topic().leaders.len())?;
        let last_partitions: BTreeMap<_, _> = copy.leaders.iter().zip(0..).collect();
        last_partitions.into_iter().try_for_each(|(leader, partition)| {
            bare::send(&mut Connection::open(leader)?, &bare::request(&copy.name, partition, -1, 1, false)?)
        })
    })?;
    Ok(began.elapsed().as_secs_f64())
}

/// The memory per broker that following adds to holding the same partitions, and the total.
pub fn memory(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let link = Link::open(load, COMPRESSED, load.span.scale(10_000))?;
    let cluster = &mut *load.cluster;
    // Only new processes show the memory without mirroring, because allocators keep what was freed.
    link.pause(cluster, true)?;
    (1..=cluster.count()).for_each(|id| cluster.kill(id));
    (1..=cluster.count()).try_for_each(|id| cluster.spawn(id))?;
    cluster.wait_ready()?;
    let settled_memory = || {
        link.wait_until_copied(cluster)?;
        // Freed memory is returned to the system with a delay.
        std::thread::sleep(3 * load.span.time);
        cluster.resident_mb_per_node()
    };
    let paused = settled_memory()?;
    link.append_to_each_partition()?;
    link.pause(cluster, false)?;
    let following = settled_memory()?;
    // Discarding the source saves the wait for Kafka to delete so many partitions.
    cluster.source = None;
    link.close(cluster)?;
    Ok(vec![following - paused, following])
}
