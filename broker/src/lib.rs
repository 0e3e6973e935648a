//! A broker: hosts partitions, serves clients, replicates from and to its peers, and follows the metadata log.
//!
//! This crate assembles, starts and stops the parts, which are separate crates so that they compile in parallel.
//!
//! | crate | contents |
//! |---|---|
//! | [`vltava_broker_core`] | shards, replication, the metadata follower, protocol-independent requests |
//! | [`vltava_broker_groups`] | the coordinators of groups and transactions |
//! | [`vltava_broker_queues`] | share groups' deliveries, dead letters, schedules |
//! | [`vltava_broker_services`] | what the listeners work with; compaction |
//! | [`vltava_broker_kafka`], [`vltava_broker_grpc`] | the two client protocols |
//! | [`vltava_broker_gateway`], [`vltava_broker_registry`], [`vltava_broker_tiering`], [`vltava_broker_mirroring`] | the features, on which no listener depends |

mod broker;
mod features;
mod kafka_listeners;
mod sampler;
mod samples;
#[cfg(test)]
mod tests;

pub use broker::{Broker, BrokerHandle, HandOver, StartError};
pub use vltava_broker_core::options::{
    AdvertisedEndpoint, BrokerOptions, FatalHook, FatalReason, GroupOptions, TransactionOptions,
};
