//! What runs out on the nodes' machines: space on disks, and certificates.

use std::collections::BTreeMap;

use serde::Serialize;
use vltava_proto::v1::{BrokerCondition, BrokerLogDirs, DescribeQuorumResponse};

use crate::CERTIFICATE_WARNING_MS;

/// A log directory.
#[derive(Serialize, Clone, PartialEq, Eq, Debug)]
pub struct Disk {
    pub broker: u32,
    pub path: String,
    pub has_failed: bool,
    pub total_bytes: u64,
    pub free_bytes: u64,
    /// Until it takes no more records, at the rate of the last hour; `None` if it does not fill, or too
    /// slowly for a forecast.
    pub full_in_seconds: Option<u64>,
}

/// The certificate of a node that expires first.
#[derive(Serialize, Clone, PartialEq, Eq, Debug)]
pub struct Certificate {
    pub node: u32,
    pub listener: String,
    /// Negative once it has expired.
    pub expires_in_seconds: i64,
}

impl Disk {
    pub fn used_percent(&self) -> u64 {
        (self.total_bytes.saturating_sub(self.free_bytes) * 100).checked_div(self.total_bytes).unwrap_or(0)
    }
}

/// Failed ones first, then those that will be full soonest, then the fullest.
pub fn disks(brokers: &[BrokerLogDirs], conditions: &[BrokerCondition]) -> Vec<Disk> {
    let mut disks = Vec::new();
    for broker in brokers {
        let condition = conditions.iter().find(|condition| condition.broker_id == broker.broker_id);
        let filling = || condition.into_iter().flat_map(|condition| &condition.filling_directories);
        disks.extend(broker.log_dirs.iter().map(|directory| Disk {
            broker: broker.broker_id,
            path: directory.path.clone(),
            has_failed: directory.has_failed,
            total_bytes: directory.total_bytes,
            free_bytes: directory.free_bytes,
            full_in_seconds: filling().find(|it| it.path == directory.path).map(|it| it.full_in_seconds),
        }));
    }
    disks.sort_by_key(|it| (!it.has_failed, it.full_in_seconds.unwrap_or(u64::MAX), 100 - it.used_percent()));
    disks
}

/// Those that health warns of, the first to expire first.
pub fn expiring_certificates(
    conditions: &[BrokerCondition],
    quorum: &DescribeQuorumResponse,
    now_ms: i64,
) -> Vec<Certificate> {
    let controllers = quorum.voters.iter().chain(&quorum.observers);
    let controllers = controllers.filter_map(|it| Some((it.id, &it.condition.as_ref()?.certificates)));
    let brokers = conditions.iter().map(|it| (it.broker_id, &it.certificates));
    let nodes: BTreeMap<_, _> = controllers.chain(brokers).collect();
    let first = nodes.into_iter().filter_map(|(node, certificates)| {
        let first = certificates.iter().min_by_key(|it| it.expires_ms)?;
        let left_ms = first.expires_ms.saturating_sub(now_ms);
        let listener = first.listener.clone();
        (left_ms < CERTIFICATE_WARNING_MS).then_some(Certificate {
            node,
            listener,
            expires_in_seconds: left_ms / 1000,
        })
    });
    let mut expiring: Vec<_> = first.collect();
    expiring.sort_by_key(|certificate| certificate.expires_in_seconds);
    expiring
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::{CertificateExpiry, ControllerCondition, FillingDirectory, LogDir, QuorumReplica};

    use super::*;

    #[test]
    fn the_disk_that_needs_attention_comes_first() {
        let directory = |path: &str, free_bytes| LogDir {
            path: path.into(),
            total_bytes: 100,
            free_bytes,
            has_failed: path == "failed",
            ..LogDir::default()
        };
        let log_dirs = [("empty", 90), ("full", 10), ("filling", 80), ("failed", 99)];
        let log_dirs = log_dirs.map(|(path, free)| directory(path, free)).into();
        let filling_directories = vec![FillingDirectory { path: "filling".into(), full_in_seconds: 60 }];
        let condition = BrokerCondition { broker_id: 1, filling_directories, ..Default::default() };
        let found = disks(&[BrokerLogDirs { broker_id: 1, log_dirs, error: None }], &[condition]);
        let found: Vec<_> = found.iter().map(|disk| (&*disk.path, disk.full_in_seconds)).collect();
        assert_eq!(found, [("failed", None), ("filling", Some(60)), ("full", None), ("empty", None)]);
    }

    #[test]
    fn certificates_of_brokers_and_controllers_are_shown_when_they_expire_soon() {
        let ending = |days: &[i64]| -> Vec<_> {
            let certificate =
                |days| CertificateExpiry { listener: "GRPC".into(), expires_ms: days * 86_400_000 };
            days.iter().map(certificate).collect()
        };
        let broker =
            |broker_id, days| BrokerCondition { broker_id, certificates: ending(days), ..Default::default() };
        let condition = Some(ControllerCondition { certificates: ending(&[-1]), ..Default::default() });
        let voters = vec![QuorumReplica { id: 9, condition, ..Default::default() }];
        let quorum = DescribeQuorumResponse { voters, ..Default::default() };
        let found = expiring_certificates(&[broker(1, &[400, 3]), broker(2, &[31])], &quorum, 0);
        let found: Vec<_> = found.iter().map(|it| (it.node, it.expires_in_seconds / 86_400)).collect();
        assert_eq!(found, [(9, -1), (1, 3)]);
    }
}
