//! The controller quorum.

use serde::Serialize;
use vltava_model::DirectoryId;
use vltava_proto::v1::{DescribeQuorumResponse, QuorumReplica};

use crate::list::{Cell, Columns, Page, page};
use crate::response::{ApiError, Json};
use crate::sessions::ApiRequest;

#[derive(Serialize, PartialEq, Debug)]
pub struct QuorumSummary {
    /// The active controller.
    leader: Option<u32>,
    epoch: u64,
    high_watermark: u64,
}

#[derive(Serialize, PartialEq, Debug)]
pub struct Controller {
    id: u32,
    role: &'static str,
    /// Tells two entries of a node apart whose disk was replaced.
    directory: String,
    log_end_offset: Option<u64>,
    lag: Option<u64>,
    address: String,
    /// Why it does not respond; `None` if it does.
    silence: Option<String>,
}

const CONTROLLERS: Columns<Controller> = &[
    ("id", |controller| Cell::Number(Some(controller.id.into()))),
    ("role", |controller| Cell::Text(controller.role)),
    ("log_end_offset", |controller| Cell::Number(controller.log_end_offset)),
    ("lag", |controller| Cell::Number(controller.lag)),
    ("address", |controller| Cell::Text(&controller.address)),
    ("silence", |controller| Cell::Text(controller.silence.as_deref().unwrap_or_default())),
];

/// `/api/controllers`.
pub async fn list(
    ApiRequest { session, query }: ApiRequest,
) -> Result<Json<Page<Controller, QuorumSummary>>, ApiError> {
    session.require_cluster().await?;
    let (about, controllers) = view(session.admin.describe_quorum().await?);
    Ok(Json(page(controllers, CONTROLLERS, &query)?.with_about(about)))
}

fn view(quorum: DescribeQuorumResponse) -> (QuorumSummary, Vec<Controller>) {
    let leader = quorum.leader_id;
    let controller = |role| {
        move |replica: QuorumReplica| Controller {
            role: if role == "voter" && leader == Some(replica.id) { "leader" } else { role },
            id: replica.id,
            directory: DirectoryId::from_slice(&replica.directory_id)
                .map(|id| id.to_string())
                .unwrap_or_default(),
            log_end_offset: replica.log_end_offset,
            lag: replica.lag,
            address: replica.address,
            silence: replica.silence.or_else(|| {
                let is_other = !replica.answering_directory_id.is_empty();
                is_other.then(|| "its disk was replaced: it can't vote".to_owned())
            }),
        }
    };
    let voters = quorum.voters.into_iter().map(controller("voter"));
    let mut controllers: Vec<_> =
        voters.chain(quorum.observers.into_iter().map(controller("observer"))).collect();
    controllers.sort_by_key(|controller| controller.id);
    (QuorumSummary { leader, epoch: quorum.leader_epoch, high_watermark: quorum.high_watermark }, controllers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_active_controller_is_the_leader() {
        let replica = |id| QuorumReplica { id, ..QuorumReplica::default() };
        let quorum = DescribeQuorumResponse {
            leader_id: Some(2),
            voters: vec![replica(3), replica(2)],
            observers: vec![replica(1)],
            ..DescribeQuorumResponse::default()
        };
        let (about, controllers) = view(quorum);
        let roles: Vec<_> = controllers.iter().map(|controller| (controller.id, controller.role)).collect();
        assert_eq!((about.leader, &*roles), (Some(2), &[(1, "observer"), (2, "leader"), (3, "voter")][..]));
    }
}
