//! The state of self-healing, as `vltava healing status`, `cluster health` and the console show it.

use serde::Serialize;
use vltava_model::configs::HealingMode;
use vltava_proto::v1::{DescribeHealingResponse, EndedRepair, Repair, RepairKind, RepairState};

use crate::{Problem, duration_text, size_text};

#[derive(Serialize, Clone, PartialEq, Debug)]
#[non_exhaustive]
pub struct HealingStatus {
    /// `off`, `advise` or `on`.
    pub mode: String,
    /// The most urgent kind first.
    pub repairs: Vec<RepairStatus>,
    /// The newest first.
    pub recent: Vec<EndedRepairStatus>,
}

/// A repair that runs or waits.
#[derive(Serialize, Clone, PartialEq, Debug)]
#[non_exhaustive]
pub struct RepairStatus {
    pub kind: &'static str,
    pub node: Option<u32>,
    pub state: &'static str,
    pub needs_operator: bool,
    /// The cause, and the remedy if it waits.
    pub description: String,
    /// What remains to be copied.
    pub replicas: u32,
    pub bytes: Option<u64>,
    pub starts_in_ms: Option<u64>,
    pub ends_in_ms: Option<u64>,
    /// Whether a vote or replicas are missing until it ends.
    #[serde(skip)]
    is_loss: bool,
}

#[derive(Serialize, Clone, PartialEq, Debug)]
#[non_exhaustive]
pub struct EndedRepairStatus {
    pub kind: &'static str,
    pub node: Option<u32>,
    pub complete: bool,
    pub replicas: u32,
    pub duration_ms: u64,
    pub ended_at_ms: Option<i64>,
}

/// A kind that a later release has added is `unknown`.
pub const fn kind_name(kind: RepairKind) -> &'static str {
    match kind {
        RepairKind::Unspecified => "unknown",
        RepairKind::EmptyVoter => "empty-voter",
        RepairKind::FailedDirectory => "failed-directory",
        RepairKind::LostBroker => "lost-broker",
        RepairKind::FullDisk => "full-disk",
        RepairKind::RackSpread => "rack-spread",
        RepairKind::EmptyBroker => "empty-broker",
        RepairKind::LostReplicas => "lost-replicas",
    }
}

const fn state_name(state: RepairState) -> &'static str {
    match state {
        RepairState::Unspecified => "unknown",
        RepairState::Running => "running",
        RepairState::Delayed => "delayed",
        RepairState::Preparing => "preparing",
        RepairState::Advised => "advised",
        RepairState::NeedsApproval => "needs-approval",
        RepairState::Maintenance => "maintenance",
        RepairState::NoCapacity => "no-capacity",
        RepairState::Unsafe => "unsafe",
        RepairState::Overridden => "overridden",
    }
}

impl From<DescribeHealingResponse> for HealingStatus {
    fn from(response: DescribeHealingResponse) -> Self {
        Self {
            mode: response.mode,
            repairs: response.repairs.into_iter().map(RepairStatus::from).collect(),
            recent: response.recent.iter().map(EndedRepairStatus::from).collect(),
        }
    }
}

impl From<Repair> for RepairStatus {
    fn from(repair: Repair) -> Self {
        use {RepairKind as Kind, RepairState as State};
        Self {
            kind: kind_name(repair.kind()),
            node: repair.node_id,
            state: state_name(repair.state()),
            needs_operator: !matches!(repair.state(), State::Running | State::Delayed | State::Preparing),
            is_loss: matches!(repair.kind(), Kind::EmptyVoter | Kind::FailedDirectory | Kind::LostBroker),
            description: repair.description,
            replicas: repair.replicas,
            bytes: repair.bytes,
            starts_in_ms: repair.starts_in_ms,
            ends_in_ms: repair.ends_in_ms,
        }
    }
}

impl From<&EndedRepair> for EndedRepairStatus {
    fn from(repair: &EndedRepair) -> Self {
        Self {
            kind: kind_name(repair.kind()),
            node: repair.node_id,
            complete: repair.is_complete,
            replicas: repair.replicas,
            duration_ms: repair.duration_ms,
            ended_at_ms: repair.time_ms,
        }
    }
}

impl HealingStatus {
    pub fn is_on(&self) -> bool {
        self.mode == HealingMode::On.name()
    }

    /// Whether health reports a repair as a warning. Full disks and rack spread have warnings of their own, and a
    /// cluster that has not opted in gets no new ones.
    pub fn is_warning(&self, repair: &RepairStatus) -> bool {
        self.is_on() && repair.needs_operator && repair.is_loss
    }

    pub(crate) fn warnings(&self) -> impl Iterator<Item = Problem> {
        self.repairs.iter().filter(|repair| self.is_warning(repair)).map(|repair| {
            let what = format!("self-healing waits: {}", repair.summary());
            Problem::new("healing-blocked", what, repair.description.as_str())
        })
    }

    /// Whether this failure of a node is being repaired completely without an operator.
    pub(crate) fn is_repairing(&self, kind: RepairKind, node: u32) -> bool {
        let mut repairs =
            self.repairs.iter().filter(|it| it.kind == kind_name(kind) && it.node == Some(node)).peekable();
        self.is_on() && repairs.peek().is_some() && repairs.all(|repair| !repair.needs_operator)
    }
}

impl RepairStatus {
    /// As in `lost-broker on node 4: running, 12 replicas, 3.00GiB, about 5 minutes left`.
    pub fn summary(&self) -> String {
        let plural = if self.replicas == 1 { "" } else { "s" };
        let facts = [
            Some(self.state.to_owned()),
            (self.replicas > 0).then(|| format!("{} replica{plural}", self.replicas)),
            self.bytes.filter(|bytes| *bytes > 0).map(size_text),
            self.starts_in_ms.map(|ms| format!("due in {}", duration_text(ms.div_ceil(1000)))),
            self.ends_in_ms.map(|ms| format!("about {} left", duration_text(ms.div_ceil(1000)))),
        ];
        let node = self.node.map(|node| format!(" on node {node}")).unwrap_or_default();
        format!("{}{node}: {}", self.kind, Vec::from_iter(facts.into_iter().flatten()).join(", "))
    }
}
