//! A broker: hosts partitions, serves clients, replicates from and to its peers, and follows the metadata log.
//!
//! This crate assembles, starts and stops the parts, which are separate crates so that they compile in parallel.
//!
//! | crate | contents |
//! |---|---|
//! | [`vltava_broker_core`] | shards, replication, the metadata follower, protocol-independent requests |
//! | [`vltava_broker_services`] | groups, transactions, queues, schedules, tiered storage, compaction, backups |
//! | [`vltava_broker_kafka`], [`vltava_broker_grpc`] | the two client protocols |

mod broker;
mod kafka_listeners;
mod sampler;
mod samples;

pub use broker::{Broker, BrokerHandle, HandOver, StartError};
pub use vltava_broker_core::options::{
    AdvertisedEndpoint, BrokerOptions, FatalHook, FatalReason, GroupOptions, TransactionOptions,
};
