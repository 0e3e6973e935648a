//! The main path of the `migration_commands` scenarios.

use std::fs;

use serde_json::{Value, json};
use vltava_model::batch::TransactionResult;
use vltava_tests::fixtures::migration_commands::{expect, run};
use vltava_tests::fixtures::mirror_records::Fixture;

#[test]
fn verify_finds_every_kind_of_difference_and_accepts_compaction() {
    let fixture = Fixture::start(1, false, "");
    let Fixture { cluster, source, .. } = &fixture;
    fixture.create_topics(&["orders", "rewritten", "shortened", "recreated"]);
    for result in [TransactionResult::Abort, TransactionResult::Commit] {
        source.state().log("orders", 0).produce_in_transaction(3);
        source.state().log("orders", 0).end_transaction(result);
    }
    source.state().create("prices", 2, &[("cleanup.policy", "compact")]);
    (0..20).for_each(|_| source.state().log("prices", 0).produce(2));
    let file = cluster.scratch().join("old.properties");
    fs::write(&file, format!("bootstrap.servers={}", source.address())).unwrap();
    let verify = format!("mirror verify {}", file.display());
    expect(cluster, &verify, 3, &["no mirror copies"]);
    fixture.run("mirror create old --topics .* --groups none");
    assert_eq!(run(cluster, &format!("{verify} --output json")).json()["topics"]["orders"]["identical"], 13);
    expect(cluster, &format!("{verify} --topic typo"), 3, &["not mirrored"]);

    source.state().log("prices", 0).compact();
    expect(cluster, &verify, 0, &["matches the source"]);
    fixture.run("mirror pause old");
    source.state().log("orders", 0).produce(2);
    expect(cluster, &verify, 1, &["offsets 18 to 19 are not copied yet", "incomplete"]);
    {
        let mut state = source.state();
        state.log("rewritten", 0).truncate(5);
        state.log("rewritten", 0).produce(5);
        state.log("shortened", 0).truncate(5);
        state.recreate("recreated");
        state.create("new", 1, &[]);
        state.topics.get_mut("orders").unwrap().configs.insert("retention.ms", "123456789");
    }
    let differences = [
        "rewritten-0: 5 differences, the first at offset 5",
        "the source ends at 5",
        "recreated: the source's topic was re-created",
        "new: the topic matches",
        "instead of 123456789",
    ];
    expect(cluster, &verify, 1, &differences);

    expect(cluster, "mirror rollback-plan old", 0, &["nothing has to be copied back"]);
    fixture.run("mirror failover old --topic orders --topic prices --yes");
    fixture.run("produce orders");
    expect(
        cluster,
        &format!("{verify} --topic orders"),
        1,
        &["18 to 19 were not copied before the promotion"],
    );
    let plan = run(cluster, "mirror rollback-plan old --output json").json();
    assert_eq!(plan["connector"]["config"]["topics"], "orders,prices");
    let offsets =
        plan["offsets"]["offsets"].as_array().unwrap().iter().map(|entry| entry["offset"]["offset"].clone());
    assert_eq!(Value::from_iter(offsets), json!([17, 39]), "an empty partition has no offset");

    source.state().is_down = true;
    expect(cluster, &format!("{verify} --timeout 2s"), 5, &["unreachable"]);
    expect(cluster, &format!("mirror check {} --timeout 2s", file.display()), 1, &["BLOCKER: connection"]);
}
