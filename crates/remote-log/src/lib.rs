//! The segments of a partition in an object store, laid out so that the store can be read without the cluster that wrote
//! it. Formats: `docs/formats.md`.
//!
//! | module | contents |
//! |---|---|
//! | `store` | requests, with deadlines and counters |
//! | `layout` | the names of objects |
//! | `segment` | one object with batches and their index, and its upload |
//! | `manifest` | which segments make up the log |
//! | `writer` | changes the manifest for one leader, and deletes what it no longer lists |
//! | `policy` | what to upload and what has expired |
//! | `read` | batches by offset or time, through caches |
//! | `faulty_store` | a store for simulations |
//!
//! Knows nothing of replication: the caller says who leads, and uploads only stable records.

#[cfg(any(test, feature = "faulty-store"))]
pub mod faulty_store;
pub mod layout;
mod manifest;
pub mod policy;
mod read;
mod segment;
mod store;
#[cfg(test)]
mod tests;
mod writer;

pub use manifest::{LocalLog, Manifest, TopicInfo};
pub use read::{CacheOptions, RemoteBatches, RemoteReadError, RemoteReader};
pub use segment::{RemoteSegment, SegmentUpload, UploadError, UploadedSegment};
pub use store::{ObjectInfo, RequestCounts, RequestKind, Store, StoreError};
pub use writer::{ManifestError, ManifestWriter};
