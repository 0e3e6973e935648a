//! Lag of consumer groups for `/metrics` and rates, and its reasons: committed offsets come from the coordinators on
//! this broker, log ends from the partitions' leaders.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vltava_access::ThrottledClient;
use vltava_broker_core::requests::backlog::{self, Backlog, Query};
use vltava_coordinator::{Coordinator, GroupId, OffsetAndMetadata, OffsetKey, Position};
use vltava_metadata::MirrorsImage;
use vltava_model::{Offset, TopicPartition};
use vltava_node::metrics::{MetricValue, Sample};
use vltava_proto::v1::{AbandonedGroup, GroupRates, LagReason};

use super::reader::{Reader, Readers};
use super::{GroupCoordinators, requests, topic};

/// The shortest time between two measurements.
const MIN_INTERVAL: Duration = Duration::from_secs(10);

/// The pause after a measurement, as a multiple of its duration: measuring takes at most a tenth of the time.
const IDLE_FACTOR: u32 = 9;

/// Limit on the series of each metric for one broker: more overload monitoring systems.
pub const MAX_SERIES: usize = 10_000;

/// A group without members counts as abandoned once its oldest unread record is this old, so that a restart
/// does not.
const ABANDONED_AFTER_MS: u64 = 600_000;

/// How many abandoned groups are reported.
const MAX_ABANDONED: usize = 100;

const LABELS: &[&str] = &["group", "topic", "partition"];
const REASON_LABELS: &[&str] = &["group", "topic", "partition", "reason"];
const CLIENT_LABELS: &[&str] = &["user", "client_id"];

/// The result of the last measurement.
#[derive(Default)]
pub struct Lags {
    /// By group and partition.
    all: Vec<Lag>,
    /// How many partitions of groups exceed the limit on series.
    left_out: usize,
    /// Clients that were throttled by their quotas.
    throttled: Vec<ThrottledClient>,
    measured_at: Option<Instant>,
}

struct Lag {
    group: GroupId,
    key: OffsetKey,
    partition: TopicPartition,
    offset: Offset,
    /// How many later offsets a share group has finished.
    finished: u64,
    reader: Reader,
    backlog: Backlog,
    /// By how much `offset` has advanced since the measurement before, per second.
    committed_rate: f32,
}

/// Measures periodically, for as long as the broker runs.
pub async fn run(groups: Arc<GroupCoordinators>) {
    let mut is_logged = false;
    loop {
        let started_at = Instant::now();
        let lags = measure(&groups, &groups.lags.load()).await;
        if lags.left_out > 0 && !is_logged {
            tracing::warn!(
                shown = lags.all.len(),
                left_out = lags.left_out,
                "/metrics omits the consumer lag of some partitions because there are too many: `vltava groups describe` shows all"
            );
        }
        is_logged = lags.left_out > 0;
        groups.lags.store(Arc::new(lags));
        tokio::time::sleep(MIN_INTERVAL.max(started_at.elapsed() * IDLE_FACTOR)).await;
    }
}

/// Committed offsets in the order of the metrics' series, each with the partition's reader.
type Commits = BTreeMap<(GroupId, OffsetKey), (Position, Reader)>;

/// The first [`MAX_SERIES`] committed offsets, and the total count.
fn commits(groups: &Coordinator) -> (Commits, usize) {
    let mut commits = Commits::new();
    let mut count = 0;
    for group in groups.list() {
        let is_shown = count < MAX_SERIES;
        let readers =
            groups.describe(&group.id).filter(|_| is_shown).map(|description| Readers::of(&description));
        for (key, position) in groups.positions(&group.id) {
            count += 1;
            if let Some(readers) = readers.as_ref().filter(|_| count <= MAX_SERIES) {
                let reader = readers.of_partition(&key);
                commits.insert((group.id.clone(), key), (position, reader));
            }
        }
    }
    (commits, count)
}

async fn measure(groups: &GroupCoordinators, last: &Lags) -> Lags {
    let state = &groups.state;
    let now = Instant::now();
    let mut all = Commits::new();
    let mut count = 0;
    for (_, found) in requests::ask_each(groups, |turn| commits(turn.groups)).await {
        // Groups that are still loading appear in the next round.
        let Ok((commits, total)) = found else { continue };
        all.extend(commits);
        count += total;
        // Keep no more than can be shown.
        while all.len() > MAX_SERIES {
            all.pop_last();
        }
    }
    let left_out = count - all.len();
    let image = state.image();
    all.retain(|(_, key), (position, _)| !topic::is_gone(&image, key, &position.committed));
    let known: BTreeMap<_, _> =
        last.all.iter().map(|lag| ((lag.partition, lag.offset), lag.backlog)).collect();
    let mut lags = Vec::with_capacity(all.len());
    let mut queries = Vec::with_capacity(all.len());
    for ((group, key), (Position { committed: OffsetAndMetadata { offset, .. }, finished }, reader)) in all {
        let Some(topic) = image.topic_named(&key.topic) else { continue };
        let partition = topic.topic_partition(key.partition);
        let before = known.get(&(partition, offset)).filter(|before| is_final(before, offset)).copied();
        let from = if before.is_some() { None } else { Some(offset) };
        queries.push(Query { partition, from, client_id: reader.client_id() });
        lags.push((group, key, partition, (offset, finished), reader, before));
    }
    let found = backlog::measure(state, &queries).await;
    let lags = lags.into_iter().zip(found);
    let lags = lags.filter_map(|((group, key, partition, (offset, finished), reader, before), found)| {
        let mut backlog = found?;
        // Reuse the cached lookup, unless the record was deleted meanwhile.
        let before =
            before.filter(|before| before.log_start == backlog.log_start || backlog.log_start <= offset);
        // A lookup that found no record holds only until the next append.
        if let Some(before) =
            before.filter(|before| before.first_record.is_some() || before.end == backlog.end)
        {
            backlog.add(before.unread());
        }
        let committed_rate = last.committed_rate(&group, &key, offset, now).unwrap_or(0.0);
        Some(Lag { group, key, partition, offset, finished, reader, backlog, committed_rate })
    });
    Lags {
        all: lags.collect(),
        left_out,
        throttled: state.access().throttled_clients(),
        measured_at: Some(now),
    }
}

/// A record's timestamp never changes, so it is looked up once, unless its transaction was open and
/// may have been aborted since. An estimate for remote offsets is final only if they were found to hold no record.
fn is_final(before: &Backlog, offset: Offset) -> bool {
    let is_complete = before.first_record.is_some() || before.records(offset) == 0;
    is_complete && before.timestamp_ms.is_some() && before.last_stable.is_none()
}

impl Lag {
    fn records(&self) -> u64 {
        self.backlog.unfinished(self.offset, self.finished)
    }

    fn labels(&self) -> Vec<String> {
        vec![self.group.to_string(), self.key.topic.to_string(), self.key.partition.to_string()]
    }
}

impl Lags {
    /// How fast a group's offset has advanced since this measurement.
    fn committed_rate(&self, group: &GroupId, key: &OffsetKey, offset: Offset, now: Instant) -> Option<f32> {
        let index = self.all.binary_search_by(|lag| (&lag.group, &lag.key).cmp(&(group, key))).ok()?;
        let records = offset.get().saturating_sub(self.all[index].offset.get());
        Some(records as f32 / (now - self.measured_at?).max(MIN_INTERVAL).as_secs_f32())
    }

    /// The groups that have lag or commit, by id; without trend and history.
    pub fn active_groups(&self, now_ms: i64) -> Vec<GroupRates> {
        let summarise = |lags: &[Lag]| {
            let age_ms = |lag: &Lag| lag.backlog.age_ms(lag.offset, now_ms).unwrap_or(0);
            let reasons =
                lags.iter().map(|lag| (age_ms(lag), lag.reader.lag_reason(lag.offset, &lag.backlog)));
            let oldest = reasons.filter(|(_, reason)| *reason != LagReason::None).max();
            let lag_ms = lags.iter().map(age_ms).max().unwrap_or(0);
            let lacks_age = |lag: &Lag| lag.records() > 0 && lag.backlog.age_ms(lag.offset, now_ms).is_none();
            GroupRates {
                group_id: lags[0].group.to_string(),
                lag: lags.iter().map(Lag::records).sum(),
                lag_ms,
                is_lag_time_unknown: lag_ms == 0 && lags.iter().any(lacks_age),
                reason: oldest.map_or(LagReason::None, |(_, reason)| reason).into(),
                committed_records: lags.iter().map(|lag| lag.committed_rate).sum(),
                ..GroupRates::default()
            }
        };
        let groups = self.all.chunk_by(|a, b| a.group == b.group).map(summarise);
        groups.filter(|group| group.lag > 0 || group.committed_records > 0.0).collect()
    }

    /// Whether partitions of groups are left out.
    pub const fn is_partial(&self) -> bool {
        self.left_out > 0
    }

    /// The samples for `/metrics`.
    pub fn samples(&self, now_ms: i64) -> Vec<Sample> {
        let seconds =
            |lag: &Lag| Some((lag.labels(), lag.backlog.age_ms(lag.offset, now_ms)? as f64 / 1000.0));
        let gauges = |labels, values| MetricValue::Gauges { labels, values };
        vec![
            Sample {
                name: "vltava_group_lag_records",
                help: "Records that a group has not committed.",
                value: gauges(LABELS, self.all.iter().map(records_series).collect()),
            },
            Sample {
                name: "vltava_group_lag_seconds",
                help: "Age of the first uncommitted record by its timestamp, in seconds.",
                value: gauges(LABELS, self.all.iter().filter_map(seconds).collect()),
            },
            Sample {
                name: "vltava_group_lag_left_out",
                help: "Lag series omitted because there are too many.",
                value: MetricValue::Gauge(self.left_out as f64),
            },
            Sample {
                name: "vltava_group_lag_reason_records",
                help: "Lag in records, labelled with its cause if that is known.",
                value: gauges(REASON_LABELS, self.all.iter().filter_map(reason_series).collect()),
            },
            Sample {
                name: "vltava_throttled_client_seconds",
                help: "Most recent throttle time of each client throttled in the last minute.",
                value: gauges(CLIENT_LABELS, self.throttled.iter().map(throttle_series).collect()),
            },
        ]
    }

    /// Groups without members that have old unread records, the one with the oldest record first.
    /// The consumers of a mirrored topic are expected to run at its source.
    pub fn abandoned(&self, now_ms: i64, mirrors: &MirrorsImage) -> Vec<AbandonedGroup> {
        let mut groups: BTreeMap<&GroupId, AbandonedGroup> = BTreeMap::new();
        for lag in self
            .all
            .iter()
            .filter(|lag| lag.reader == Reader::NoMembers && !mirrors.is_read_only(lag.partition.topic))
        {
            let group_lag = groups.entry(&lag.group).or_default();
            group_lag.lag += lag.records();
            group_lag.lag_ms = group_lag.lag_ms.max(lag.backlog.age_ms(lag.offset, now_ms).unwrap_or(0));
        }
        let named = groups
            .into_iter()
            .map(|(id, group_lag)| AbandonedGroup { group_id: id.to_string(), ..group_lag });
        let mut abandoned: Vec<_> =
            named.filter(|group_lag| group_lag.lag_ms >= ABANDONED_AFTER_MS).collect();
        abandoned.sort_by_key(|group_lag| std::cmp::Reverse(group_lag.lag_ms));
        abandoned.truncate(MAX_ABANDONED);
        abandoned
    }
}

fn throttle_series(client: &ThrottledClient) -> (Vec<String>, f64) {
    (vec![client.user.clone(), client.client_id.clone()], client.wait.as_secs_f64())
}

fn reason_series(lag: &Lag) -> Option<(Vec<String>, f64)> {
    let reason = reason_label(lag.reader.lag_reason(lag.offset, &lag.backlog))?;
    Some(([lag.labels(), vec![reason.to_owned()]].concat(), lag.records() as f64))
}

fn records_series(lag: &Lag) -> (Vec<String>, f64) {
    (lag.labels(), lag.records() as f64)
}

fn reason_label(reason: LagReason) -> Option<&'static str> {
    match reason {
        LagReason::None => None,
        LagReason::NoMembers => Some("no-members"),
        LagReason::OpenTransaction => Some("open-transaction"),
        LagReason::Throttled => Some("throttled"),
        LagReason::NotFetched => Some("not-fetched"),
    }
}

#[cfg(test)]
mod tests {
    use vltava_coordinator::{Record, Settings};
    use vltava_model::{PartitionIndex, TopicId};

    use super::*;

    fn key(partition: u32) -> OffsetKey {
        OffsetKey { topic: "t".into(), partition: PartitionIndex::new(partition) }
    }

    #[test]
    fn lag_is_reported_by_partition_with_its_current_age() {
        let lag = |partition, offset, timestamp_ms| Lag {
            group: "g\"".into(),
            key: key(partition),
            partition: TopicPartition::new(TopicId::new(1), PartitionIndex::new(partition)),
            offset: Offset::new(offset),
            finished: 0,
            reader: Reader::NoMembers,
            backlog: Backlog { timestamp_ms, ..super::super::reader::tests::backlog(10) },
            committed_rate: 0.5,
        };
        let all = vec![lag(0, 4, Some(1_000)), lag(1, 10, None), lag(2, 9, None)];
        let lags = Lags { all, left_out: 7, ..Lags::default() };
        let [active] = &lags.active_groups(3_500)[..] else { panic!("there is one group") };
        assert_eq!((active.lag, active.lag_ms, active.committed_records), (7, 2_500, 1.5));
        assert_eq!(active.reason(), LagReason::NoMembers);
        assert!(!active.is_lag_time_unknown);
        let ageless = Lags { all: vec![lag(1, 10, None), lag(2, 9, None)], ..Lags::default() };
        assert!(ageless.active_groups(3_500)[0].is_lag_time_unknown);
        assert_eq!(lags.abandoned(3_500, &MirrorsImage::default()), [], "it may only have restarted");
        let group = AbandonedGroup { group_id: "g\"".into(), lag: 7, lag_ms: 600_000 };
        assert_eq!(lags.abandoned(601_000, &MirrorsImage::default()), [group]);
        let samples = lags.samples(3_500);
        let figures = |at: usize| match &samples[at].value {
            MetricValue::Gauges { labels, values } => {
                assert_eq!(*labels, LABELS);
                values.iter().map(|(labels, value)| (labels[2].clone(), *value)).collect::<Vec<_>>()
            }
            other => panic!("{other:?}"),
        };
        assert_eq!(figures(0), [("0".into(), 6.0), ("1".into(), 0.0), ("2".into(), 1.0)]);
        assert_eq!(figures(1), [("0".into(), 2.5), ("1".into(), 0.0)], "that of 2 is not known");
        assert_eq!(samples[2].value, MetricValue::Gauge(7.0));
        let MetricValue::Gauges { values, .. } = &samples[3].value else { panic!("{:?}", samples[3]) };
        let reasons: Vec<_> =
            values.iter().map(|(labels, value)| (&*labels[2], &*labels[3], *value)).collect();
        assert_eq!(reasons, [("0", "no-members", 6.0), ("2", "no-members", 1.0)]);
    }

    #[test]
    fn series_are_limited() {
        let mut groups = Coordinator::new(Arc::new(Settings::default()));
        let value = OffsetAndMetadata {
            offset: Offset::ZERO,
            leader_epoch: None,
            metadata: "".into(),
            at_ms: 0,
            expires_ms: None,
            topic_id: None,
            is_mirrored: false,
            source: None,
        };
        let total = MAX_SERIES as u32 + 5;
        for partition in 0..total {
            groups.replay(Record::Offset {
                group: "g".into(),
                key: key(partition),
                value: Some(value.clone()),
            });
        }
        let (found, count) = commits(&groups);
        assert_eq!((found.len(), count), (MAX_SERIES, total as usize));
    }
}
