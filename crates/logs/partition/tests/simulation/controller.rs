//! A model of the controller: compare-and-set on the partition epoch, elections from the ISR, then from the
//! ELR (KIP-966), fencing, and a broker epoch for each process.

use std::collections::BTreeMap;
use std::rc::Rc;

use vltava_model::{BrokerEpoch, DirectoryId, ErrorCode, LeaderEpoch, NodeId, PartitionEpoch};
use vltava_partition::{Assignment, IsrOutcome, LeaderRecovery, PartitionState};

/// A registered broker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Broker {
    pub epoch: BrokerEpoch,
    pub directory: DirectoryId,
    pub fenced: bool,
}

/// The metadata after some prefix of the metadata log.
#[derive(Clone, Debug)]
pub struct Metadata {
    pub state: PartitionState,
    pub brokers: BTreeMap<NodeId, Broker>,
}

impl Metadata {
    pub fn assignment(&self) -> Assignment {
        let active = self.brokers.iter().filter(|(_, broker)| !broker.fenced);
        Assignment {
            state: self.state.clone(),
            eligible: active.map(|(node, broker)| (*node, broker.epoch)).collect(),
        }
    }

    fn may_lead(&self, node: NodeId) -> bool {
        self.brokers.get(&node).is_some_and(|broker| !broker.fenced)
    }
}

/// A request to change the ISR.
#[derive(Clone, Debug)]
pub struct AlterIsr {
    pub node: NodeId,
    pub broker_epoch: BrokerEpoch,
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: PartitionEpoch,
    pub isr: Vec<(NodeId, BrokerEpoch)>,
}

pub struct Controller {
    versions: Vec<Rc<Metadata>>,
    min_insync: usize,
}

impl Controller {
    pub fn new(replicas: &[NodeId], min_insync: usize) -> Self {
        let state = PartitionState {
            leader: None,
            leader_epoch: LeaderEpoch::ZERO,
            partition_epoch: PartitionEpoch::ZERO,
            replicas: replicas.to_vec(),
            adding: 0,
            isr: Vec::new(),
            // A partition is created with all of its replicas in the ISR; here they are eligible until they
            // register.
            elr: replicas.to_vec(),
            recovery: LeaderRecovery::Recovered,
            unclean_epoch: None,
        };
        let metadata = Metadata { state, brokers: BTreeMap::new() };
        Self { versions: vec![Rc::new(metadata)], min_insync }
    }

    pub fn now(&self) -> &Rc<Metadata> {
        self.versions.last().expect("there is a first version")
    }

    pub fn version(&self) -> usize {
        self.versions.len() - 1
    }

    pub fn at(&self, version: usize) -> &Rc<Metadata> {
        &self.versions[version]
    }

    fn commit(&mut self, metadata: Metadata) {
        self.versions.push(Rc::new(metadata));
    }

    /// Registers a process. It is fenced until it has caught up; its predecessor leaves the ISR.
    pub fn register(&mut self, node: NodeId, directory: DirectoryId) -> BrokerEpoch {
        let mut metadata = Metadata::clone(self.now());
        let wiped = metadata.brokers.get(&node).is_some_and(|known| known.directory != directory);
        let epoch = BrokerEpoch::new(self.versions.len() as u64);
        metadata.brokers.insert(node, Broker { epoch, directory, fenced: true });
        let remaining: Vec<_> = metadata.state.isr.iter().copied().filter(|member| *member != node).collect();
        self.change(&mut metadata, remaining, wiped.then_some(node));
        self.commit(metadata);
        epoch
    }

    pub fn unfence(&mut self, node: NodeId, epoch: BrokerEpoch) {
        let mut metadata = Metadata::clone(self.now());
        let Some(broker) =
            metadata.brokers.get_mut(&node).filter(|broker| broker.epoch == epoch && broker.fenced)
        else {
            return;
        };
        broker.fenced = false;
        let isr = metadata.state.isr.clone();
        self.change(&mut metadata, isr, None);
        self.commit(metadata);
    }

    /// Fences a broker whose session is lost; returns `false` if there is nothing to do.
    pub fn fence(&mut self, node: NodeId) -> bool {
        let mut metadata = Metadata::clone(self.now());
        let Some(broker) = metadata.brokers.get_mut(&node).filter(|broker| !broker.fenced) else {
            return false;
        };
        broker.fenced = true;
        let remaining = metadata.state.isr.iter().copied().filter(|member| *member != node).collect();
        self.change(&mut metadata, remaining, None);
        self.commit(metadata);
        true
    }

    /// Moves the leadership to another member of the ISR.
    pub fn prefer(&mut self, node: NodeId) {
        let mut metadata = Metadata::clone(self.now());
        if metadata.state.isr.contains(&node)
            && metadata.may_lead(node)
            && metadata.state.leader != Some(node)
        {
            metadata.state.leader = Some(node);
            metadata.state.leader_epoch = metadata.state.leader_epoch.next();
            metadata.state.partition_epoch = metadata.state.partition_epoch.next();
            self.commit(metadata);
        }
    }

    /// Responds from an older version, like a controller that does not know that it was deposed.
    pub fn alter_isr_stale(&self, request: &AlterIsr, version: usize) -> IsrOutcome {
        match validate(self.at(version), request, self.min_insync) {
            Ok(Decision::Change) => IsrOutcome::Failed(ErrorCode::NotController),
            Ok(Decision::AlreadyApplied) => IsrOutcome::Applied(self.at(version).state.clone()),
            Err(code) => IsrOutcome::Failed(code),
        }
    }

    pub fn alter_isr(&mut self, request: &AlterIsr) -> IsrOutcome {
        match validate(self.now(), request, self.min_insync) {
            Err(code) => return IsrOutcome::Failed(code),
            Ok(Decision::AlreadyApplied) => return IsrOutcome::Applied(self.now().state.clone()),
            Ok(Decision::Change) => {}
        }
        let mut metadata = Metadata::clone(self.now());
        self.change(&mut metadata, request.isr.iter().map(|(node, _)| *node).collect(), None);
        let outcome = match metadata.state.leader == Some(request.node) {
            true => IsrOutcome::Applied(metadata.state.clone()),
            false => IsrOutcome::Failed(ErrorCode::NewLeaderElected),
        };
        self.commit(metadata);
        outcome
    }

    /// The next state with this ISR.
    fn change(&self, metadata: &mut Metadata, isr: Vec<NodeId>, emptied: Option<NodeId>) {
        let before = metadata.state.clone();
        let was_eligible = |node: &NodeId| before.isr.contains(node) || metadata.state.elr.contains(node);
        let required = self.min_insync.min(before.replicas.len());
        let mut elr: Vec<_> = (before.replicas.iter().copied())
            .filter(|node| was_eligible(node) && !isr.contains(node) && emptied != Some(*node))
            .collect();
        let mut isr = isr;
        let leader = before.leader.filter(|leader| isr.contains(leader));
        let leader = leader.or_else(|| {
            let from = if isr.is_empty() { &elr } else { &isr };
            before.replicas.iter().copied().find(|node| from.contains(node) && metadata.may_lead(*node))
        });
        if let Some(leader) = leader
            && !isr.contains(&leader)
        {
            isr = vec![leader];
            elr.retain(|node| *node != leader);
        }
        if isr.len() >= required {
            elr.clear();
        }
        let changed = (&before.isr, before.leader, &metadata.state.elr) != (&isr, leader, &elr);
        metadata.state.elr = elr;
        metadata.state.isr = isr;
        metadata.state.leader = leader;
        if before.leader != leader {
            metadata.state.leader_epoch = before.leader_epoch.next();
        }
        if changed {
            metadata.state.partition_epoch = before.partition_epoch.next();
        }
    }
}

enum Decision {
    Change,
    AlreadyApplied,
}

fn validate(metadata: &Metadata, request: &AlterIsr, min_insync: usize) -> Result<Decision, ErrorCode> {
    let state = &metadata.state;
    if metadata.brokers.get(&request.node).is_none_or(|broker| broker.epoch != request.broker_epoch) {
        return Err(ErrorCode::StaleBrokerEpoch);
    }
    if request.leader_epoch > state.leader_epoch || request.partition_epoch > state.partition_epoch {
        return Err(ErrorCode::NotController);
    }
    if request.leader_epoch < state.leader_epoch {
        return Err(ErrorCode::FencedLeaderEpoch);
    }
    let members: Vec<NodeId> = request.isr.iter().map(|(node, _)| *node).collect();
    if state.leader != Some(request.node) {
        return Err(ErrorCode::InvalidRequest);
    }
    // A leader may step down only for enough replicas, of which one is in sync already, or for one replica with a longer log.
    let is_handover = matches!(members[..], [successor] if !state.isr.contains(&successor));
    let steps_down = !members.contains(&request.node) && !is_handover;
    if steps_down && request.partition_epoch == state.partition_epoch {
        let required = min_insync.min(state.replicas.len());
        if members.len() < required || !members.iter().any(|node| state.isr.contains(node)) {
            return Err(ErrorCode::IneligibleReplica);
        }
    }
    if request.partition_epoch < state.partition_epoch {
        let same = members.len() == state.isr.len() && members.iter().all(|node| state.isr.contains(node));
        return if same { Ok(Decision::AlreadyApplied) } else { Err(ErrorCode::InvalidUpdateVersion) };
    }
    for (node, epoch) in &request.isr {
        if metadata.brokers.get(node).is_none_or(|broker| broker.fenced || broker.epoch != *epoch) {
            return Err(ErrorCode::IneligibleReplica);
        }
    }
    Ok(Decision::Change)
}
