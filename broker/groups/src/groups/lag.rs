//! Lag of consumer groups for `/metrics` and rates, and its reasons: committed offsets come from the coordinators on
//! this broker, log ends from the partitions' leaders.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vltava_access::ThrottledClient;
use vltava_broker_core::requests::backlog::{self, Backlog, Query};
use vltava_coordinator::{Coordinator, GroupId, GroupState, OffsetAndMetadata, OffsetKey, Position};
use vltava_metadata::MirrorsImage;
use vltava_model::{Offset, TopicPartition};
use vltava_node::metrics::{MetricValue, Sample};
use vltava_proto::v1::{AbandonedGroup, GroupRates, LagReason};

use super::reader::{Reader, Readers, reported_reason};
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
    /// The share groups of the coordinator that has the most.
    pub share_groups: usize,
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
    reported: LagReason,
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

/// Which groups keep their series when there are too many: the first ones in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Rank {
    /// Their commit times do not count, or their series would come and go with each measurement.
    HasMembers,
    Empty {
        committed_ms: Reverse<i64>,
    },
}

struct Commit {
    rank: Rank,
    group: GroupId,
    key: OffsetKey,
    position: Position,
    reader: Reader,
}

/// The committed offsets of one or several coordinators.
#[derive(Default)]
struct Commits {
    /// At most [`MAX_SERIES`].
    shown: Vec<Commit>,
    /// Including those that are left out.
    count: usize,
    share_groups: usize,
}

impl Commits {
    /// Offsets of deleted topics, for which `is_gone` is true, take no place.
    fn of(groups: &Coordinator, is_gone: impl Fn(&OffsetKey, &OffsetAndMetadata) -> bool) -> Self {
        let mut commits = Self { share_groups: groups.share_group_count(), ..Self::default() };
        let mut ranked = Vec::new();
        for group in groups.list() {
            let mut committed_ms = None;
            for (_, position) in groups.positions(&group.id).filter(|(key, at)| !is_gone(key, &at.committed))
            {
                commits.count += 1;
                committed_ms = committed_ms.max(Some(position.committed.at_ms));
            }
            let Some(committed_ms) = committed_ms.map(Reverse) else { continue };
            let rank = if group.state == GroupState::Empty {
                Rank::Empty { committed_ms }
            } else {
                Rank::HasMembers
            };
            ranked.push((rank, group.id));
        }
        ranked.sort_unstable();
        for (rank, group) in ranked {
            let room = MAX_SERIES - commits.shown.len();
            if room == 0 {
                break;
            }
            let Some(description) = groups.describe(&group) else { continue };
            let readers = Readers::of(&description);
            let positions = groups.positions(&group).filter(|(key, at)| !is_gone(key, &at.committed));
            for (key, position) in positions.take(room) {
                let reader = readers.of_partition(&key);
                commits.shown.push(Commit { rank, group: group.clone(), key, position, reader });
            }
        }
        commits
    }

    fn merge(&mut self, other: Self) {
        self.count += other.count;
        self.share_groups = self.share_groups.max(other.share_groups);
        self.shown.extend(other.shown);
        if self.shown.len() > MAX_SERIES {
            self.shown.sort_by(|a, b| (a.rank, &a.group).cmp(&(b.rank, &b.group)));
            self.shown.truncate(MAX_SERIES);
        }
    }
}

async fn measure(groups: &GroupCoordinators, last: &Lags) -> Lags {
    let state = &groups.state;
    let now = Instant::now();
    let image = state.image();
    let shared_image = Arc::clone(&image);
    let found = requests::ask_each(groups, move |turn| {
        Commits::of(turn.groups, |key, committed| topic::is_gone(&shared_image, key, committed))
    });
    let mut commits = Commits::default();
    // Groups that are still loading appear in the next round.
    for of_coordinator in found.await.into_iter().filter_map(|(_, found)| found.ok()) {
        commits.merge(of_coordinator);
    }
    let Commits { shown: mut all, count, share_groups } = commits;
    let left_out = count - all.len();
    all.sort_unstable_by(|a, b| (&a.group, &a.key).cmp(&(&b.group, &b.key)));
    let known: BTreeMap<_, _> =
        last.all.iter().map(|lag| ((lag.partition, lag.offset), lag.backlog)).collect();
    let mut lags = Vec::with_capacity(all.len());
    let mut queries = Vec::with_capacity(all.len());
    for Commit { group, key, position, reader, .. } in all {
        let Position { committed: OffsetAndMetadata { offset, metadata, .. }, finished } = position;
        let Some(topic) = image.topic_named(&key.topic) else { continue };
        let partition = topic.topic_partition(key.partition);
        let before = known.get(&(partition, offset)).filter(|before| is_final(before, offset)).copied();
        let from = if before.is_some() { None } else { Some(offset) };
        queries.push(Query { partition, from, client_id: reader.client_id() });
        lags.push((group, key, partition, (offset, finished, reported_reason(&metadata)), reader, before));
    }
    let found = backlog::measure(state, &queries).await;
    let lags = lags.into_iter().zip(found);
    let lags =
        lags.filter_map(|((group, key, partition, (offset, finished, reported), reader, before), found)| {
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
            Some(Lag { group, key, partition, offset, finished, reader, reported, backlog, committed_rate })
        });
    Lags {
        all: lags.collect(),
        left_out,
        share_groups,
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

    fn reason(&self) -> LagReason {
        self.reader.lag_reason(self.offset, self.reported, &self.backlog)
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
            let reasons = lags.iter().map(|lag| (age_ms(lag), lag.reason()));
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
        abandoned.sort_by_key(|group_lag| Reverse(group_lag.lag_ms));
        abandoned.truncate(MAX_ABANDONED);
        abandoned
    }
}

fn throttle_series(client: &ThrottledClient) -> (Vec<String>, f64) {
    (vec![client.user.clone(), client.client_id.clone()], client.wait.as_secs_f64())
}

fn reason_series(lag: &Lag) -> Option<(Vec<String>, f64)> {
    let reason = reason_label(lag.reason())?;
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
        LagReason::Overdue => Some("overdue-delivery"),
        LagReason::Skipped => Some("skipped-records"),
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
            reported: LagReason::None,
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

    fn commit(groups: &mut Coordinator, group: &str, partitions: usize, at_ms: i64) {
        let value = OffsetAndMetadata {
            offset: Offset::ZERO,
            leader_epoch: None,
            metadata: "".into(),
            at_ms,
            expires_ms: None,
            topic_id: None,
            is_mirrored: false,
            source: None,
        };
        for partition in 0..partitions as u32 {
            groups.replay(Record::Offset {
                group: group.into(),
                key: key(partition),
                value: Some(value.clone()),
            });
        }
    }

    fn series_of(commits: &Commits, group: &str) -> usize {
        commits.shown.iter().filter(|it| it.group.as_str() == group).count()
    }

    #[test]
    fn series_go_to_groups_with_members_and_then_to_the_latest_commits() {
        let mut groups = Coordinator::new(Arc::new(Settings::default()));
        commit(&mut groups, "ended", MAX_SERIES, 1_000);
        commit(&mut groups, "recent", 5, 2_000);
        let mut commits = Commits::of(&groups, |_, _| false);
        assert_eq!((commits.shown.len(), commits.count), (MAX_SERIES, MAX_SERIES + 5));
        assert_eq!(series_of(&commits, "recent"), 5);

        let mut others = Coordinator::new(Arc::new(Settings::default()));
        commit(&mut others, "running", 3, 0);
        let mut running = Commits::of(&others, |_, _| false);
        running.shown.iter_mut().for_each(|it| it.rank = Rank::HasMembers);
        commits.merge(running);
        let series = ["running", "recent", "ended"].map(|group| series_of(&commits, group));
        assert_eq!(series, [3, 5, MAX_SERIES - 8]);
    }

    #[test]
    fn offsets_of_deleted_topics_take_no_series() {
        let mut groups = Coordinator::new(Arc::new(Settings::default()));
        commit(&mut groups, "g", MAX_SERIES + 5, 0);
        let commits = Commits::of(&groups, |key, _| key.partition.get() < 5);
        assert_eq!((commits.shown.len(), commits.count), (MAX_SERIES, MAX_SERIES));
    }
}
