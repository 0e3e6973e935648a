//! An administrator that takes over an automatic move, which self-healing must allow.

use vltava_client::Admin;
use vltava_history::event::{Action, Role};
use vltava_model::ErrorCode;
use vltava_proto::v1::{PartitionReassignment, ReassignPartitionsRequest, ReplicaAssignment};

use super::{POLL_INTERVAL, REQUEST_TIMEOUT};
use crate::Run;

/// Waits for a move, and requests its target in reverse order. No other client may reassign partitions.
pub async fn take_over_a_repair(run: Run) {
    let id = run.recorder().client("impatient administrator", Role::Administrator);
    let admin = Admin::with_timeout(run.grpc_client(), REQUEST_TIMEOUT / 4);
    while run.sleep(POLL_INTERVAL).await {
        let Ok(mut ongoing) = admin.list_reassignments(Vec::new()).await else { continue };
        let Some(repair) = ongoing.pop() else { continue };
        let target = repair.replicas.iter().rev().filter(|node| !repair.removing_replicas.contains(node));
        let target = Some(ReplicaAssignment { brokers: target.copied().collect() });
        let partitions = vec![PartitionReassignment { partition: repair.partition, target }];
        let request = ReassignPartitionsRequest { partitions, alone: true, ..Default::default() };
        let action = Action::Other(format!("{request:?}"));
        let error = match run.record_admin(id, action, admin.reassign_partitions(request)).await {
            Ok(response) => response.results.into_iter().find_map(|result| result.error).map(Into::into),
            Err(error) => Some(error),
        };
        if let Some(error) = error.filter(|error| error.code() == ErrorCode::ReassignmentInProgress) {
            run.report(format!("an automatic move keeps a manual one from starting: {error}"));
        }
        return;
    }
}
