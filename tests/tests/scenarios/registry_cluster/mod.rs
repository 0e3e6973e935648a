//! The schema registry as a part of the cluster.

mod authentication;
mod copies;
mod faults;
mod listener;
mod topic;
mod validation;
