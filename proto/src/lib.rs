//! The gRPC protocol: messages and stubs generated from the files in `proto/`, and the encoding of errors.
//!
//! Holds no logic of brokers, controllers or clients.

#![warn(missing_docs)]

mod catalog;
pub mod codec;
pub mod diagnostics;
mod endpoint;
mod level;
mod mirror_state;
pub mod plain;
pub mod pubsub;
pub mod reauthentication;
pub mod schema_records;
mod secrets;
pub mod status;
mod unary;

pub use level::levels;

/// All messages and services of the package `vltava.v1`.
#[allow(missing_docs, clippy::all)]
pub mod v1 {
    pub use crate::plain::PlainRecords;

    tonic::include_proto!("vltava.v1");
}

/// The descriptors of all files, for server reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));
