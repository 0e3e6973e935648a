//! Copies of a registry never assign an id that the original may have assigned.

use serde_json::{Value, json};
use vltava_model::schema_registry::TOPIC;
use vltava_tests::fixtures::mirror_cutover::{Sites, catch_up};
use vltava_tests::fixtures::registry_cluster::{
    assert_read_only, delete_permanently, get, options, register, run, schema, single, write_external,
};
use vltava_tests::fixtures::support::create;
use vltava_tests::fixtures::tiered_storage;
use vltava_tests::{Cluster, ClusterOptions, Role};

const ID_SKIP: u32 = 100_000;

#[test]
fn ids_are_skipped_once_after_a_restore() {
    let source = single();
    create(&source, TOPIC, 1, 1, &["cleanup.policy=compact"]);
    write_external(&source, "s", 7);
    // The first backup has the topic of an external registry, and the second one a snapshot of the built-in one.
    for (highest, nodes) in [(7, &[Role::Both][..]), (8, &[Role::Both, Role::Broker])] {
        let store = source.scratch().join(format!("backup-{highest}"));
        run(&source, &format!("backup create --to {}", store.display()));
        assert_eq!(register(&source, 1, "s", &format!("f{}", highest + 1)), highest + 1);
        let mut target = Cluster::with(options(nodes));
        run(&target, &format!("backup restore --from {}", store.display()));
        assert_eq!(
            get(&target, 1, &format!("/schemas/ids/{highest}"))["schema"],
            schema(&format!("f{highest}"))
        );
        let after = register(&target, 1, "s", "after");
        assert!(after > highest + ID_SKIP, "{after}");
        target.restart(1);
        target.wait_ready();
        assert_eq!(register(&target, 1, "s", "later"), after + 1);
    }
}

#[test]
fn a_restore_continues_above_the_reserved_ids() {
    let source = single();
    create(&source, "orders", 1, 1, &[]);
    register(&source, 1, "s", "a");
    let store = source.scratch().join("backups").display().to_string();
    run(&source, &format!("backup create --to {store}"));
    let without_schemas = single();
    run(&without_schemas, &format!("backup restore --from {store} --skip schemas"));
    assert_eq!(register(&without_schemas, 1, "s", "b"), 1_001);
    let restored_again = single();
    run(&restored_again, "configs alter --cluster --add-config schema.registry.reserved.ids=50000000");
    run(&restored_again, &format!("backup restore --from {store}"));
    assert_eq!(register(&restored_again, 1, "s", "a"), 1);
    assert_eq!(register(&restored_again, 1, "s", "b"), 50_000_001);
}

#[test]
fn the_remote_store_has_the_schemas() {
    let (store, config) = tiered_storage::directory();
    let extra = format!("{config}\nremote.log.catalog.interval.ms = 100");
    let source = Cluster::with(ClusterOptions { extra, ..options(&[Role::Both]) });
    register(&source, 1, "s", "a");
    let target = single();
    let path = store.path().display().to_string();
    // An earlier catalog may list `_schemas` as an ordinary topic, and restoring that would change the target.
    target.eventually("a catalog has the schema", || {
        let plan = target.cli(&["backup", "restore", "--from", &path, "--dry-run", "--output", "json"]);
        let has_schema = plan.out.parse::<Value>().is_ok_and(|report| report["schema_versions"] == 1);
        if has_schema { Ok(()) } else { Err(format!("{plan:?}")) }
    });
    target.cli(&["backup", "restore", "--from", &path]).ok();
    assert_eq!(get(&target, 1, "/subjects"), json!(["s"]));
    assert!(register(&target, 1, "s", "b") > ID_SKIP + 1);
}

fn start_standby(source: &Cluster) -> Cluster {
    let properties = format!("bootstrap.servers=127.0.0.1:{}\n", source.node(1).kafka[0]);
    std::fs::write(source.scratch().join("primary.properties"), properties).expect("the file can be written");
    let options = options(&[Role::Both]);
    let extra = format!("{}\nmirror.sources.dir = {:?}", options.extra, source.scratch());
    Cluster::with(ClusterOptions { extra, ..options })
}

fn start_mirror(source: &Cluster) -> Cluster {
    let target = start_standby(source);
    run(&target, "mirror create primary --topics _schemas");
    target
}

#[test]
fn a_mirrored_registry_is_read_only_and_skips_ids_only_after_a_failover() {
    let source = single();
    register(&source, 1, "s", "a");
    for (cutover, ids) in
        [("failover primary --yes", ID_SKIP + 3..u32::MAX), ("promote primary --quiet-period 1s", 3..4)]
    {
        let mut target = start_mirror(&source);
        register(&source, 1, "s", "b");
        target.eventually("the schemas are mirrored", || match get(&target, 1, "/subjects/s/versions") {
            versions if versions == json!([1, 2]) => Ok(()),
            versions => Err(versions.to_string()),
        });
        assert_eq!(register(&target, 1, "s", "b"), 2);
        assert_read_only(&target, "mirrored");
        run(&target, &format!("mirror {cutover}"));
        let next = register(&target, 1, "s", "c");
        assert!(ids.contains(&next), "{cutover}: {next}");
        run(&target, "mirror delete primary");
        target.restart(1);
        target.wait_ready();
        assert_eq!(register(&target, 1, "s", "d"), next + 1);
    }
}

#[test]
fn a_mirror_warns_until_it_includes_the_schemas() {
    let source = single();
    register(&source, 1, "s", "a");
    let strategy = "confluent.value.subject.name.strategy";
    let by_record = "io.confluent.kafka.serializers.subject.RecordNameStrategy";
    run(&source, "topics create plain");
    run(
        &source,
        &format!(
            "topics create checked --config confluent.value.schema.validation=true --config {strategy}={by_record}"
        ),
    );
    let target = start_standby(&source);
    let warnings = |command: &str| {
        let line = format!("mirror {command} --output json");
        target.cli(&Vec::from_iter(line.split(' '))).json()["warnings"].to_string()
    };
    assert!(warnings("create primary --topics plain").contains("_schemas is not mirrored"));
    let unknown_ids = "topic checked: its records use schemas that are not mirrored";
    assert!(warnings("alter primary --topics plain|checked").contains(unknown_ids));
    assert!(warnings("status primary").contains(unknown_ids));
    assert_eq!(target.describe("checked").unwrap()["configs"][strategy], by_record);
    assert_eq!(warnings("alter primary --topics .*"), "[]");
}

#[test]
fn a_record_that_redpanda_produced_twice_is_written_again_after_a_promotion() {
    let source = single();
    create(&source, TOPIC, 1, 1, &["cleanup.policy=compact"]);
    let key = json!({"keytype": "SCHEMA", "subject": "s", "version": 1, "seq": 0, "node": 0}).to_string();
    let line = format!("{}\n", json!({"id": 1, "schema": schema("a")}));
    source.cli_with(&["produce", TOPIC, "--key", &key], line.repeat(2).as_bytes()).ok();
    let target = start_mirror(&source);
    let wait_for_warning = |is_expected: bool| {
        target.eventually("the warning changes", || {
            let health = target.cli(&["cluster", "health"]).out;
            (health.contains("offset 1 repeats the key") == is_expected).then_some(()).ok_or(health)
        })
    };
    wait_for_warning(true);
    run(&target, "mirror promote primary --quiet-period 1s");
    wait_for_warning(false);
    let values = run(&target, "consume _schemas --from-beginning --to-end");
    assert_eq!(values.matches(r#""id":1,"#).count(), 3, "{values}");
    assert_eq!(get(&target, 1, "/schemas/ids/1")["schema"], schema("a"));
}

#[test]
fn a_side_copy_makes_deleted_ids_resolve_and_revives_no_subject() {
    let cluster = single();
    create(&cluster, "orders", 1, 1, &[]);
    register(&cluster, 1, "kept", "a");
    register(&cluster, 1, "purged", "b");
    let store = cluster.scratch().join("backups").display().to_string();
    run(&cluster, &format!("backup create --to {store}"));
    delete_permanently(&cluster, "purged");
    run(&cluster, &format!("backup restore --from {store} --topic orders --as copy"));
    assert_eq!(get(&cluster, 1, "/schemas/ids/2")["schema"], schema("b"));
    assert_eq!(get(&cluster, 1, "/subjects"), json!(["kept"]));
    assert!(register(&cluster, 1, "kept", "c") >= ID_SKIP + 3);
}

#[test]
fn a_backup_of_one_topic_on_a_standby_has_the_schemas() {
    let source = single();
    create(&source, "orders", 1, 1, &[]);
    let standby = start_standby(&source);
    run(&standby, "mirror create primary --topics .*");
    register(&source, 1, "s", "a");
    let store = source.scratch().join("backups").display().to_string();
    run(&standby, &format!("backup create --to {store} --topic orders"));
    run(&standby, &format!("backup restore --from {store} --topic orders --as copy"));
    let target = single();
    run(&target, &format!("backup restore --from {store}"));
    assert_eq!(get(&target, 1, "/schemas/ids/1")["schema"], schema("a"));
}

#[test]
fn schemas_that_were_never_mirrored_keep_their_ids_and_can_be_recovered() {
    let source = single();
    create(&source, "orders", 1, 1, &[]);
    let standby = start_standby(&source);
    run(&standby, "mirror create primary --topics orders");
    register(&source, 1, "s", "lost");
    run(&standby, "mirror failover primary --yes");
    let latest = register(&standby, 1, "s", "new");
    assert!(latest > ID_SKIP, "{latest}");
    for added in ["Added 1 ", "Added 0 "] {
        let output =
            run(&source, &format!("schemas recover _schemas --primary-server {}", standby.servers()));
        assert!(output.starts_with(added), "{output}");
    }
    assert_eq!(get(&standby, 1, "/schemas/ids/1")["schema"], schema("lost"));
    assert_eq!(get(&standby, 1, "/subjects/s/versions/latest")["id"], latest);
}

#[test]
fn a_truncation_says_how_to_recover_the_schemas_of_the_surplus() {
    let sites = Sites::with_options(ClusterOptions { extra: String::new(), ..options(&[Role::Both]) });
    let Sites { east, west, .. } = &sites;
    register(east, 1, "s", "common");
    run(west, "mirror create east --topics .*");
    catch_up(west, "east");
    run(west, "mirror failover east --yes");
    let lost = register(east, 1, "s", "lost");
    run(east, "mirror create west --topics .*");

    let report = run(east, "mirror resync west --truncate --yes --output json");
    let advice = report.split('`').find_map(|text| text.strip_prefix("vltava schemas recover "));
    let arguments = advice.unwrap_or_else(|| panic!("there is no advice in {report}"));
    run(east, &format!("schemas recover {}", arguments.replace("HOST:PORT", &west.servers())));
    assert_eq!(get(west, 1, &format!("/schemas/ids/{lost}"))["schema"], schema("lost"));
}
