//! The scenarios of `cargo test --workspace`: each feature's main path, killed leaders, and the stored data of every
//! release. They need no privileges. A new feature adds one scenario here, and its others to `../scenarios/`.
//!
//! `manual` checks the documentation against the code, and starts no cluster.

mod activity;
mod backups;
mod compaction;
mod configs;
mod console;
mod cross_protocol;
mod damage;
mod dead_letters;
mod deleted_topics;
mod dev;
mod follower_reads;
mod groups;
mod grpc_transactions;
mod health;
mod inputs;
mod internal_topics;
mod isolation;
mod kafka;
mod kafka_clients;
mod kills;
mod lag;
mod manual;
mod members;
mod migration_commands;
mod mirror_cutover;
mod mirror_records;
mod move_commands;
mod operator_commands;
mod pauses;
mod pipes;
mod point_in_time;
mod quick_start;
mod quorum;
mod rack_aware_clients;
mod record_formats;
mod registry_cluster;
mod released_data;
mod replicas;
mod restarts;
mod scheduled_delivery;
mod schema_tools;
mod search;
mod security;
mod share_consumers;
mod share_groups;
mod store_identity;
mod subscribers;
mod support_bundle;
mod tiered_storage;
mod topics;
mod transactional;
mod transactions;
mod workers;
