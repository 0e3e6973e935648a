//! The workloads of simulations, chaos runs and scenarios, and the Kafka protocol clients that some of them
//! use.
//!
//! The program that runs the cluster implements [`Harness`], creates a [`Run`] and spawns workloads, which
//! record a history. The clients do what Kafka's own do: they follow leaders and coordinators, retry, number
//! their batches so that none is written twice, and share partitions in groups. Knows nothing of faults.
//!
//! | module | what |
//! |---|---|
//! | [`workload`] | producers, consumers and administrators, by gRPC and by the Kafka protocol; queues; scheduled delivery; combined features |
//! | [`moves`] | the administrator that reassigns partitions |
//! | [`model_source`] | a Kafka broker in memory, as the source of a mirror |
//! | `run` | what workloads share: addresses, topics, progress, the history |
//! | `memory_history` | a history in memory, and its check |
//! | [`connection`] | one Kafka connection with pipelined requests |
//! | [`security`] | TLS and SASL |
//! | [`cluster`] | leaders of partitions, coordinators of groups, connections to them |
//! | [`producer`], [`consumer`] | records to and from partitions |
//! | [`end_query`] | the end of a partition according to one broker |
//! | `read_replica` | the rules for redirects between a leader and its followers |
//! | [`transactional`] | records and groups' offsets in transactions |
//! | [`committed`] | filters out aborted records |
//! | [`member`] | a member of a group |
//! | [`share_member`], [`share_consumer`] | a member of a share group: its heartbeats, and its records |
//! | [`page()`] | an HTTP GET from a node |

pub mod cluster;
pub mod committed;
pub mod connection;
pub mod consumer;
pub mod end_query;
pub mod member;
mod memory_history;
pub mod model_source;
pub mod moves;
mod page;
pub mod producer;
mod read_replica;
mod run;
pub mod security;
pub mod share_consumer;
pub mod share_member;
pub mod transactional;
pub mod workload;

use std::sync::{Mutex, MutexGuard, PoisonError};

use vltava_history::event::PartitionRef;
use vltava_model::{ErrorClass, ErrorCode, TopicId};

pub use memory_history::{MemoryHistory, RealTimeHarness};
pub use page::page;
pub use run::{Endpoints, Harness, Run, TopicUse, random_stream};
pub use security::Security;

/// One incarnation of a topic: a recreated one has another id.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Topic {
    pub name: String,
    pub id: TopicId,
    /// The history's reference to each partition, by index.
    pub partitions: Vec<PartitionRef>,
}

impl Topic {
    /// With this id, gRPC clients address the topic by its name alone.
    pub const UNKNOWN_ID: TopicId = TopicId::new(0);

    fn known_id(&self) -> Option<TopicId> {
        Some(self.id).filter(|id| *id != Self::UNKNOWN_ID)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Why a request failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RequestError {
    /// There was no connection, or no response in time. The request may have been executed.
    #[error("{0}")]
    NoResponse(&'static str),
    /// The broker refused it.
    #[error("{0}")]
    Refused(ErrorCode),
    /// The response violates the protocol.
    #[error("an invalid response: {0}")]
    InvalidResponse(String),
}

impl RequestError {
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::NoResponse(_) => true,
            Self::Refused(code) => code.class() != ErrorClass::GiveUp,
            Self::InvalidResponse(_) => false,
        }
    }

    /// Converts the error code of a response; 0 is `Ok`.
    pub fn check(code: i16) -> Result<(), Self> {
        if code == 0 {
            return Ok(());
        }
        Err(match ErrorCode::from_number(code) {
            Some(code) => Self::Refused(code),
            None => Self::InvalidResponse(format!("error {code}")),
        })
    }
}
