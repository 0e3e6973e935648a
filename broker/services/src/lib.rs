//! What both listeners of a broker work with, and the work that spans its coordinators, queues and schedules.
//!
//! | module | contents |
//! |---|---|
//! | [`services`] | the state, the coordinators and the features |
//! | [`feature`], [`routes`] | how a feature registers its tasks, metrics and gRPC services |
//! | [`limit_usage`] | how full the limits are that a cluster's history can fill |
//! | [`partition_growth`] | adds partitions unless unfinished records depend on where their keys are |
//! | [`compaction`], [`maintenance`] | log compaction; the timer of retention and of the journals' upkeep |

pub mod compaction;
pub mod feature;
pub mod limit_usage;
pub mod maintenance;
pub mod partition_growth;
pub mod routes;
pub mod services;
