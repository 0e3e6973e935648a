//! The console: pages for a browser that show a cluster, and the data for them. It only reads.
//!
//! | module | holds |
//! |---|---|
//! | `origin_check` | refuses requests from other sites; the security headers |
//! | `sessions` | the client of each login |
//! | `assets` | the pages themselves: HTML, CSS and JavaScript without a build step |
//! | `query`, `list`, `response` | a request's parameters; filtered, sorted and paginated lists; data and errors as JSON |
//! | `topics`, `groups`, `brokers`, `moves`, `controllers`, `transactions`, `cluster` | the data of one page each |
//! | `records` | the records of a topic, read from either end |
//! | `cache` | responses of the cluster that several requests share |
//! | [`health`] | whether a cluster does its work, also for the command line |
//! | [`overview`] | what is busy, falls behind or runs out, also for the command line |
//!
//! The console is a client like any other, and knows nothing of the node that serves it. Everything that
//! users wrote, such as a group's id or a record's value, is sent as JSON and shown as text, never as markup.

mod assets;
mod brokers;
mod cache;
mod cluster;
mod controllers;
mod disks;
mod groups;
pub mod health;
mod list;
mod moves;
mod origin_check;
pub mod overview;
mod query;
mod records;
mod response;
mod sessions;
mod topics;
mod transactions;

use std::sync::Arc;

use axum::Router;
use axum::middleware;
use axum::routing::get;

pub use moves::obstacle;
pub use sessions::{Connect, Login};

use origin_check::OriginCheck;
use sessions::BrowserSessions;

/// What the console needs of the node that serves it.
pub struct Options {
    /// Host names under which browsers may open the console, beside `localhost` and IP addresses. Requests
    /// with another name are refused.
    pub hosts: Vec<String>,
    pub connect: Connect,
}

/// The pages at `/` and `/console/`, and their data below `/api/`.
pub fn router(options: Options) -> Router {
    let sessions = Arc::new(BrowserSessions::new(options.connect));
    let origin_check = OriginCheck::new(options.hosts, sessions.clone());
    Router::new()
        .route("/", get(assets::index))
        .route("/console/{file}", get(assets::file))
        .route("/api/cluster", get(cluster::describe))
        .route("/api/topics", get(topics::list))
        .route("/api/topic", get(topics::describe))
        .route("/api/records", get(records::read))
        .route("/api/groups", get(groups::list))
        .route("/api/group", get(groups::partitions))
        .route("/api/members", get(groups::members))
        .route("/api/brokers", get(brokers::list))
        .route("/api/broker", get(brokers::describe))
        .route("/api/moves", get(moves::list))
        .route("/api/controllers", get(controllers::list))
        .route("/api/transactions", get(transactions::list))
        .route("/api/transaction", get(transactions::describe))
        .route_layer(middleware::from_fn_with_state(Arc::new(origin_check), origin_check::check))
        .with_state(sessions)
}

#[cfg(test)]
mod tests;
