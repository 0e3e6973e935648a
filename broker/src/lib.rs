//! A broker: hosts partitions, serves clients, replicates from and to its peers, and follows the metadata log.
//!
//! | module | contents |
//! |---|---|
//! | [`broker`] | assembly, start and shutdown |
//! | [`state`] | state that all parts share |
//! | [`admission`] | whether clients are served |
//! | [`registration`] | identity and addresses, as registered with the controller |
//! | [`shard`] | the threads that own partitions |
//! | [`damage_tracker`] | damaged replicas |
//! | [`directories`] | log directories with their journals |
//! | [`replication`], [`replication_window`] | replication streams, and the limit of their bytes in flight |
//! | [`controller_client`] | calls to the active controller |
//! | [`quorum`] | the session with the active controller, the metadata follower, ISR changes |
//! | [`coordinators`] | what all kinds of coordinators have in common |
//! | [`groups`] | the consumer groups that this broker coordinates |
//! | [`queues`] | the partitions that this broker leads, as share groups read them |
//! | [`transactions`] | the transactions that this broker coordinates, and their end markers |
//! | [`requests`] | requests of clients, independent of the protocol |
//! | [`services`] | the state and the coordinators, for both protocols |
//! | [`grpc`], [`kafka`] | the protocols: gRPC, and Kafka's wire protocol |
//! | [`listener`] | the gRPC port |
//! | [`compaction`] | log compaction |
//! | `backup` | exports for backups, and imports for restores |
//! | [`peers`] | requests to other brokers |
//! | [`scrubber`] | the background search for damage in logs |
//! | [`cluster_time`], [`clock`] | the time that retention uses |
//! | [`shard_calls`] | detection of shards that wait for a hanging disk |
//! | [`configs`], [`options`], [`metrics`] | effective configs, start options, metrics |
//! | [`connections`], [`request_memory`] | the limits on client connections and on the memory for their requests |
//! | [`channel`], [`wake_set`] | gRPC channels to other brokers, wake-ups of waiting tasks |
//!
//! Knows nothing of controllers' code, config files or command lines.

pub mod admission;
mod backup;
pub mod broker;
pub mod channel;
pub mod clock;
pub mod cluster_time;
pub mod compaction;
pub mod configs;
pub mod connections;
pub mod controller_client;
pub mod coordinators;
pub mod damage_tracker;
pub mod directories;
pub mod groups;
pub mod grpc;
pub mod kafka;
pub mod listener;
pub mod metrics;
pub mod options;
pub mod peers;
pub mod queues;
pub mod quorum;
mod rate_limiter;
pub mod registration;
pub mod remote_store;
pub mod replication;
pub mod replication_window;
pub mod request_memory;
pub mod requests;
mod sampler;
pub mod schedules;
pub mod scrubber;
pub mod services;
pub mod shard;
pub mod shard_calls;
pub mod state;
#[cfg(test)]
mod testing;
pub mod tier_state;
mod tiering;
pub mod transactions;
pub mod wake_set;

pub use broker::{Broker, BrokerHandle, HandOver, StartError};
pub use options::{
    AdvertisedEndpoint, BrokerOptions, FatalHook, FatalReason, GroupOptions, TransactionOptions,
};
