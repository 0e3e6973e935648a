//! Machines that were replaced, remounted, cloned or reverted.

use vltava_proto::v1::{BrokerCondition, BrokerReplica, RepairKind};

use crate::healing::kind_name;
use crate::shell::CommandLine;
use crate::{ClusterSnapshot, Problem, duration_text, size_text, some_of};

/// How long a duplicate process and a voter's new directory are reported.
const REPORT_PERIOD_MS: u64 = 60 * 60 * 1000;

/// One problem for each broker with replicas that refuse their leaders.
pub(super) fn halted_replicas(broker: &BrokerCondition) -> Option<Problem> {
    let first = broker.halted_replicas.first()?;
    let id = broker.broker_id;
    let what = format!(
        "replicas on broker {id} have halted, because their leaders lack committed records that they have, as after a \
         leader's disk was reverted: {}",
        names(&broker.halted_replicas)
    );
    let release = CommandLine::new("brokers release-replica")
        .operand(&id.to_string())
        .option("--topic", &first.topic)
        .option("--partition", &first.partition);
    let remedy = format!(
        "copy their directories if you need those records, then let each discard them and follow its leader: `{release}`. \
         To keep them, and discard what was written without them, add `--elect`"
    );
    Some(Problem::new("halted-replica", what, remedy))
}

pub(super) fn warnings(snapshot: &ClusterSnapshot) -> Vec<Problem> {
    let brokers = || snapshot.conditions().iter();
    let mut warnings = duplicates(snapshot);
    warnings.extend(new_metadata_directories(snapshot));
    warnings.extend(brokers().filter_map(reverted_disks));
    warnings.extend(brokers().filter_map(unknown_data));
    warnings
}

fn names(replicas: &[BrokerReplica]) -> String {
    some_of(&Vec::from_iter(replicas.iter().map(|it| format!("{}-{}", it.topic, it.partition))))
}

fn duplicates(snapshot: &ClusterSnapshot) -> Vec<Problem> {
    let controllers = snapshot.quorum.iter().flat_map(|quorum| quorum.voters.iter().chain(&quorum.observers));
    let of_controllers =
        controllers.filter_map(|it| Some((it.id, it.condition.as_ref()?.duplicate_seen_ms_ago?)));
    let of_brokers =
        snapshot.conditions().iter().filter_map(|it| Some((it.broker_id, it.duplicate_seen_ms_ago?)));
    let mut sightings: Vec<_> =
        of_controllers.chain(of_brokers).filter(|(_, ago)| *ago < REPORT_PERIOD_MS).collect();
    sightings.sort_unstable();
    sightings.dedup_by_key(|(node, _)| *node);
    let warning = |(node, ago_ms): (u32, u64)| {
        let what = format!("a second process ran as node {node} {} ago", duration_text(ago_ms / 1000));
        let remedy = "the one that is not at the node's address exits with code 75: if its machine is a clone, delete it, \
                      or empty its data directories and give it another node.id";
        Problem::new("duplicate-node", what, remedy)
    };
    sightings.into_iter().map(warning).collect()
}

/// Self-healing cannot tell a new disk from a mount point without its volume.
fn new_metadata_directories(snapshot: &ClusterSnapshot) -> impl Iterator<Item = Problem> {
    snapshot.quorum.iter().flat_map(|quorum| &quorum.voters).filter_map(|voter| {
        let mut recent = snapshot.healing.iter().flat_map(|healing| &healing.recent);
        let repair = recent.find(|it| it.kind == kind_name(RepairKind::EmptyVoter) && it.node == Some(voter.id))?;
        let ago_ms = u64::try_from(snapshot.now_ms.saturating_sub(repair.ended_at_ms?)).unwrap_or(0);
        // A controller that has just started has not measured its disk yet.
        let machine = voter.condition.as_ref().filter(|it| ago_ms < REPORT_PERIOD_MS && it.total_bytes > 0)?;
        let what = format!(
            "controller {} started over {} ago in {}, on a file system of {}",
            voter.id,
            duration_text(ago_ms / 1000),
            machine.metadata_dir,
            size_text(machine.total_bytes)
        );
        let remedy = "that is expected after a disk was replaced or has returned; if its volume is not mounted, mount it, \
                      add it to mount.points, and restart the node before any other";
        Some(Problem::new("new-directory", what, remedy))
    })
}

fn reverted_disks(broker: &BrokerCondition) -> Option<Problem> {
    let paths = Some(&broker.reverted_directories).filter(|paths| !paths.is_empty())?;
    let what = format!("broker {} started with an older state of {}", broker.broker_id, some_of(paths));
    Some(match &broker.reverted_last_copies[..] {
        [] => Problem::new("reverted-disk", what, "its replicas catch up from the others by themselves"),
        only_copies => Problem::new(
            "reverted-disk",
            format!(
                "{what}, and the newer records of partitions with no other copy are lost: {}",
                names(only_copies)
            ),
            "their offsets are assigned again, so reset the consumers of these partitions, and resend what was lost",
        ),
    })
}

fn unknown_data(broker: &BrokerCondition) -> Option<Problem> {
    let paths = Some(&broker.unknown_replicas).filter(|paths| !paths.is_empty())?;
    let id = broker.broker_id;
    let what =
        format!("broker {id} has set aside replicas that the metadata does not know: {}", some_of(paths));
    let remedy = format!(
        "if no topic or partition is missing, delete them: `vltava brokers remove-unknown-data {id}`"
    );
    Some(Problem::new("unknown-data", what, remedy))
}
