//! A broker's part in backups. The commands run elsewhere, in the crate `backup`.
//!
//! | module | contents |
//! |---|---|
//! | [`catalog`] | exports topics, configs and permissions |
//! | [`groups`] | exports and imports the positions of groups |
//! | [`import`] | imports batches, and the progress of scheduled delivery |
//! | `import_backpressure` | slows the import of a tiered topic down to the rate of its uploads |
//! | [`partitions`] | exports batches |
//! | [`remote_catalog`] | keeps the cluster's catalog in the remote store |
//! | `service` | the gRPC service `Backup` |

pub mod catalog;
pub mod groups;
pub mod import;
mod import_backpressure;
pub mod partitions;
pub mod remote_catalog;
pub(crate) mod service;

use vltava_broker_core::requests::TopicRef;
use vltava_broker_core::state::BrokerState;
use vltava_metadata::TopicImage;
use vltava_model::{ErrorCode, Refusal, TopicId};

/// An import must not touch a topic that is in use.
fn check_restoring(state: &BrokerState, topic: &TopicImage) -> Result<(), Refusal> {
    if state.topic_config(topic.id).is_restoring {
        return Ok(());
    }
    let message = format!("topic '{}' is not being restored: it lacks restore.in.progress", topic.name);
    Err(Refusal::new(ErrorCode::PolicyViolation, message))
}

fn topic_id(id: &[u8]) -> Result<TopicId, Refusal> {
    TopicId::from_slice(id).ok_or_else(|| invalid("a topic id must be 16 bytes"))
}

/// Catches up with the controller if the topic is unknown: a restore has only just created it.
async fn await_topic(state: &BrokerState, id: &[u8]) -> Result<TopicRef<'static>, Refusal> {
    let id = topic_id(id)?;
    if state.image().topic(id).is_none() {
        state.read_index.catch_up().await;
    }
    Ok(TopicRef::with_id(id))
}

fn invalid(why: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, why.into())
}
