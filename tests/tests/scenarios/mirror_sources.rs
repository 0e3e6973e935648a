//! Mirrors of a real cluster: its leaders move, and it requires authentication.

use std::fs;

use vltava_tests::fixtures::migration_commands::{expect, run};
use vltava_tests::fixtures::scheduled_delivery::single;
use vltava_tests::fixtures::support::wait_in_sync;
use vltava_tests::{Cluster, ClusterOptions, Role};

use crate::migration_commands::secured_cluster;

fn wait_for_end(target: &Cluster, topic: &str, partition: usize, end: u64) {
    target.wait_partition(topic, partition, "the copy reaches the source's end", |copy| {
        (copy["high_watermark"] == end).then_some(())
    });
}

#[test]
fn the_copy_follows_the_leaders_of_a_source_whose_brokers_freeze_and_die() {
    let mut source = Cluster::start();
    let mut target = single(&format!("mirror.sources.dir = {:?}", source.scratch()));
    let servers = Vec::from_iter(source.nodes.iter().map(|node| format!("127.0.0.1:{}", node.kafka[0])));
    let file = source.scratch().join("old.properties");
    // The copy must not depend on a timeout to leave a frozen broker.
    fs::write(&file, format!("bootstrap.servers={}\nrequest.timeout.ms=600000", servers.join(","))).unwrap();
    run(&source, "topics create orders --partitions 3 --replication-factor 3").ok();
    run(&target, "mirror create old --topics orders").ok();
    let copy_more = |source: &Cluster, end| {
        for partition in 0..3 {
            run(source, &format!("produce orders --partition {partition}")).ok();
            wait_for_end(&target, "orders", partition, end);
        }
    };
    copy_more(&source, 3);

    let frozen = source.leader("orders", 0);
    source.pause(frozen);
    copy_more(&source, 6);
    source.resume(frozen);
    wait_in_sync(&source, "orders", 3, 3);

    let killed = source.leader("orders", 0);
    source.kill(killed);
    copy_more(&source, 9);
    expect(&target, &format!("mirror verify {}", file.display()), 0, &["27", "matches the source"]);
    target.assert_healthy();
}

#[test]
fn a_mirror_authenticates_with_plain_and_reads_a_changed_password() {
    let source = secured_cluster("");
    source.cli_with(&["users", "create", "mirror"], b"mirror-Otava-113").ok();
    run(&source, "acls add --allow mirror --operation all --topic * --group *").ok();
    let login = "security.protocol=SASL_SSL\nssl.ca.location=ca.pem\nsasl.mechanism=PLAIN\nsasl.username=mirror\nsasl.password=";
    check_login(
        &source,
        &format!("{login}wrong"),
        "credentials were rejected",
        &format!("{login}mirror-Otava-113"),
    );
}

#[test]
fn a_mirror_authenticates_with_a_client_certificate() {
    let mut source =
        Cluster::prepare(ClusterOptions { nodes: vec![Role::Both], ..ClusterOptions::default() });
    let security = source.certify().replace("KAFKA:SASL_SSL", "KAFKA:SSL");
    source.configure(1, &security);
    source.spawn(1);
    source.command_as(Some("admin.properties"));
    source.wait_ready();
    let tls = "security.protocol=SSL\nssl.truststore.location=ca.pem";
    check_login(&source, tls, "client certificate", &format!("{tls}\nssl.keystore.location=admin.pem"));
}

fn check_login(source: &Cluster, refused: &str, reason: &str, accepted: &str) {
    let target = single(&format!("mirror.sources.dir = {:?}", source.scratch()));
    run(source, "topics create orders --partitions 1").ok();
    run(source, "produce orders").ok();
    for (login, code, text) in [(refused, 1, reason), (accepted, 0, "orders")] {
        let properties = format!("bootstrap.servers=127.0.0.1:{}\n{login}", source.node(1).kafka[0]);
        fs::write(source.scratch().join("old.properties"), properties).expect("the directory is writable");
        expect(&target, "mirror create old --topics orders", code, &[text]);
    }
    wait_for_end(&target, "orders", 0, 3);
}
