//! Sends clients away while this broker is cut off from the cluster.
//!
//! A broker that misses its controller probes the voters and the other brokers, and applies the [`Verdict`] to
//! its admission and its partitions. Roles and epochs stay as they are, so a wrong verdict costs only
//! availability, and can be withdrawn without a controller.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::JoinSet;
use vltava_metadata::BrokerState as RegistrationState;
use vltava_model::{ClusterId, NodeId};
use vltava_proto::v1::{BrokerState as WireState, MetadataResponse};

use super::evidence::{Evidence, Verdict};
use super::probe::{ProbeError, Prober};
use crate::admission::AdmissionPhase;
use crate::channel;
use crate::shard::command::Command;
use crate::state::BrokerState;

const TICK: Duration = Duration::from_millis(100);

const PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// With a shorter session timeout, the probes would have too little time to connect and respond.
const TIMEOUT_MIN: Duration = Duration::from_secs(3);

const FINDINGS_QUEUE: usize = 1024;

enum Finding {
    Broker(NodeId),
    Fencing { witness: NodeId },
    Voter { address: String, has_leader: bool },
}

/// Runs until the task is aborted, on the runtime whose pauses the broker tracks.
pub async fn run(state: Arc<BrokerState>) {
    loop {
        let contact = state.controller_contact.last();
        match contact.filter(|_| state.admission.phase() == AdmissionPhase::Serving) {
            Some(contact) if contact.is_overdue() => {
                investigate(&state, contact.session_timeout.max(TIMEOUT_MIN)).await;
            }
            // The session timeout is dynamic, and may be shortened meanwhile.
            Some(contact) => tokio::time::sleep(contact.time_left().min(TIMEOUT_MIN)).await,
            None => tokio::time::sleep(PROBE_INTERVAL).await,
        }
    }
}

/// Returns when this broker has a session and current metadata again, or has left the cluster.
async fn investigate(state: &Arc<BrokerState>, timeout: Duration) {
    let (sender, mut findings) = mpsc::channel(FINDINGS_QUEUE);
    let mut probes = Probes {
        timeout,
        findings: sender,
        voters: BTreeSet::new(),
        brokers: BTreeSet::new(),
        tasks: JoinSet::new(),
    };
    let mut evidence = Evidence::new(state.node_id, timeout + PROBE_INTERVAL);
    let began = state.pauses.running_time();
    let mut applied = Verdict::Serving;
    loop {
        tokio::time::sleep(TICK).await;
        let image = state.image();
        let has_contact = state.controller_contact.last().is_some_and(|contact| !contact.is_overdue());
        // After an isolation, the old image names this broker as the leader of partitions that it has lost.
        let is_back = has_contact && (applied == Verdict::Serving || state.check_current(&image).is_ok());
        if is_back || state.admission.phase() == AdmissionPhase::Left {
            break;
        }
        let now = timeout / 2 + (state.pauses.running_time() - began);
        let voters = state.controller_contact.voters();
        probes.start_missing(state, &voters);
        while let Ok(finding) = findings.try_recv() {
            match finding {
                Finding::Broker(node) => evidence.record_broker(node, now),
                Finding::Fencing { witness } => evidence.record_fencing(witness),
                Finding::Voter { address, has_leader } => evidence.record_voter(address, has_leader, now),
            }
        }
        let racks = image.live_brokers().map(|broker| (broker.node_id, broker.rack.as_deref())).collect();
        let verdict = evidence.verdict(&voters, &racks, now);
        if verdict != applied {
            apply(state, &verdict).await;
            applied = verdict;
        }
    }
    if applied != Verdict::Serving {
        apply(state, &Verdict::Serving).await;
    }
}

async fn apply(state: &BrokerState, verdict: &Verdict) {
    let image = state.image();
    let mut isolated = Vec::new();
    for handle in state.partitions().values() {
        let is_isolated = image.partition(handle.partition()).is_some_and(|partition| {
            let electable = match state.topic_config(handle.partition().topic).unclean_leader_election {
                true => partition.replicas.clone(),
                false => [&partition.isr[..], &partition.elr[..]].concat(),
            };
            verdict.isolates_partition(&partition.replicas, &electable)
        });
        handle.shared().set_isolated(is_isolated);
        if is_isolated {
            isolated.push(handle.clone());
        }
    }
    state.admission.set_isolated(verdict.isolates_broker());
    let partitions = isolated.len();
    match verdict {
        Verdict::Serving => tracing::info!("this broker is no longer isolated"),
        Verdict::Fenced { witness } => tracing::warn!(
            partitions,
            "this broker is isolated and rejects clients: it has no session with the active controller, \
             and broker {witness} knows that it is fenced. Check its network connection to the controllers"
        ),
        Verdict::CutOff { silent, .. } => tracing::warn!(
            partitions,
            silent_brokers = ?silent.iter().map(|node| node.get()).collect::<Vec<_>>(),
            "this broker is isolated from the controllers and from other brokers, and stops serving the \
             partitions that they may lead by now: check the network"
        ),
    }
    for handle in isolated.into_iter().filter(|handle| handle.shared().leader_epoch().is_some()) {
        handle.send_waiting(Command::Isolated { partition: handle.partition() }).await;
    }
}

/// One task for each node. Dropping this stops them.
struct Probes {
    timeout: Duration,
    findings: mpsc::Sender<Finding>,
    voters: BTreeSet<String>,
    brokers: BTreeSet<NodeId>,
    tasks: JoinSet<()>,
}

impl Probes {
    fn start_missing(&mut self, state: &Arc<BrokerState>, voters: &[String]) {
        for address in voters {
            if self.voters.insert(address.clone()) {
                let prober = Prober::new(state.options.dialer.clone(), address.clone(), self.timeout);
                self.tasks.spawn(probe_voter(state.clone(), address.clone(), prober, self.findings.clone()));
            }
        }
        let image = state.image();
        // A broker that is fenced in this image may be back, and know more.
        for node in image.brokers().map(|broker| broker.node_id).filter(|node| *node != state.node_id) {
            if self.brokers.insert(node)
                && let Some(address) = channel::broker_address(&image, node)
            {
                let prober = Prober::new(state.options.dialer.clone(), address, self.timeout);
                self.tasks.spawn(probe_broker(state.clone(), node, prober, self.findings.clone()));
            }
        }
    }
}

async fn probe_broker(
    state: Arc<BrokerState>,
    node: NodeId,
    mut prober: Prober,
    findings: mpsc::Sender<Finding>,
) {
    loop {
        let finding = match prober.ask_broker().await {
            Ok(metadata) if shows_fencing(&state, &metadata) => Some(Finding::Fencing { witness: node }),
            Ok(_) | Err(ProbeError::ErrorResponse | ProbeError::ConnectionRejected) => {
                Some(Finding::Broker(node))
            }
            Err(ProbeError::Unresolved) if has_announced_stop(&state, node) => Some(Finding::Broker(node)),
            Err(ProbeError::Unresolved | ProbeError::Silence) => None,
        };
        if let Some(finding) = finding
            && findings.send(finding).await.is_err()
        {
            return;
        }
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
}

fn has_announced_stop(state: &BrokerState, node: NodeId) -> bool {
    state.image().broker(node).is_some_and(|broker| broker.state == RegistrationState::ShuttingDown)
}

/// Whether newer metadata show this broker as fenced, unregistered or replaced by another process.
fn shows_fencing(state: &BrokerState, metadata: &MetadataResponse) -> bool {
    let own = metadata.brokers.iter().find(|broker| broker.node_id == state.node_id.get());
    ClusterId::from_slice(&metadata.cluster_id) == state.known_cluster_id()
        && metadata.metadata_offset > state.image().offset().get()
        && own.is_none_or(|own| {
            own.state() == WireState::Fenced || own.broker_epoch > state.broker_epoch().get()
        })
}

async fn probe_voter(
    state: Arc<BrokerState>,
    address: String,
    mut prober: Prober,
    findings: mpsc::Sender<Finding>,
) {
    loop {
        let has_leader = match prober.ask_voter().await {
            Ok(identity) if ClusterId::from_slice(&identity.cluster_id) == state.known_cluster_id() => {
                Some(identity.leader_id.is_some())
            }
            Ok(_) | Err(ProbeError::ConnectionRejected) => Some(false),
            Err(ProbeError::ErrorResponse | ProbeError::Unresolved | ProbeError::Silence) => None,
        };
        if let Some(has_leader) = has_leader
            && findings.send(Finding::Voter { address: address.clone(), has_leader }).await.is_err()
        {
            return;
        }
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
}
