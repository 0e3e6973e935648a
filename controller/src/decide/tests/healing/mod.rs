//! Self-healing together with the controller's decisions, on a cluster whose disks and copies are modelled.

mod disks;
mod layout;
mod lost_brokers;
mod model;
mod operator;
