//! Keeps the names that a caller may not describe out of texts: errors, causes and metrics.

use vltava_model::{Refusal, TopicId};
use vltava_node::metrics::visible_series;
use vltava_proto::v1::PartitionSchedule;

use super::{Caller, Operation, Resource, authorise, may};
use crate::state::BrokerState;

/// Authorises an operation on a resource whose name the request does not have. The refusal calls it `alias` unless
/// the caller may describe it; the audit log has the name.
pub fn authorise_unnamed(
    caller: &Caller,
    operation: Operation,
    resource: &Resource<'_>,
    alias: impl std::fmt::Display,
) -> Result<(), Refusal> {
    authorise(caller, operation, resource).map_err(|refusal| {
        if may(caller, Operation::Describe, resource) {
            return refusal;
        }
        Refusal { message: format!("{} may not {operation} on {alias}", caller.principal), ..refusal }
    })
}

/// Whether the caller administers the cluster. It can then grant itself any permission, and its commands rely on
/// complete lists.
pub fn is_administrator(caller: &Caller) -> bool {
    may(caller, Operation::Alter, &Resource::Cluster)
}

/// Replaces the cause of a failed write to `target`, which may name it.
pub fn hide_cause(caller: &Caller, target: &str, cause: &mut String) {
    if !cause.is_empty() && !may(caller, Operation::Describe, &Resource::Topic(target)) {
        "to see the cause, get Describe on the target topic".clone_into(cause);
    }
}

/// [`hide_cause`] for a partition of a topic with `deliver.to`.
pub fn hide_schedule_causes(
    state: &BrokerState,
    caller: &Caller,
    topic: TopicId,
    schedule: &mut PartitionSchedule,
) {
    if let Some(delivery) = &state.topic_config(topic).delivery {
        for cause in schedule.hold.iter_mut().chain([&mut schedule.refusal]) {
            hide_cause(caller, &delivery.target, cause);
        }
    }
}

pub fn visible_metrics(caller: &Caller, page: &str) -> String {
    visible_series(page, |kind, name| may(caller, Operation::Describe, &Resource::named(kind, name)))
}
