//! Describes and cancels moves that are under way.

use std::collections::{BTreeMap, BTreeSet};

use vltava_client::Admin;
use vltava_health::moves::is_automatic;
use vltava_proto::v1::{PartitionReassignment, Reassignment};

use super::plan::partitions;
use super::planner_input::PlannerInput;
use super::submit::{SubmitOptions, name, submit};
use crate::exit::{CliError, CliResult};

/// Partitions that a description names.
const NAMES_MAX: usize = 3;

/// The operation that the moves under way belong to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Operation {
    Decommission(u32),
    /// Any other.
    Move,
}

impl Operation {
    /// It is a decommission if a cordoned broker loses replicas.
    pub fn of(input: &PlannerInput) -> Self {
        let cordoned =
            input.cluster.brokers.iter().filter(|broker| broker.is_cordoned).map(|broker| broker.node.get());
        let leaves = |broker: &u32| input.manual_moves().any(|it| it.removing_replicas.contains(broker));
        cordoned.into_iter().find(leaves).map_or(Self::Move, Self::Decommission)
    }

    /// The command that cancels it.
    pub fn cancel(&self) -> String {
        match self {
            Self::Decommission(broker) => format!("vltava brokers decommission {broker} --cancel"),
            Self::Move => "vltava topics reassign --cancel".to_owned(),
        }
    }
}

/// Describes the selected moves of self-healing, if there are any.
pub fn describe_automatic(
    input: &PlannerInput,
    is_selected: impl Fn(&Reassignment) -> bool,
) -> Option<String> {
    let count = input.reassignments.iter().filter(|it| is_automatic(it) && is_selected(it)).count();
    (count > 0).then(|| format!("the automatic repair of {}", partitions(count)))
}

/// Describes the manual moves.
pub fn describe(input: &PlannerInput) -> String {
    let count = partitions(input.manual_moves().count());
    match Operation::of(input) {
        Operation::Decommission(broker) => format!("the decommission of broker {broker} ({count})"),
        Operation::Move => {
            let named: Vec<String> =
                input.manual_moves().take(NAMES_MAX).flat_map(|it| &it.partition).map(name).collect();
            let more = input.manual_moves().count().saturating_sub(NAMES_MAX);
            let more = if more == 0 { String::new() } else { format!(" and {more} more") };
            format!("a move of {count} ({}{more})", named.join(", "))
        }
    }
}

/// The error of another move, which can't begin now.
pub fn refusal(input: &PlannerInput) -> CliError {
    CliError::failed(format!(
        "{} is in progress; one at a time\n  to wait for it: vltava topics reassign --list --wait\n  to \
         cancel it:   {}",
        describe(input),
        Operation::of(input).cancel()
    ))
}

/// Gives partitions their old replicas back.
pub async fn cancel(admin: &Admin, reassignments: &[&Reassignment]) -> CliResult {
    let back = |it: &&Reassignment| PartitionReassignment { partition: it.partition.clone(), target: None };
    let back: Vec<_> = reassignments.iter().map(back).collect();
    submit(admin, &back, SubmitOptions::default()).await
}

/// What a move waits for, other than copying.
pub fn obstacles(it: &Reassignment) -> impl Iterator<Item = String> {
    it.awaited_replicas.iter().filter_map(vltava_health::moves::obstacle)
}

/// The number of partitions that wait for each obstacle.
pub fn count_obstacles<'a>(reassignments: impl Iterator<Item = &'a Reassignment>) -> BTreeMap<String, usize> {
    let mut found = BTreeMap::new();
    for what in reassignments.flat_map(|it| obstacles(it).collect::<BTreeSet<_>>()) {
        *found.entry(what).or_default() += 1;
    }
    found
}

#[cfg(test)]
mod tests {
    use vltava_model::NodeId;
    use vltava_planner::Broker;
    use vltava_proto::v1::{AwaitedReplica, NamedPartition, RepairKind, ReplicaObstacle};

    use super::*;

    fn reassignment(partition: u32, awaited: &[(u32, ReplicaObstacle)]) -> Reassignment {
        let awaited = awaited.iter().map(|(broker_id, obstacle)| AwaitedReplica {
            broker_id: *broker_id,
            obstacle: (*obstacle).into(),
        });
        Reassignment {
            partition: Some(NamedPartition { topic: "t".into(), partition }),
            removing_replicas: vec![3],
            awaited_replicas: awaited.collect(),
            ..Default::default()
        }
    }

    #[test]
    fn a_refusal_names_the_moves_and_the_command_that_cancels_them() {
        let mut input = PlannerInput::default();
        input.reassignments = (0..5).map(|at| reassignment(at, &[])).collect();
        let error = refusal(&input).to_string();
        assert!(
            error.starts_with("a move of 5 partitions (t-0, t-1, t-2 and 2 more) is in progress"),
            "{error}"
        );
        assert!(error.ends_with("vltava topics reassign --cancel"), "{error}");
        let broker = |node, is_cordoned| Broker {
            node: NodeId::new(node),
            rack: None,
            is_active: true,
            is_cordoned,
            is_drained: false,
            capacity: 1,
            free_bytes: 1,
        };
        input.cluster.brokers = vec![broker(2, true), broker(3, false)];
        assert_eq!(Operation::of(&input), Operation::Move, "broker 2 loses nothing");
        input.cluster.brokers = vec![broker(2, true), broker(3, true)];
        let error = refusal(&input).to_string();
        assert!(error.starts_with("the decommission of broker 3 (5 partitions) is in progress"), "{error}");
        assert!(error.ends_with("vltava brokers decommission 3 --cancel"), "{error}");
    }

    #[test]
    fn automatic_moves_refuse_nothing_and_are_not_named_in_a_refusal() {
        let mut input = PlannerInput::default();
        input
            .reassignments
            .push(Reassignment { repair: RepairKind::LostBroker.into(), ..reassignment(0, &[]) });
        crate::moves::one_at_a_time(&input, |_| false).unwrap();
        input.reassignments.push(reassignment(1, &[]));
        let error = crate::moves::one_at_a_time(&input, |_| false).unwrap_err().to_string();
        assert!(error.starts_with("a move of 1 partition (t-1) is in progress"), "{error}");
    }

    #[test]
    fn each_obstacle_counts_once_for_a_partition() {
        use ReplicaObstacle::{BrokerDown, Copying, NoLeader};
        let all = [
            reassignment(0, &[(1, Copying), (2, BrokerDown)]),
            reassignment(1, &[(2, BrokerDown)]),
            reassignment(2, &[(1, NoLeader), (2, NoLeader)]),
        ];
        let expected = [("broker 2 is down".to_owned(), 2), ("there is no leader".to_owned(), 1)];
        assert_eq!(count_obstacles(all.iter()), BTreeMap::from(expected));
    }
}
