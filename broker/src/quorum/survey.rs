//! Describes the controller quorum, also while it has no leader.
//!
//! Only the active controller knows the log ends of the others. Without one, each voter is asked for its own
//! state.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::task::JoinSet;
use tonic::Status;
use tonic::transport::Channel;
use vltava_model::{ErrorCode, Refusal};
use vltava_proto::status;
use vltava_proto::v1::admin_client::AdminClient;
use vltava_proto::v1::{DescribeQuorumRequest, DescribeQuorumResponse};

use crate::channel;
use crate::state::BrokerState;

/// How long a controller may take to respond.
const ANSWER: Duration = Duration::from_secs(1);

/// The most controllers that are queried.
const ASKED_MAX: usize = 64;

/// Describes the quorum within seconds, including which members do not respond. If none does, the error lists
/// each address with its failure.
pub async fn describe(state: &BrokerState) -> Result<DescribeQuorumResponse, Refusal> {
    let mut answers = Vec::new();
    // Its address need not be among the configured ones.
    if let Some(active) = state.controller.active() {
        answers.extend(ask(active).await);
    }
    let (mut asked, mut directories) = (BTreeMap::new(), BTreeMap::new());
    let mut to_ask: BTreeSet<String> = state.options.controllers.iter().cloned().collect();
    while !to_ask.is_empty() {
        let mut asking = JoinSet::new();
        for address in std::mem::take(&mut to_ask) {
            let dialer = state.options.dialer.clone();
            asking.spawn(async move {
                let answer = match channel::lazy(&dialer, &address) {
                    Ok(channel) => ask(channel).await,
                    Err(error) => Err(Status::unavailable(error.to_string())),
                };
                (address, answer)
            });
        }
        while let Some(Ok((address, answer))) = asking.join_next().await {
            // An inactive controller of release 0.1.0 returns an error, which shows that it is running.
            let silence =
                answer.as_ref().err().filter(|status| status.details().is_empty()).map(status::cause_of);
            if let Ok(answer) = &answer {
                directories.insert(address.clone(), answer.describer_directory_id.clone());
            }
            asked.insert(address, silence);
            answers.extend(answer);
        }
        // The responses may name controllers that were added later.
        let named = answers.iter().flat_map(|answer| answer.voters.iter().chain(&answer.observers));
        let named =
            named.map(|replica| &replica.address).filter(|it| !it.is_empty() && !asked.contains_key(*it));
        to_ask = named.take(ASKED_MAX.saturating_sub(asked.len())).cloned().collect();
    }
    let Some(mut quorum) = together(answers) else {
        let silent = asked.iter().map(|(address, why)| {
            format!("{address}: {}", why.as_deref().unwrap_or("it knows no active controller"))
        });
        let silent = silent.collect::<Vec<_>>().join("; ");
        let message = format!("no controller describes the quorum: {silent}");
        return Err(Refusal::new(ErrorCode::BrokerNotAvailable, message));
    };
    for replica in quorum.voters.iter_mut().chain(&mut quorum.observers) {
        replica.silence = asked.get(&replica.address).cloned().flatten();
        // A controller of release 0.2.0 does not send its directory id.
        let is_other = |id: &&bytes::Bytes| !id.is_empty() && **id != replica.directory_id;
        replica.answering_directory_id =
            directories.get(&replica.address).filter(is_other).cloned().unwrap_or_default();
    }
    Ok(quorum)
}

async fn ask(channel: Channel) -> Result<DescribeQuorumResponse, Status> {
    let call = async move { AdminClient::new(channel).describe_quorum(DescribeQuorumRequest {}).await };
    match tokio::time::timeout(ANSWER, call).await {
        Ok(answer) => Ok(answer?.into_inner()),
        Err(_) => Err(Status::deadline_exceeded("no answer")),
    }
}

/// Takes the newest response, the leader's if there is one, and fills in missing log ends from the other
/// responses.
fn together(answers: Vec<DescribeQuorumResponse>) -> Option<DescribeQuorumResponse> {
    let ends: BTreeMap<_, _> = answers
        .iter()
        .flat_map(|answer| answer.voters.iter().chain(&answer.observers))
        .filter_map(|replica| Some(((replica.id, replica.directory_id.clone()), replica.log_end_offset?)))
        .collect();
    // A partitioned controller keeps raising its term, and knows no leader.
    let weight = |answer: &DescribeQuorumResponse| {
        let told = answer.voters.iter().filter(|voter| voter.log_end_offset.is_some()).count();
        (answer.leader_id.is_some(), answer.high_watermark, answer.leader_epoch, told)
    };
    let mut newest = answers.into_iter().max_by_key(weight)?;
    let last = ends.values().max().copied().unwrap_or(0);
    for replica in newest.voters.iter_mut().chain(&mut newest.observers) {
        if replica.log_end_offset.is_none() {
            replica.log_end_offset = ends.get(&(replica.id, replica.directory_id.clone())).copied();
        }
        replica.lag = replica.log_end_offset.map(|end| last.saturating_sub(end));
    }
    Some(newest)
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::QuorumReplica;

    use super::*;

    fn answer(leader_id: Option<u32>, high_watermark: u64, ends: [Option<u64>; 3]) -> DescribeQuorumResponse {
        let voter = |(id, log_end_offset)| QuorumReplica { id, log_end_offset, ..QuorumReplica::default() };
        let voters = (1..).zip(ends).map(voter).collect();
        DescribeQuorumResponse { leader_id, high_watermark, voters, ..DescribeQuorumResponse::default() }
    }

    #[test]
    fn without_a_leader_each_tells_of_itself() {
        assert_eq!(together(Vec::new()), None);
        let lost = vec![answer(None, 7, [Some(9), None, None]), answer(None, 6, [None, None, Some(7)])];
        let quorum = together(lost).unwrap();
        assert_eq!((quorum.leader_id, quorum.high_watermark), (None, 7));
        let replicas: Vec<_> = quorum.voters.iter().map(|voter| (voter.log_end_offset, voter.lag)).collect();
        assert_eq!(replicas, [(Some(9), Some(0)), (None, None), (Some(7), Some(2))]);
    }

    #[test]
    fn who_hears_of_a_leader_knows_more() {
        let answers = vec![answer(None, 8, [Some(8), None, None]), answer(Some(3), 8, [None, Some(8), None])];
        assert_eq!(together(answers).unwrap().leader_id, Some(3));
    }
}
