//! Gray failures: brokers that have a controller session, but are slow or cannot be reached by other brokers.

use std::collections::{BTreeMap, BTreeSet};

use vltava_proto::v1::{BrokerCondition, FollowerLatency};

use super::bottlenecks::is_lastingly_slow;
use super::{ClusterSnapshot, Problem, named_nodes};

/// A follower is slow if it takes both this many times as long as its leader's other followers, and this much
/// longer. The comparison keeps long links and overloaded leaders from counting.
const SLOW_FACTOR: u64 = 3;
const SLOW_EXTRA_MS: u64 = 150;

pub(super) const UNREACHABLE: &str = "unreachable-broker";

/// The active brokers that cannot be reached, each with the active brokers that say so.
pub(super) type Unreachable = BTreeMap<u32, BTreeSet<u32>>;

pub(super) fn unreachable(snapshot: &ClusterSnapshot) -> Unreachable {
    let unavailable = snapshot.unavailable();
    let mut reporters = Unreachable::new();
    for reporter in snapshot.conditions().iter().filter(|it| !unavailable.contains(&it.broker_id)) {
        for broker in reporter.unreachable_brokers.iter().filter(|id| !unavailable.contains(id)) {
            reporters.entry(*broker).or_default().insert(reporter.broker_id);
        }
    }
    // A broker that is cut off in both directions also reports all of its healthy peers.
    let all = reporters.clone();
    reporters.retain(|broker, by| {
        let count = by.len();
        by.retain(|reporter| !all.get(reporter).is_some_and(|own| own.contains(broker) && own.len() > count));
        !by.is_empty()
    });
    reporters
}

pub(super) fn problems(unreachable: &Unreachable) -> impl Iterator<Item = Problem> {
    unreachable.iter().map(|(id, reporters)| {
        let reporters = named_nodes("broker", reporters);
        Problem::new(
            UNREACHABLE,
            format!("broker {id} has a controller session, but {reporters} cannot reach it"),
            format!(
                "check the routes, firewalls and certificates between {reporters} and the advertised GRPC \
                 address of broker {id}, which `vltava brokers describe {id}` shows; until then, run `vltava \
                 brokers drain {id}`"
            ),
        )
    })
}

/// The active brokers that did not report their condition, although nobody finds them unreachable yet.
pub(super) fn silent_brokers(snapshot: &ClusterSnapshot, unreachable: &Unreachable) -> Vec<Problem> {
    let unavailable = snapshot.unavailable();
    let is_explained =
        |id| snapshot.cluster.is_err() || unavailable.contains(&id) || unreachable.contains_key(&id);
    let problem = |broker: &BrokerCondition| {
        let what = format!("broker {} does not answer: {}", broker.broker_id, broker.error.as_ref()?.message);
        Some(Problem::new(crate::UNKNOWN, what, "check whether it runs, and its CPU and network"))
    };
    snapshot.conditions().iter().filter(|it| !is_explained(it.broker_id)).filter_map(problem).collect()
}

/// What to do about the running brokers whose replicas are out of sync, if they will not simply catch up.
pub(super) fn out_of_sync_remedy(snapshot: &ClusterSnapshot, out_of_sync: &BTreeSet<u32>) -> Option<String> {
    let unreachable: BTreeSet<u32> = unreachable(snapshot).into_keys().collect();
    if !unreachable.is_empty() {
        return Some(format!("repair the connections to {}", named_nodes("broker", &unreachable)));
    }
    let of_broker = |broker: &BrokerCondition| {
        let id = broker.broker_id;
        if !broker.halted_replicas.is_empty() {
            Some(format!("release the halted replicas of broker {id}"))
        } else if broker.is_leaving_isr {
            Some(format!(
                "broker {id} was drained with --leave-isr, and rejoins after `vltava brokers drain {id} --undo`"
            ))
        } else {
            let is_slow = broker.slow_directories.iter().any(is_lastingly_slow);
            is_slow
                .then(|| format!("the replicas on the slow disk of broker {id} rejoin when it has recovered"))
        }
    };
    let unregistered = snapshot.unregistered_replica().map(|id| {
        format!(
            "broker {id} has left the cluster: replace it with `vltava topics reassign TOPIC --partition N --to IDS`"
        )
    });
    let brokers = snapshot.conditions().iter().filter(|it| out_of_sync.contains(&it.broker_id));
    let remedies: Vec<_> = brokers.filter_map(of_broker).chain(unregistered).collect();
    (!remedies.is_empty()).then(|| format!("{}; other replicas catch up by themselves", remedies.join("; ")))
}

/// One leader's measurement of a follower.
struct Comparison {
    latency_ms: u64,
    /// The median of the leader's other followers.
    others_ms: u64,
}

impl Comparison {
    fn of(leader: &BrokerCondition, follower: &FollowerLatency) -> Option<Self> {
        let others = leader.follower_latencies.iter().filter(|it| it.broker_id != follower.broker_id);
        let mut others: Vec<u64> = others.map(|it| it.median_ms).collect();
        others.sort_unstable();
        Some(Self { latency_ms: follower.median_ms, others_ms: *others.get(others.len() / 2)? })
    }

    fn is_slow(&self) -> bool {
        self.latency_ms
            >= self.others_ms.saturating_mul(SLOW_FACTOR).max(self.others_ms.saturating_add(SLOW_EXTRA_MS))
    }
}

/// Warns of the brokers that most of their leaders find slow.
pub(super) fn slow_brokers(snapshot: &ClusterSnapshot) -> Vec<Problem> {
    let unavailable = snapshot.unavailable();
    let mut by_follower: BTreeMap<u32, Vec<Comparison>> = BTreeMap::new();
    for leader in snapshot.conditions() {
        for follower in leader.follower_latencies.iter().filter(|it| !unavailable.contains(&it.broker_id)) {
            by_follower.entry(follower.broker_id).or_default().extend(Comparison::of(leader, follower));
        }
    }
    by_follower.iter().filter_map(|(id, comparisons)| slow_broker(snapshot, *id, comparisons)).collect()
}

fn slow_broker(snapshot: &ClusterSnapshot, id: u32, comparisons: &[Comparison]) -> Option<Problem> {
    let slow: Vec<_> = comparisons.iter().filter(|it| it.is_slow()).collect();
    if slow.len() * 2 <= comparisons.len() {
        return None;
    }
    let Comparison { latency_ms, others_ms } = slow.into_iter().min_by_key(|it| it.latency_ms)?;
    let what = format!(
        "broker {id} is slow: it acknowledges replicated records after {latency_ms} ms, and other followers \
         after {others_ms} ms"
    );
    let remedy = match snapshot.conditions().iter().any(|it| it.broker_id == id && it.is_leaving_isr) {
        true => "check its network, disk and CPU before you end its drain".to_owned(),
        false => format!(
            "check its network, disk and CPU; to keep acks=all from waiting for it meanwhile, run `vltava \
             brokers drain {id} --leave-isr`"
        ),
    };
    Some(Problem::new("slow-broker", what, remedy))
}
