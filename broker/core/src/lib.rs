//! The core of a broker: hosts partitions, replicates them, and follows the metadata log.
//!
//! | module | contents |
//! |---|---|
//! | [`state`] | state that all parts share |
//! | [`admission`] | whether clients are served |
//! | [`batch_admission`] | whether a producer's batch is appended |
//! | [`connectivity`], [`links`] | detection of isolation, and of slow or unreachable brokers |
//! | [`peer_disks`] | the speed and the progress of other brokers' disks |
//! | [`registration`] | identity and addresses, as registered with the controller |
//! | [`shard`] | the threads that own partitions |
//! | [`damage_tracker`], [`halted_replicas`], [`lost_replicas`] | damaged replicas, those that refuse their leader, and those that a new disk lacks |
//! | [`directories`], [`directory_upkeep`] | log directories with their journals; their periodic work |
//! | [`move_queue`], [`directory_mover`] | moves of replicas between log directories |
//! | [`disk_reports`] | disk usage for self-healing |
//! | [`replication`], [`replication_window`] | replication streams, and the limit of their bytes in flight |
//! | [`controller_client`] | calls to the active controller |
//! | [`quorum`] | the session with the active controller, the metadata follower, ISR changes |
//! | [`requests`] | requests of clients, independent of the protocol |
//! | [`peers`], [`retry`] | the router for calls to other brokers, and the retry policy |
//! | [`supervisor`] | starts and stops per-partition tasks |
//! | [`scrubber`] | the background search for damage in logs |
//! | [`cluster_time`], [`clock`] | the time that retention uses |
//! | [`shard_calls`] | detection of shards that wait for a hanging disk |
//! | [`configs`], [`options`], [`metrics`] | effective configs, start options, metrics |
//! | [`connections`], [`request_memory`] | the limits on client connections and on the memory for their requests |
//! | [`produce_window`], [`slow_writes`] | backpressure on producers, and whether their records wait for long |
//! | `fair_queue` | the order of the requests that wait for either |
//! | [`client_metrics`] | the metrics that Kafka's clients push |
//! | [`channel`], [`wake_set`] | gRPC channels to other brokers, wake-ups of waiting tasks |
//! | [`recent_map`] | a map that forgets its oldest entries |
//! | [`remote_store`], [`tier_state`] | the object store, and each partition's state in it |

pub mod admission;
pub mod batch_admission;
pub mod channel;
pub mod client_metrics;
pub mod clock;
pub mod cluster_time;
pub mod configs;
pub mod connections;
pub mod connectivity;
pub mod controller_client;
pub mod damage_tracker;
pub mod directories;
pub mod directory_mover;
pub mod directory_upkeep;
pub mod disk_reports;
mod fair_queue;
pub mod halted_replicas;
pub mod links;
pub mod lost_replicas;
pub mod metrics;
pub mod move_queue;
pub mod options;
pub mod peer_disks;
pub mod peers;
pub mod produce_window;
pub mod quorum;
pub mod rate_limiter;
pub mod recent_map;
pub mod registration;
pub mod remote_store;
pub mod replication;
pub mod replication_window;
pub mod request_memory;
pub mod requests;
pub mod retry;
pub mod scrubber;
pub mod shard;
pub mod shard_calls;
pub mod slow_writes;
pub mod state;
pub mod supervisor;
pub mod tier_state;
pub mod wake_set;

// As a dependency, the test helpers would link a second copy of this crate, whose types differ from these.
#[cfg(test)]
extern crate self as vltava_broker_core;
#[cfg(test)]
#[path = "../../testing/src/lib.rs"]
pub mod testing;
