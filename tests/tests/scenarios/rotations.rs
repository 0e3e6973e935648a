//! Passwords change and tokens expire while clients of both protocols are connected.

use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::Ordering;

use serde_json::Value;
use vltava_tests::cli::{self, KillOnDrop};
use vltava_tests::fixtures::identity_provider::IdentityProvider;
use vltava_tests::fixtures::mirror_cutover::run;
use vltava_tests::fixtures::security::{Kafka, ask, fails};
use vltava_tests::fixtures::share_groups::{JOBS, WORKERS};
use vltava_tests::fixtures::workers::{Pool, lines};
use vltava_tests::{Cluster, ClusterOptions, Role};

/// Records its attempt, and runs until the file `go` exists.
const JOB: &str = "echo $VLTAVA_RECORD_ATTEMPT >> starts; until [ -e go ]; do sleep 0.1; done; echo >> ends";

fn single_node() -> ClusterOptions {
    ClusterOptions { nodes: vec![Role::Both], closed: true, ..ClusterOptions::default() }
}

/// Creates a queue with one job for the user `app`.
fn add_job(cluster: &Cluster) {
    run(cluster, "acls add --allow app --operation all --topic * --group *").ok();
    run(cluster, &format!("topics create {JOBS} --partitions 1")).ok();
    // Its worker kills the program when the lock is lost.
    run(cluster, &format!("configs alter --group {WORKERS} --add-config share.key.order=true")).ok();
    cluster.cli_with(&["produce", JOBS, "--key", "k"], b"job\n").ok();
}

fn start_worker(cluster: &Cluster, login: &Path) -> Pool {
    let worker = Pool::start(cluster, &["--command-config", &login.display().to_string()], JOB);
    lines(cluster, "starts", 1);
    worker
}

#[track_caller]
fn assert_job_runs_once(cluster: &Cluster, worker: Pool) {
    fs::write(cluster.scratch().join("go"), "").unwrap();
    lines(cluster, "ends", 1);
    worker.interrupt();
    let (code, said) = worker.end(cluster);
    assert!(
        code == Some(0) && said.contains("1 done, 0 rejected, 0 failed") && !said.contains("lost"),
        "{said}"
    );
    assert_eq!(lines(cluster, "starts", 1), ["1"]);
}

fn connect(cluster: &Cluster, password: &str) -> Option<Kafka> {
    Kafka::open(cluster.node(1).kafka[0], &cluster.kafka_security("app", password)).ok()
}

fn old_password(cluster: &Cluster) -> Value {
    run(cluster, "users list --output json").json()["users"][0]["old_password"].clone()
}

#[test]
fn a_rotation_causes_no_error_and_an_old_password_loses_its_connections() {
    let cluster = &Cluster::with(single_node());
    let set_password = |command: &str, password: &str| {
        cluster.cli_with(&Vec::from_iter(command.split(' ')), password.as_bytes())
    };
    set_password("users create app", "old").ok();
    add_job(cluster);
    let worker_login = cluster.scratch().join("worker.properties");
    fs::copy(cluster.login("app", "old"), &worker_login).unwrap();
    let worker = start_worker(cluster, &worker_login);
    let before = connect(cluster, "old").unwrap();

    fails(cluster, &set_password("users rotate app --keep-old 1h", "old"), &["is the stored one"]);
    set_password("users rotate app --keep-old 1h", "new").ok();
    fails(cluster, &set_password("users rotate app --keep-old 1h", "third"), &["still valid", "--finish"]);
    for password in ["old", "new"] {
        assert_eq!(connect(cluster, password).unwrap().topics().iter().filter(|it| *it == JOBS).count(), 1);
        ask(cluster, 1, Some(&cluster.login("app", password)), &["topics", "list"]).ok();
    }
    assert!(!before.is_closed() && old_password(cluster)["last_used_ms"].is_i64());

    fs::rename(cluster.login("app", "new"), &worker_login).unwrap();
    let after = connect(cluster, "new").unwrap();
    run(cluster, "users rotate app --finish").ok();
    assert!(connect(cluster, "old").is_none() && old_password(cluster).is_null());
    cluster.eventually("the old password's connection to close", || {
        before.is_closed().then_some(()).ok_or(String::new())
    });
    assert!(!after.is_closed());

    // The same password with a new salt.
    set_password("users create app --replace", "new").ok();
    cluster.eventually("the replaced password's connection to close", || {
        after.is_closed().then_some(()).ok_or(String::new())
    });
    assert!(connect(cluster, "new").is_some());
    assert_job_runs_once(cluster, worker);
}

/// One node, and the login of `app` at a provider whose tokens last six seconds.
fn with_short_tokens() -> (Cluster, IdentityProvider) {
    let mut cluster = Cluster::prepare(single_node());
    let provider = IdentityProvider::start(&cluster, "provider");
    provider.realm.token_seconds.store(6, Ordering::SeqCst);
    let config = format!(
        "{}\nsasl.enabled.mechanisms = 'OAUTHBEARER'\n{}",
        cluster.certify(),
        provider.node_config("")
    );
    cluster.configure(1, &config);
    cluster.spawn(1);
    cluster.wait_ready();
    add_job(&cluster);
    (cluster, provider)
}

/// Waits until a token that is issued now has expired.
fn outlast_token(cluster: &Cluster, provider: &IdentityProvider) {
    let token = provider.realm.token(serde_json::json!({ "sub": "app" }));
    let security = vltava_load::Security::ssl(&cluster.scratch().join("ca.pem")).unwrap();
    let (_renewals, tokens) = tokio::sync::watch::channel(token);
    let connection = Kafka::open(cluster.node(1).kafka[0], &security.with_tokens(tokens)).unwrap();
    cluster.eventually("a token to expire", || connection.is_closed().then_some(()).ok_or(String::new()));
}

#[test]
fn a_job_and_a_share_consumer_outlast_their_tokens() {
    let (cluster, provider) = &with_short_tokens();
    let login = provider.login(cluster, "app", "staff");
    let worker = start_worker(cluster, &login);
    let said = cluster.scratch().join("consumer");
    let args = ["--command-config", login.to_str().unwrap(), "consume", JOBS, "--share-group", "readers"];
    let mut consumer = cli::command(&cluster.servers(), &args);
    let _consumer =
        KillOnDrop(consumer.stdout(Stdio::null()).stderr(fs::File::create(&said).unwrap()).spawn().unwrap());
    outlast_token(cluster, provider);
    outlast_token(cluster, provider);
    assert_job_runs_once(cluster, worker);
    let said = fs::read_to_string(said).unwrap();
    assert!(!said.contains("expired") && !said.contains("warning"), "{said}");
}

#[test]
fn an_attempt_counts_if_the_worker_gets_no_fresh_token() {
    let (cluster, provider) = &with_short_tokens();
    let worker = start_worker(cluster, &provider.login(cluster, "app", "staff"));
    provider.realm.is_down.store(true, Ordering::SeqCst);
    worker.wait_for_output(cluster, "the broker was lost");
    provider.realm.is_down.store(false, Ordering::SeqCst);
    assert_eq!(lines(cluster, "starts", 2)[..2], ["1", "2"]);
}
