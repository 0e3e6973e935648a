//! An administrator that keeps reassigning partitions, tracks which replicas they must end up with, and waits
//! for that in the end. Now and then it decommissions a broker and takes it back.
//!
//! It uses the client library, and only starts reassignments: each must complete by itself, whatever happens
//! to nodes and to this client. The harness looks up the final replicas and passes them to
//! [`ExpectedReplicas::find_mismatch`].

mod directories;
mod expected_replicas;
mod takeover;

use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use tokio::time::Instant;
use vltava_client::{Admin, Certainty, Client, ClientError};
use vltava_history::event::{Action, ClientRef, Role};
use vltava_model::ErrorCode;
use vltava_model::configs::table::{CORDONED_LOG_DIRS, LEADER_REPLICATION_THROTTLED_RATE};
use vltava_proto::v1::{
    AlterConfigsRequest, AwaitedReplica, ConfigResource, ConfigTarget, MetadataResponse, NamedPartition,
    PartitionReassignment, ReassignPartitionsRequest, Reassignment, ReplicaAssignment, ReplicaObstacle,
};

use crate::Run;
use crate::workload::pause;
pub use directories::move_between_directories;
pub use expected_replicas::ExpectedReplicas;
use expected_replicas::{Expectation, RequestOutcome};
pub use takeover::take_over_a_repair;

#[derive(Clone, Copy, Debug)]
pub struct MoveOptions {
    /// The longest pause between two requests.
    pub pause_max: Duration,
    /// The fewest replicas that a partition is given.
    pub replicas_min: usize,
    /// The prefix of topics that are deleted and recreated. They are moved too, but not checked: it is
    /// unknown which incarnation a request applied to.
    pub temporary_prefix: &'static str,
    /// How long reassignments may take to complete after the run is stopped.
    pub completion_timeout: Duration,
}

/// How many replicas most partitions are given.
const REPLICAS: usize = 3;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// After this time the client tries another server. The first one may still execute the request, even after
/// the next one.
const FAILOVER_AFTER: Duration = Duration::from_secs(1);

/// How often it checks whether reassignments have completed, or a broker is empty.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How long it waits for a decommissioned broker to become empty.
const DECOMMISSION_TIMEOUT: Duration = Duration::from_secs(15);
/// The longest time that such a broker stays unregistered.
const DOWNTIME_MAX: Duration = Duration::from_secs(5);

/// Moves wait for a group that has stalled so long. Each new coordinator begins the members' sessions anew, so a rebalance waits
/// for a dead member as long as the coordinator keeps moving.
const STALL_MAX: Duration = Duration::from_secs(30);

/// Replication throttles in bytes a second: low enough that moves overlap with many faults.
const RATES: [&str; 3] = ["500", "5000", "50000"];

/// Moves replicas until the run is stopped, and then waits for all moves to complete.
pub async fn move_replicas(run: Run, client: Client, options: MoveOptions, expected: ExpectedReplicas) {
    let mut mover = Mover {
        id: run.recorder().client("mover", Role::Administrator),
        random: run.random("mover"),
        admin: Admin::with_timeout(client.clone(), REQUEST_TIMEOUT),
        run,
        client,
        options,
        expected,
        altered_configs: Vec::new(),
    };
    while !mover.run.is_stopped() {
        mover.run.until_stopped(pause(&mut mover.random, options.pause_max)).await;
        let Ok(metadata) = mover.client.refresh(&[]).await else { continue };
        if mover.has_cordoned() && mover.clear_configs().await.is_err() {
            continue;
        }
        if mover.run.lacks_commits_for(STALL_MAX) {
            continue;
        }
        // A later round may retry what fails; an unknown outcome is noted in the expectations.
        let _ = match mover.random.random_range(0..12) {
            0 => mover.decommission(&metadata).await,
            1 => mover.change_throttle().await,
            _ => mover.move_some(&metadata).await,
        };
    }
    mover.await_completion().await;
}

struct Mover {
    run: Run,
    id: ClientRef,
    client: Client,
    admin: Admin,
    random: StdRng,
    options: MoveOptions,
    expected: ExpectedReplicas,
    /// Configs that were set, or may have been: they are cleared in the end.
    altered_configs: Vec<(ConfigTarget, &'static str)>,
}

/// A partition as the metadata has it.
#[derive(Clone)]
struct Placement {
    name: NamedPartition,
    replicas: Vec<u32>,
    /// The cluster itself adds missing replicas to internal topics.
    is_internal: bool,
}

impl Placement {
    fn key(&self) -> (String, u32) {
        (self.name.topic.clone(), self.name.partition)
    }
}

/// A partition with its target replicas; `None` cancels its move.
type Move = (Placement, Option<Vec<u32>>);

fn placements(metadata: &MetadataResponse) -> Vec<Placement> {
    let topics = metadata.topics.iter().filter(|topic| topic.error.is_none());
    let placements = topics.flat_map(|topic| {
        topic.partitions.iter().map(|partition| Placement {
            name: NamedPartition { topic: topic.name.clone(), partition: partition.partition },
            replicas: partition.replicas.clone(),
            is_internal: topic.internal,
        })
    });
    placements.collect()
}

impl Mover {
    /// Starts, redirects or cancels moves of a few partitions, or of all.
    async fn move_some(&mut self, metadata: &MetadataResponse) -> Result<(), ClientError> {
        let uncordoned = metadata.brokers.iter().filter(|broker| !broker.is_cordoned);
        let brokers: Vec<u32> = uncordoned.map(|broker| broker.node_id).collect();
        let mut chosen = placements(metadata);
        chosen.shuffle(&mut self.random);
        if self.random.random_range(0..4) > 0 {
            chosen.truncate(self.random.random_range(1..=3));
        }
        if chosen.is_empty() || brokers.is_empty() {
            return Ok(());
        }
        let moves = chosen.into_iter().map(|placement| {
            let target = self.draw_target(&brokers, placement.is_internal);
            (placement, target)
        });
        let moves: Vec<Move> = moves.collect();
        let alone = self.random.random_ratio(1, 5);
        self.reassign(&moves, alone).await
    }

    /// Does what `vltava brokers decommission` does, as far as it gets in time, and then undoes it.
    async fn decommission(&mut self, metadata: &MetadataResponse) -> Result<(), ClientError> {
        let mut brokers: Vec<u32> = metadata.brokers.iter().map(|broker| broker.node_id).collect();
        let Some(&leaving) = brokers.choose(&mut self.random) else { return Ok(()) };
        brokers.retain(|node| *node != leaving);
        if brokers.len() < REPLICAS {
            return Ok(());
        }
        let broker = ConfigTarget { resource: ConfigResource::Broker.into(), name: leaving.to_string() };
        self.set_config(broker, CORDONED_LOG_DIRS.cluster_name, "*").await?;
        let ongoing = self.admin.list_reassignments(Vec::new()).await?;
        let mut moves = Vec::new();
        for placement in placements(&self.client.refresh(&[]).await?) {
            let target = self.current_target(&placement, &ongoing);
            if target.contains(&leaving) {
                moves.push((placement, Some(replace_missing(&target, &brokers))));
            }
        }
        self.reassign(&moves, false).await?;
        let deadline = Instant::now() + DECOMMISSION_TIMEOUT;
        while Instant::now() < deadline && !self.run.is_stopped() {
            tokio::time::sleep(POLL_INTERVAL).await;
            let Ok(metadata) = self.client.refresh(&[]).await else { continue };
            let has_replicas = placements(&metadata).iter().any(|known| known.replicas.contains(&leaving));
            if !has_replicas && self.admin.unregister_broker(leaving).await.is_ok() {
                let downtime = self.random.random_range(0..=DOWNTIME_MAX.as_millis() as u64);
                tokio::time::sleep(Duration::from_millis(downtime)).await;
                break;
            }
        }
        self.clear_configs().await
    }

    /// Sets or removes the replication throttle.
    async fn change_throttle(&mut self) -> Result<(), ClientError> {
        let cluster = ConfigTarget { resource: ConfigResource::Cluster.into(), name: String::new() };
        let name = LEADER_REPLICATION_THROTTLED_RATE.cluster_name;
        match self.random.random_range(0..=RATES.len()) {
            0 => self.clear_configs().await,
            rate => self.set_config(cluster, name, RATES[rate - 1]).await,
        }
    }

    async fn set_config(
        &mut self,
        target: ConfigTarget,
        name: &'static str,
        value: &str,
    ) -> Result<(), ClientError> {
        self.altered_configs.push((target.clone(), name));
        let set = [(name.to_owned(), value.to_owned())].into();
        let request = AlterConfigsRequest { target: Some(target), set, ..AlterConfigsRequest::default() };
        self.admin.alter_configs(request).await.map(drop)
    }

    /// Whether a decommissioned broker may still be cordoned.
    fn has_cordoned(&self) -> bool {
        self.altered_configs.iter().any(|(_, name)| *name == CORDONED_LOG_DIRS.cluster_name)
    }

    async fn clear_configs(&mut self) -> Result<(), ClientError> {
        while let Some((target, name)) = self.altered_configs.last().cloned() {
            let clear = vec![name.to_owned()];
            let request =
                AlterConfigsRequest { target: Some(target), clear, ..AlterConfigsRequest::default() };
            match self.admin.alter_configs(request).await {
                // The broker was lost for good and unregistered.
                Err(error) if error.code() != ErrorCode::ResourceNotFound => return Err(error),
                _ => _ = self.altered_configs.pop(),
            }
        }
        Ok(())
    }

    /// The replicas that a partition will have when its move, if any, has completed.
    fn current_target(&self, placement: &Placement, ongoing: &[Reassignment]) -> Vec<u32> {
        let expected = self.expected.lock();
        expected
            .get(&placement.key())
            .map_or_else(|| remaining_replicas(placement, ongoing), Expectation::target)
    }

    /// Random brokers, or `None` for a cancellation.
    fn draw_target(&mut self, brokers: &[u32], is_internal: bool) -> Option<Vec<u32>> {
        if self.random.random_ratio(1, 5) && !is_internal {
            return None;
        }
        let replicas_min = if is_internal { REPLICAS } else { self.options.replicas_min };
        let replicas = match self.random.random_range(0..5) {
            0 => self.random.random_range(replicas_min..=REPLICAS + 1),
            _ => REPLICAS,
        };
        let mut target = brokers.to_vec();
        target.shuffle(&mut self.random);
        target.truncate(replicas);
        Some(target)
    }

    /// Sends the request and updates the expectations.
    async fn reassign(&mut self, moves: &[Move], alone: bool) -> Result<(), ClientError> {
        let partitions = moves.iter().map(|(placement, target)| PartitionReassignment {
            partition: Some(placement.name.clone()),
            target: target.clone().map(|brokers| ReplicaAssignment { brokers }),
        });
        let request = ReassignPartitionsRequest {
            partitions: partitions.collect(),
            allow_fewer_replicas: true,
            validate_only: false,
            alone,
        };
        let action = Action::Other(moves.iter().map(describe_move).collect::<Vec<_>>().join(", "));
        let started = Instant::now();
        let response = self.run.record_admin(self.id, action, self.admin.reassign_partitions(request)).await;
        if let Err(error) = &response
            && error.certainty() == Certainty::NotDone
        {
            return response.map(drop);
        }
        let results = response.as_ref().map(|response| &response.results[..]).unwrap_or_default();
        for (at, (placement, target)) in moves.iter().enumerate() {
            if placement.is_internal || placement.name.topic.starts_with(self.options.temporary_prefix) {
                continue;
            }
            let is_accepted = results.get(at).is_some_and(|result| result.error.is_none());
            let outcome = if is_accepted { RequestOutcome::Accepted } else { RequestOutcome::Unknown };
            let mut expected = self.expected.lock();
            let expectation = expected
                .entry(placement.key())
                .or_insert_with(|| Expectation::new(placement.replicas.clone()));
            expectation.update(target.clone(), outcome);
            expectation.is_uncertain |= started.elapsed() >= FAILOVER_AFTER;
        }
        response.map(drop)
    }

    async fn await_completion(&mut self) {
        let timeout = self.options.completion_timeout;
        let deadline = Instant::now() + timeout;
        loop {
            let pending = match self.resolve_pending().await {
                Ok(pending) if pending.is_empty() => return,
                Ok(pending) => pending.join("; "),
                Err(error) => error.to_string(),
            };
            if Instant::now() >= deadline {
                let violation =
                    format!("{timeout:?} after the last request, replicas are still moving: {pending}");
                return self.run.report(violation);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Repeats requests with an uncertain outcome, and moves replicas off brokers that are gone for good.
    /// Describes what is still pending.
    async fn resolve_pending(&mut self) -> Result<Vec<String>, ClientError> {
        self.clear_configs().await?;
        let ongoing = self.admin.list_reassignments(Vec::new()).await?;
        let metadata = self.client.refresh(&[]).await?;
        let brokers: Vec<u32> = metadata.brokers.iter().map(|broker| broker.node_id).collect();
        let mut moves = Vec::new();
        for placement in placements(&metadata) {
            let target = self.current_target(&placement, &ongoing);
            // The faults are over, so no earlier request can overtake the one that follows.
            let mut expected = self.expected.lock();
            let expectation = expected.get_mut(&placement.key());
            let was_uncertain = expectation.is_some_and(|known| std::mem::take(&mut known.is_uncertain));
            if was_uncertain || target.iter().any(|node| !brokers.contains(node)) {
                moves.push((placement, Some(replace_missing(&target, &brokers))));
            }
        }
        if !moves.is_empty() {
            self.reassign(&moves, false).await?;
        }
        let ongoing = self.admin.list_reassignments(Vec::new()).await?;
        let mut pending: Vec<String> = ongoing.iter().map(describe_reassignment).collect();
        let expected = self.expected.lock();
        let uncertain = expected.iter().filter(|(_, expectation)| expectation.is_uncertain);
        pending.extend(
            uncertain.map(|((topic, index), expectation)| format!("{topic}-{index}: {expectation:?}")),
        );
        Ok(pending)
    }
}

/// The replicas that no ongoing reassignment removes.
fn remaining_replicas(placement: &Placement, ongoing: &[Reassignment]) -> Vec<u32> {
    let own = ongoing.iter().find(|reassignment| reassignment.partition.as_ref() == Some(&placement.name));
    let removing = own.map_or(&[][..], |reassignment| &reassignment.removing_replicas);
    placement.replicas.iter().copied().filter(|node| !removing.contains(node)).collect()
}

/// `target`, with unused brokers in the place of those that are not in `brokers`.
fn replace_missing(target: &[u32], brokers: &[u32]) -> Vec<u32> {
    let mut unused = brokers.iter().copied().filter(|node| !target.contains(node));
    target
        .iter()
        .filter_map(|node| if brokers.contains(node) { Some(*node) } else { unused.next() })
        .collect()
}

fn describe_move((placement, target): &Move) -> String {
    let NamedPartition { topic, partition } = &placement.name;
    match target {
        Some(target) => format!("move {topic}-{partition} to {target:?}"),
        None => format!("cancel the move of {topic}-{partition}"),
    }
}

fn describe_reassignment(reassignment: &Reassignment) -> String {
    let NamedPartition { topic, partition } = reassignment.partition.clone().unwrap_or_default();
    let awaited: Vec<String> = reassignment.awaited_replicas.iter().map(describe_awaited).collect();
    format!(
        "{topic}-{partition} has {:?}, adding {:?} and removing {:?}, and waits for {}",
        reassignment.replicas,
        reassignment.adding_replicas,
        reassignment.removing_replicas,
        awaited.join(", ")
    )
}

fn describe_awaited(awaited: &AwaitedReplica) -> String {
    let obstacle = ReplicaObstacle::try_from(awaited.obstacle).unwrap_or_default();
    format!("{} ({})", awaited.broker_id, obstacle.as_str_name())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_of_missing_brokers_go_to_others() {
        assert_eq!(replace_missing(&[1, 2, 3], &[2, 3, 4]), [4, 2, 3]);
        assert_eq!(replace_missing(&[1, 2, 3], &[2, 3]), [2, 3]);
    }
}
