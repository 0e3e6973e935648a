//! A resync that copies topics again neither frees their names nor deletes what it cannot replace.

use vltava_kafka::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use vltava_tests::cli;
use vltava_tests::fixtures::backups::{assert_fails, numbered, produce, records};
use vltava_tests::fixtures::mirror_cutover::{Sites, catch_up, run};
use vltava_tests::fixtures::support::create;
use vltava_tests::fixtures::transactional_producer::ask;

use super::safeguards::mirrored;

/// Fails over to west, and gives east's topics a surplus and a config of their own.
fn diverged(topics: &[&str]) -> Sites {
    let sites = mirrored(topics, "");
    run(&sites.west, "mirror failover east --yes").ok();
    for topic in topics {
        produce(&sites.east, topic, numbered(10..11));
        run(&sites.east, &format!("topics alter {topic} --config flush.ms=77")).ok();
    }
    sites
}

#[test]
fn a_forgotten_client_cannot_create_a_topic_while_it_is_replaced() {
    let names = ["a", "b", "c", "d", "e", "f"];
    let sites = diverged(&names);
    let Sites { east, west, .. } = &sites;
    run(east, "mirror create west --topics .*").ok();

    let servers = east.servers();
    let resync = std::thread::spawn(move || cli::run(&servers, &["mirror", "resync", "west", "--yes"], b""));
    let topics = names.map(|name| MetadataRequestTopic { name: Some(name.to_owned()), ..Default::default() });
    let request = MetadataRequest {
        topics: Some(topics.into()),
        allow_auto_topic_creation: true,
        ..Default::default()
    };
    while !resync.is_finished() {
        ask(east, || Ok(1), 9, &request, |_| 0);
    }
    resync.join().unwrap().ok();
    catch_up(east, "west");
    for topic in names {
        assert_eq!(east.describe(topic).unwrap()["configs"]["flush.ms"], "77");
        assert_eq!(records(east, topic), records(west, topic));
    }
}

#[test]
fn a_topic_whose_copy_is_refused_is_kept_until_the_command_is_repeated() {
    let sites = diverged(&["orders"]);
    let Sites { east, west, .. } = &sites;
    run(east, "configs alter --cluster --add-config deleted.topic.retention.ms=0").ok();
    run(east, "mirror create west --topics orders").ok();
    create(west, "unmirrored", 1, 1, &[]);
    run(west, "topics alter orders --config deliver.to=unmirrored").ok();
    assert_fails(run(east, "mirror resync west --yes"), 1, "include both or neither");
    assert_eq!(records(east, "orders").len(), 11);

    run(west, "configs alter --topic orders --delete-config deliver.to").ok();
    run(east, "mirror resync west --yes").ok();
    catch_up(east, "west");
    assert_eq!(records(east, "orders"), records(west, "orders"));
    assert_eq!(east.describe("orders").unwrap()["configs"]["flush.ms"], "77");
}
