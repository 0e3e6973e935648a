//! Schema id validation, through both protocols.

use std::time::Duration;

use vltava_model::schema_registry::TOPIC;
use vltava_tests::fixtures::dead_letters;
use vltava_tests::fixtures::registry_cluster::{
    INVALID, VALIDATED, assert_produce, assert_refused, framed, get, options, register, run, write_external,
};
use vltava_tests::fixtures::share_groups::{self, JOBS, WORKERS};
use vltava_tests::fixtures::support::{PATIENT, create};
use vltava_tests::{Cluster, ClusterOptions, Network, Role};

#[test]
fn a_lagging_broker_knows_a_new_id_at_once() {
    let options = options(&[Role::Both, Role::Broker]);
    let extra = format!("{PATIENT}\noffsets.topic.replication.factor = 1");
    let cluster = Cluster::with(ClusterOptions { network: Network::Wires, extra, ..options });
    run(&cluster, "topics create _schemas --replica-assignment 2");
    run(&cluster, &format!("topics create orders --replica-assignment 1 --config {VALIDATED}"));
    assert_produce(&cluster, "orders", &framed(register(&cluster, 2, "orders-value", "a")), None);
    cluster.wires().delay(2, Duration::from_millis(150));
    assert_produce(&cluster, "orders", &framed(register(&cluster, 2, "orders-value", "b")), None);
    let id = register(&cluster, 2, "orders-value", "c");
    assert_eq!(get(&cluster, 1, "/subjects/orders-value/versions/latest")["id"], id);
    let id = register(&cluster, 2, "orders-value", "d");
    assert!(get(&cluster, 1, &format!("/schemas/ids/{id}"))["schema"].is_string());
}

#[test]
fn an_external_registry_is_enough_and_a_redrive_is_validated() {
    let cluster = share_groups::single("");
    create(&cluster, TOPIC, 1, 1, &["cleanup.policy=compact"]);
    write_external(&cluster, "jobs-value", 7);
    dead_letters::create_dead_letter_topic(&cluster);
    dead_letters::produce(&cluster, "a:plain\n");
    for topic in [JOBS, dead_letters::FAILED] {
        run(&cluster, &format!("topics alter {topic} --config {VALIDATED}"));
    }
    share_groups::configure(&cluster, WORKERS, &[dead_letters::TOPIC_NAME, dead_letters::COPY]);
    dead_letters::reject(&cluster, WORKERS, 1);
    dead_letters::wait_count(&cluster, 1);
    assert_refused(&cluster, &format!("dead-letters redrive {WORKERS}"), "has no schema id");
    assert_produce(&cluster, JOBS, &framed(7), None);
    assert_produce(&cluster, JOBS, &framed(8), INVALID);
}
