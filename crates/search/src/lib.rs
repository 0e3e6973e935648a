//! Searches topics: sends `Search` requests to the leaders of their partitions, and merges the hits. `vltava find`,
//! `vltava query` and the console share it.
//!
//! | module | contents |
//! |---|---|
//! | `ranges` | the offsets to search, also as text |
//! | `merge` | the order of hits, and which partition is asked next; no I/O |
//! | `request` | one request with its retries, and its records decoded |
//! | `search` | runs the requests, and counts |

mod merge;
mod older_brokers;
mod ranges;
mod request;
mod search;

pub use merge::Order;
pub use ranges::{InvalidRanges, PartitionRange, Ranges};
pub use search::{Search, SearchError, SearchOptions, Searcher, Totals};
