//! Registers a broker's process, or accepts one that reconnects after a controller failover.
//!
//! A new process gets a new broker epoch and starts fenced. Its predecessor is removed from all ISRs. Whether
//! its replicas stay eligible depends on whether the predecessor shut down cleanly, on the topics' sync
//! settings, on whether the directories are the same, and on whether they name an older epoch than they have stored.
//!
//! A decommissioned broker is refused: otherwise it would rejoin by itself, empty and unused.

use std::collections::BTreeMap;
use std::sync::Arc;

use vltava_metadata::{BrokerImage, BrokerState, Endpoint, record, stored_epochs_from_proto};
use vltava_model::seeded::{SeededBug, seeded};
use vltava_model::{BrokerEpoch, ClusterId, DirectoryId, ErrorCode, IncarnationId, MetadataOffset, NodeId};
use vltava_proto::levels;
use vltava_proto::v1::RegisterBroker;

use super::isr_removal::{HostedPartition, ReplicaAction, remove_from_isrs};
use super::topic_rules::CrashSafety;
use super::{Decision, Refusal, View, offset_after, older_metadata};
use crate::elections::LogDefect;

/// The most endpoints and directories of one broker, and the longest of their names: a record must stay
/// small.
const MAX_ENDPOINTS: usize = 32;
pub(super) const MAX_DIRECTORIES: usize = 256;
const MAX_NAME_BYTES: usize = 255;

/// The response to a registration.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Registration {
    pub incarnation: IncarnationId,
    pub broker_epoch: BrokerEpoch,
    pub cluster: ClusterId,
    /// It has caught up when it has applied this many records (or more: whatever is committed when the
    /// response is sent).
    pub caught_up_at: MetadataOffset,
}

/// How the broker's previous process ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Predecessor {
    /// There was none, or it closed its logs.
    Clean,
    Crashed,
}

/// Registers a process.
///
/// # Errors
/// INVALID_REQUEST, INCONSISTENT_CLUSTER_ID, UNSUPPORTED_VERSION: it can never join as it is.
/// DUPLICATE_BROKER_REGISTRATION while another process of that node has an open session; INVALID_REGISTRATION
/// for a broker that was decommissioned, or that has followed metadata which the controllers have lost.
pub fn decide(view: &View, request: &RegisterBroker) -> Result<Decision<Registration>, Refusal> {
    let cluster = check_cluster(view, request)?;
    check_level(view, request)?;
    older_metadata::check_position(view, request)?;
    let mut requested = read(request)?;
    check_directories(view, &requested)?;
    let node = requested.node_id;
    let known = view.image.broker(node);
    if let Some(known) = known.filter(|known| known.incarnation == requested.incarnation) {
        return Ok(resume(view, known, requested, cluster));
    }
    if let Some(process) = view.liveness.connected_process(node, view.now)
        && process != requested.incarnation
    {
        return Err(Refusal::new(
            ErrorCode::DuplicateBrokerRegistration,
            format!(
                "another process is broker {node} and has an open session: give each broker its own node.id"
            ),
        ));
    }
    if known.is_none() {
        check_not_decommissioned(view, node)?;
    }
    let clean_shutdown_epoch = request.previous_broker_epoch.map(BrokerEpoch::new);
    let predecessor = match known {
        Some(known) if clean_shutdown_epoch != Some(known.broker_epoch) => Predecessor::Crashed,
        None if view.image.partitions_on(node).next().is_some() => Predecessor::Crashed,
        _ => Predecessor::Clean,
    };
    requested.stored_epochs = known.map(|known| known.stored_epochs.clone()).unwrap_or_default();
    requested.reverted_directories = reverted_directories(&requested, request)?;
    let before = known.map_or(&[][..], |known| &known.directories);
    let has_lost_directory = known.is_none() || before.iter().any(|id| !requested.directories.contains(id));
    let mut records =
        remove_from_isrs(*view, node, |hosted| action(hosted, &requested, predecessor, has_lost_directory));
    if request.accepts_older_metadata {
        records.extend(older_metadata::raise_leader_epochs(view, node, &records));
    }
    let broker_epoch = BrokerEpoch::new(offset_after(view, records.len()).get());
    let incarnation = requested.incarnation;
    records.push(record::broker(&BrokerImage { broker_epoch, ..requested }));
    let caught_up_at = offset_after(view, records.len());
    Ok(Decision { records, response: Registration { incarnation, broker_epoch, cluster, caught_up_at } })
}

/// The directories that have an older broker epoch than they are known to have stored.
fn reverted_directories(broker: &BrokerImage, request: &RegisterBroker) -> Result<Vec<DirectoryId>, Refusal> {
    let named =
        stored_epochs_from_proto(&request.stored_epochs).map_err(|error| invalid(error.to_string()))?;
    let is_reverted = |id: &DirectoryId| {
        named.get(id).zip(broker.stored_epochs.get(id)).is_some_and(|(named, known)| named < known)
            && !seeded(SeededBug::TrustsRevertedDisk)
    };
    Ok(broker.directories.iter().copied().filter(is_reverted).collect())
}

/// Refuses a broker that is cordoned, not registered, and has no replicas. Only [`super::unregister_broker`]
/// leads to that state: a broker can't be cordoned before its first start. It may be another machine with the
/// same node id.
fn check_not_decommissioned(view: &View, node: NodeId) -> Result<(), Refusal> {
    if !view.image.is_cordoned(node) || view.image.replica_count(node) > 0 {
        return Ok(());
    }
    let what = format!(
        "broker {node} was decommissioned: its process can be stopped. To let it, or another machine with this node.id, join the \
         cluster, run `vltava brokers decommission {node} --cancel`"
    );
    Err(Refusal::new(ErrorCode::InvalidRegistration, what))
}

/// What happens to a replica of the previous process.
///
/// A replica whose directory is not among the registered ones cannot be elected, and may come back with its
/// directory. One whose directory was never reported counts as lost if any directory is lost.
///
/// One in a reverted directory counts as empty, unless no other replica has any records.
fn action(
    hosted: &HostedPartition,
    requested: &BrokerImage,
    predecessor: Predecessor,
    has_lost_directory: bool,
) -> ReplicaAction {
    let image = hosted.image;
    let reverted = &requested.reverted_directories;
    let directory = image.directory_of(requested.node_id);
    if directory.map_or(!reverted.is_empty(), |id| reverted.contains(&id)) {
        let is_last_copy =
            image.replicas.iter().all(|node| (*node == requested.node_id) != image.emptied.contains(node));
        return ReplicaAction::MarkDefective(if is_last_copy {
            LogDefect::MayLackRecords
        } else {
            LogDefect::Empty
        });
    }
    match directory {
        None if has_lost_directory && !seeded(SeededBug::KeepsWipedReplicasEligible) => {
            ReplicaAction::MarkDefective(LogDefect::Empty)
        }
        _ => match (predecessor, hosted.rules.crash) {
            (Predecessor::Crashed, CrashSafety::Relaxed) if !seeded(SeededBug::TrustsUncleanRestart) => {
                ReplicaAction::MarkDefective(LogDefect::MayLackRecords)
            }
            (Predecessor::Crashed | Predecessor::Clean, _) => ReplicaAction::LeaveIsr,
        },
    }
}

/// The same process reconnects: it keeps its epoch and its state, or it would fence itself.
fn resume(
    view: &View,
    known: &Arc<BrokerImage>,
    requested: BrokerImage,
    cluster: ClusterId,
) -> Decision<Registration> {
    // Directories stay as they are: heartbeats report failed ones, and only a new process brings one back.
    let mut broker_epoch = known.broker_epoch;
    let state = known.state;
    if seeded(SeededBug::RenewsEpochOfSameProcess) {
        broker_epoch = BrokerEpoch::new(offset_after(view, 0).get());
    }
    // ELRs depend on the racks of the ISR's members, so a rack changes only while its broker is in no ISR.
    let rack = if state == BrokerState::Fenced { requested.rack.clone() } else { known.rack.clone() };
    let now = BrokerImage { broker_epoch, rack, endpoints: requested.endpoints, ..BrokerImage::clone(known) };
    let records = if now == **known { Vec::new() } else { vec![record::broker(&now)] };
    let caught_up_at = offset_after(view, records.len());
    let response = Registration { incarnation: known.incarnation, broker_epoch, cluster, caught_up_at };
    Decision { records, response }
}

fn check_cluster(view: &View, request: &RegisterBroker) -> Result<ClusterId, Refusal> {
    let Some(cluster) = view.image.cluster_id() else {
        return Err(Refusal::new(ErrorCode::NotController, "the cluster is not formed yet"));
    };
    if request.cluster_id.is_empty() || request.cluster_id == cluster.to_bytes()[..] {
        return Ok(cluster);
    }
    let theirs = ClusterId::from_slice(&request.cluster_id);
    let theirs = theirs.map_or("malformed".to_owned(), |id| id.to_string());
    Err(Refusal::new(
        ErrorCode::InconsistentClusterId,
        format!("the broker's directories belong to cluster {theirs}, this is cluster {cluster}"),
    ))
}

/// Otherwise a broker that can't read the cluster's level would find out only when it replays a record.
fn check_level(view: &View, request: &RegisterBroker) -> Result<(), Refusal> {
    match levels(request.levels).incompatibility(view.image.level()) {
        None => Ok(()),
        Some(problem) => Err(Refusal::new(
            ErrorCode::UnsupportedVersion,
            format!("broker {} can't join this cluster: {problem}", request.node_id),
        )),
    }
}

/// Validates a request. The broker epoch is not assigned yet.
fn read(request: &RegisterBroker) -> Result<BrokerImage, Refusal> {
    let incarnation = IncarnationId::from_slice(&request.incarnation_id)
        .ok_or_else(|| invalid("an incarnation id must be 16 bytes".into()))?;
    let endpoints = request.endpoints.iter().map(Endpoint::from_proto).collect::<Result<Vec<_>, _>>();
    let directories =
        request.directories.iter().map(|bytes| directory_id(bytes)).collect::<Result<Vec<_>, _>>()?;
    if directories.is_empty() {
        return Err(invalid("a broker needs at least one log directory that works".into()));
    }
    if let Some(what) = exceeded_limit(request) {
        return Err(invalid(what));
    }
    Ok(BrokerImage {
        node_id: NodeId::new(request.node_id),
        broker_epoch: BrokerEpoch::ZERO,
        incarnation,
        endpoints: endpoints.map_err(|error| invalid(error.to_string()))?,
        rack: request.rack.clone().filter(|rack| !rack.is_empty()),
        directories,
        state: BrokerState::Fenced,
        stored_epochs: BTreeMap::new(),
        reverted_directories: Vec::new(),
    })
}

fn directory_id(bytes: &[u8]) -> Result<DirectoryId, Refusal> {
    DirectoryId::from_slice(bytes)
        .filter(|id| *id != DirectoryId::default())
        .ok_or_else(|| invalid("a directory id must be 16 bytes, not all zero".into()))
}

fn invalid(what: String) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, what)
}

/// The limit that a registration exceeds, if any.
fn exceeded_limit(request: &RegisterBroker) -> Option<String> {
    if request.endpoints.len() > MAX_ENDPOINTS || request.directories.len() > MAX_DIRECTORIES {
        return Some(format!(
            "a broker has at most {MAX_ENDPOINTS} endpoints and {MAX_DIRECTORIES} log directories"
        ));
    }
    let of_endpoints = request.endpoints.iter().flat_map(|endpoint| [&endpoint.listener, &endpoint.host]);
    let mut names = of_endpoints.chain(&request.rack);
    names
        .any(|name| name.len() > MAX_NAME_BYTES)
        .then(|| format!("listeners, hosts and racks have names of at most {MAX_NAME_BYTES} bytes"))
}

/// A directory belongs to one broker: a copied disk must not pass for another replica.
fn check_directories(view: &View, requested: &BrokerImage) -> Result<(), Refusal> {
    let ids = &requested.directories;
    if let Some(duplicate) = ids.iter().enumerate().find(|(i, id)| ids[..*i].contains(id)) {
        return Err(Refusal::new(
            ErrorCode::InvalidRequest,
            format!("directory {} is named twice", duplicate.1),
        ));
    }
    let others = view.image.brokers().filter(|other| other.node_id != requested.node_id);
    for other in others {
        if let Some(id) = ids.iter().find(|id| other.directories.contains(id)) {
            return Err(Refusal::new(
                ErrorCode::InvalidRequest,
                format!(
                    "directory {id} belongs to broker {}: log directories must not be copied",
                    other.node_id
                ),
            ));
        }
    }
    Ok(())
}
