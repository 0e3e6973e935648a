//! The Kafka APIs of consumer groups.
//!
//! | module | APIs |
//! |---|---|
//! | [`members`] | FindCoordinator, JoinGroup, SyncGroup, Heartbeat, LeaveGroup |
//! | [`consumers`] | ConsumerGroupHeartbeat, ConsumerGroupDescribe |
//! | [`streams_heartbeat`], [`streams_describe`] | StreamsGroupHeartbeat, StreamsGroupDescribe |
//! | [`commits`] | OffsetCommit, TxnOffsetCommit |
//! | [`offsets`] | OffsetFetch, OffsetDelete |
//! | [`admin`] | ListGroups, DescribeGroups, DeleteGroups |

pub mod admin;
pub mod commits;
pub mod consumers;
pub mod members;
pub mod offsets;
pub mod streams_describe;
pub mod streams_heartbeat;

use std::sync::Arc;

use vltava_broker_core::requests::{Operation, TopicRef, target};
use vltava_coordinator::{InstanceId, MemberId};
use vltava_model::{Refusal, TopicId};

use super::context::Context;

/// An empty member id means none.
fn member(id: &str) -> Option<MemberId> {
    (!id.is_empty()).then(|| id.into())
}

fn instance(id: Option<String>) -> Option<InstanceId> {
    id.map(Into::into)
}

/// A topic that exists, with both its name and id.
struct ResolvedTopic {
    name: Arc<str>,
    id: TopicId,
}

fn topic(context: &Context, operation: Operation, requested: TopicRef<'_>) -> Result<ResolvedTopic, Refusal> {
    let image = context.state.image();
    let topic = target::topic(&context.state, &image, &context.caller, operation, requested)?;
    Ok(ResolvedTopic { name: topic.name.clone(), id: topic.id })
}
