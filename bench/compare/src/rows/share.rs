//! Share groups (KIP-932): their rate, their latency, how well slow members share the work, and what they
//! cost another group.

use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use super::members::{Count, GroupType, Members, Workload};
use super::{Load, bare};
use crate::Fallible;
use crate::load::{Meter, RequestBudget, Span};
use crate::topics::{Topic, sync_internal};

const PARTITIONS: usize = 4;
/// Bytes of a record's value.
const RECORD: usize = 100;
/// Records that fill a batch of 16 KiB, the default of Java's producer.
const RECORDS_PER_BATCH: usize = 148;
/// Two for each partition.
const SEVERAL_MEMBERS: u32 = 8;
const SLOW_MEMBERS: u32 = 32;
const PRODUCED_PER_SECOND: u32 = 1_000;
const STATE_TOPIC: &str = "__share_group_state";
const COUNT_INTERVAL: Duration = Duration::from_millis(50);
const FILL_TIMEOUT: Duration = Duration::from_secs(120);

/// A topic with at least `records` records, the same number in each partition, and how many they are.
fn backlog(load: &Load<'_, '_>, records: u64, records_per_batch: usize) -> Fallible<(Topic, u64)> {
    // Writing it is not measured.
    let topic = Topic::create(load.cluster, "jobs", PARTITIONS, false)?;
    let batches = records.div_ceil((PARTITIONS * records_per_batch) as u64);
    let mut written = 0;
    for (partition, leader) in topic.leaders.iter().enumerate() {
        let batch = bare::batch(records_per_batch, RECORD, false)?;
        let request = bare::request_with(&topic.name, partition, 1, batch);
        let budget = RequestBudget::new(Span { time: FILL_TIMEOUT, bytes: batches }, 1);
        written += bare::pump(leader, &request, &budget)? * records_per_batch as u64;
    }
    bare::expect(&topic, written)?;
    // Or the syncs of acknowledgements would wait for its writeback.
    rustix::fs::sync();
    Ok((topic, written))
}

/// A backlog for members that do no work.
fn large_backlog(load: &Load<'_, '_>) -> Fallible<(Topic, u64)> {
    backlog(load, load.span.bytes / RECORD as u64, RECORDS_PER_BATCH)
}

/// Lets members run until the time is up, or they have had so many records in all.
fn run(members: &mut Members, time: Duration, records_max: u64) -> Fallible<Count> {
    let until = Instant::now() + time;
    loop {
        std::thread::sleep(COUNT_INTERVAL);
        let count = members.count()?;
        if count.at >= until || count.records >= records_max {
            return Ok(count);
        }
    }
}

/// Gives Java the time to compile the client, and leaves half of the backlog.
fn warm_up(load: &Load<'_, '_>, members: &mut Members, backlog: u64) -> Fallible<Count> {
    run(members, 4 * load.span.time, backlog / 2)
}

/// Ends before the first partition is likely to run dry.
fn measure(load: &Load<'_, '_>, members: &mut Members, backlog: u64) -> Fallible<Count> {
    run(members, load.span.time, backlog / 10 * 9)
}

pub fn one_member(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    rate(load, 1)
}

pub fn several_members(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    rate(load, SEVERAL_MEMBERS)
}

/// Accepted records a second, and the broker's CPU seconds for a million of them.
fn rate(load: &Load<'_, '_>, members: u32) -> Fallible<Vec<f64>> {
    let (topic, backlog) = large_backlog(load)?;
    let mut members =
        Members::start(load.cluster, &topic, "share", &Workload::of(GroupType::Share, members))?;
    // The state topic exists only now.
    sync_internal(load.cluster, STATE_TOPIC, load.is_synced)?;
    let before = warm_up(load, &mut members, backlog)?;
    let meter = Meter::start(load.cluster)?;
    let after = measure(load, &mut members, backlog)?;
    let cost = meter.stop()?;
    members.finish(&topic)?;
    // The next rows on this cluster use Kafka's defaults.
    sync_internal(load.cluster, STATE_TOPIC, false)?;
    topic.delete(load.cluster)?;
    let millions = (after.records - before.records) as f64 / 1e6;
    Ok(vec![after.rate_since(&before), cost.cpu_seconds / millions])
}

/// The p50 and p99 from when a record is due at its producer to its delivery.
pub fn latency(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let topic = Topic::create(load.cluster, "jobs", PARTITIONS, load.is_synced)?;
    let workload =
        Workload { produced: PRODUCED_PER_SECOND, ..Workload::of(GroupType::Share, SEVERAL_MEMBERS) };
    let mut members = Members::start(load.cluster, &topic, "share", &workload)?;
    // Java compiles the client meanwhile.
    let before = run(&mut members, 4 * load.span.time, u64::MAX)?;
    std::thread::sleep(load.span.time);
    let after = members.count()?;
    drop(members);
    topic.delete(load.cluster)?;
    // Records that are still waiting have no latency yet.
    match after.rate_since(&before) {
        rate if rate >= 0.9 * f64::from(PRODUCED_PER_SECOND) => Ok(after.latencies.to_vec()),
        rate => Err(format!("{rate:.0} of {PRODUCED_PER_SECOND} records a second were delivered").into()),
    }
}

pub fn even_work(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    [1, 500].into_iter().map(|batch| busy_share(load, 20..=20, batch)).collect()
}

pub fn uneven_work(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    [1, 500].into_iter().map(|batch| busy_share(load, 1..=200, batch)).collect()
}

/// The share of their time in which slow members work: that of the ideal rate.
fn busy_share(load: &Load<'_, '_>, work_ms: RangeInclusive<u32>, records_per_batch: usize) -> Fallible<f64> {
    // The records of a single poll may take several seconds.
    let (warm_up, measured) = (load.span.time, 4 * load.span.time);
    let ideal_rate = u64::from(SLOW_MEMBERS * 2_000 / (work_ms.start() + work_ms.end()));
    // What the members hold at the end is not finished, and that can be 2,000 records of each partition.
    let records = 2 * ideal_rate * (warm_up + measured).as_secs() + 2_000 * PARTITIONS as u64;
    let (topic, _) = backlog(load, records, records_per_batch)?;
    let workload = Workload { work_ms, ..Workload::of(GroupType::Share, SLOW_MEMBERS) };
    let mut members = Members::start(load.cluster, &topic, "share", &workload)?;
    let before = run(&mut members, warm_up, u64::MAX)?;
    let after = run(&mut members, measured, u64::MAX)?;
    drop(members);
    topic.delete(load.cluster)?;
    let worked = (after.work_ms - before.work_ms) as f64 / 1e3;
    Ok(worked / (f64::from(SLOW_MEMBERS) * after.seconds_since(&before)))
}

/// The ratio of an ordinary group's rate beside a share group to that beside another ordinary group, both
/// rates, and that of the share group.
pub fn beside(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let (topic, backlog) = large_backlog(load)?;
    let start = |name, group_type| Members::start(load.cluster, &topic, name, &Workload::of(group_type, 1));
    let mut measured = start("measured", GroupType::Ordinary)?;
    warm_up(load, &mut measured, u64::MAX)?;
    let mut rates_beside = |group_type, name, backlog| -> Fallible<[f64; 2]> {
        let mut other = start(name, group_type)?;
        let other_before = warm_up(load, &mut other, backlog)?;
        let before = measured.count()?;
        let other_after = measure(load, &mut other, backlog)?;
        Ok([measured.count()?.rate_since(&before), other_after.rate_since(&other_before)])
    };
    let [beside_share, share_rate] = rates_beside(GroupType::Share, "share", backlog)?;
    let [beside_ordinary, _] = rates_beside(GroupType::Ordinary, "second", u64::MAX)?;
    drop(measured);
    topic.delete(load.cluster)?;
    Ok(vec![beside_share / beside_ordinary, beside_share, beside_ordinary, share_rate])
}
