//! Options of a membership in a group, and the rebalance callback.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Mutex;
use std::time::Duration;

use vltava_model::Offset;
use vltava_proto::v1::JoinGroup;

use crate::consumer::StartAt;

/// The default of `auto.commit.interval.ms`.
pub(super) const AUTO_COMMIT_INTERVAL: Duration = Duration::from_secs(5);

/// More often than this would cost more than it saves.
const AUTO_COMMIT_INTERVAL_MIN: Duration = Duration::from_millis(10);

/// A partition by its topic's name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: u32,
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

/// A change of a group member's assignment, passed to [`Subscription::on_rebalance`].
#[derive(Debug)]
pub enum Rebalance<'a> {
    /// New partitions, each with its start: the committed offset, or [`Subscription::start_at`] without one.
    /// The callback may change it, for example to an offset that the program stores elsewhere.
    Assigned(&'a mut BTreeMap<TopicPartition, StartAt>),
    /// Other members get these partitions once the callback has returned and the offsets in the map are
    /// committed. With automatic commits the map has the positions; with manual commits, the callback fills
    /// it in.
    Revoked(&'a mut BTreeMap<TopicPartition, Option<Offset>>),
    /// The group took these partitions away, for example because the member was unreachable for too long.
    /// Other members may already read them from the last commit on, so nothing can be committed any more.
    Lost(&'a [TopicPartition]),
}

/// In a mutex only so that a consumer may be shared between threads; it is never locked.
pub(super) type Callback = Mutex<Box<dyn FnMut(Rebalance<'_>) + Send>>;

/// A membership in a group: the group's id, the topics, and how positions are committed.
pub struct Subscription {
    pub(super) join: JoinGroup,
    /// `None` with manual commits.
    pub(super) auto_commit: Option<Duration>,
    pub(super) start: StartAt,
    pub(super) callback: Option<Callback>,
}

impl Subscription {
    /// Reads topics as a member of a group (`group.id`). Topics that do not exist yet are read once they do.
    pub fn new(group: impl Into<String>, topics: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let topics = topics.into_iter().map(Into::into).collect();
        let join = JoinGroup { group_id: group.into(), topics, ..JoinGroup::default() };
        Self { join, auto_commit: Some(AUTO_COMMIT_INTERVAL), start: StartAt::Earliest, callback: None }
    }

    /// Reads all topics whose whole names match a regular expression, also those that are created later.
    pub fn matching(group: impl Into<String>, pattern: impl Into<String>) -> Self {
        let mut subscription = Self::new(group, [""; 0]);
        subscription.join.topic_pattern = pattern.into();
        subscription
    }

    /// Where to start in partitions without a committed offset. Default: the oldest record.
    #[must_use]
    pub fn start_at(mut self, start: StartAt) -> Self {
        self.start = start;
        self
    }

    /// `auto.commit.interval.ms`: how often positions are committed automatically. Default: 5 s.
    #[must_use]
    pub fn auto_commit_every(mut self, interval: Duration) -> Self {
        self.auto_commit = Some(interval.max(AUTO_COMMIT_INTERVAL_MIN));
        self
    }

    /// `enable.auto.commit=false`: positions are only committed explicitly, for example by
    /// [`Consumer::commit`](crate::Consumer::commit). The start offset of a partition without a committed
    /// offset is still committed, unless it is the oldest: otherwise the next member would skip records.
    #[must_use]
    pub fn manual_commits(mut self) -> Self {
        self.auto_commit = None;
        self
    }

    /// `group.instance.id`: a unique name for static membership. A process that rejoins with it within the
    /// session timeout gets its partitions back.
    #[must_use]
    pub fn member_name(mut self, name: impl Into<String>) -> Self {
        self.join.member_name = name.into();
        self
    }

    /// `client.id`: shown in the group's description.
    #[must_use]
    pub fn client_id(mut self, id: impl Into<String>) -> Self {
        self.join.client_id = id.into();
        self
    }

    /// `session.timeout.ms`: how long a member that disconnects without leaving keeps its partitions.
    /// Default: 3 s.
    #[must_use]
    pub fn session_timeout(mut self, timeout: Duration) -> Self {
        self.join.session_timeout_ms = millis(timeout);
        self
    }

    /// `max.poll.interval.ms`: the longest time between two polls. After it, other members get the
    /// partitions, and the consumer rejoins at its next poll. Default: 5 minutes.
    #[must_use]
    pub fn max_poll_interval(mut self, interval: Duration) -> Self {
        self.join.rebalance_timeout_ms = millis(interval);
        self
    }

    /// Called while the consumer is polled or closed, when its partitions change.
    #[must_use]
    pub fn on_rebalance(mut self, callback: impl FnMut(Rebalance<'_>) + Send + 'static) -> Self {
        self.callback = Some(Mutex::new(Box::new(callback)));
        self
    }
}

impl fmt::Debug for Subscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription")
            .field("join", &self.join)
            .field("auto_commit", &self.auto_commit)
            .field("start", &self.start)
            .finish_non_exhaustive()
    }
}

/// On the wire 0 stands for the default.
fn millis(time: Duration) -> u32 {
    u32::try_from(time.as_millis()).unwrap_or(u32::MAX).max(1)
}
