//! Describes the controller quorum, also while it has no leader.
//!
//! Only the active controller knows the log ends of the others. Without one, each voter is asked for its own
//! state.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::task::JoinSet;
use tonic::Status;
use tonic::transport::Channel;
use vltava_model::{ErrorCode, Refusal};
use vltava_proto::status;
use vltava_proto::v1::admin_client::AdminClient;
use vltava_proto::v1::{ControllerCondition, DescribeQuorumRequest, DescribeQuorumResponse};

use crate::channel;
use crate::state::BrokerState;

/// How long a controller may take to respond.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// The most controllers that are queried.
const CONTROLLERS_MAX: usize = 64;

/// Describes the quorum within seconds, including which members do not respond. If none does, the error lists
/// each address with its failure.
pub fn describe(state: &BrokerState) -> BoxFuture<'_, Result<DescribeQuorumResponse, Refusal>> {
    Box::pin(async move {
        let mut responses = Vec::new();
        // Its address need not be among the configured ones.
        if let Some(active) = state.controller.active() {
            responses.extend(query(active).await);
        }
        let mut queried = BTreeMap::new();
        let mut outvoted = BTreeSet::new();
        let mut directories = BTreeMap::new();
        let mut conditions = BTreeMap::new();
        let mut to_query: BTreeSet<String> = state.options.controllers.iter().cloned().collect();
        while !to_query.is_empty() {
            let mut requests = JoinSet::new();
            for address in std::mem::take(&mut to_query) {
                let dialer = state.options.dialer.clone();
                requests.spawn(async move {
                    let response = match channel::lazy(&dialer, &address) {
                        Ok(channel) => query(channel).await,
                        Err(error) => Err(Status::unavailable(error.to_string())),
                    };
                    (address, response)
                });
            }
            while let Some(Ok((address, response))) = requests.join_next().await {
                // A status with details comes from a running controller.
                let silence = response
                    .as_ref()
                    .err()
                    .filter(|status| status.details().is_empty())
                    .map(status::cause_of);
                if response.as_ref().is_err_and(status::is_outvoted) {
                    outvoted.insert(address.clone());
                }
                if let Ok(response) = &response {
                    directories.insert(address.clone(), response.describer_directory_id.clone());
                    if let Some(condition) = response.describer_condition.clone() {
                        let clock_error_ms = state
                            .clock
                            .certain_ms()
                            .map_or(0, |now_ms| condition.clock_ms.saturating_sub(now_ms));
                        conditions
                            .insert(address.clone(), ControllerCondition { clock_error_ms, ..condition });
                    }
                }
                queried.insert(address, silence);
                responses.extend(response);
            }
            // The responses may name controllers that were added later.
            let named =
                responses.iter().flat_map(|response| response.voters.iter().chain(&response.observers));
            let named = named
                .map(|replica| &replica.address)
                .filter(|it| !it.is_empty() && !queried.contains_key(*it));
            to_query = named.take(CONTROLLERS_MAX.saturating_sub(queried.len())).cloned().collect();
        }
        let Some(mut quorum) = merge(responses) else {
            let silent = queried.iter().map(|(address, why)| {
                format!("{address}: {}", why.as_deref().unwrap_or("it knows no active controller"))
            });
            let silent = silent.collect::<Vec<_>>().join("; ");
            let message = format!("no controller describes the quorum: {silent}");
            return Err(Refusal::new(ErrorCode::BrokerNotAvailable, message));
        };
        for replica in quorum.voters.iter_mut().chain(&mut quorum.observers) {
            replica.silence = queried.get(&replica.address).cloned().flatten();
            replica.is_outvoted = outvoted.contains(&replica.address);
            replica.condition = conditions.get(&replica.address).cloned();
            let is_other = |id: &&bytes::Bytes| **id != replica.directory_id;
            replica.answering_directory_id =
                directories.get(&replica.address).filter(is_other).cloned().unwrap_or_default();
        }
        Ok(quorum)
    })
}

async fn query(channel: Channel) -> Result<DescribeQuorumResponse, Status> {
    let call = async move { AdminClient::new(channel).describe_quorum(DescribeQuorumRequest {}).await };
    match tokio::time::timeout(REQUEST_TIMEOUT, call).await {
        Ok(response) => Ok(response?.into_inner()),
        Err(_) => Err(Status::deadline_exceeded("no answer")),
    }
}

/// Takes the newest response, the leader's if there is one, and fills in missing log ends from the other
/// responses.
fn merge(responses: Vec<DescribeQuorumResponse>) -> Option<DescribeQuorumResponse> {
    let ends: BTreeMap<_, _> = responses
        .iter()
        .flat_map(|response| response.voters.iter().chain(&response.observers))
        .filter_map(|replica| Some(((replica.id, replica.directory_id.clone()), replica.log_end_offset?)))
        .collect();
    // A partitioned controller keeps raising its term, and knows no leader.
    let mut newest = responses.into_iter().max_by_key(freshness)?;
    let last = ends.values().max().copied().unwrap_or(0);
    for replica in newest.voters.iter_mut().chain(&mut newest.observers) {
        if replica.log_end_offset.is_none() {
            replica.log_end_offset = ends.get(&(replica.id, replica.directory_id.clone())).copied();
        }
        replica.lag = replica.log_end_offset.map(|end| last.saturating_sub(end));
    }
    Some(newest)
}

fn freshness(response: &DescribeQuorumResponse) -> impl Ord + use<> {
    let known_ends = response.voters.iter().filter(|voter| voter.log_end_offset.is_some()).count();
    (response.leader_id.is_some(), response.high_watermark, response.leader_epoch, known_ends)
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::QuorumReplica;

    use super::*;

    fn response(
        leader_id: Option<u32>,
        high_watermark: u64,
        ends: [Option<u64>; 3],
    ) -> DescribeQuorumResponse {
        let voter = |(id, log_end_offset)| QuorumReplica { id, log_end_offset, ..QuorumReplica::default() };
        let voters = (1..).zip(ends).map(voter).collect();
        DescribeQuorumResponse { leader_id, high_watermark, voters, ..DescribeQuorumResponse::default() }
    }

    #[test]
    fn without_a_leader_each_voter_reports_its_own_log_end() {
        assert_eq!(merge(Vec::new()), None);
        let lost = vec![response(None, 7, [Some(9), None, None]), response(None, 6, [None, None, Some(7)])];
        let quorum = merge(lost).unwrap();
        assert_eq!((quorum.leader_id, quorum.high_watermark), (None, 7));
        let replicas: Vec<_> = quorum.voters.iter().map(|voter| (voter.log_end_offset, voter.lag)).collect();
        assert_eq!(replicas, [(Some(9), Some(0)), (None, None), (Some(7), Some(2))]);
    }

    #[test]
    fn a_response_with_a_leader_is_preferred() {
        let responses =
            vec![response(None, 8, [Some(8), None, None]), response(Some(3), 8, [None, Some(8), None])];
        assert_eq!(merge(responses).unwrap().leader_id, Some(3));
    }
}
