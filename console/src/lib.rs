//! The console: pages for a browser that show a cluster, and the data for them.
//!
//! | module | holds |
//! |---|---|
//! | `origin_check` | refuses requests from other sites; the security headers |
//! | `runtime` | the threads that handle all requests |
//! | `login`, `logout`, `sessions` | a request's credentials; making a browser forget them; the client of each login |
//! | `assets` | the pages themselves: HTML, CSS and JavaScript without a build step |
//! | `query`, `list`, `response` | a request's parameters; filtered, sorted and paginated lists; data and errors as JSON |
//! | `node`, `cluster` | the data for the head of every page |
//! | `topics`, `deleted_topics`, `configs`, `groups`, `dead_letters`, `schemas`, `brokers`, `clients`, `moves`, `healing`, `mirrors`, `controllers`, `transactions` | the data of one page each |
//! | `activity` | the overview's data, and rates for the rows of lists |
//! | `changes` | changes with their previews; the command lines that do the same |
//! | `records` | the records of a topic, read from either end |
//! | `search` | the records that meet conditions, found by the brokers |
//! | `times` | times as users type them |
//! | `cache` | responses of the cluster that several requests share |
//!
//! The console is a client like any other, and knows nothing of the node that serves it. Everything that
//! users wrote, such as a group's id or a record's value, is sent as JSON and shown as text, never as markup.

mod activity;
mod assets;
mod brokers;
mod cache;
mod changes;
mod clients;
mod cluster;
mod configs;
mod controllers;
mod dead_letters;
mod deleted_topics;
mod disks;
mod groups;
mod healing;
mod list;
mod login;
mod logout;
mod mirrors;
mod moves;
mod node;
mod origin_check;
mod pings;
mod query;
mod records;
mod response;
mod runtime;
mod schemas;
mod search;
mod sessions;
mod times;
mod topics;
mod transactions;

use std::sync::Arc;

use axum::Router;
use axum::middleware;
use axum::routing::{get, post};
pub use changes::ChangePolicy;
pub use login::Login;
use origin_check::OriginCheck;
use sessions::BrowserSessions;
pub use sessions::Connect;

/// What the console needs of the node that serves it.
pub struct Options {
    /// Host names under which browsers may open the console, beside `localhost` and IP addresses. Requests
    /// with another name are refused.
    pub hosts: Vec<String>,
    pub connect: Connect,
    pub settings: Settings,
}

#[derive(Debug)]
pub struct Settings {
    pub node_id: u32,
    /// Pages show the cluster's id without it.
    pub cluster_name: Option<String>,
    pub changes: ChangePolicy,
    /// Converts the value of a named config as the command line does, such as `7d` to milliseconds.
    pub config_value: fn(&str, &str) -> String,
    /// Lowers the priority of the calling thread. Each of the console's threads calls it first.
    pub on_thread_start: fn(),
    /// Finds the sender's address in the extensions of a request.
    pub browser_address: fn(&axum::http::Extensions) -> Option<std::net::IpAddr>,
    /// For keys and values that name a schema of a registry.
    pub decoder: Option<Arc<vltava_schemas::Decoder>>,
}

impl Default for Settings {
    fn default() -> Self {
        let config_value = |_: &str, value: &str| value.to_owned();
        Self {
            node_id: 0,
            cluster_name: None,
            changes: ChangePolicy::AfterLogin,
            config_value,
            on_thread_start: || {},
            browser_address: |_| None,
            decoder: None,
        }
    }
}

/// The pages at `/` and `/console/`, and their data below `/api/`.
pub fn router(options: Options) -> std::io::Result<Router> {
    let runtime = runtime::start(options.settings.on_thread_start)?;
    let sessions = Arc::new(BrowserSessions::new(options.connect, options.settings));
    let origin_check = OriginCheck::new(options.hosts, sessions.clone());
    let router = Router::new()
        .route("/", get(assets::index))
        .route("/console/{*file}", get(assets::file))
        .route("/api/node", get(node::describe))
        .route("/api/logout", get(logout::handle))
        .route("/api/cluster", get(cluster::describe))
        .route("/api/overview", get(activity::overview))
        .route("/api/topics", get(topics::list))
        .route("/api/topic", get(topics::describe))
        .route("/api/deleted-topics", get(deleted_topics::list))
        .route("/api/configs", get(configs::list))
        .route("/api/records", get(records::read).post(records::read))
        .route("/api/search", get(search::search).post(search::search))
        .route("/api/time", get(times::resolve))
        .route("/api/groups", get(groups::list))
        .route("/api/group", get(groups::partitions))
        .route("/api/members", get(groups::members))
        .route("/api/dead-letters", get(dead_letters::list))
        .route("/api/dead-letter", get(dead_letters::show))
        .route("/api/subjects", get(schemas::list))
        .route("/api/subject", get(schemas::describe))
        .route("/api/brokers", get(brokers::list))
        .route("/api/broker", get(brokers::describe))
        .route("/api/clients", get(clients::list))
        .route("/api/client", get(clients::metrics))
        .route("/api/mirrored-topics", get(mirrors::topics))
        .route("/api/mirrored-groups", get(mirrors::groups))
        .route("/api/moves", get(moves::list))
        .route("/api/healing", get(healing::describe))
        .route("/api/controllers", get(controllers::list))
        .route("/api/transactions", get(transactions::list))
        .route("/api/transaction", get(transactions::describe))
        .route("/api/changes/{kind}", post(changes::handle))
        .route_layer(middleware::from_fn_with_state(Arc::new(runtime), runtime::hand_over))
        .route_layer(middleware::from_fn_with_state(Arc::new(origin_check), origin_check::check))
        .with_state(sessions);
    Ok(router)
}

#[cfg(test)]
mod tests;
