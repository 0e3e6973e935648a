//! `vltava mirror check`, `verify`, `sync-access` and `rollback-plan`. `tests/clients/migrate` runs them against Kafka.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;
use vltava_client::{Admin, Client, ClientOptions};
use vltava_proto::v1::{Acl, AclOperation, AclPattern, AclPermission, AclResource};
use vltava_tests::fixtures::migration_commands::{PASSWORD, expect, run};
use vltava_tests::fixtures::mirror_cutover::Sites;
use vltava_tests::fixtures::mirror_records::Fixture;
use vltava_tests::fixtures::scheduled_delivery::single;
use vltava_tests::fixtures::support::RECOVERY;
use vltava_tests::{Cluster, ClusterOptions, Role};

const STORE_PASSWORD: &str = "changeit";
const KEY_PASSWORD: &str = "key-secret";

#[test]
fn check_finds_overrides_that_conflict_with_the_configs_of_a_topic() {
    let (_store, extra) = vltava_tests::fixtures::tiered_storage::directory();
    let options = ClusterOptions { nodes: vec![Role::Both], ..ClusterOptions::default() };
    let source = Cluster::with(options.clone());
    let target = Cluster::with(ClusterOptions { extra, ..options });
    run(&source, "topics create prices --partitions 1 --config cleanup.policy=compact").ok();
    let file = target.scratch().join("old.properties");
    fs::write(&file, format!("bootstrap.servers=127.0.0.1:{}", source.node(1).kafka[0])).unwrap();
    let check = format!("mirror check {} --target --config remote.storage.enable=true", file.display());
    expect(&target, &check, 0, &["NOTE: not tiered", "- prices"]);
    expect(&target, &format!("{check} --config pri.*:cleanup.policy=delete"), 0, &["removes compaction"]);
}

#[test]
fn verify_finds_work_that_a_failover_would_skip_or_repeat() {
    let Sites { east, west, sources } = &Sites::start(1);
    for command in [
        "topics create jobs --partitions 1",
        "topics create later --partitions 1 --config deliver.to=jobs",
        "produce jobs",
        "consume jobs --share-group rewound --from-beginning --max-messages 3",
        "consume jobs --group billing --from-beginning --max-messages 1",
    ] {
        run(east, command).ok();
    }
    run(west, "mirror create east --topics .*").ok();
    let verify = format!("mirror verify {}/east.properties --wait 0s", sources.path().display());
    let strict = format!("{verify} --strict");
    expect(west, &strict, 0, &["QUEUE", "rewound", "SCHEDULE", "The mirror matches the source."]);

    run(west, "mirror pause east").ok();
    run(east, "configs alter --group unstarted --add-config share.auto.offset.reset=earliest").ok();
    expect(
        west,
        &verify,
        0,
        &["Warning: group unstarted: share.auto.offset.reset", "except for the warnings"],
    );
    expect(west, &strict, 1, &["found 1 warning"]);
    for command in [
        "groups reset-offsets rewound --topic jobs --to-offset 1",
        "configs alter --group rewound --add-config share.delivery.count.limit=7",
        "produce later --header deliver-after=1ms",
        "consume jobs --share-group new --from-beginning --max-messages 6",
    ] {
        run(east, command).ok();
    }
    let findings = [
        "Different: queue rewound in jobs-0: a failover would skip 2 jobs",
        "Different: group rewound: share.delivery.count.limit",
        "Different: queue new in jobs-0: the mirror has no state",
        "Not compared: schedule later-0",
    ];
    expect(west, &verify, 1, &findings);
    run(west, "mirror resume east").ok();
    expect(west, &strict, 0, &["unstarted"]);

    run(west, "consume jobs --group billing --max-messages 5").ok();
    expect(west, &strict, 0, &["group billing has moved"]);
    run(west, "consume jobs --group stray --from-beginning --max-messages 1").ok();
    expect(west, &strict, 1, &["Warning: group stray has offsets in jobs here"]);
    run(east, "consume jobs --group billing --max-messages 1").ok();
    expect(west, &verify, 1, &["Different: jobs: group billing"]);
}

#[test]
fn verify_compares_schemas_that_are_not_mirrored() {
    let options = ClusterOptions { nodes: vec![Role::Both], has_registry: true, ..ClusterOptions::default() };
    let source = Cluster::with(options.clone());
    let extra = format!("mirror.sources.dir = {:?}", source.scratch());
    let target = Cluster::with(ClusterOptions { extra, ..options });
    let file = source.scratch().join("old.properties");
    fs::write(&file, format!("bootstrap.servers=127.0.0.1:{}", source.node(1).kafka[0])).unwrap();
    run(&source, "topics create orders --partitions 1").ok();
    run(&target, "mirror create old --topics orders").ok();
    let strict = format!("mirror verify {} --strict", file.display());
    register(&source, "orders-value", "\"int\"");
    expect(&target, &strict, 1, &["schema 1 (version 1 of orders-value) is missing here"]);
    register(&target, "orders-value", "\"int\"");
    expect(&target, &strict, 0, &["schemas"]);
    register(&source, "orders-key", "\"long\"");
    register(&target, "orders-key", "\"string\"");
    expect(&target, &strict, 1, &["schema 2 (version 1 of orders-key) differs"]);
}

fn register(cluster: &Cluster, subject: &str, schema: &str) {
    cluster.cli_with(&["schemas", "register", subject, "-", "--type", "avro"], schema.as_bytes()).ok();
}

#[test]
fn check_reports_each_obstacle_with_its_severity() {
    let fixture = Fixture::start(1, true, "");
    fixture.create_topics(&["high", "ancient", "other"]);
    {
        let mut state = fixture.source.state();
        state.log("high", 0).end = 1 << 50;
        state.log("ancient", 0).trailing_bytes =
            [&10_i64.to_be_bytes()[..], &22_i32.to_be_bytes(), &[0, 0, 0, 0, 1], &[0; 17]].concat();
        state.create("policy", 1, &[("cleanup.policy", "archive"), ("segment.ms", "never")]);
        state.create(
            "risky",
            1,
            &[("unclean.leader.election.enable", "true"), ("remote.storage.enable", "true")],
        );
        state.group_protocol = Some("streams");
    }
    let file = fixture.cluster.scratch().join("old.properties");
    fs::write(&file, format!("bootstrap.servers={}", fixture.source.address())).unwrap();
    let output =
        run(&fixture.cluster, &format!("mirror check {} --exclude other --output json", file.display()));
    assert_eq!(output.code, Some(1), "{}", output.err);
    let report: Value = serde_json::from_str(&output.out).unwrap();
    for (severity, check, detail) in [
        ("blocker", "high_offsets", "high-0"),
        ("blocker", "record_format", "ancient-0"),
        ("blocker", "refused_configs", "cleanup.policy"),
        ("warning", "refused_configs", "segment.ms"),
        ("warning", "unclean_elections", "risky"),
        ("warning", "tiered_storage", "risky"),
        ("warning", "partial_groups", "other"),
        ("note", "streams_groups", "source-group"),
        ("note", "topic_ids", "before 2.8"),
    ] {
        let is_found = report["findings"].as_array().unwrap().iter().any(|finding| {
            finding["severity"] == severity
                && finding["check"] == check
                && finding["details"].to_string().contains(detail)
        });
        assert!(is_found, "{severity} {check}: {report}");
    }
}

#[test]
fn queues_schedules_and_disk_space_are_checked_and_verified() {
    let source = single("");
    let mut target = single(&format!("mirror.sources.dir = {:?}", source.scratch()));
    let path = source.scratch().join("old.properties");
    fs::write(&path, format!("bootstrap.servers=127.0.0.1:{}", source.node(1).kafka[0])).unwrap();
    let file = path.display();
    for command in [
        "topics create jobs --partitions 1",
        "topics create later --partitions 1 --config deliver.to=jobs",
        "produce later --header deliver-after=1h",
        "produce later --header deliver-after=1ms",
        "consume jobs --share-group workers --from-beginning --max-messages 3",
    ] {
        run(&source, command).ok();
    }
    expect(&target, &format!("mirror check {file} --target"), 0, &["share groups", "workers"]);
    run(&target, "mirror create old --topics .*").ok();
    let verify = format!("mirror verify {file}");
    expect(&target, &verify, 0, &["later drops delivered records", "matches the source"]);
    assert_eq!(run(&target, &format!("{verify} --output json")).json()["topics"]["later"]["identical"], 6);
    run(&target, "mirror pause old").ok();
    run(&source, "produce later --header deliver-after=1h").ok();
    expect(&target, &verify, 1, &["later-0: offsets 6 to 8 are not copied yet"]);

    run(&source, "topics create large --partitions 1").ok();
    run(&source, "produce large").ok();
    target.configure(1, "log.dir.free.bytes.min = 1000000000000000");
    target.restart(1);
    target.wait_ready();
    expect(&target, &format!("mirror check {file} --target"), 1, &["BLOCKER: disk space"]);
}

pub fn secured_cluster(config: &str) -> Cluster {
    let mut cluster =
        Cluster::prepare(ClusterOptions { nodes: vec![Role::Both], ..ClusterOptions::default() });
    let security = cluster.certify();
    cluster.configure(1, &format!("{security}\noffsets.topic.num.partitions = 1\n{config}"));
    cluster.spawn(1);
    cluster.command_as(Some("admin.properties"));
    cluster.wait_ready();
    cluster
}

#[test]
fn a_secured_source_is_checked_and_its_access_is_copied_without_leaking_secrets() {
    let stores =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates/foundations/transport/src/tls/testdata/stores");
    let source = secured_cluster(&format!(
        "listener.name.kafka.ssl.keystore.location = {:?}\nlistener.name.kafka.ssl.keystore.type = \"JKS\"\n\
         listener.name.kafka.ssl.keystore.password = {STORE_PASSWORD:?}\nssl.key.password = {KEY_PASSWORD:?}",
        stores.join("keytool.jks")
    ));
    let target = secured_cluster(&format!("mirror.sources.dir = {:?}", source.scratch()));
    let path = source.scratch().join("primary.properties");
    let file = path.display().to_string();
    let check = format!("mirror check {file}");
    expect(&target, &check, 2, &["primary.properties"]);
    let servers = format!("bootstrap.servers=127.0.0.1:{}\n", source.node(1).kafka[0]);
    fs::write(&path, &servers).unwrap();
    expect(&target, &check, 1, &["BLOCKER: connection", "security.protocol"]);
    let security = format!(
        "security.protocol=SASL_SSL\nssl.truststore.location={}\nssl.truststore.password={STORE_PASSWORD}\n\
         sasl.mechanism=SCRAM-SHA-512\nsasl.username=mirror\nsasl.password={PASSWORD}\n",
        stores.join("trust.jks").display()
    );
    fs::write(&path, servers + &security).unwrap();
    expect(&target, &check, 1, &["BLOCKER: authentication"]);

    source.cli_with(&["users", "create", "mirror"], PASSWORD.as_bytes()).ok();
    for command in [
        "topics create orders --partitions 1",
        "topics create taken.name",
        "produce orders",
        "consume orders --group billing --from-beginning --max-messages 2",
        "acls add --allow mirror --operation describe --topic * --group *",
        "acls add --allow mirror --operation describe-configs --topic *",
        "acls add --deny eve --operation read --topic ord --prefixed",
        "quotas set --user alice producer_byte_rate=1000",
    ] {
        run(&source, command).ok();
    }
    expect(&target, &check, 1, &["BLOCKER: permissions", "orders-0", "unknown sizes"]);
    expect(&target, &format!("mirror sync-access {file} --prune --yes"), 1, &["nothing was changed"]);
    run(&source, "acls add --allow mirror --operation all --topic * --group * --cluster").ok();
    run(&target, "topics create taken_name").ok();
    expect(&target, &check, 0, &["Found 1 group", "users to create", "No blockers"]);
    expect(
        &target,
        &format!("{check} --target --replication-factor 3"),
        1,
        &["name clashes", "topic creation"],
    );
    expect(&target, &format!("{check} --target --exclude taken.*"), 0, &[]);

    run(&target, "mirror create primary --topics orders").ok();
    expect(&target, &format!("mirror verify {file}"), 0, &["billing", "matches the source"]);
    expect(&target, &format!("mirror verify {file} --strict"), 1, &["User:eve", "is missing here"]);
    run(&source, "consume orders --group hidden --from-beginning --max-messages 1").ok();
    run(&source, "acls add --deny mirror --operation describe --group hidden").ok();
    expect(&target, &format!("mirror verify {file}"), 1, &["billing", "group hidden", "grant Describe"]);
    run(&target, "mirror pause primary").ok();
    run(&source, "produce orders").ok();
    run(&source, "consume orders --group billing --max-messages 3").ok();
    expect(&target, &format!("mirror verify {file}"), 1, &["group billing is at offset 5"]);
    copy_access(&source, &target, &file);
    deny_payroll_to_a_role(&source);
    run(&source, "acls add --allow carol --operation read --topic pay --prefixed").ok();
    expect(&target, &format!("mirror sync-access {file} --yes"), 1, &["an unsupported Deny ACL limits it"]);
    assert!(!run(&target, "acls list").ok().contains("carol"));
    assert_no_secrets(&source);
    assert_no_secrets(&target);
    let bundle = fs::read(target.scratch().join("exports/bundle.tar")).unwrap();
    assert!(String::from_utf8_lossy(&bundle).contains("\"source_end_offset\""), "it has the mirror's status");
}

/// The command line creates ACLs only for users and groups.
fn deny_payroll_to_a_role(cluster: &Cluster) {
    let acl = Acl {
        resource: AclResource::Topic.into(),
        pattern: AclPattern::Literal.into(),
        name: "payroll".to_owned(),
        principal: "Role:guests".to_owned(),
        host: "*".to_owned(),
        operation: AclOperation::Read.into(),
        permission: AclPermission::Deny.into(),
    };
    let options = ClientOptions { servers: vec![cluster.servers()], request_timeout: RECOVERY };
    let results = tokio::runtime::Runtime::new().expect("threads can be started").block_on(async {
        let client = Client::secured(options, cluster.security()).expect("the options are valid");
        Admin::new(client).create_acls(vec![acl]).await
    });
    assert_eq!(results.expect("the administrator may add ACLs")[0].error, None);
}

fn copy_access(source: &Cluster, target: &Cluster, file: &str) {
    let access = |cluster| run(cluster, "acls list").ok() + &run(cluster, "quotas list").ok();
    let sync = format!("mirror sync-access {file}");
    run(target, "acls add --allow surplus --operation read --topic orders").ok();
    run(target, "quotas set --user alice producer_byte_rate=500 consumer_byte_rate=600").ok();
    let before = access(target);
    expect(
        target,
        &format!("{sync} --prune --dry-run"),
        0,
        &["Would copy", "User:eve", "Would remove", "surplus"],
    );
    assert_eq!(access(target), before);
    expect(target, &sync, 1, &["Copied these ACLs", "`vltava users create`: mirror"]);
    expect(
        target,
        &sync,
        1,
        &["remove it with --prune", "does not have these ACLs", "User:surplus", "does not have these quotas"],
    );
    let merged = access(target);
    assert!(["User:eve", "surplus", "1000", "600"].iter().all(|part| merged.contains(part)), "{merged}");
    expect(target, &format!("{sync} --prune --with-passwords --yes"), 0, &["Copied these users: mirror"]);
    assert_eq!(access(target), access(source));
    target.cli_as(Some(&target.login("mirror", PASSWORD)), &["topics", "describe", "orders"], b"").ok();
    expect(target, &format!("{sync} --prune --with-passwords"), 0, &["nothing to change"]);
    expect(
        target,
        &format!("{sync} --with-passwords --replace-password mirror"),
        0,
        &["these users: mirror"],
    );
}

#[test]
fn a_standby_is_as_closed_as_its_primary() {
    let east = &secured_cluster("");
    let west = &secured_cluster(&format!("mirror.sources.dir = {:?}", east.scratch()));
    let path = east.scratch().join("east.properties");
    let login = fs::read_to_string(east.login("mirror", PASSWORD)).unwrap();
    fs::write(&path, format!("{login}\nbootstrap.servers=127.0.0.1:{}\n", east.node(1).kafka[0])).unwrap();
    let sync = format!("mirror sync-access {} --with-passwords", path.display());
    let prune = format!("{sync} --prune-users");
    let strict = format!("mirror verify {} --strict", path.display());
    let set_password = |command: &str, password: &str| {
        east.cli_with(&Vec::from_iter(command.split(' ')), password.as_bytes()).ok()
    };
    let logs_in =
        |password| west.cli_as(Some(&west.login("shop", password)), &["topics", "list"], b"").code == Some(0);
    set_password("users create mirror", PASSWORD);
    set_password("users create shop", "first-password");
    set_password("users create former", "first-password");
    for command in [
        "topics create orders --partitions 1",
        "configs alter --cluster --add-config sasl.oauthbearer.groups.claim.name=groups",
        "acls add --allow mirror --operation all --topic * --group * --cluster",
        "acls add --allow Group:staff --operation write --topic orders --host 10.0.0.0/8",
        "acls add --deny Group:guests --operation write --topic orders",
        "acls add --deny shop --operation write --topic orders --host 2001:db8::/32",
    ] {
        run(east, command).ok();
    }
    run(west, "mirror create east --topics orders").ok();
    expect(west, &strict, 1, &["claim.name is \"\" here", "user shop is missing"]);
    expect(west, &sync, 0, &["claim.name=groups", "Group:guests", "10.0.0.0/8", "2001:db8::/32"]);
    assert_eq!(run(west, "acls list").ok(), run(east, "acls list").ok());
    expect(west, &strict, 0, &["passwords"]);

    set_password("users rotate shop --keep-old 1h", "second-password");
    expect(west, &sync, 0, &["Copied these users: shop"]);
    assert!(logs_in("first-password") && logs_in("second-password"));
    run(east, "users rotate shop --finish").ok();
    expect(west, &strict, 1, &["user shop is behind a rotation"]);
    expect(west, &sync, 0, &["Copied these users: shop"]);
    assert!(!logs_in("first-password") && logs_in("second-password"));

    set_password("users rotate shop --keep-old 1h", "third-password");
    run(east, "users rotate shop --finish").ok();
    expect(west, &sync, 1, &["another password hash", "remove them with --prune-users"]);
    expect(west, &prune, 0, &["Copied these users: shop"]);
    run(east, "users delete former").ok();
    expect(west, &strict, 1, &["user former exists only here"]);
    expect(west, &format!("{sync} --prune --yes"), 1, &["former", "remove them with --prune-users"]);
    expect(west, &prune, 0, &["Removed these users: former"]);
    assert!(!logs_in("second-password") && logs_in("third-password"));
    expect(west, &strict, 0, &[]);
    set_password("users create former", "first-password");
    expect(west, &sync, 0, &["Copied these users: former"]);
    set_password("users create former --replace --mechanism SCRAM-SHA-512", "second-password");
    expect(west, &prune, 0, &["Copied these users: former"]);
    run(east, "acls add --deny mirror --operation alter --cluster").ok();
    expect(west, &format!("mirror sync-access {}", path.display()), 0, &["Passwords are not compared"]);
    expect(west, &strict, 1, &["could not compare passwords"]);

    run(west, "acls add --allow former --operation describe,describe-configs,read --topic * --cluster").ok();
    let login = west.login("former", "second-password");
    let verified = west.cli_as(Some(&login), &Vec::from_iter(strict.split(' ')), b"");
    assert!(verified.out.contains("needs Describe on all groups"), "{}{}", verified.out, verified.err);

    run(west, "mirror failover east --yes").ok();
    run(west, "acls add --allow shop --operation read --topic orders").ok();
    expect(west, &format!("mirror sync-access {} --prune", path.display()), 2, &["promoted", "--yes"]);
    assert!(run(west, "acls list").ok().contains("Read"));
}

/// Searches the data and metadata, the log, a backup and a support bundle.
fn assert_no_secrets(cluster: &Cluster) {
    let exports = cluster.scratch().join("exports");
    fs::create_dir(&exports).expect("the directory is new");
    run(
        cluster,
        &format!("backup create --with-passwords --allow-partial --timeout 5s --to {}", exports.display()),
    )
    .ok();
    run(cluster, &format!("support-bundle --file {}/bundle.tar.gz", exports.display())).ok();
    assert!(
        Command::new("gunzip").arg(exports.join("bundle.tar.gz")).status().expect("gunzip runs").success()
    );
    fs::write(exports.join("node.log"), cluster.log(1)).expect("the directory is writable");
    let mut grep = Command::new("grep");
    grep.args(["-rlF", "-e", PASSWORD, "-e", STORE_PASSWORD, "-e", KEY_PASSWORD])
        .arg(exports)
        .arg(cluster.data(1));
    let found = grep.output().expect("grep runs");
    assert_eq!(String::from_utf8_lossy(&found.stdout), "");
}
