//! Whether clients can work with a cluster, how many more nodes may fail, and what to do about problems: in
//! words for people, for the console and `vltava cluster health`.
//!
//! Pure functions derive all of it from a [`ClusterSnapshot`]:
//!
//! | module | answers |
//! |---|---|
//! | `quorum` | which controllers can vote |
//! | `brokers` | which brokers and log directories serve |
//! | `bottlenecks` | what makes requests wait |
//! | `clocks` | which clocks are wrong, and which brokers do not trust their time |
//! | `links` | which brokers are slow, or cannot be reached by others |
//! | `sign_on` | whether brokers can verify tokens |
//! | `machines` | which machines were replaced, remounted, cloned or reverted |
//! | `partitions` | which partitions take reads and writes, and how many replicas they have to tolerance |
//! | `racks`, [`topology`] | whether a whole rack may fail; which nodes it has |
//! | `restores` | which topics are closed by an unfinished restore |
//! | `warnings` | what will become a problem |
//! | [`stop`] | whether some nodes may stop now |
//! | [`mirrors`] | how far mirrors are behind, and what stops them |
//! | [`healing`] | which automatic repairs run or wait |
//! | [`moves`] | which replicas are being reassigned |
//! | [`overview`] | what is busy, lags or is running out |
//! | [`permissions`], [`shell`] | what the user may see; the commands that remedies suggest |

mod bottlenecks;
mod brokers;
mod capacity;
mod clocks;
pub mod healing;
mod links;
mod machines;
pub mod mirrors;
pub mod moves;
pub mod overview;
mod partitions;
pub mod permissions;
mod quorum;
mod racks;
mod restores;
pub mod shell;
mod sign_on;
mod size_text;
mod snapshot;
pub mod stop;
pub mod topology;
mod warnings;

use std::collections::BTreeSet;

pub use racks::{Rack, RackHealth};
pub use restores::is_restoring;
use serde::Serialize;
pub use size_text::size_text;
pub use snapshot::ClusterSnapshot;
use vltava_client::{Admin, ClientError, TopicSurvey};
use vltava_model::ErrorCode;
pub(crate) use warnings::CERTIFICATE_WARNING_MS;
pub use warnings::duration_text;

use crate::permissions::is_forbidden;

/// The kind of a problem that only means that the user lacks the permission to see a part of the cluster.
pub const FORBIDDEN: &str = "forbidden";

/// The kind of a problem that only means that a request failed.
const UNKNOWN: &str = "unknown";

/// What the brokers' conditions are called in a message.
const MACHINES: &str = "brokers' machines";

/// Partitions, topics or groups that the text of a problem names.
const NAMES_MAX: usize = 5;

/// A cluster's health. `None` is unknown.
#[derive(Serialize, PartialEq, Debug)]
pub struct Health {
    /// Whether there are no problems.
    pub healthy: bool,
    pub state: State,
    /// Whether clients can work, in words.
    pub clients: String,
    /// How many more nodes may fail, whichever they are, before requests are refused.
    pub nodes_that_may_fail: Option<usize>,
    /// `nodes_that_may_fail` in words, with the reason for the limit.
    pub redundancy: String,
    /// Whether a whole rack may fail; `None` if no node has a rack.
    pub racks: Option<RackHealth>,
    /// `node.id`.
    pub active_controller: Option<u32>,
    /// Voters. One that can't vote is not healthy.
    pub controllers: Option<Count>,
    /// Registered brokers.
    pub brokers: Option<Count>,
    /// A healthy partition has a leader, and all replicas in sync, except new ones that still copy it.
    pub partitions: Option<Count>,
    /// Partitions that take reads and writes.
    pub writable_partitions: Option<usize>,
    /// Partitions with a reassignment.
    pub moving_partitions: usize,
    /// A healthy directory takes records.
    pub log_directories: Option<Count>,
    /// Causes come before their consequences.
    pub problems: Vec<Problem>,
    /// What will become a problem.
    pub warnings: Vec<Problem>,
    /// `None` if the active controller did not report it.
    pub healing: Option<healing::HealingStatus>,
}

/// What a cluster's health means for clients.
#[derive(Serialize, Clone, Copy, PartialEq, Eq, Debug)]
#[serde(rename_all = "kebab-case")]
pub enum State {
    /// There are no problems.
    Healthy,
    /// Clients can work, but fewer nodes may fail than usual.
    ReducedRedundancy,
    /// Nothing has failed, but requests wait for seconds.
    Slow,
    /// Some requests are refused.
    RequestsRefused,
    /// No problem is known, but a part of the cluster could not be examined.
    Unknown,
}

#[derive(Serialize, Clone, Copy, PartialEq, Debug)]
pub struct Count {
    pub all: usize,
    pub healthy: usize,
}

#[derive(Serialize, Clone, PartialEq, Debug)]
pub struct Problem {
    /// A fixed word for scripts, such as `leaderless`.
    pub kind: &'static str,
    /// What is wrong, and where.
    pub what: String,
    /// What to do about it, with commands between backticks.
    pub remedy: String,
    /// Whether requests are refused because of it.
    pub refuses_requests: bool,
}

impl Problem {
    /// A problem that does not refuse requests.
    fn new(kind: &'static str, what: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { kind, what: what.into(), remedy: remedy.into(), refuses_requests: false }
    }

    /// A problem because of which requests are refused.
    fn refusing(kind: &'static str, what: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { refuses_requests: true, ..Self::new(kind, what, remedy) }
    }

    /// A part of the cluster that could not be examined.
    fn unknown(what: &str, error: &ClientError) -> Self {
        let (kind, remedy) = match error.code() {
            code if is_forbidden(code) => (FORBIDDEN, "ask as a user that may describe the cluster"),
            // gRPC refuses an unknown service without a message.
            ErrorCode::UnsupportedVersion => {
                let what = format!("cannot get the state of the {what}: this address does not report it");
                return Self::new(UNKNOWN, what, "name a broker's GRPC listener in --server");
            }
            ErrorCode::BrokerNotAvailable => {
                (UNKNOWN, "resolve the cause in that message, or see the broker's log")
            }
            _ => (UNKNOWN, "see whether the cluster runs, and whether --server names its brokers"),
        };
        Self::new(kind, format!("cannot get the state of the {what}: {error}"), remedy)
    }

    /// Whether it only means that something could not be examined.
    pub fn is_unknown(&self) -> bool {
        self.kind == UNKNOWN || self.kind == FORBIDDEN
    }
}

/// How many more nodes may fail, for one part of the cluster.
struct FaultTolerance {
    nodes: usize,
    /// The reason why not more may fail.
    limit: String,
}

impl Health {
    /// # Errors
    /// When every request failed.
    pub async fn ask(admin: &Admin, survey: &TopicSurvey) -> Result<Self, ClientError> {
        let snapshot = ClusterSnapshot::ask(admin, survey).await;
        match snapshot.unreachable() {
            Some(error) => Err(error.clone()),
            None => Ok(Self::of(&snapshot)),
        }
    }

    pub fn of(snapshot: &ClusterSnapshot) -> Self {
        let mut problems = racks::outages(snapshot);
        let broker_racks = snapshot.broker_racks();
        let quorum = value_or_problem(&snapshot.quorum, "controllers", &mut problems).map(quorum::Quorum::of);
        problems.extend(quorum.iter().flat_map(|quorum| quorum.problems(snapshot.healing.as_ref())));
        let active_controller = quorum.as_ref().and_then(|quorum| quorum.leader);
        let mut others = Vec::new();
        let absent =
            partitions::AbsentBrokers { unavailable: snapshot.unavailable(), refused: snapshot.refused() };
        let mut expired = quorum.as_ref().map(quorum::Quorum::with_expired_certificate).unwrap_or_default();
        expired.extend(brokers::with_expired_certificate(snapshot.conditions()));
        let brokers = value_or_problem(&snapshot.cluster, "brokers", &mut others)
            .map(|cluster| brokers::check(cluster, &expired, snapshot, &mut others));
        let unreachable = links::unreachable(snapshot);
        others.extend(links::problems(&unreachable));
        others.extend(links::silent_brokers(snapshot, &unreachable));
        let bottlenecks = bottlenecks::Bottlenecks::of(snapshot);
        others.extend(bottlenecks.problems);
        others.extend(snapshot.conditions().iter().filter_map(machines::halted_replicas));
        others.extend(snapshot.conditions().iter().flat_map(sign_on::problems));
        let brokers = brokers.map(|it| Count { healthy: it.healthy.saturating_sub(unreachable.len()), ..it });
        let directories = value_or_problem(&snapshot.disks, "log directories", &mut others)
            .map(|disks| brokers::check_directories(disks, snapshot, &mut others));
        others.extend(snapshot.conditions.as_ref().err().map(|error| Problem::unknown(MACHINES, error)));
        let partitions = value_or_problem(&snapshot.topics, "partitions", &mut others).map(|topics| {
            partitions::Partitions::of(topics, &snapshot.moves, broker_racks.as_ref(), &unreachable)
        });
        others.extend(partitions.iter().flat_map(|partitions| {
            let out_of_sync = partitions.iter().flat_map(|it| &it.missing).copied().collect();
            partitions.problems(&absent, links::out_of_sync_remedy(snapshot, &out_of_sync).as_deref())
        }));
        others.extend(snapshot.topics.as_ref().ok().and_then(|topics| restores::problem(topics)));
        let unconfirmed = clocks::unconfirmed_brokers(snapshot);
        let refusing = partitions.as_ref().map(|it| it.scheduled_on(&unconfirmed)).unwrap_or_default();
        others.extend(clocks::refused_schedules(snapshot, &refusing));
        let mirrors =
            mirrors::MirrorFindings::of(snapshot.conditions().iter().flat_map(|it| &it.mirror_problems));
        others.extend(mirrors.problems);
        others.extend(capacity::refusals(snapshot.conditions()));
        let read_only = snapshot.conditions().iter().map(|it| it.read_only_partitions).max().unwrap_or(0);
        // Without an active controller other requests fail as well: its absence is reported already.
        problems.extend(others.into_iter().filter(|it| active_controller.is_some() || it.kind != UNKNOWN));
        let tolerance = quorum.as_ref().zip(partitions.as_ref()).map(|(quorum, partitions)| {
            let all = quorum.tolerance().into_iter().chain(partitions.tolerance());
            all.min_by_key(|tolerance| tolerance.nodes)
                .unwrap_or(FaultTolerance { nodes: 0, limit: String::new() })
        });
        Self {
            healthy: problems.is_empty(),
            state: State::of(&problems),
            clients: clients(partitions.as_ref(), read_only, &problems, snapshot.hidden_topics().is_some()),
            nodes_that_may_fail: tolerance.as_ref().map(|tolerance| tolerance.nodes),
            redundancy: redundancy(tolerance.as_ref()),
            racks: RackHealth::of(snapshot, quorum.as_ref(), partitions.as_ref()),
            active_controller,
            controllers: quorum.as_ref().map(quorum::Quorum::count),
            brokers,
            partitions: partitions.as_ref().map(partitions::Partitions::count),
            writable_partitions: partitions.as_ref().map(|it| it.writable() - refusing.len()),
            moving_partitions: snapshot.moves.iter().count(),
            log_directories: directories,
            problems,
            warnings: [warnings::warnings(snapshot), bottlenecks.warnings, mirrors.warnings].concat(),
            healing: snapshot.healing.clone(),
        }
    }

    /// Adds a problem if fewer brokers are registered. The cluster itself can't miss a broker that has never joined.
    pub fn expect_brokers(&mut self, expected: usize) {
        let Some(brokers) = self.brokers.filter(|brokers| brokers.all < expected) else { return };
        self.problems.push(Problem::new(
            "missing-brokers",
            format!("only {} of {expected} expected brokers have registered", brokers.all),
            "start the others, and check their logs if they do not appear in `vltava brokers list`",
        ));
        self.healthy = false;
        self.state = State::of(&self.problems);
    }

    /// Whether the only problem is that the caller lacks permissions.
    pub fn is_hidden(&self) -> bool {
        !self.healthy && self.problems.iter().all(|problem| problem.kind == FORBIDDEN)
    }
}

impl State {
    fn of(problems: &[Problem]) -> Self {
        if problems.is_empty() {
            Self::Healthy
        } else if problems.iter().any(|problem| problem.refuses_requests) {
            Self::RequestsRefused
        } else if problems.iter().all(Problem::is_unknown) {
            Self::Unknown
        } else if problems.iter().all(|it| it.is_unknown() || bottlenecks::is_bottleneck(it)) {
            Self::Slow
        } else {
            Self::ReducedRedundancy
        }
    }
}

/// The value of a response. An error is added to the problems.
fn value_or_problem<'a, T>(
    answer: &'a Result<T, ClientError>,
    what: &str,
    problems: &mut Vec<Problem>,
) -> Option<&'a T> {
    answer.as_ref().map_err(|error| problems.push(Problem::unknown(what, error))).ok()
}

fn clients(
    partitions: Option<&partitions::Partitions<'_>>,
    read_only: u32,
    problems: &[Problem],
    is_partial: bool,
) -> String {
    let Some(partitions) = partitions else {
        return "it is not known whether clients can work".to_owned();
    };
    let (all, writable) = (partitions.count().all, partitions.writable());
    let is_refused =
        |kind: &str| problems.iter().any(|problem| problem.kind == kind && problem.refuses_requests);
    let mut refused = Vec::new();
    if writable < all {
        refused.push(format!("{} of {all} partitions reject writes", all - writable));
    }
    if is_refused(brokers::FULL_DISK) {
        refused.push("a full disk rejects writes".to_owned());
    }
    if is_refused(clocks::UNCONFIRMED_TIME) {
        refused.push("scheduled topics reject writes until the brokers agree on the time".to_owned());
    }
    if is_refused(capacity::CONNECTION_LIMIT) {
        refused.push("a broker accepts no Kafka connections".to_owned());
    }
    if is_refused(restores::UNFINISHED_RESTORE) {
        refused.push("topics that are being restored are closed to clients".to_owned());
    }
    if is_refused(mirrors::STOPPED) {
        refused.push("topics that are stopped for a cutover reject writes".to_owned());
    }
    if is_refused(quorum::NO_LEADER) {
        refused.push("nothing can be created or changed without an active controller".to_owned());
    }
    match (refused.is_empty(), all) {
        (true, _) if problems.iter().any(|problem| problem.kind == links::UNREACHABLE) => {
            "clients can read and write, but transactions, queues and scheduled delivery may stall".to_owned()
        }
        (true, _) if problems.iter().any(bottlenecks::is_bottleneck) => {
            "clients can work, but some requests may wait for seconds".to_owned()
        }
        (true, _) if is_partial => "clients can work with the topics that this user may describe".to_owned(),
        (true, _) if read_only > 0 => {
            format!("clients can work, but mirrored topics are read-only: {read_only} of {all} partitions")
        }
        (true, 0) => "clients can work".to_owned(),
        (true, 1) => "clients can work: the partition accepts reads and writes".to_owned(),
        (true, _) => format!("clients can work: all {all} partitions accept reads and writes"),
        (false, _) => format!("some requests are refused: {}", refused.join("; ")),
    }
}

fn redundancy(tolerance: Option<&FaultTolerance>) -> String {
    match tolerance {
        None => "it is not known how many more nodes may fail".to_owned(),
        Some(FaultTolerance { nodes: 0, limit }) => format!("no other node may fail: {limit}"),
        Some(FaultTolerance { nodes: 1, .. }) => "one more node may fail, whichever it is".to_owned(),
        Some(FaultTolerance { nodes, .. }) => format!("{nodes} more nodes may fail, whichever they are"),
    }
}

/// `broker 3`, `brokers 2 and 3`.
pub fn named_nodes(what: &str, nodes: &BTreeSet<u32>) -> String {
    let ids: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    match ids.as_slice() {
        [one] => format!("{what} {one}"),
        [others @ .., last] => format!("{what}s {} and {last}", others.join(", ")),
        [] => format!("no {what}"),
    }
}

fn some_of(names: &[impl ToString]) -> String {
    let named = names.iter().take(NAMES_MAX).map(ToString::to_string).collect::<Vec<_>>().join(", ");
    match names.len().saturating_sub(NAMES_MAX) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

#[cfg(test)]
mod tests;
