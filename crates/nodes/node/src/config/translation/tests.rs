//! Translations of whole setups. Each is also printed as TOML and read again.

use std::collections::BTreeMap;

use vltava_model::ClusterId;
use vltava_transport::ClientAuth;

use super::*;
use crate::config::{KerberosConfig, ListenerName, ListenerSecurity, Roles, SecurityProtocol};

const KRAFT: &str = "
process.roles=broker,controller
node.id=1
controller.quorum.voters=1@kafka:9093
controller.listener.names=CONTROLLER
listeners=INTERNAL://:19092,EXTERNAL://:9092,CONTROLLER://:9093
advertised.listeners=INTERNAL://kafka:19092,EXTERNAL://localhost:9092
inter.broker.listener.name=INTERNAL
listener.security.protocol.map=INTERNAL:PLAINTEXT,EXTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT
log.dirs=/data
";
const NODE: &str = "vltava-node-000000000000000000000000000000ab";
const THREE_VOTERS: &str = "controller.quorum.voters=1@kafka:9093,2@b:9093,3@c:9093\n";
const SASL: &str = "
listener.security.protocol.map=INTERNAL:SASL_PLAINTEXT,EXTERNAL:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT
sasl.enabled.mechanisms=PLAIN
listener.name.internal.plain.sasl.jaas.config=PlainLoginModule required username=a password=b user_admin=\"a,b:c\";
listener.name.external.plain.sasl.jaas.config=PlainLoginModule required user_alice=\"1234\";
";
const MUTUAL_TLS: &str = "
listener.security.protocol.map=INTERNAL:SSL,EXTERNAL:SSL,CONTROLLER:PLAINTEXT
listener.name.internal.ssl.keystore.location=inner.jks
ssl.keystore.location=outer.jks
ssl.truststore.location=ca.jks
ssl.client.auth=Required
";

fn files(path: &Path) -> io::Result<String> {
    let text = match path.to_str() {
        Some("/jaas") => {
            "KafkaServer { a.ScramLoginModule required; a.PlainLoginModule required user_all=\"1\"; };\n\
             external.KafkaServer { PlainLoginModule required user_outer=\"2\"; };"
        }
        Some("/kerberos") => {
            "KafkaServer { a.Krb5LoginModule required\n keyTab='/a\"b' principal='kafka/in@R'; };"
        }
        Some("/etc/kafka/secrets/creds") => "123456\n",
        Some("/used/own-controller") => "",
        Some("/used/node-credentials/principal") => "stored\n",
        Some("/locked/node-credentials/principal") => return Err(io::ErrorKind::PermissionDenied.into()),
        _ => return Err(io::ErrorKind::NotFound.into()),
    };
    Ok(text.to_owned())
}

/// `variables` has a `NAME=VALUE` on each line.
fn translate(text: &str, variables: &str, is_container: bool) -> Result<Translation, String> {
    translate_with(text, variables, is_container, &files)
}

fn translate_with(
    text: &str,
    variables: &str,
    is_container: bool,
    read_file: &dyn Fn(&Path) -> io::Result<String>,
) -> Result<Translation, String> {
    let variables = variables.lines().filter_map(|line| line.trim().split_once('='));
    let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let setup = KafkaSetup {
        origin: "server.properties".to_owned(),
        text: text.to_owned(),
        overrides: &[],
        environment: &Environment { memory: None, variables },
        is_container,
        host_name: "this-host".to_owned(),
        working_dir: "/base".into(),
        prefers_generated_credentials: false,
        credentials_dir: None,
        random: 0xab,
        read_file,
    };
    let translation = setup.translate().map_err(|errors| errors.to_string())?;
    let toml = translation.to_toml();
    let parsed =
        Config::parse("toml", Path::new("/elsewhere"), &toml).unwrap_or_else(|e| panic!("{e}\n{toml}"));
    assert_eq!(effective(&parsed), effective(&translation.config), "{toml}");
    assert_eq!(format!("{:?}", parsed.security), format!("{:?}", translation.config.security));
    Ok(translation)
}

fn file(text: &str) -> Config {
    translate(text, "", false).unwrap().config
}

fn container(variables: &str) -> Config {
    translate("", variables, true).unwrap().config
}

fn refusal(text: &str) -> String {
    translate(text, "", false).err().unwrap_or_else(|| panic!("it was accepted: {text}"))
}

fn effective(config: &Config) -> BTreeMap<&'static str, String> {
    let all = config.effective_properties().into_iter();
    all.map(|it| (it.property.name, it.value.unwrap_or_default())).collect()
}

fn security<'a>(config: &'a Config, listener: &str) -> &'a ListenerSecurity {
    &config.security.listeners[&ListenerName::parse(listener).unwrap()]
}

fn users(config: &Config, listener: &str) -> Vec<String> {
    security(config, listener).users.iter().map(|user| format!("{}={}", user.name, *user.password)).collect()
}

fn client_auth(config: &Config, listener: &str) -> ClientAuth {
    security(config, listener).tls.as_ref().unwrap().client_auth
}

fn keystore(config: &Config, listener: &str) -> String {
    format!("{:?}", security(config, listener).tls.as_ref().unwrap().keystore)
}

#[test]
fn keytabs_come_from_properties_and_jaas_files() {
    let text = format!("{KRAFT}{SASL}sasl.enabled.mechanisms=");
    let variables = "
        KAFKA_LISTENER_NAME_EXTERNAL_GSSAPI_SASL_JAAS_CONFIG=a.Krb5LoginModule required keyTab=/c principal=kafka/out;
        KAFKA_LISTENER_NAME_EXTERNAL_SASL_KERBEROS_PRINCIPAL_TO_LOCAL_RULES=RULE:[1:$1]/L
        KAFKA_OPTS=-Djava.security.auth.login.config=/kerberos -Djava.security.krb5.conf=/krb5";
    let error = translate(&text, variables, true).err().unwrap();
    assert!(error.contains("KRB5_CONFIG=/krb5"), "{error}");
    let config = translate(&text, &format!("{variables}\nKRB5_CONFIG=/krb5"), true).unwrap().config;
    for (listener, keytab, principal, rules) in [
        ("INTERNAL", "/a\"b", "kafka/in@R", None),
        ("EXTERNAL", "/c", "kafka/out", Some("RULE:[1:$1]/L".into())),
    ] {
        let expected = KerberosConfig { keytab: keytab.into(), principal: principal.into(), rules };
        assert_eq!(security(&config, listener).kerberos, Some(expected));
    }
    assert!(!security(&config, "GRPC").mechanisms.is_empty(), "it still requires authentication");
}

#[test]
fn toml_with_a_mistake_is_not_taken_for_kafkas_file() {
    for (name, text, is_kafkas) in [
        ("server.properties", KRAFT, true),
        ("kafka.conf", KRAFT, true),
        ("server.properties", "compression.type=lz4", true),
        ("server.properties", "broker.id=1", true),
        ("node.toml", KRAFT, false),
        ("server.properties", "log.dirs=\"/data\"\nnode.id=1", false),
        ("server.properties", "log.dirs=[\"/data\"]\nbroker.rack=unquoted", false),
        ("null", "", false),
    ] {
        assert_eq!(KafkaSetup::is_kafka_file(Path::new(name), text), is_kafkas, "{name}: {text}");
    }
}

#[test]
fn a_combined_node_gets_the_listeners_that_kafka_lacks() {
    let config = file(
        "process.roles=broker,controller\nnode.id=7\ncontroller.quorum.bootstrap.servers=localhost:9093\n\
         listeners=PLAINTEXT://:9092,CTRL://:9093\ncontroller.listener.names=CTRL\nlog.dirs=logs\n\
         metadata.log.dir=logs\nsocket.send.buffer.bytes=102400\nqueued.max.request.bytes=-1",
    );
    let effective = effective(&config);
    assert_eq!(effective["listeners"], "PLAINTEXT://:9092,CONTROLLER://:9093,GRPC://:7092,HTTP://:8092");
    assert!(
        effective["advertised.listeners"]
            .starts_with("PLAINTEXT://this-host:9092,CONTROLLER://localhost:9093,GRPC://this-host:7092")
    );
    assert_eq!(effective["controller.quorum.voters"], "7@localhost:9093");
    assert_eq!(effective["metadata.log.dir"], "/base/logs/__metadata");
    let warnings = config.warnings.join("\n");
    assert!(warnings.contains("these settings have no effect: socket.send.buffer.bytes"), "{warnings}");
    assert!(warnings.contains("queued.max.request.bytes has no effect"), "{warnings}");
}

#[test]
fn a_supplied_listener_has_the_protocol_of_its_entry_in_the_map() {
    let config = file(&format!(
        "{KRAFT}listener.security.protocol.map=INTERNAL:PLAINTEXT,EXTERNAL:PLAINTEXT,CONTROLLER:SSL,GRPC:SASL_SSL\n\
         ssl.keystore.location=node.pem\nssl.truststore.location=ca.pem"
    ));
    assert_eq!(security(&config, "GRPC").protocol, SecurityProtocol::SaslSsl);
}

#[test]
fn remedies_are_spelled_as_the_images_read_them() {
    let variables = "KAFKA_LISTENERS=A-B://:9092\nKAFKA_LISTENER_SECURITY_PROTOCOL_MAP=A-B:PLAINTEXT\n\
                     KAFKA_INTER_BROKER_LISTENER_NAME=A-B\n\
                     KAFKA_LISTENER_NAME_A___B_SASL_OAUTHBEARER_PRINCIPAL_PREFIX=x:\n\
                     KAFKA_LISTENER_NAME_A___B_SASL_OAUTHBEARER_JWKS_ENDPOINT_URL=https://id/keys";
    let error = translate("", variables, true).err().unwrap();
    let waivers = ["ISSUER", "AUDIENCE"]
        .map(|it| format!("KAFKA_LISTENER_NAME_A___B_SASL_OAUTHBEARER_ALLOW_UNVERIFIED_{it}=true"));
    assert!(waivers.iter().all(|line| error.contains(line)), "{error}");
    container(&format!("{variables}\n{}", waivers.join("\n")));
}

#[test]
fn supplied_listeners_bind_no_wider_and_nodes_on_one_host_get_different_ports() {
    let listeners = |id: u16| {
        let config = file(&format!(
            "node.id={id}\nprocess.roles=broker\ncontroller.quorum.voters=9@localhost:9093\n\
             listeners=OUT://:{},PLAINTEXT://127.0.0.1:{}\nlistener.security.protocol.map=OUT:PLAINTEXT",
            19092 + id,
            9092 + id
        ));
        effective(&config)["listeners"].clone()
    };
    assert!(listeners(0).ends_with("GRPC://127.0.0.1:7092,HTTP://127.0.0.1:8092"));
    assert!(listeners(2).ends_with("GRPC://127.0.0.1:7094,HTTP://127.0.0.1:8094"));
    let controller = file(
        "node.id=9\nprocess.roles=controller\ncontroller.quorum.voters=9@c:9093\nlisteners=CONTROLLER://c:9093",
    );
    assert_eq!(effective(&controller)["listeners"], "CONTROLLER://c:9093,HTTP://c:8093");
}

#[test]
fn kafkas_other_names_units_and_ids_are_accepted() {
    let config = file(
        "broker.id=0\nlog.dir=/one\nport=9192\nadvertised.host.name=old\nlog.retention.hours=1\nlog.retention.minutes=2\n\
         log.roll.hours=1\nauto.create.topics.enable=FALSE \nbroker.rack=1\nlog.cleaner.min.cleanable.ratio=.5\n\
         cluster.id=MkU3OEVBNTcwNTJENDM2Qk\nmax.connections=5000\nmax.connections.per.ip=50\nauthorizer.class.name=\n\
         zookeeper.connect=zk\noffsets.topic.replication.factor=1",
    );
    let effective = effective(&config);
    let names = [
        "node.id",
        "log.dirs",
        "log.retention.ms",
        "log.roll.ms",
        "auto.create.topics.enable",
        "broker.rack",
    ];
    assert_eq!(names.map(|name| &effective[name]), ["0", "/one", "120000", "3600000", "false", "1"]);
    assert!(
        effective["advertised.listeners"].starts_with("PLAINTEXT://old:9192,CONTROLLER://127.0.0.1:6192")
    );
    assert_eq!(config.cluster_id, Some(ClusterId::of_text("MkU3OEVBNTcwNTJENDM2Qk")));
    assert_eq!(config.cluster_id_text.as_deref(), Some("MkU3OEVBNTcwNTJENDM2Qk"));
    assert!(!config.security.authorizer);
}

#[test]
fn what_affects_security_durability_or_identity_is_never_ignored() {
    for (lines, expected) in [
        (
            "ssl.cipher.suites=TLS_AES_256_GCM_SHA384",
            "server.properties:11: ssl.cipher.suites: cannot be honoured",
        ),
        (
            "listener.name.external.plain.sasl.server.callback.handler.class=com.example.Ldap",
            "no Java classes",
        ),
        ("authorizer.class.name=com.example.Ranger", "authorizer.class.name"),
        ("config.providers=file\nssl.key.password=${file:a:b}", "config provider"),
        ("sasl.oauthbearer.groups.claim.name=groups", "configs alter --cluster"),
        ("min.insync.replicas=many", "min.insync.replicas"),
        ("log.retention.hours=soon", "log.retention.hours"),
        ("controller.quorum.voters=", "controller.quorum.voters: is missing"),
        (
            "controller.quorum.voters=\nprocess.roles=\nzookeeper.connect=zk\noffsets.topic.replication.factor=1\nnode.id=2",
            "its id is 2",
        ),
        ("controller.quorum.voters=", "set controller.quorum.voters=1@kafka:9093"),
        ("broker.id=2", "but `node.id` is 1"),
        (
            "controller.quorum.voters=\ncontroller.quorum.bootstrap.servers=a:9093,b:9093",
            "voters=ID@a:9093,ID@b:9093",
        ),
        ("controller.quorum.voters=\ncontroller.quorum.bootstrap.servers=other:9093", "voters=ID@other:9093"),
        (
            "listener.security.protocol.map=INTERNAL:PLAINTEXT,EXTERNAL:SASL_SSL",
            "EXTERNAL would use Kerberos",
        ),
        ("listener.security.protocol.map=INTERNAL:PLAINTEXT", "EXTERNAL has no security protocol"),
    ] {
        let error = refusal(&format!("{KRAFT}{lines}"));
        assert!(error.contains(expected), "{lines}: {error}");
    }
    file(&format!(
        "{KRAFT}delete.topic.enable=true\nssl.enabled.protocols=TLSv1.2,TLSv1.3\nbroker.heartbeat.interval.ms=2000\nlog.segment.bytes=1024"
    ));
}

#[test]
fn a_broker_with_zookeeper_starts_only_if_nothing_suggests_other_brokers() {
    const ONE: &str = "KAFKA_BROKER_ID=1\nKAFKA_ZOOKEEPER_CONNECT=zk:2181\nKAFKA_ADVERTISED_LISTENERS=PLAINTEXT://k:29092\n";
    const FACTOR: &str = "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=1\n";
    let single = effective(&container(&format!("{ONE}{FACTOR}")));
    assert_eq!(
        single["listeners"],
        "PLAINTEXT://:29092,CONTROLLER://127.0.0.1:7093,GRPC://:7092,HTTP://:8092"
    );
    assert_eq!(single["log.dirs"], "/var/lib/kafka/data");
    assert_eq!(effective(&container("VLTAVA_DEFAULT_LOG_DIR=/volume"))["log.dirs"], "/volume");
    for sign in ["", "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=3", &format!("{FACTOR}KAFKA_BROKER_ID=2")] {
        let error = translate("", &format!("{ONE}{sign}"), true).err().unwrap();
        assert!(
            error.starts_with("KAFKA_ZOOKEEPER_CONNECT: ")
                && error.contains("KAFKA_CONTROLLER_QUORUM_VOTERS"),
            "{error}"
        );
    }
    let voter = container(&format!("{ONE}KAFKA_CONTROLLER_QUORUM_VOTERS=1@k:7093,2@l:7093,3@m:7093"));
    assert!(voter.roles == Roles::Both && effective(&voter)["listeners"].contains("CONTROLLER://:7093"));
    assert_eq!(container(&format!("{ONE}KAFKA_CONTROLLER_QUORUM_VOTERS=2@l:7093")).roles, Roles::Broker);
}

#[test]
fn of_brokers_with_zookeeper_only_the_one_with_id_1_forms_a_cluster_alone() {
    const BROKER: &str =
        "zookeeper.connect=zk\noffsets.topic.replication.factor=1\nlisteners=PLAINTEXT://127.0.0.1:9092\n";
    const VOTERS: &str = "controller.quorum.voters=0@127.0.0.1:6092";
    let conflicts = |lines: &str| file(&format!("{BROKER}{lines}")).identity_conflicts;
    assert!(conflicts("broker.id=1").is_empty());
    let refusal = ConfigErrors(conflicts("broker.id=0")).to_string();
    assert!(refusal.contains(&format!("if it is the only one, set {VOTERS}")), "{refusal}");
    assert!(conflicts(&format!("broker.id=0\n{VOTERS}")).is_empty());
}

#[test]
fn a_single_node_with_sasl_between_brokers_generates_its_certificates() {
    let text = format!(
        "{KRAFT}{SASL}authorizer.class.name=kafka.security.authorizer.AclAuthorizer\nsuper.users=User:admin"
    );
    let Translation { config, credentials, .. } = translate(&text, "", false).unwrap();
    let credentials = credentials.unwrap();
    assert_eq!(credentials.dir, Path::new("/data/node-credentials"));
    assert!(credentials.hosts.contains(&"kafka".to_owned()));
    assert_eq!(effective(&config)["super.users"], format!("User:admin;User:{NODE}"));
    assert_eq!(security(&config, "GRPC").protocol, SecurityProtocol::SaslSsl);
    assert_eq!(client_auth(&config, "CONTROLLER"), ClientAuth::Required);
    assert_eq!(security(&config, "HTTP").protocol, SecurityProtocol::Ssl);
    assert_eq!(security(&config, "GRPC").names.name("CN=vltava-node").unwrap(), NODE);
    assert_ne!(security(&config, "EXTERNAL").names.name("CN=vltava-node").unwrap(), NODE);
    assert!(!config.console && !config.security.metrics_open);
    assert_eq!(users(&config, "EXTERNAL"), ["alice=1234"]);
    for listener in ["INTERNAL", "GRPC", "HTTP"] {
        assert_eq!(users(&config, listener), ["admin=a,b:c"]);
    }
}

#[test]
fn several_nodes_with_sasl_between_brokers_need_certificates_of_their_own() {
    let stores = "ssl.keystore.location=a.jks\nssl.truststore.location=company.jks\n";
    let text = format!("{KRAFT}{SASL}{THREE_VOTERS}{stores}");
    let error = refusal(&text);
    assert!(
        error.contains("vltava security init") && error.contains("listener.name.grpc.ssl.keystore.location"),
        "{error}"
    );
    let remedy = "listener.name.grpc.ssl.keystore.location=node.pem\nlistener.name.grpc.ssl.truststore.location=ca.pem\n";
    let config = file(&format!("{text}{remedy}"));
    assert!(keystore(&config, "CONTROLLER").contains("/base/node.pem"));
    assert_eq!(client_auth(&config, "CONTROLLER"), ClientAuth::Required);
    assert!(
        refusal(&format!("{text}{remedy}process.roles=broker\nnode.id=4")).contains("write CONTROLLER:SSL")
    );
    let without_authority = remedy.lines().next().unwrap();
    assert!(
        refusal(&format!("{text}{without_authority}")).contains("listener.name.grpc.ssl.truststore.location")
    );
}

#[test]
fn nodes_reuse_the_certificates_with_which_kafkas_brokers_authenticated() {
    let Translation { config, credentials, .. } =
        translate(&format!("{KRAFT}{MUTUAL_TLS}{THREE_VOTERS}"), "", false).unwrap();
    assert_eq!(credentials, None);
    for listener in ["GRPC", "CONTROLLER", "HTTP"] {
        assert!(keystore(&config, listener).contains("inner.jks"), "{listener}");
        assert_eq!(client_auth(&config, listener), ClientAuth::Required, "{listener}");
    }
}

#[test]
fn the_anonymous_user_never_becomes_a_super_user() {
    let text = format!("{KRAFT}authorizer.class.name=StandardAuthorizer\n");
    assert_eq!(effective(&file(&text))["super.users"], format!("User:{NODE}"));
    assert!(refusal(&format!("{text}{THREE_VOTERS}")).contains("anonymous nodes would be denied"));
    let chosen = file(&format!("{text}{THREE_VOTERS}super.users=User:ANONYMOUS"));
    assert!(chosen.security.dialing.is_none());
}

#[test]
fn the_console_of_a_secured_setup_is_off_unless_it_is_asked_for() {
    const LOCAL: &str = "controller.quorum.voters=1@localhost:9093\nlisteners=PLAINTEXT://localhost:9092";
    let secured = format!("{LOCAL},SASL_PLAINTEXT://:9094\nsasl.enabled.mechanisms=SCRAM-SHA-512\n");
    assert!(file(LOCAL).console && !file(&secured).console);
    assert!(file(&format!("{secured}console.enable=true")).console);
}

#[test]
fn a_jaas_file_has_users_for_all_listeners_or_for_one() {
    let text = format!("{KRAFT}{}", SASL.lines().take(3).collect::<Vec<_>>().join("\n"));
    let options = |path| format!("KAFKA_OPTS=-Xmx1g -Djava.security.auth.login.config={path}");
    let config = translate(&text, &options("/jaas"), false).unwrap().config;
    assert_eq!([users(&config, "INTERNAL"), users(&config, "EXTERNAL")], [["all=1"], ["outer=2"]]);
    let error = translate(&text, &options("/missing"), false).err().unwrap();
    assert!(error.contains("KAFKA_OPTS: the JAAS file /missing cannot be read"), "{error}");
    for module in
        ["com.example.Ldap required user_a=hush;", "PlainLoginModule required user_a=\"${hush}\";", "hush"]
    {
        let error = refusal(&format!("{text}\nlistener.name.external.plain.sasl.jaas.config={module}"));
        assert!(error.contains("cannot be used") && !error.contains("hush"), "{error}");
    }
}

#[test]
fn variables_override_the_file_and_name_the_secrets() {
    let variables = "KAFKA_NODE_ID=2\nKAFKA_CONTROLLER_QUORUM_VOTERS=2@kafka:9093\nCLUSTER_ID=any text\nKAFKA_HEAP_OPTS=-Xmx1g\n\
                     KAFKA_PORT=tcp://10.0.0.1:9092\nKAFKA_NUM_PARTITIONS=3\nKAFKA_CFG_NUM_PARTITIONS=4\n\
                     KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=INTERNAL:PLAINTEXT,EXTERNAL:SSL\n\
                     KAFKA_SSL_KEYSTORE_FILENAME=k.jks\nKAFKA_SSL_KEYSTORE_CREDENTIALS=creds";
    let translation = translate(KRAFT, variables, true).unwrap();
    assert!(translation.to_toml().contains("ssl.keystore.password = \"123456\"\n"));
    let config = translation.config;
    assert!(keystore(&config, "EXTERNAL").contains("/etc/kafka/secrets/k.jks"));
    assert_eq!(
        ["node.id", "num.partitions", "cluster.id.text"].map(|it| effective(&config)[it].clone()),
        ["2", "3", "any text"]
    );
    assert!(
        config.warnings.contains(&"these settings have no effect: KAFKA_HEAP_OPTS".to_owned()),
        "{:?}",
        config.warnings
    );
    let error = translate(KRAFT, "KAFKA_NUM_PARTITIONS=some", true).err().unwrap();
    assert!(error.starts_with("KAFKA_NUM_PARTITIONS: "), "{error}");
    assert!(effective(&container(""))["advertised.listeners"].starts_with("PLAINTEXT://localhost:9092"));
}

#[test]
fn containers_replicate_directly_even_if_kafkas_brokers_used_published_ports() {
    let published = "KAFKA_ADVERTISED_LISTENERS=INTERNAL://host.docker.internal:19092";
    let config = translate(&format!("{KRAFT}{THREE_VOTERS}"), published, true).unwrap().config;
    assert_eq!(config.advertised.get(&ListenerName::Grpc).unwrap().to_string(), "kafka:7092");
    let bound = "KAFKA_LISTENERS=INTERNAL://kafka:1,CONTROLLER://kafka:9093\nKAFKA_ADVERTISED_LISTENERS=INTERNAL://10.0.0.1:2";
    let config = translate(&format!("{KRAFT}{THREE_VOTERS}"), bound, true).unwrap().config;
    assert_eq!(config.advertised.get(&ListenerName::Grpc).unwrap().to_string(), "kafka:7092");
}

#[test]
fn variables_that_complete_a_file_also_protect_the_supplied_listeners() {
    let text = format!("{KRAFT}{MUTUAL_TLS}ssl.client.auth=none");
    let config =
        translate(&text, "KAFKA_LISTENER_NAME_INTERNAL_SSL_CLIENT_AUTH=required\nKAFKA_NODE_ID=2", false)
            .unwrap()
            .config;
    assert_eq!(client_auth(&config, "GRPC"), ClientAuth::Required);
    assert!(config.warnings.iter().any(|warning| warning.contains("KAFKA_NODE_ID is ignored")));
    let error = translate(&text, "KAFKA_SSL_CLIENT_AUTH=required", false).err().unwrap();
    assert!(error.contains("differs from the environment variable KAFKA_SSL_CLIENT_AUTH"), "{error}");
}

#[test]
fn bitnamis_client_authentication_applies_to_the_controller_too() {
    let variables = "KAFKA_CFG_NODE_ID=1\nKAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=INTERNAL:SSL,EXTERNAL:SSL,CONTROLLER:SSL\n\
                     KAFKA_TLS_CLIENT_AUTH=none\nKAFKA_TLS_CONTROLLER_CLIENT_AUTH=required";
    let config = translate(&format!("{KRAFT}{THREE_VOTERS}"), variables, true).unwrap().config;
    assert_eq!(client_auth(&config, "CONTROLLER"), ClientAuth::Required);
}

#[test]
fn bitnamis_users_and_directory_are_used() {
    const SETUP: &str = "KAFKA_CFG_NODE_ID=0\nKAFKA_CFG_LISTENERS=IN://:9092,CLIENT://:9095\nKAFKA_INTER_BROKER_LISTENER_NAME=IN\n\
                         KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=IN:PLAINTEXT,CLIENT:SASL_PLAINTEXT\n";
    let config = container(&format!("{SETUP}KAFKA_CLIENT_USERS=a,b\nKAFKA_CLIENT_PASSWORDS=1;2"));
    assert_eq!(users(&config, "CLIENT"), ["a=1", "b=2"]);
    assert_eq!(security(&config, "CLIENT").mechanisms.len(), 3);
    assert!(users(&config, "GRPC").is_empty());
    assert_eq!(effective(&config)["log.dirs"], "/bitnami/kafka/data");
    let chosen = container(&format!("{SETUP}KAFKA_CLIENT_PASSWORDS=bitnami"));
    assert!(chosen.warnings.iter().any(|warning| warning.contains("default password")));
    let published = container("KAFKA_CFG_ADVERTISED_LISTENERS=PLAINTEXT://localhost:29092");
    assert!(effective(&published)["listeners"].starts_with("PLAINTEXT://:9092,"));
    let with_file = container(&format!("{SETUP}KAFKA_OPTS=-Djava.security.auth.login.config=/jaas"));
    assert_eq!(users(&with_file, "CLIENT"), ["all=1"]);
    assert!(
        translate("", &format!("{SETUP}KAFKA_CLIENT_USERS=a,b"), true).err().unwrap().contains("2 users")
    );
}

#[test]
fn the_added_listeners_inherit_the_choice_of_the_inter_broker_listener() {
    let admits_anonymous = |inter_broker: &str, more: &str| {
        let text = format!(
            "zookeeper.connect=zk:2181\noffsets.topic.replication.factor=1\n\
             listeners=IN://:9092,OUT://:9094\ninter.broker.listener.name=IN\nsasl.enabled.mechanisms=SCRAM-SHA-512\n\
             listener.security.protocol.map=OUT:SASL_PLAINTEXT,IN:{inter_broker}\nssl.keystore.location=/node.pem\n\
             ssl.truststore.location=/ca.pem\n{more}"
        );
        let listeners = translate(&text, "", false)?.config.security.listeners;
        let is_open = |name| !listeners[&name].protocol.has_logins() && !listeners[&name].needs_certificate();
        Ok::<_, String>([ListenerName::Grpc, ListenerName::Controller].map(is_open))
    };
    assert_eq!(admits_anonymous("PLAINTEXT", ""), Ok([true, true]));
    assert_eq!(admits_anonymous("PLAINTEXT,CONTROLLER:SSL", ""), Ok([true, false]));
    assert_eq!(admits_anonymous("SASL_PLAINTEXT", ""), Ok([false, false]));
    assert_eq!(admits_anonymous("SSL", "listener.name.in.ssl.client.auth=required"), Ok([false, false]));
    assert_eq!(admits_anonymous("SSL", "listener.name.in.ssl.client.auth=none"), Ok([true, true]));
    let error = admits_anonymous("SSL", "").unwrap_err();
    assert!(error.contains("\n    listener.name.in.ssl.client.auth=none"), "{error}");
}

#[test]
fn a_generated_principal_is_kept_and_never_replaced_silently() {
    let text = format!("{KRAFT}authorizer.class.name=StandardAuthorizer\n");
    assert_eq!(effective(&file(&format!("{text}log.dirs=/used")))["super.users"], "User:stored");
    assert!(refusal(&format!("{text}log.dirs=/locked")).contains("principal cannot be read"));
}

const CONFLUENT: &str = "KAFKA_NODE_ID=1\nKAFKA_LISTENERS=PLAINTEXT://:9092,CLIENT://:9095\n\
                         KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=PLAINTEXT:PLAINTEXT,CLIENT:SASL_PLAINTEXT\n";

#[test]
fn a_stray_bitnami_variable_decides_neither_the_directory_nor_a_user() {
    for stray in ["ALLOW_PLAINTEXT_LISTENER=yes", "KAFKA_KRAFT_CLUSTER_ID=a", "KAFKA_CFG_NODE_ID=1"] {
        let config = container(&format!("{CONFLUENT}{stray}"));
        assert_eq!(effective(&config)["log.dirs"], "/var/lib/kafka/data", "{stray}");
        assert!(users(&config, "CLIENT").is_empty(), "{stray}");
    }
}

#[test]
fn data_outside_the_volume_is_still_found_and_gets_a_warning() {
    for has_data in [false, true] {
        let read_file = |path: &Path| match path.to_str() {
            Some("/bitnami/kafka/data/vltava.meta") if has_data => Err(io::Error::other("it is binary")),
            Some("/proc/self/mounts") => {
                Ok("overlay / overlay rw\n/dev/a /var/lib/kafka/data ext4 rw\n".into())
            }
            _ => files(path),
        };
        let variables = format!("{CONFLUENT}ALLOW_PLAINTEXT_LISTENER=yes");
        let config = translate_with("", &variables, true, &read_file).unwrap().config;
        assert_eq!(effective(&config)["log.dirs"] == "/bitnami/kafka/data", has_data);
        assert_eq!(config.warnings.concat().contains("not on the volume at /var/lib/kafka/data"), has_data);
    }
}

#[test]
fn bitnamis_default_password_is_never_added() {
    let setup = CONFLUENT.replace("KAFKA_", "KAFKA_CFG_") + "KAFKA_INTER_BROKER_LISTENER_NAME=CLIENT\n";
    for (named, variable) in [
        ("", "KAFKA_CLIENT_PASSWORDS"),
        ("KAFKA_CLIENT_USERS=a", "KAFKA_CLIENT_PASSWORDS"),
        ("KAFKA_INTER_BROKER_USER=a", "KAFKA_INTER_BROKER_PASSWORD"),
    ] {
        let error = translate("", &format!("{setup}{named}"), true).err().unwrap();
        assert!(error.contains(variable), "{error}");
    }
    for named in [
        "KAFKA_CLIENT_USERS=a\nKAFKA_CLIENT_PASSWORDS=1",
        "KAFKA_INTER_BROKER_USER=a\nKAFKA_INTER_BROKER_PASSWORD=1",
        "KAFKA_SASL_SERVER_USERS=a:1",
    ] {
        assert_eq!(users(&container(&format!("{setup}{named}")), "CLIENT"), ["a=1"], "{named}");
    }
}

#[test]
fn a_file_that_names_no_cluster_is_refused() {
    for text in ["", "# Managed by a template", "num.partitions=3"] {
        assert!(refusal(text).contains("check that the file is complete"), "{text}");
    }
    assert_eq!(effective(&file("log.dirs=/used"))["log.dirs"], "/used", "release 0.5.0 has started it");
}

#[test]
fn a_mistake_in_the_syntax_is_named_in_one_error() {
    for (line, expected) in [
        ("log.dir=\"/data\"", "remove the quotes"),
        ("ssl.endpoint.identification.algorithm=\"\"", "remove the quotes"),
        ("log.retention.hours=168 # a week", "\"168 # a week\" is not a whole number"),
        ("\u{a0}authorizer.class.name=StandardAuthorizer", "U+00A0"),
    ] {
        let text = format!("{KRAFT}{line}");
        assert!(KafkaSetup::is_kafka_file(Path::new("server.properties"), &text), "{line}");
        let error = refusal(&text);
        assert!(error.contains(expected) && error.matches("server.properties").count() == 1, "{error}");
    }
}

#[test]
fn the_last_jaas_option_counts_and_a_password_that_java_misreads_gets_a_warning() {
    let option = "-Djava.security.auth.login.config";
    let variables =
        format!("{CONFLUENT}KAFKA_SASL_ENABLED_MECHANISMS=PLAIN\nKAFKA_OPTS={option}=/no {option}=/jaas");
    assert_eq!(users(&container(&variables), "CLIENT"), ["all=1"]);
    let config = file(&format!("{KRAFT}{}", SASL.replace("1234", "é")));
    assert!(config.warnings.concat().contains("of EXTERNAL is not ASCII"));
}

#[test]
fn a_log_directory_that_a_template_has_not_filled_in_keeps_a_new_node_from_starting() {
    for (line, conflicts) in [("log.dirs=", 1), ("log.dirs=${DATA}/kafka", 1), ("log.dirs=\nlog.dirs=/a", 0)]
    {
        assert_eq!(file(&format!("{KRAFT}{line}")).identity_conflicts.len(), conflicts, "{line}");
    }
}

#[test]
fn the_truststore_of_an_identity_provider_is_taken_from_the_jaas_options() {
    let text = format!(
        "{KRAFT}{SASL}sasl.enabled.mechanisms=OAUTHBEARER\n\
         listener.name.external.oauthbearer.sasl.oauthbearer.jwks.endpoint.url=https://id/keys\n\
         listener.name.external.oauthbearer.sasl.oauthbearer.expected.issuer=id\n\
         listener.name.external.oauthbearer.sasl.oauthbearer.allow.unverified.audience=true\n\
         listener.name.external.oauthbearer.sasl.jaas.config=OAuthBearerLoginModule required \
         ssl.truststore.location='/id.pem' clientSecret=hunter2;"
    );
    let config = translate(&text, "", false).unwrap().config;
    let tokens = config.security.listeners[&ListenerName::Grpc].tokens.clone().unwrap();
    assert_eq!(tokens.web.truststore, Some(vltava_transport::Pem::File("/id.pem".into())));
    let warnings = config.warnings.join("\n");
    assert!(warnings.contains("ignored: clientSecret") && !warnings.contains("hunter2"), "{warnings}");
}

#[test]
fn a_tuning_value_moves_to_the_bound_that_is_closest_to_its_meaning_in_kafka() {
    for [name, value, expected] in [
        ["group.streams.session.timeout.ms", "501", "1000"],
        ["remote.log.manager.task.interval.ms", "30000", "4000"],
        ["group.min.session.timeout.ms", "-1", "0"],
        ["log.cleaner.backoff.ms", "0", "100"],
        ["connections.max.idle.ms", "-1", "9223372036854775807"],
        ["group.max.size", "-1", "2147483647"],
        ["queued.max.request.bytes", "-1", "536870912"],
    ] {
        let config = file(&format!("{KRAFT}{name}={value}"));
        assert_eq!(effective(&config)[name], expected, "{name}");
        assert!(config.warnings.iter().any(|it| it.starts_with(name)), "{:?}", config.warnings);
    }
    assert!(file(&format!("{KRAFT}group.min.session.timeout.ms=0")).groups.session_timeout.min.is_zero());
}

#[test]
fn a_bound_that_conflicts_with_other_settings_does_not_prevent_the_start() {
    let config = file(&format!("{KRAFT}group.streams.num.standby.replicas=20\ngroup.share.max.size=5000"));
    assert_eq!(config.groups.streams_standby_replicas, 0);
    assert_eq!(config.groups.share_size_max, 1000);
    assert!(config.warnings.iter().any(|it| it.contains("10 conflicts")), "{:?}", config.warnings);
}

#[test]
fn topic_deletion_can_be_disabled() {
    assert!(file(KRAFT).can_delete_topics);
    assert!(!file(&format!("{KRAFT}delete.topic.enable=False")).can_delete_topics);
}
