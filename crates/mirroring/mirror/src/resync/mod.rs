//! The decisions of `vltava mirror resync`.

mod local_settings;
mod role;
mod surplus;
mod truncation;

pub use local_settings::LocalSettings;
pub use role::{FAILOVER_ADVICE, Role, RoleError, TopicHistory, is_failed_over};
pub use surplus::{
    removed_schemas_advice, schema_advice, stored_surplus, surplus, surplus_batches, surplus_origin,
    surplus_topic_name,
};
pub use truncation::{Obstacle, PartitionSurvey, check_ends};
