//! Dead letters: the leaders of a share group's partitions write them; its coordinator lists, redrives and discards
//! them for administrators.
//!
//! | module | contents |
//! |---|---|
//! | [`redrive`] | sends their records again, or discards them |
//! | [`redrive_rules`] | refuses records that would harm other readers |
//! | [`monitor`] | counts the open ones periodically |
//! | [`list`] | finds those that are not done |
//! | [`partition`] | one partition of a dead-letter topic: its dead letters, and which are done |
//! | [`originals`] | the records of dead letters that have no copy |
//! | [`writer`] | writes those of one queue |
//! | [`rounds`] | limits how often a dead-letter topic with `deliver.to` forwards a job |
//! | [`topic`] | finds and creates dead-letter topics, and detects loops |
//! | [`encoder`] | builds batches within a topic's size limit |
//! | [`headers`] | the headers of dead letters and of redriven records |
//! | [`leaders`] | reads at a partition's leader, on any broker |

pub mod encoder;
pub mod headers;
pub mod leaders;
pub mod list;
pub mod monitor;
pub mod originals;
pub mod partition;
pub mod redrive;
pub mod redrive_rules;
pub mod rounds;
pub mod topic;
pub mod writer;
