//! Dead letters: the leaders of a share group's partitions write them; its coordinator lists, redrives and discards
//! them for administrators.
//!
//! | module | contents |
//! |---|---|
//! | [`redrive`] | sends their records again, or discards them |
//! | [`list`] | finds those that are not done |
//! | [`partition`] | one partition of a dead-letter topic: its dead letters, and which are done |
//! | [`originals`] | the records of dead letters that have no copy |
//! | [`writer`] | writes those of one queue |
//! | [`headers`] | the headers of dead letters and of redriven records |
//! | [`leaders`] | appends and reads at a partition's leader, on any broker |

pub mod headers;
pub mod leaders;
pub mod list;
pub mod originals;
pub mod partition;
pub mod redrive;
pub mod writer;
