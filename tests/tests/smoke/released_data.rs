//! Opens the data of every release, compares it with what that release itself read, and continues to use it.

use std::fs;
use std::time::{Duration, UNIX_EPOCH};

use serde_json::{Value, json};
use vltava_tests::releases::Fixture;
use vltava_tests::{Cluster, ClusterOptions, Role};

#[test]
fn data_of_a_killed_node_opens() {
    check_every_release("killed-wal");
}

#[test]
fn data_of_a_stopped_node_opens() {
    check_every_release("stopped-wal");
}

#[test]
fn data_of_a_killed_node_opens_with_sled() {
    check_every_release("killed-sled");
}

#[test]
fn data_of_a_stopped_node_opens_with_sled() {
    check_every_release("stopped-sled");
}

#[test]
fn backups_and_remote_stores_restore() {
    let mut fixtures = Fixture::of_every_release("stopped-wal");
    fixtures.retain(|fixture| fixture.path("backup").exists());
    assert!(!fixtures.is_empty());
    for fixture in fixtures {
        let mut cluster = prepare(&fixture);
        fs::create_dir(cluster.scratch().join("store")).unwrap();
        cluster.spawn(1);
        cluster.wait_ready();
        let backup = fixture.path("backup").display().to_string();
        cluster.cli(&["backup", "verify", "--from", &backup]).ok();
        cluster.cli(&["backup", "restore", "--from", &backup]).ok();
        // A backup has no deleted topics and no mirrors.
        check_reads(&cluster, &fixture, |read| {
            let command = command_of(read);
            read["is_in_backup"] != false
                && command != "topics list --deleted"
                && !command.starts_with("mirror ")
        });
        check_queue_and_schedule(&cluster);
        if has_level_4(&fixture) {
            check_registry(&cluster);
        }
        if has_level_5(&fixture) {
            check_schema_governance(&cluster);
        }
        if has_level_6(&fixture) {
            assert_eq!(values(&cluster, "bereft").lines().count(), 10, "only the backup has these records");
        }

        let store = fixture.path("store").display().to_string();
        cluster.cli(&["backup", "restore", "--from", &store, "--topic", "tiered", "--as", "uploaded"]).ok();
        assert_eq!(values(&cluster, "uploaded"), values(&cluster, "tiered"));
    }
}

fn check_every_release(variant: &str) {
    for fixture in Fixture::of_every_release(variant) {
        let mut cluster = prepare(&fixture);
        let has_store = fixture.path("store").exists();
        fixture.install(&cluster);
        cluster.spawn(1);
        cluster.wait_ready();
        check_reads(&cluster, &fixture, |_| true);

        cluster.cli(&["upgrade", "finalize"]).ok();
        cluster.restart(1);
        cluster.wait_ready();
        check_reads(&cluster, &fixture, |_| true);
        let before = values(&cluster, "plain");
        cluster.cli_with(&["produce", "plain"], b"new\n").ok();
        assert_eq!(values(&cluster, "plain"), before + "new\n");
        if has_store {
            check_queue_and_schedule(&cluster);
            cluster.cli(&["topics", "undelete", "deleted"]).ok();
            assert_eq!(values(&cluster, "deleted"), "recoverable\n");
        }
        if has_level_4(&fixture) {
            check_registry(&cluster);
            assert_refused(&cluster, &["produce", "east.paused"], "POLICY_VIOLATION");
            cluster.cli_with(&["produce", "east.promoted"], b"new\n").ok();
            cluster.cli_with(&["produce", "east.failover"], b"new\n").ok();
            check_store_identity(&cluster, &fixture);
        }
        if has_level_5(&fixture) {
            check_schema_governance(&cluster);
            check_mirror_evidence(&cluster);
            cluster.cli_with(&["produce", "moved"], b"new\n").ok();
        }
        if has_level_6(&fixture) {
            cluster.cli_with(&["produce", "large"], b"new\n").ok();
            let removed = cluster.cli(&["brokers", "remove-unknown-data", "1", "--yes"]).ok();
            assert!(removed.contains("Deleted 1 replica"), "{removed}");
        }
        cluster.assert_healthy();
    }
}

fn prepare(fixture: &Fixture) -> Cluster {
    fixture.prepare(ClusterOptions {
        nodes: vec![Role::Both],
        has_registry: has_level_4(fixture),
        ..ClusterOptions::default()
    })
}

fn values(cluster: &Cluster, topic: &str) -> String {
    cluster.cli(&["consume", topic, "--from-beginning", "--to-end"]).ok()
}

fn command_of(read: &Value) -> &str {
    read["command"].as_str().expect("a command is text")
}

fn check_reads(cluster: &Cluster, fixture: &Fixture, applies: impl Fn(&Value) -> bool) {
    for read in fixture.manifest()["reads"].as_array().expect("the reads are a list") {
        if !applies(read) {
            continue;
        }
        let command = command_of(read);
        let mut args: Vec<&str> = command.split(' ').chain(["--output", "json"]).collect();
        if args[0] == "consume" {
            args.push("--to-end");
        }
        // Coordinators and schedules load their state after the node is ready.
        cluster.eventually(&format!("`{command}` to match {}", fixture.name), || {
            let ran = cluster.cli(&args);
            if ran.code != Some(0) {
                return Err(ran.err);
            }
            let documents = serde_json::Deserializer::from_str(&ran.out).into_iter::<Value>();
            compare(&read["output"], &documents.map(|document| document.expect("it is JSON")).collect())
        });
    }
}

/// Later releases may add fields to an object, but must not change anything else.
fn compare(expected: &Value, actual: &Value) -> Result<(), String> {
    match (expected, actual) {
        (Value::Object(fields), Value::Object(_)) => fields.iter().try_for_each(|(name, field)| {
            // A node whose clock is before a recorded deletion moves that to the present.
            if name == "deleted_at_ms"
                && field.as_u64().map(Duration::from_millis) > UNIX_EPOCH.elapsed().ok()
            {
                return Ok(());
            }
            compare(field, &actual[name]).map_err(|difference| format!("{name}: {difference}"))
        }),
        (Value::Array(expected), Value::Array(actual)) => {
            if expected.len() != actual.len() {
                return Err(format!("expected {} items, found {}", expected.len(), actual.len()));
            }
            expected.iter().zip(actual).try_for_each(|(expected, actual)| compare(expected, actual))
        }
        _ if expected == actual => Ok(()),
        _ => Err(format!("expected {expected}, found {actual}")),
    }
}

/// Unfinished jobs are delivered, and a waiting record can still be replaced.
fn check_queue_and_schedule(cluster: &Cluster) {
    let jobs = cluster.cli(&["consume", "jobs", "--share-group", "workers", "--max-messages", "3"]).ok();
    let mut jobs: Vec<&str> = jobs.lines().collect();
    jobs.sort_unstable();
    assert_eq!(jobs, ["bad-redriven", "released", "undelivered"]);

    let replace = ["produce", "later", "--key", "moved", "--header", "deliver-replace=true"];
    cluster.cli_with(&replace, b"replacement\n").ok();
    cluster.eventually("the replacement to be delivered", || {
        let delivered = values(cluster, "reminders");
        let waiting = cluster.describe("later")?["schedule"]["waiting"].clone();
        if delivered == "due\nreplacement\n" && waiting == 70_000 {
            return Ok(());
        }
        Err(format!("{waiting} are waiting, and these were delivered: {delivered}"))
    });
}

fn has_level_4(fixture: &Fixture) -> bool {
    fixture.path("former-identity.json").exists()
}

fn has_level_5(fixture: &Fixture) -> bool {
    has_read(fixture, "healing status")
}

fn has_level_6(fixture: &Fixture) -> bool {
    has_read(fixture, "topics describe bereft")
}

fn has_read(fixture: &Fixture, command: &str) -> bool {
    let manifest = fixture.manifest();
    let reads = manifest["reads"].as_array().expect("the reads are a list");
    reads.iter().any(|read| command_of(read) == command)
}

/// The command's input serves both as an Avro schema and as a record without a schema id.
fn assert_refused(cluster: &Cluster, args: &[&str], reason: &str) {
    let ran = cluster.cli_with(args, b"\"int\"\n");
    assert!(ran.code == Some(1) && ran.err.contains(reason), "{args:?}: {ran:?}");
}

/// Stored schemas keep their ids, no id is assigned again, and the stored settings are enforced.
fn check_registry(cluster: &Cluster) {
    let register = |subject: &str, schema_type: &str, schema: &str| {
        let args = ["schemas", "register", subject, "-", "--type", schema_type, "--output", "json"];
        cluster.cli_with(&args, schema.as_bytes()).json()["id"].as_u64().expect("an id is a number")
    };
    assert_eq!(register("user", "json", r#"{"type":"string"}"#), 6);
    assert!(register("fresh", "avro", r#""float""#) > 8, "id 8 was deleted permanently");
    assert_refused(cluster, &["schemas", "register", "orders-value", "-", "--type", "avro"], "compatible");
    assert_refused(cluster, &["schemas", "register", "address", "-", "--type", "avro"], "read-only");
    assert_refused(cluster, &["produce", "orders"], "INVALID_RECORD");
    cluster.cli_with(&["produce", "orders", "--value-format", "registry"], br#"{"to":{"city":"Brno"}}"#).ok();
}

/// A reserved field is refused, and the next version inherits a stored tag.
fn check_schema_governance(cluster: &Cluster) {
    let register = |field: &str| {
        let fields = json!([{"name": "ssn", "type": "string"}, {"name": field, "type": "int", "default": 0}]);
        let schema = json!({"type": "record", "name": "Person", "fields": fields}).to_string();
        let args = ["schemas", "register", ":.governed:people", "-", "--type", "avro", "--propagate-tags"];
        cluster.cli_with(&args, schema.as_bytes())
    };
    let refused = register("pin");
    assert!(refused.code == Some(1) && refused.err.contains("reserved"), "{refused:?}");
    register("age").ok();
    let shown = cluster.cli(&["schemas", "show", ":.governed:people", "--version", "2"]).ok();
    assert!(shown.contains("PII"), "{shown}");
}

fn check_mirror_evidence(cluster: &Cluster) {
    let status = cluster.cli(&["mirror", "status", "drill", "--output", "json"]).ok();
    assert!(status.contains("tombstones may be missing"), "{status}");
}

fn check_store_identity(cluster: &Cluster, fixture: &Fixture) {
    cluster.cli(&["store", "check"]).ok();
    let folders = fs::read_dir(cluster.scratch().join("store")).expect("the store can be listed").flatten();
    let identity = folders.map(|folder| folder.path().join("identity.json")).find(|file| file.exists());
    fs::copy(fixture.path("former-identity.json"), identity.expect("the store has an identity"))
        .expect("the identity can be replaced");
    assert_refused(cluster, &["store", "check"], "the store does not match");
}
