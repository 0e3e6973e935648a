//! Searches topics: sends `Search` requests to the leaders of their partitions, and merges the hits. `vltava find`,
//! `vltava query` and the console share it.
//!
//! | module | contents |
//! |---|---|
//! | `ranges` | the offsets to search, also as text |
//! | `merge` | the order of hits, and which partition is asked next; no I/O |
//! | `request` | one request with its retries |
//! | `decoded_records` | decodes records in batches |
//! | `cluster_registry` | the connection to the built-in schema registry |
//! | `candidates` | applies the filter to the records that brokers cannot decide |
//! | `search` | runs the requests, and counts |

mod candidates;
mod cluster_registry;
mod decoded_records;
mod merge;
mod ranges;
mod request;
mod search;

pub use cluster_registry::{ClusterRegistry, subject_topic};
pub use decoded_records::{DecodedRecord, DecodedRecords};
pub use merge::Order;
pub use ranges::{InvalidRanges, PartitionRange, Ranges};
pub use search::{Search, SearchError, SearchOptions, Searcher, Totals};
pub use vltava_schemas::Decoding;
