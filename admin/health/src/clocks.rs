//! Wrong clocks, and what stops while a broker does not trust its time.

use std::collections::BTreeSet;

use vltava_proto::v1::{BrokerCondition, ClockHold};

use crate::partitions::Partition;
use crate::{ClusterSnapshot, Problem, duration_text, named_nodes, some_of};

pub(crate) const UNCONFIRMED_TIME: &str = "unconfirmed-time";

/// A smaller difference between clocks is no warning.
const CLOCK_ERROR_MAX_MS: u64 = 10_000;

pub(crate) fn warnings(snapshot: &ClusterSnapshot) -> impl Iterator<Item = Problem> {
    snapshot.conditions().iter().filter_map(move |broker| {
        // Without a trusted time, nothing shows that the machine's clock is the wrong one.
        let Some(reason) = &broker.retention_hold else {
            return wrong_clock("broker", broker.broker_id, broker.clock_error_ms);
        };
        let what =
            format!("broker {} has paused time-based retention and expiry: {reason}", broker.broker_id);
        // A broker without a session cannot compare its clock, however right that is.
        let has_session = has_active_controller(snapshot) && broker.registration_refusal.is_none();
        has_session.then(|| Problem::new("clock", what, remedy(broker, snapshot)))
    })
}

pub(crate) fn wrong_clock(role: &str, node: u32, error_ms: i64) -> Option<Problem> {
    (error_ms.unsigned_abs() > CLOCK_ERROR_MAX_MS).then(|| {
        let side = if error_ms > 0 { "ahead of" } else { "behind" };
        let off = duration_text(error_ms.unsigned_abs() / 1000);
        let what = format!("the clock of {role} {node}'s machine is {off} {side} the others'");
        Problem::new("clock", what, "have the machine follow a time server: `timedatectl set-ntp true`")
    })
}

/// The brokers that reject writes to the scheduled topics that they lead.
pub(crate) fn unconfirmed_brokers(snapshot: &ClusterSnapshot) -> BTreeSet<u32> {
    snapshot.conditions().iter().filter(|it| is_unconfirmed(it)).map(|it| it.broker_id).collect()
}

/// `partitions` are the scheduled ones that are led by [`unconfirmed_brokers`].
pub(crate) fn refused_schedules(
    snapshot: &ClusterSnapshot,
    partitions: &[&Partition<'_>],
) -> Option<Problem> {
    let leaders: BTreeSet<u32> = partitions.iter().filter_map(|it| it.leader).collect();
    let first = snapshot.conditions().iter().find(|it| leaders.contains(&it.broker_id))?;
    let what = format!(
        "scheduled topics reject writes and deliver nothing, because the time of {} is not confirmed: {}",
        named_nodes("broker", &leaders),
        some_of(partitions)
    );
    Some(Problem::refusing(UNCONFIRMED_TIME, what, remedy(first, snapshot)))
}

fn is_unconfirmed(broker: &BrokerCondition) -> bool {
    matches!(broker.clock_hold(), ClockHold::NoMajority | ClockHold::Disagreement)
}

/// Brokers compare their clocks through the active controller.
fn has_active_controller(snapshot: &ClusterSnapshot) -> bool {
    snapshot.quorum.as_ref().is_ok_and(|quorum| quorum.leader_id.is_some())
}

fn remedy(broker: &BrokerCondition, snapshot: &ClusterSnapshot) -> String {
    const SET_CLOCKS: &str =
        "compare the machines' clocks, and have them follow a time server: `timedatectl set-ntp true`";
    let stopped = snapshot.unavailable();
    let start = stopped.first().map(|first| {
        format!(
            "start {}, or remove each one that is gone for good: `vltava brokers unregister {first} --force`",
            named_nodes("broker", &stopped)
        )
    });
    match (broker.clock_hold(), start) {
        (ClockHold::Jumped, _) => format!(
            "check the clock with `timedatectl`, then restart broker {}: `systemctl restart vltava` on its machine",
            broker.broker_id
        ),
        _ if !has_active_controller(snapshot) => "restore the controller quorum".to_owned(),
        (ClockHold::NoMajority, Some(start)) => start,
        (ClockHold::NoMajority, None) => {
            "wait for the brokers' next heartbeats: `vltava cluster health --wait`".to_owned()
        }
        (_, Some(start)) => format!("{SET_CLOCKS}; if they agree, {start}"),
        (_, None) => SET_CLOCKS.to_owned(),
    }
}
