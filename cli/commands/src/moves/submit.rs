//! Sends plans and elections to the cluster, in several requests if there are many partitions.

use vltava_client::Admin;
use vltava_model::ErrorCode;
use vltava_proto::status;
use vltava_proto::v1::{
    ElectLeadersRequest, ElectionResult, ElectionType, NamedPartition, PartitionReassignment,
    ReassignPartitionsRequest, ReassignmentResult,
};

use crate::client;
use crate::exit::{CliError, CliResult};
use crate::text::one_line;

/// Partitions of one request. Controllers accept more, but could decide no other requests in between.
const BATCH_SIZE: usize = 2000;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SubmitOptions {
    /// Refuse the request if other moves are under way.
    pub alone: bool,
    pub validate_only: bool,
    pub allow_fewer_replicas: bool,
}

/// Begins or cancels reassignments. Partitions of deleted topics are ignored.
///
/// # Errors
/// The first refusal, with the number of refusals. The partitions that were not refused are under way then.
pub async fn submit(
    admin: &Admin,
    partitions: &[PartitionReassignment],
    options: SubmitOptions,
) -> CliResult {
    let mut refused = Vec::new();
    for (number, batch) in partitions.chunks(BATCH_SIZE).enumerate() {
        let request = ReassignPartitionsRequest {
            partitions: batch.to_vec(),
            allow_fewer_replicas: options.allow_fewer_replicas,
            validate_only: options.validate_only,
            // Moves of the first batch must not refuse the next ones.
            alone: options.alone && number == 0,
        };
        let results = admin.reassign_partitions(request).await?.results;
        refused.extend(results.into_iter().filter_map(refusal));
    }
    let others = refused.len().saturating_sub(1);
    match refused.into_iter().next() {
        None => Ok(()),
        Some(first) if others == 0 => Err(first),
        Some(first) => Err(first.context(format!("{} partitions are refused, the first one", others + 1))),
    }
}

fn refusal(result: ReassignmentResult) -> Option<CliError> {
    let detail = result.error?;
    match status::code_of(&detail) {
        // The topic was deleted, or the move was complete before it could be cancelled.
        ErrorCode::UnknownTopicOrPartition | ErrorCode::NoReassignmentInProgress => None,
        _ => Some(client::resource_error(&detail).context(name(&result.partition.unwrap_or_default()))),
    }
}

/// Elects the first replica of each partition. Returns the partitions where it can't lead yet, with the
/// reason.
pub async fn elect(admin: &Admin, partitions: &[NamedPartition]) -> CliResult<Vec<(NamedPartition, String)>> {
    let mut waiting = Vec::new();
    for batch in partitions.chunks(BATCH_SIZE) {
        let request =
            ElectLeadersRequest { r#type: ElectionType::Preferred.into(), partitions: batch.to_vec() };
        waiting.extend(admin.elect_leaders(request).await?.results.into_iter().filter_map(not_elected));
    }
    Ok(waiting)
}

fn not_elected(result: ElectionResult) -> Option<(NamedPartition, String)> {
    let detail = result.error?;
    match status::code_of(&detail) {
        ErrorCode::ElectionNotNeeded | ErrorCode::UnknownTopicOrPartition => None,
        _ => Some((result.partition?, detail.message)),
    }
}

pub fn name(partition: &NamedPartition) -> String {
    format!("{}-{}", one_line(&partition.topic), partition.partition)
}
