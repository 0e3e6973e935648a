//! Which brokers and log directories serve.

use std::collections::BTreeSet;

use vltava_proto::v1::{BrokerCondition, BrokerLogDirs, BrokerState, DescribeClusterResponse, RepairKind};

use super::{ClusterSnapshot, Count, Problem, quorum, size_text};

/// The kind of the problem that a log directory has too little space for records.
pub(super) const FULL_DISK: &str = "full-disk";

/// Adds the problems of brokers. `expired` are nodes whose certificate has expired.
pub(super) fn check(
    cluster: &DescribeClusterResponse,
    expired: &BTreeSet<u32>,
    snapshot: &ClusterSnapshot,
    problems: &mut Vec<Problem>,
) -> Count {
    let mut healthy = 0;
    for broker in &cluster.brokers {
        let id = broker.node_id;
        let condition = snapshot.conditions().iter().find(|it| it.broker_id == id);
        if let Some(refusal) = condition.and_then(|it| it.registration_refusal.clone()) {
            problems.push(Problem::new(
                "broker",
                format!("broker {id} is refused by the controllers"),
                refusal,
            ));
            continue;
        }
        let (what, remedy) = match broker.state() {
            BrokerState::Active => {
                healthy += 1;
                continue;
            }
            BrokerState::ShuttingDown => ("is stopping", "wait until it is back".to_owned()),
            BrokerState::Fenced | BrokerState::Unspecified => {
                let remedy = match expired.contains(&id) {
                    true => quorum::RENEW_CERTIFICATES.to_owned(),
                    false => start_or_replace(id, cluster.brokers.len() > snapshot.replicas_max(), snapshot),
                };
                ("does not run, or has no session with the controllers", remedy)
            }
        };
        problems.push(Problem::new("broker", format!("broker {id} {what}"), remedy));
    }
    Count { all: cluster.brokers.len(), healthy }
}

/// The brokers that can't be reached because a certificate has expired.
pub(super) fn with_expired_certificate(conditions: &[BrokerCondition]) -> impl Iterator<Item = u32> {
    let is_expired =
        |it: &&BrokerCondition| it.error.as_ref().is_some_and(|error| quorum::is_expiry(&error.message));
    conditions.iter().filter(is_expired).map(|broker| broker.broker_id)
}

/// What to do about an unavailable broker. `has_spare` says whether the others are enough to take its
/// replicas.
fn start_or_replace(id: u32, has_spare: bool, snapshot: &ClusterSnapshot) -> String {
    let mut remedy = format!(
        "start it: `systemctl start vltava` on its machine, or see its log there; if it is running, check \
         its network; if the machine is lost, start another one with node.id = {id} and an empty disk"
    );
    if snapshot.quorum.as_ref().is_ok_and(|quorum| quorum.leader_id.is_none()) {
        // The other remedies need an active controller, and an empty disk could replace one that the quorum needs.
        return "restore the controller quorum first, then start it if it does not run".to_owned();
    }
    if snapshot.is_repairing(RepairKind::LostBroker, id) {
        remedy.push_str(", or let self-healing rebuild its replicas: `vltava healing status`");
    } else if snapshot.is_evacuated(id) {
        remedy.push_str(&format!(
            ", or remove it, since its replicas have been rebuilt: `vltava brokers decommission {id}`"
        ));
    } else if has_spare {
        remedy.push_str(&format!(
            ", or give its replicas to other brokers: `vltava brokers decommission {id}`"
        ));
    }
    remedy
}

/// Adds the problems of log directories. A full one refuses requests if its broker leads a partition: the
/// broker would have handed over its leaderships if other replicas could lead.
pub(super) fn check_directories(
    brokers: &[BrokerLogDirs],
    snapshot: &ClusterSnapshot,
    problems: &mut Vec<Problem>,
) -> Count {
    let leaders = snapshot.leaders();
    let (mut all, mut healthy) = (0, 0);
    for broker in brokers {
        let id = broker.broker_id;
        // An unavailable broker has none here, and is a problem of its own.
        for directory in &broker.log_dirs {
            all += 1;
            let path = &directory.path;
            let condition = snapshot.conditions().iter().find(|it| it.broker_id == id);
            if condition.is_some_and(|it| it.unmounted_directories.contains(path)) {
                let what =
                    format!("log directory {path} of broker {id} is offline: its volume was not mounted");
                problems.push(Problem::new(
                    "failed-directory",
                    what,
                    "mount the volume, then restart the broker",
                ));
            } else if directory.has_failed {
                let what = format!("log directory {path} of broker {id} failed");
                let remedy = match snapshot.is_repairing(RepairKind::FailedDirectory, id) {
                    true => {
                        "self-healing rebuilds its replicas; to use the directory again, replace or repair the \
                         disk, then restart the broker"
                    }
                    false => {
                        "see the broker's log there; replace or repair the disk, remount it if it has become \
                         read-only, then restart the broker"
                    }
                };
                problems.push(Problem::new("failed-directory", what, remedy));
            } else if directory.free_bytes < directory.min_free_bytes.max(1) {
                let (free, least) = (size_text(directory.free_bytes), size_text(directory.min_free_bytes));
                let what = format!(
                    "log directory {path} of broker {id} rejects writes: {free} are free, {least} are needed"
                );
                let problem = Problem::new(FULL_DISK, what, FREE_SPACE);
                problems.push(Problem { refuses_requests: leaders.contains(&id), ..problem });
            } else {
                healthy += 1;
            }
        }
    }
    Count { all, healthy }
}

/// How to free space on a disk.
pub(super) const FREE_SPACE: &str = "delete topics or records, keep records for a shorter time (`vltava configs alter --topic NAME \
                                    --add-config retention.ms=1d`; `vltava topics list` shows sizes), or enlarge the disk";
