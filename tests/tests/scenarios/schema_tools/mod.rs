//! The schema registry as the commands, the console and backups use it.

mod backups;
mod benchmarks;
mod commands;
mod copied_records;
mod import;
mod permissions;
mod records;

use std::fs;

use serde_json::{Value, json};
use vltava_tests::cli::CommandOutput;
use vltava_tests::{Cluster, ClusterOptions, Role};

const ID: &str = r#"{"name":"id","type":"long"}"#;
const NOTE: &str = r#"{"name":"note","type":"string","default":""}"#;

fn single_options() -> ClusterOptions {
    ClusterOptions { nodes: vec![Role::Both], has_registry: true, ..ClusterOptions::default() }
}

fn single() -> Cluster {
    Cluster::with(single_options())
}

fn url(cluster: &Cluster) -> String {
    format!("http://127.0.0.1:{}", cluster.node(1).registry)
}

fn order(fields: &[&str]) -> String {
    format!(r#"{{"type":"record","name":"Order","fields":[{}]}}"#, fields.join(","))
}

/// Runs a command whose words are separated by single spaces.
fn run(cluster: &Cluster, line: &str, input: &str) -> CommandOutput {
    cluster.cli_with(&Vec::from_iter(line.split(' ')), input.as_bytes())
}

fn report(cluster: &Cluster, line: &str) -> Value {
    run(cluster, &format!("--output json {line}"), "").json()
}

/// Registers an Avro schema, and returns its id.
fn register(cluster: &Cluster, subject: &str, schema: &str) -> u64 {
    let args = ["--output", "json", "schemas", "register", subject, "-", "--type", "avro"];
    cluster.cli_with(&args, schema.as_bytes()).json()["id"].as_u64().expect("the report has an id")
}

/// Every version of every subject.
fn contents(cluster: &Cluster) -> Value {
    let versions = cluster.rest(1, "GET", "/schemas?deleted=true&subjectPrefix=:*:", &Value::Null);
    json!([versions.expect("the registry responds").body, report(cluster, "schemas list --deleted")])
}

/// Returns the path.
fn write_file(cluster: &Cluster, name: &str, text: &str) -> String {
    let path = cluster.scratch().join(name);
    fs::create_dir_all(path.parent().expect("it is in a directory")).expect("the directory can be created");
    fs::write(&path, text).expect("the file can be written");
    path.display().to_string()
}

#[track_caller]
fn assert_output(output: CommandOutput, code: i32, words: &[&str]) {
    let has_words = words.iter().all(|word| output.out.contains(word) || output.err.contains(word));
    assert!(output.code == Some(code) && has_words, "expected exit code {code} with {words:?}: {output:#?}");
}
