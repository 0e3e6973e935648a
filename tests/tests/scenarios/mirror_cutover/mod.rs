//! `vltava mirror` between two clusters: what is copied besides records, and the ways to cut over.
//!
//! The source is `east` and the standby is `west`. Each mirror is named for the cluster that it copies from.

mod migration;
mod safeguards;
mod standby;

use std::process::Child;

use serde_json::Value;
use tempfile::TempDir;
use vltava_tests::cli::{self, CommandOutput};
use vltava_tests::{Cluster, ClusterOptions, Role};

use crate::share_groups;

struct Sites {
    east: Cluster,
    west: Cluster,
    sources: TempDir,
}

impl Sites {
    fn start(nodes: usize) -> Self {
        let sources = tempfile::tempdir().expect("a temporary directory");
        let extra = format!(
            "{}auto.create.topics.enable = true\nmirror.sources.dir = {:?}\n",
            share_groups::CONFIG,
            sources.path()
        );
        let options = ClusterOptions { nodes: vec![Role::Both; nodes], extra, ..ClusterOptions::default() };
        let sites = Self { east: Cluster::with(options.clone()), west: Cluster::with(options), sources };
        sites.write_source("east", &sites.east);
        sites.write_source("west", &sites.west);
        sites
    }

    fn write_source(&self, name: &str, cluster: &Cluster) {
        let addresses = Vec::from_iter(
            cluster.ids().into_iter().map(|id| format!("127.0.0.1:{}", cluster.node(id).kafka[0])),
        );
        let file = self.sources.path().join(format!("{name}.properties"));
        std::fs::write(file, format!("bootstrap.servers={}\n", addresses.join(",")))
            .expect("the file is written");
    }
}

/// Runs a command whose arguments contain no spaces.
fn run(cluster: &Cluster, line: &str) -> CommandOutput {
    cluster.cli(&Vec::from_iter(line.split(' ')))
}

#[track_caller]
fn json_of(cluster: &Cluster, line: &str) -> Value {
    run(cluster, &format!("{line} --output json")).json()
}

fn reverse_command(mirror: &str, primary: &Cluster, return_mirror: &str) -> String {
    format!("mirror reverse {mirror} --primary-server {} --as {return_mirror}", primary.servers())
}

#[track_caller]
fn assert_warns(output: CommandOutput, warning: &str) {
    assert!(output.code == Some(0) && output.err.contains(warning), "no warning {warning:?}: {output:?}");
}

/// A command in the background, which is killed when this is dropped.
struct Background(Child);

impl Background {
    fn start(cluster: &Cluster, line: &str) -> Self {
        Self(
            cli::command(&cluster.servers(), &Vec::from_iter(line.split(' ')))
                .spawn()
                .expect("the binary runs"),
        )
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The entry of a JSON list with this name, or null.
fn named<'a>(list: &'a Value, name: &str) -> &'a Value {
    list.as_array().into_iter().flatten().find(|entry| entry["name"] == name).unwrap_or(&Value::Null)
}

/// Each status request also runs a round of the mirror.
#[track_caller]
fn wait_status(cluster: &Cluster, mirror: &str, what: &str, check: impl Fn(&Value) -> bool) -> Value {
    cluster.eventually(what, || {
        let output = run(cluster, &format!("mirror status {mirror} --output json"));
        output.out.parse().ok().filter(&check).ok_or_else(|| format!("{output:?}"))
    })
}

#[track_caller]
fn wait_group(cluster: &Cluster, group: &str, state: &str) {
    wait_status(cluster, "east", &format!("{group} to be {state}"), |it| {
        named(&it["groups"], group)["state"] == state
    });
}

/// Waits for the records, and then for a round that copies the states that depend on them.
#[track_caller]
fn catch_up(cluster: &Cluster, mirror: &str) {
    run(cluster, &format!("mirror status {mirror} --wait 60s")).ok();
    wait_status(cluster, mirror, "a round without problems", |it| it["problems"] == serde_json::json!([]));
}

#[track_caller]
fn wait_health_problem(cluster: &Cluster, kind: &str, text: &str) {
    cluster.eventually(kind, || {
        let output = run(cluster, "cluster health --output json");
        let is_reported = output.code == Some(1) && output.out.contains(kind) && output.out.contains(text);
        is_reported.then_some(()).ok_or(output.out)
    });
}
