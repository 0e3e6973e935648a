//! Raises the feature level: queries the levels that the controllers support, then lets the queue decide, so
//! that no broker can register in between.

use vltava_model::ErrorCode;
use vltava_proto::v1::{FinalizeUpgradeRequest, FinalizeUpgradeResponse};

use crate::decide::{self, Refusal};
use crate::queue::{Queue, QueueError};
use crate::raft::membership::Members;

/// Raises the level, or only validates. Continues if the caller goes away: the membership must not change
/// until the entry's outcome is known.
pub(crate) async fn finalize(
    members: Members,
    queue: Queue,
    request: FinalizeUpgradeRequest,
) -> Result<FinalizeUpgradeResponse, QueueError> {
    let work = async move {
        let _membership_lock = match request.validate_only {
            true => None,
            false => Some(members.lock().await?),
        };
        let controllers = members.levels().await;
        let decide =
            move |view: &decide::View| decide::finalize_upgrade::decide(view, &controllers, &request);
        let decided = queue.decide(decide).await?.response;
        if !request.validate_only {
            tracing::info!(level = decided.level, "the cluster's feature level is finalized");
        }
        Ok(decided)
    };
    tokio::spawn(work).await.unwrap_or_else(|error| {
        Err(Refusal::new(ErrorCode::UnknownServerError, format!("the change was aborted: {error}")).into())
    })
}
