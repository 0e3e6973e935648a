//! The Rust client of Vltava: a producer, a consumer and an admin client over gRPC.
//!
//! Depend on it by the path of a clone or by the repository's address, and on tokio. Cargo finds the other
//! crates that it needs there:
//!
//! ```toml
//! [dependencies]
//! vltava-client = { path = "../vltava/client" } # or git = "…"
//! tokio = { version = "1", features = ["macros", "rt-multi-thread"] }
//! ```
//!
//! All types in its signatures are re-exported: the requests and responses of [`Admin`] in [`proto`],
//! [`Bytes`], and [`tonic`].
//!
//! ```no_run
//! use vltava_client::{Client, Consumer, ConsumerOptions, Producer, ProducerOptions, Record, StartAt};
//!
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::connect("127.0.0.1:7092")?;
//! let producer = Producer::new(client.clone(), ProducerOptions::default());
//! let written = producer.send(Record::new("greetings").value("hello")).await?.await?;
//! println!("partition {} offset {:?}", written.partition, written.offset);
//!
//! let mut consumer = Consumer::new(client, ConsumerOptions::default());
//! consumer.assign_topic("greetings", StartAt::Earliest).await?;
//! for record in consumer.poll(std::time::Duration::from_secs(1)).await? {
//!     println!("{:?}", record.value);
//! }
//! # Ok(())
//! # }
//! ```
//!
//! | module | holds |
//! |---|---|
//! | [`cluster`] | [`Client`]: the metadata cache, and a connection to each broker |
//! | [`producer`] | [`Producer`]: batches by partition, retries in order, idempotence, bounded memory |
//! | [`transactions`] | [`TransactionalProducer`]: records and consumer offsets that are committed atomically |
//! | [`consumer`] | [`Consumer`]: manual or group assignment, positions, commits, pausing, leader changes |
//! | [`consumer::share`] | [`ShareConsumer`]: a member of a share group, which acknowledges single records |
//! | [`admin`] | [`Admin`]: topics, configs, brokers, the controller quorum |
//! | [`security`] | [`Security`]: TLS and credentials |
//! | [`error`] | [`ClientError`]: what failed, whether to retry, and whether the request took effect |
//!
//! # Errors and retries
//! The client follows leader changes and retries transient failures until these limits:
//!
//! | operation | limit | default |
//! |---|---|---|
//! | delivering a record | [`ProducerOptions::delivery_timeout`] | 2 minutes |
//! | reading a manually assigned partition | [`ConsumerOptions::give_up_after`] | 5 minutes |
//! | looking up or committing an offset | [`ConsumerOptions::default_api_timeout`] | 1 minute |
//! | joining and reading in a consumer group or share group | none | |
//! | a request to the transaction coordinator | [`ProducerOptions::max_block`] | 1 minute |
//! | an admin call | see [`Admin`] | 1 minute |
//!
//! A failed request may still have taken effect. Check [`ClientError::certainty`] before you repeat it.
//!
//! # Cancel safety
//! A method is cancel safe if you can drop its future, as `tokio::select!` and `tokio::time::timeout` do, and
//! call it again without losing or duplicating anything. [`Consumer::poll`], [`ShareConsumer::poll`],
//! [`WorkStream::next`] and [`Producer::flush`] are cancel safe. [`Transaction::commit`], the `close` methods
//! and admin calls that change the cluster are not. A cancelled [`Producer::send`] drops its record without
//! sending it.

#![warn(missing_docs)]

pub mod admin;
mod backoff;
mod channel;
pub mod cluster;
pub mod consumer;
pub mod error;
mod leader_timeout;
mod metadata_cache;
mod metadata_selector;
pub mod producer;
pub mod security;
mod streams;
mod topic_id_guard;
pub mod transactions;
mod waits;
mod work_stream;

pub use admin::{Admin, DeadLetterScan, DeleteOptions, TopicSchedule, TopicSurvey};
pub use bytes::Bytes;
pub use cluster::{Client, ClientOptions};
pub use consumer::share::{AcknowledgeType, ShareConsumer, ShareOptions, ShareRecord};
pub use consumer::{
    CommitOffset, ConsumedRecord, Consumer, ConsumerOptions, Isolation, OffsetReset, PositionReset,
    Rebalance, StartAt, Subscription, TopicPartition,
};
pub use error::{Certainty, ClientError};
pub use producer::{Delivery, Partitioner, Producer, ProducerOptions, Record, RecordMetadata, Written};
pub use security::{ClientTlsOptions, Pem, Security, SecurityError};
pub use tonic;
pub use transactions::{
    Processing, Transaction, TransactionError, TransactionalOptions, TransactionalProducer,
};
pub use vltava_model::batch::{Compression, RecordHeader};
pub use vltava_model::{ErrorClass, ErrorCode, LeaderEpoch, NodeId, Offset, PartitionIndex, TopicId};
/// The messages of the protocol: what [`Admin`] takes and returns.
pub use vltava_proto::v1 as proto;
pub use vltava_proto::v1::NewTopic;
pub use waits::{Wait, Waiting};
pub use work_stream::WorkStream;
