//! The decisions of the commands that assess and check a migration, without I/O or clocks. The commands read both
//! clusters, pass the responses to this crate, and print its results.
//!
//! | module | command |
//! |---|---|
//! | [`check`] | `vltava mirror check`: what would block a migration |
//! | [`verify`] | `vltava mirror verify`: how a mirror differs from its source |
//! | [`access`] | `vltava mirror sync-access`: which ACLs, quotas and users change, and in which order |
//! | [`rollback`] | `vltava mirror rollback-plan`: the connector that copies records back to Kafka |

pub mod access;
pub mod check;
pub mod rollback;
pub mod verify;

use std::collections::BTreeMap;

use vltava_kafka_client::Configs;
use vltava_mirror::retention::cleanup_loss;
use vltava_model::ErrorCode;

/// Whether a request has failed because the caller lacks a permission.
pub const fn is_denial(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::TopicAuthorizationFailed
            | ErrorCode::GroupAuthorizationFailed
            | ErrorCode::ClusterAuthorizationFailed
    )
}

/// Describes an override of `cleanup.policy` that makes a copy lose what its source keeps.
fn risky_override(topic: &str, source: &Configs, overrides: &BTreeMap<String, String>) -> Option<String> {
    let policy = overrides.get("cleanup.policy")?;
    let loss = cleanup_loss(&source.get("cleanup.policy")?.value, policy)?;
    Some(format!("the override cleanup.policy={policy} {loss}: {topic}"))
}

fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use vltava_kafka_client::{ConfigValue, Configs, Reservation};

    pub fn configs(pairs: &[(&str, &str)]) -> Configs {
        let entries = pairs.iter().map(|(name, value)| {
            let config =
                ConfigValue { value: (*value).to_owned(), is_explicit: true, memory: Reservation::default() };
            ((*name).to_owned(), config)
        });
        entries.collect()
    }
}
