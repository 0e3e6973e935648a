//! Whole files: accepted ones, and the errors of others.

use super::*;

const MINIMAL: &str =
    "node.id = 1\nlog.dirs = [\"data\"]\ncontroller.quorum.voters = [\"1@127.0.0.1:7093\"]\n";

fn parse(text: &str) -> Result<Config, ConfigErrors> {
    Config::parse("node.toml", Path::new("/etc/vltava"), text)
}

fn error_text(text: &str) -> String {
    parse(text).expect_err(text).to_string()
}

#[test]
fn the_smallest_file_is_enough() {
    let config = parse(MINIMAL).unwrap();
    assert_eq!(config.node_id, NodeId::new(1));
    assert_eq!(config.roles, Roles::Both);
    assert_eq!(config.storage.log_dirs, [PathBuf::from("/etc/vltava/data")]);
    assert_eq!(config.storage.metadata_dir, PathBuf::from("/etc/vltava/data/__metadata"));
    assert_eq!(config.listeners.get(&ListenerName::Grpc), Some(&Address::new("127.0.0.1", 7092)));
    assert_eq!(config.advertised.get(&ListenerName::Controller), Some(&Address::new("127.0.0.1", 7093)));
    assert_eq!(config.cluster.broker_heartbeat_interval_ms, 500);
    assert_eq!(config.cluster.broker_session_timeout_ms, 3_000);
    assert_eq!(config.controller.election_timeout, Duration::from_secs(1));
    assert!(config.limits.io_threads >= 1 && config.limits.network_threads >= 1);
    assert!(config.cluster.auto_leader_rebalance);
    assert_eq!(config.cluster.num_partitions, 1);
    assert_eq!(config.topics, TopicConfig::default());
    assert_eq!(config.shared, BTreeMap::new());
    assert_eq!(config.warnings, Vec::<String>::new());
}

#[test]
fn a_file_of_a_combined_node_with_all_listeners_is_accepted() {
    let text = r#"
node.id = 2
process.roles = ["controller", "broker"]
log.dirs = ["/data/2"]
controller.quorum.voters = ["1@127.0.0.1:19301", "2@127.0.0.1:19302", "3@127.0.0.1:19303"]
listeners = ["KAFKA://127.0.0.1:9093", "GRPC://127.0.0.1:17093", "CONTROLLER://127.0.0.1:19302", "HTTP://127.0.0.1:18093"]
offsets.topic.replication.factor = 2
log.retention.ms = "2d"
log.cleanup.policy = "delete"
compression.type = ["producer"]
num.partitions = 6
"#;
    let config = parse(text).unwrap();
    assert_eq!(config.voters.len(), 3);
    assert_eq!(config.groups.offsets_topic_replicas, 2);
    assert_eq!(config.storage.log_dirs, [PathBuf::from("/data/2")]);
    assert_eq!(config.shared["log.retention.ms"], "172800000");
    assert_eq!(config.shared["log.cleanup.policy"], "delete");
    assert_eq!(config.shared["compression.type"], "producer");
    assert_eq!(config.topics.retention_ms, Some(172_800_000));
    assert_eq!(config.cluster.num_partitions, 6);
    assert_eq!(config.warnings, Vec::<String>::new());
    assert!(config.needs_kafka_port && !parse(MINIMAL).unwrap().needs_kafka_port);
}

#[test]
fn listeners_for_kafkas_clients_have_names_and_addresses_of_their_own() {
    let text = format!(
        r#"{MINIMAL}
listeners = ["GRPC://:7092", "CONTROLLER://127.0.0.1:7093", "internal://:9092", "EXTERNAL://:9094"]
advertised.listeners = ["GRPC://b1:7092", "INTERNAL://b1:9092", "EXTERNAL://localhost:19094"]
listener.security.protocol.map = "CONTROLLER:PLAINTEXT,INTERNAL:PLAINTEXT,EXTERNAL:PLAINTEXT,SSL:SSL"
"#
    );
    let config = parse(&text).unwrap();
    let advertised: Vec<String> = config.advertised.iter().map(ToString::to_string).collect();
    assert_eq!(
        advertised,
        ["GRPC://b1:7092", "CONTROLLER://127.0.0.1:7093", "INTERNAL://b1:9092", "EXTERNAL://localhost:19094"]
    );
    let controller = text
        .replace("log.dirs", "process.roles = [\"controller\"]\nlog.dirs")
        .replace("GRPC://:7092\", \"", "");
    let controller = parse(&controller.replace("GRPC://b1:7092\", \"", "")).unwrap();
    assert_eq!(controller.listeners.kafka().count(), 0);
    assert_eq!(controller.warnings.len(), 2, "{:?}", controller.warnings);
}

#[test]
fn all_errors_are_reported_with_line_and_advice() {
    let text = "node.id = 1\nbroker.rcak = \"a\"\nprocess.roles = [\"brokr\"]\nnum.partitions = 0\n";
    let ConfigErrors(errors) = parse(text).unwrap_err();
    let all: Vec<String> = errors.iter().map(ToString::to_string).collect();
    assert_eq!(
        all,
        [
            "node.toml:2: broker.rcak: no property has this name; did you mean `broker.rack`?",
            "node.toml:3: process.roles: \"brokr\" is not known; did you mean \"broker\"?",
            "node.toml:4: num.partitions: is the number 0; write an integer from 1 to 100000",
            "node.toml: controller.quorum.voters: is missing; add it, as in `controller.quorum.voters = \
             [\"1@10.0.0.1:7093\", \"2@10.0.0.2:7093\", \"3@10.0.0.3:7093\"]`",
            "node.toml: log.dirs: is missing; add it, as in `log.dirs = [\"/var/lib/vltava/data\"]`",
        ]
    );
    assert!(error_text(text).starts_with("the configuration has 5 errors:\n  node.toml:2"));
}

#[test]
fn parts_that_do_not_fit_together_are_errors() {
    let cases = [
        ("process.roles = [\"broker\"]", "names this node (1), which is not a controller"),
        ("process.roles = []", "names no role"),
        ("listeners = [\"GRPC://h:1\"]", "names no CONTROLLER listener, which a controller needs"),
        (
            "listeners = [\"GRPC://h:7093\", \"CONTROLLER://h:7093\"]",
            "CONTROLLER://h:7093 and GRPC://h:7093 share a port",
        ),
        ("listeners = [\"GRPC://0.0.0.0:1\", \"CONTROLLER://h:7093\"]", "means every interface"),
        ("listeners = [\"GRPC://h:1\", \"CONTROLLER://h:7000\"]", "has this node at 127.0.0.1:7093"),
        (
            "listeners = [\"GRPC://h:1\", \"CONTROLLER://127.0.0.1:7093\"]\nadvertised.listeners = [\"KAFKA://h:1\"]",
            "advertises KAFKA",
        ),
        ("advertised.listeners = [\"GRPC://0.0.0.0:1\"]", "not an address that others could connect to"),
        ("metadata.log.dir = \"data\"", "is one of `log.dirs`"),
        (
            "queued.max.request.bytes = \"10MiB\"\nsocket.request.max.bytes = \"20MiB\"",
            "less than the largest request",
        ),
        ("broker.session.timeout.ms = 600", "leaves no room"),
        ("controller.quorum.election.timeout.ms = 300", "more than a third"),
        ("cluster.id = \"my cluster\"", "is not a valid ID"),
        ("metadata.log.engine = \"rocks\"", "write wal or sled"),
        ("\"node.id\" = 2", "keep one of the two"),
        ("listeners = [\"IN SIDE://h:1\"]", "is not a valid listener name"),
        ("listeners = [\"INSIDE://h:1\"]", "INSIDE is missing in `listener.security.protocol.map`"),
        ("listeners = [\"GRCP://h:1\"]", "did you mean GRPC?"),
        ("listener.security.protocol.map = [\"IN:PLAINTEXT\", \"in:SSL\"]", "has IN twice"),
        ("listener.security.protocol.map = [\"IN:TLS\"]", "is not a security protocol"),
        ("listeners = [\"KAFKA://h:1\", \"PLAINTEXT://:1\"]", "PLAINTEXT://:1 and KAFKA://h:1 share a port"),
        ("listeners = [\"KAFKA://h:1\", \"PLAINTEXT://:2\"]", "PLAINTEXT://:2 means every interface"),
        ("zookeeper.connect = \"h:2181\"", "leave it out: there is no ZooKeeper"),
        ("cup.of.tea = 1", "docs/reference/configuration.md lists all names"),
        ("log.retention.ms = 1.5", "is a fraction"),
        (
            "log.retention.ms = \"7 months\"",
            "write an integer of at least 0, or -1 for no limit, or a duration",
        ),
        ("num.partitions = \"3\"", "write 3 without quotes"),
        ("unclean.leader.election.enable = \"true\"", "write true or false"),
        ("log.message.timestamp.type = \"CreatTime\"", "one of CreateTime, LogAppendTime"),
    ];
    for (line, expected) in cases {
        let message = error_text(&format!("{MINIMAL}{line}\n"));
        assert!(message.contains(expected), "{line}: {message}");
    }
}

#[test]
fn the_console_is_for_the_machine_itself_unless_the_file_says_otherwise() {
    let served = |http: &str, more: &str| {
        let listeners = format!("listeners = [\"GRPC://h:1\", \"CONTROLLER://127.0.0.1:7093\"{http}]\n");
        let config = parse(&format!("{MINIMAL}{listeners}{more}")).unwrap();
        (config.console, config.warnings.len())
    };
    assert!(parse(MINIMAL).unwrap().console);
    for (http, default_protocol) in [
        (", \"HTTP://127.0.0.1:8092\"", true),
        (", \"HTTP://[::1]:8092\"", true),
        (", \"HTTP://localhost:8092\"", true),
        (", \"HTTP://:8092\"", false),
        (", \"HTTP://10.0.0.1:8092\"", false),
        ("", false),
    ] {
        assert_eq!(served(http, ""), (default_protocol, 0), "{http}");
        assert_eq!(served(http, "console.enable = false"), (false, 0), "{http}");
    }
    let authorizer = "authorizer.class.name = \"StandardAuthorizer\"\nsuper.users = \"User:ANONYMOUS\"\n\
                      metrics.anonymous.enable = true\nconsole.enable = true";
    assert_eq!(served(", \"HTTP://:8092\"", "console.enable = true"), (true, 0));
    let (is_served, warnings) = served(", \"HTTP://:8092\"", authorizer);
    let (_, before) = served(", \"HTTP://127.0.0.1:8092\"", authorizer);
    assert!(is_served && warnings == before + 1, "passwords would cross the network");
    let message = error_text(&format!(
        "{MINIMAL}listeners = [\"GRPC://h:1\", \"CONTROLLER://127.0.0.1:7093\"]\nconsole.enable = true\n"
    ));
    assert!(message.contains("console.enable: needs an HTTP listener"), "{message}");
}

#[test]
fn overrides_win_and_are_checked_like_the_file() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("n.toml");
    std::fs::write(&path, MINIMAL).unwrap();
    let with = |key: &str, value: &str| {
        Config::load_with(&path, vec![(key.into(), Setting::from_text(value))], &Environment::default())
    };
    assert_eq!(with("node.id", "1").unwrap().node_id, NodeId::new(1));
    assert_eq!(with("broker.rack", "r1").unwrap().rack.as_deref(), Some("r1"));
    assert!(with("broker.rak", "r1").unwrap_err().to_string().contains("broker.rack"));
    assert_eq!(Config::load(&path).unwrap().storage.log_dirs, [dir.path().join("data")]);
    let moved = with("log.dirs", "[\"../a/../b\", \"./c\", \"/d\"]").unwrap();
    let beside = dir.path().parent().unwrap().join("a/../b");
    assert_eq!(moved.storage.log_dirs, [beside, dir.path().join("c"), PathBuf::from("/d")]);
}

#[test]
fn a_file_that_cannot_be_read_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let missing = Config::load(&dir.path().join("missing.toml")).unwrap_err().to_string();
    assert!(
        missing.contains("missing.toml: cannot be read") && missing.contains("deploy/examples"),
        "{missing}"
    );
    let binary = dir.path().join("binary.toml");
    std::fs::write(&binary, [0xff, 0xfe, 0]).unwrap();
    assert!(Config::load(&binary).unwrap_err().to_string().contains("not text in UTF-8"));
}

#[test]
fn settings_of_a_program_get_the_same_checks() {
    let settings = vec![
        ("node.id".to_owned(), Setting::from(2)),
        ("log.dirs".to_owned(), Setting::from(vec!["d"])),
        ("controller.quorum.voters".to_owned(), Setting::from(vec!["2@127.0.0.1:7093"])),
    ];
    let config =
        Config::from_settings("dev", Path::new("/base"), settings.clone(), &Environment::default()).unwrap();
    assert_eq!(config.storage.log_dirs, [PathBuf::from("/base/d")]);
    let errors =
        Config::from_settings("dev", Path::new("/"), settings[..1].to_vec(), &Environment::default())
            .unwrap_err();
    assert!(errors.to_string().contains("dev: log.dirs: is missing"), "{errors}");
}

/// Properties with text, each an alternative to one in [`ORIGINALS`].
const ALTERNATIVES: &[&str] =
    &["ssl.keystore.key", "ssl.keystore.certificate.chain", "ssl.truststore.certificates", "cluster.id.text"];
const ORIGINALS: &[&str] = &["ssl.keystore.location", "ssl.truststore.location", "cluster.id"];

/// A file with the example of each property, except those in `without`.
fn examples(name: impl Fn(&Property) -> String, without: &[&str]) -> String {
    let all = properties().iter().filter(|property| !without.contains(&property.name));
    all.map(|property| line(&name(property), property.example)).collect()
}

fn line(name: &str, example: &str) -> String {
    let value = Setting::from_text(example);
    let quoted = matches!(value, Setting::Text(_)) && !example.starts_with('"');
    let quote = if quoted { "\"" } else { "" };
    // Unquoted, it would clash with `max.connections.per.ip`.
    let name = if name == "max.connections" { "\"max.connections\"" } else { name };
    format!("{name} = {quote}{example}{quote}\n")
}

#[test]
fn a_name_that_extends_another_gets_advice() {
    let error = parse(&format!("{MINIMAL}max.connections = 9\nmax.connections.per.ip = 3\n")).unwrap_err();
    assert!(error.to_string().contains("put the name in \"quotes\""), "{error}");
    parse(&format!("{MINIMAL}max.connections = 9\n\"max.connections.per.ip\" = 3\n")).unwrap();
}

/// A property without a reader does nothing, whatever its page says.
#[test]
fn every_property_has_a_reader() {
    super::build::READ_PROPERTIES.take();
    let general = |property: &Property| property.name.to_owned();
    // A listener with TLS and logins reads every per-listener property.
    let own = |property: &Property| match property.per_listener {
        true => format!("listener.name.kafka.{}", property.name),
        false => property.name.to_owned(),
    };
    for text in [examples(general, ALTERNATIVES), examples(general, ORIGINALS)] {
        parse(&text).unwrap_or_else(|error| panic!("{error}"));
    }
    let shared =
        "ssl.keystore.location = \"a\"\nssl.truststore.location = \"b\"\nssl.client.auth = \"required\"\n";
    for without in [ALTERNATIVES, ORIGINALS] {
        let text = format!("{shared}{}", examples(own, without));
        parse(&text).unwrap_or_else(|error| panic!("{error}"));
    }
    let read = super::build::READ_PROPERTIES.take();
    for property in properties() {
        // A property with only one legal value need not be read, and a store's type is detected from its content.
        let is_store_type = matches!(property.name, "ssl.keystore.type" | "ssl.truststore.type");
        if !is_store_type && !matches!(property.kind, PropertyKind::Shared(_) | PropertyKind::Word([_])) {
            assert!(read.contains(property.name), "{}", property.name);
            assert!(read.contains(&own(property)), "{}", own(property));
        }
    }
}

#[test]
fn examples_are_what_a_node_takes_one_by_one_and_together() {
    for without in [ALTERNATIVES, ORIGINALS] {
        let all = examples(|property| property.name.to_owned(), without);
        let config = parse(&all).unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(config.warnings, Vec::<String>::new());
    }
    for property in properties().iter().filter(|property| matches!(property.kind, PropertyKind::Shared(_))) {
        let text = format!("{MINIMAL}{}", line(property.name, property.example));
        parse(&text).unwrap_or_else(|error| panic!("{error}"));
    }
}

#[test]
fn the_reference_names_every_property() {
    let page = reference_markdown();
    for property in properties() {
        assert!(page.contains(&format!("### `{}`\n", property.name)), "{}", property.name);
    }
}

#[test]
fn random_text_never_panics() {
    let mut seed = 7_u64;
    for _ in 0..2_000 {
        let text: String = (0..40)
            .map(|_| {
                seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                let alphabet = b"ab.=[]\"'\n{}01,_# \\x\xc3";
                alphabet[(seed >> 33) as usize % alphabet.len()] as char
            })
            .collect();
        let _ = parse(&text);
    }
}

#[test]
fn an_invisible_character_is_named() {
    for (line, expected) in [
        ("num.partitions =\u{a0}1", "U+00A0"),
        ("num.partitions\u{a0}= 1", "U+00A0"),
        ("num.partitions = 1\u{200b}", "U+200B"),
    ] {
        let message = error_text(&format!("{MINIMAL}{line}\n"));
        assert!(message.contains(expected) && !message.contains("without quotes"), "{line}: {message}");
    }
}

#[test]
fn the_printed_reference_is_up_to_date() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference/configuration.md");
    let printed = std::fs::read_to_string(path).unwrap_or_default();
    assert!(
        printed == reference_markdown(),
        "docs/reference/configuration.md is out of date: run `cargo xtask docs`"
    );
}

#[test]
fn the_schema_registry_needs_its_own_listener_on_a_broker() {
    let name = ListenerName::SchemaRegistry;
    assert_eq!(parse(MINIMAL).unwrap().listeners.get(&name), None);
    let listeners = r#"listeners = ["KAFKA://h:1", "GRPC://h:2", "CONTROLLER://127.0.0.1:7093", "SCHEMA_REGISTRY://:8081"]"#;
    let with = |lines: &str| parse(&format!("{MINIMAL}\n{listeners}\n{lines}"));
    assert_eq!(with("").unwrap().advertised.get(&name).unwrap().to_string(), "h:8081");
    let error = with("process.roles = [\"controller\"]").unwrap_err().to_string();
    assert!(error.contains("SCHEMA_REGISTRY listener, and this node is not a broker"), "{error}");
    let error = with("listener.security.protocol.map = 'KAFKA:SASL_PLAINTEXT,GRPC:PLAINTEXT'")
        .unwrap_err()
        .to_string();
    assert!(error.contains("could use SCHEMA_REGISTRY without credentials"), "{error}");
    let map =
        "listener.security.protocol.map = 'SCHEMA_REGISTRY:SASL_PLAINTEXT,KAFKA:PLAINTEXT,GRPC:PLAINTEXT'";
    let warnings = with(&format!("{map}\nsasl.enabled.mechanisms = \"SCRAM-SHA-512\"")).unwrap().warnings;
    assert!(warnings.concat().contains("HTTP has no SCRAM"), "{warnings:?}");
}

#[test]
fn a_listener_named_schema_registry_serves_kafka_clients_only_if_the_registry_is_disabled() {
    let mapped = r#"listeners = ["GRPC://h:2", "CONTROLLER://127.0.0.1:7093", "SCHEMA_REGISTRY://h:8081"]
listener.security.protocol.map = ["SCHEMA_REGISTRY:PLAINTEXT"]"#;
    let config = parse(&format!("{MINIMAL}\n{mapped}")).unwrap();
    assert!(config.advertised.get(&ListenerName::SchemaRegistry).is_some());
    let config = parse(&format!("{MINIMAL}\n{mapped}\nschema.registry.enable = false")).unwrap();
    assert!(config.advertised.get(&ListenerName::Kafka("SCHEMA_REGISTRY".into())).is_some());
}

#[test]
fn a_malformed_line_does_not_reveal_its_password() {
    for line in [
        "ssl.key.passwordhunter2",
        "ssl.key.password hunter2",
        "ssl.key.passwordhunter2=1",
        "ssl.key.password = hunter2",
        "ssl.key.password =\nhunter2",
        "ssl.key.password: \"hunter2\"",
    ] {
        let error = Config::parse("f", Path::new("/"), line).unwrap_err().to_string();
        assert!(error.contains("f:1") && !error.contains("hunter2"), "{line}: {error}");
    }
}
