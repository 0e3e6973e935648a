//! The schema registry as a part of the cluster.

mod authentication;
mod copies;
mod faults;
mod listener;
mod topic;
mod validation;

use serde_json::{Value, json};
use vltava_model::schema_registry::TOPIC;
use vltava_tests::cluster::RestResponse;
use vltava_tests::{Cluster, ClusterOptions, Role};

fn options(nodes: &[Role]) -> ClusterOptions {
    ClusterOptions {
        nodes: nodes.to_vec(),
        extra: "offsets.topic.num.partitions = 1\ngroup.initial.rebalance.delay.ms = 0\nlog.cleaner.backoff.ms = 100".into(),
        has_registry: true,
        ..ClusterOptions::default()
    }
}

fn single() -> Cluster {
    Cluster::with(options(&[Role::Both]))
}

/// All of these schemas are compatible with each other.
fn schema(field: &str) -> String {
    format!(r#"{{"type":"record","name":"R","fields":[{{"name":"{field}","type":"int","default":0}}]}}"#)
}

/// Retries while the registry is unavailable, as its clients do.
#[track_caller]
fn call(cluster: &Cluster, node: u32, method: &str, path: &str, body: &Value) -> RestResponse {
    cluster.eventually("the registry responds", || match cluster.rest(node, method, path, body)? {
        response if response.status == 503 => Err(format!("{response:?}")),
        response => Ok(response),
    })
}

#[track_caller]
fn get(cluster: &Cluster, node: u32, path: &str) -> Value {
    call(cluster, node, "GET", path, &Value::Null).body
}

#[track_caller]
fn try_register(cluster: &Cluster, node: u32, subject: &str, field: &str) -> Value {
    call(cluster, node, "POST", &format!("/subjects/{subject}/versions"), &json!({"schema": schema(field)}))
        .body
}

#[track_caller]
pub fn register(cluster: &Cluster, node: u32, subject: &str, field: &str) -> u32 {
    let response = try_register(cluster, node, subject, field);
    response["id"].as_u64().unwrap_or_else(|| panic!("{response}")) as u32
}

#[track_caller]
fn delete_permanently(cluster: &Cluster, subject: &str) {
    for query in ["", "?permanent=true"] {
        let response = call(cluster, 1, "DELETE", &format!("/subjects/{subject}{query}"), &Value::Null);
        assert_eq!(response.status, 200, "{response:?}");
    }
}

#[track_caller]
fn assert_read_only(cluster: &Cluster, reason: &str) {
    let response = try_register(cluster, 1, "refused", "refused");
    assert!(response["error_code"] == 42205 && response.to_string().contains(reason), "{response}");
}

#[track_caller]
fn run(cluster: &Cluster, command: &str) -> String {
    cluster.cli(&command.split(' ').collect::<Vec<_>>()).ok()
}

#[track_caller]
fn assert_refused(cluster: &Cluster, command: &str, reason: &str) {
    let output = cluster.cli(&command.split(' ').collect::<Vec<_>>());
    assert!(output.code != Some(0) && output.err.contains(reason), "{command}: {output:?}");
}

fn metric(cluster: &Cluster, node: u32, series: &str) -> f64 {
    let page = cluster.page(node, "/metrics").expect("the node responds");
    let value = page.lines().find_map(|line| line.strip_prefix(series)?.trim().parse().ok());
    value.unwrap_or_else(|| panic!("no metric {series}"))
}

/// Writes a version as an old release of another registry does: the key's bytes differ from today's.
fn write_external(cluster: &Cluster, subject: &str, id: u32) {
    let key = format!(r#"{{"subject":"{subject}","version":1,"magic":0,"keytype":"SCHEMA"}}"#);
    let value = json!({"subject": subject, "version": 1, "id": id, "schema": schema(&format!("f{id}")), "deleted": false});
    cluster.cli_with(&["produce", TOPIC, "--key", &key], format!("{value}\n").as_bytes()).ok();
}
