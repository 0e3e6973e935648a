//! The backends of a controller's Raft log: the write-ahead log on an in-memory disk, sled on copies of
//! directories.

mod script;
pub mod sled;
pub mod wal;
