//! Requests of clients, independent of the protocol: types of `model` in and out, one error type, one
//! authorisation check: that of `vltava_access`. The protocol crates translate.
//!
//! | module | contents |
//! |---|---|
//! | [`target`] | the topic and partition that a request names |
//! | [`append`], [`read`], [`offsets`] | produce, fetch, offset lookup |
//! | [`read_routing`] | which replica serves a consumer that has a rack |
//! | [`validation`] | a client's batch against the rules of its topic |
//! | [`schema_ids`], [`schema_log`] | schema id validation; reads of the registry's topic at its leader |
//! | `schedule_fence` | when a new leader accepts the cancellation of a scheduled record |
//! | [`membership`] | whether a partition is part of a producer's transaction |
//! | [`markers`] | the markers that end transactions |
//! | [`import`] | appends at given offsets, for restores and mirrors |
//! | [`inspect`] | queries about a log that run on its shard |
//! | [`backlog`] | the number and age of the records from an offset on |
//! | [`disks`] | sizes of logs, free space |
//! | [`log_dir_moves`] | moves between log directories |
//! | [`admin`] | requests to the active controller |
//! | [`access`] | access control lists, users and quotas |
//! | [`visibility`] | keeps names that the caller may not describe out of errors and other texts |
//! | [`item_results`] | requests with several items, of which the caller may be authorised for only some |
//!
//! A request hands its work to the owner of the partition and waits: it changes nothing itself, since it may
//! be cancelled at any await.

pub mod access;
pub mod admin;
pub mod append;
pub mod backlog;
pub mod disks;
pub mod import;
pub mod inspect;
pub mod item_results;
pub mod log_dir_moves;
pub mod markers;
pub mod membership;
pub mod offsets;
pub mod read;
pub mod read_routing;
pub mod remote;
mod schedule_fence;
pub mod schema_ids;
pub mod schema_log;
pub mod search;
pub mod target;
mod unread;
pub mod validation;
pub mod visibility;

pub use target::TopicRef;
pub use vltava_access::{Caller, Operation, Resource, SessionEnd, authorise, authorise_any_topic, may};
