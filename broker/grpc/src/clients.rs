//! `Condition.DescribeClients`: the producers of topics and the logins of a user, collected from all brokers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use vltava_broker_core::peers::Route;
use vltava_broker_core::requests::{Caller, Operation, Resource, authorise, may};
use vltava_broker_core::state::BrokerState;
use vltava_metadata::BrokerState as RegistrationState;
use vltava_model::{ErrorCode, NodeId, Refusal};
use vltava_proto::v1::{DescribeClientsRequest, DescribeClientsResponse, TopicProducer};

const TOPICS_MAX: usize = 100;

/// A user waits for the response; a broker that takes longer is reported as missing.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

/// Omits the topics that the caller may not describe.
pub async fn describe(
    state: &Arc<BrokerState>,
    caller: &Caller,
    mut request: DescribeClientsRequest,
) -> Result<DescribeClientsResponse, Refusal> {
    authorise(caller, Operation::Describe, &Resource::Cluster)?;
    if request.topics.len() > TOPICS_MAX {
        let message =
            format!("{} topics are named: request at most {TOPICS_MAX} at a time", request.topics.len());
        return Err(Refusal::new(ErrorCode::InvalidRequest, message));
    }
    request.topics.retain(|topic| may(caller, Operation::Describe, &Resource::Topic(topic)));
    let mut response = describe_local(state, caller, &request);
    if request.here {
        return Ok(response);
    }
    request.here = true;
    let mut tasks = JoinSet::new();
    for broker in state.image().brokers() {
        if broker.node_id != state.node_id && broker.state != RegistrationState::Fenced {
            tasks.spawn(describe_remote(state.clone(), broker.node_id, request.clone()));
        }
    }
    for described in tasks.join_all().await {
        match described {
            Ok(remote) => {
                response.producers.extend(remote.producers);
                response.logins += remote.logins;
                for (user, used_ms) in remote.old_password_used_ms {
                    let latest = response.old_password_used_ms.entry(user).or_default();
                    *latest = used_ms.max(*latest);
                }
            }
            Err(node) => response.missing_brokers.push(node.get()),
        }
    }
    response.missing_brokers.sort_unstable();
    // A producer writes to every broker that leads one of the topic's partitions.
    let mut seen = BTreeSet::new();
    response
        .producers
        .retain(|it| seen.insert([&it.topic, &it.principal, &it.client_id, &it.host].map(String::clone)));
    Ok(response)
}

/// Fails with the broker's id: the response only says that its part is missing.
async fn describe_remote(
    state: Arc<BrokerState>,
    node: NodeId,
    request: DescribeClientsRequest,
) -> Result<DescribeClientsResponse, NodeId> {
    let call = async |route: Route| route.condition().describe_clients(request).await;
    state.peers.request(node, PEER_TIMEOUT, call).await.map_err(|_| node)
}

fn describe_local(
    state: &BrokerState,
    caller: &Caller,
    request: &DescribeClientsRequest,
) -> DescribeClientsResponse {
    let now_ms = state.clock.now_ms();
    let mut producers = Vec::new();
    for topic in &request.topics {
        let recent = state.topics.get(topic).map(|traffic| traffic.producers().recent(now_ms));
        producers.extend(recent.into_iter().flatten().map(|producer| TopicProducer {
            topic: topic.clone(),
            principal: producer.principal.as_str().to_owned(),
            client_id: producer.client_id.into(),
            host: producer.host.to_string(),
        }));
    }
    DescribeClientsResponse {
        producers,
        logins: caller.other_logins(&request.user) as u64,
        missing_brokers: Vec::new(),
        old_password_used_ms: request
            .old_passwords
            .then(|| state.access().old_password_uses())
            .into_iter()
            .flatten()
            .collect(),
    }
}
