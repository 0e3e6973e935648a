//! Encryption, logins and ACLs: what users may do, what unauthenticated clients are told, and how a running
//! cluster is secured.

use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bytes::Bytes;
use vltava_kafka::client::Call;
use vltava_kafka::messages::metadata_request::MetadataRequest;
use vltava_load::connection::Connection;
use vltava_load::{RequestError, Security};
use vltava_model::ErrorCode;
use vltava_tests::cli::CommandOutput;
use vltava_tests::load::{Load, LoadOptions};
use vltava_tests::{Cluster, ClusterOptions, Role, machine, wait};

use crate::inputs::{encoded, refuses_to_start};
use crate::requests;
use crate::support::{RECOVERY, conclude, create, progress, wait_in_sync};

const TOPIC: &str = "orders";
const PASSWORD: &str = "Moldau-430";

/// Three nodes whose listeners are all secured, with a topic and a user without ACLs.
fn closed(extra: &str) -> Cluster {
    let cluster =
        Cluster::with(ClusterOptions { closed: true, extra: extra.to_owned(), ..ClusterOptions::default() });
    create(&cluster, TOPIC, 1, 3, &[]);
    cluster.cli_with(&["users", "create", "alice"], PASSWORD.as_bytes()).ok();
    cluster
}

/// Runs a command against one node only, with a short timeout.
fn ask(cluster: &Cluster, id: u32, login: Option<&Path>, args: &[&str]) -> CommandOutput {
    let server = format!("127.0.0.1:{}", cluster.node(id).grpc);
    cluster.cli_as(login, &[&["--server", &server, "--timeout", "10s"], args].concat(), b"")
}

/// The administrator's command config.
fn admin(cluster: &Cluster) -> PathBuf {
    cluster.scratch().join("admin.properties")
}

#[track_caller]
fn fails(cluster: &Cluster, ran: &CommandOutput, words: &[&str]) {
    assert_ne!(ran.code, Some(0), "{ran:?}\n{}", cluster.logs());
    for word in words {
        assert!(ran.err.contains(word), "it does not say '{word}': {ran:?}\n{}", cluster.logs());
    }
}

/// Waits until any node logs a line with all these words: changes are logged by the active controller.
#[track_caller]
fn wait_any_log_line(cluster: &Cluster, words: &[&str]) {
    let found = wait::until("a line of a log", Duration::from_secs(10), || {
        let has =
            |id: &u32| cluster.log(*id).lines().any(|line| words.iter().all(|word| line.contains(word)));
        if cluster.ids().iter().any(has) { Ok(()) } else { Err(format!("no node has one with {words:?}")) }
    });
    found.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
}

/// Waits until a node's log has a line with all these words.
#[track_caller]
fn logs(cluster: &Cluster, id: u32, words: &[&str]) {
    let found = wait::until("a line of the log", Duration::from_secs(10), || {
        let log = cluster.log(id);
        let has = log.lines().any(|line| words.iter().all(|word| line.contains(word)));
        if has { Ok(()) } else { Err(format!("node {id} has none with {words:?}")) }
    });
    found.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
}

/// A Kafka protocol connection to one node.
struct Kafka {
    runtime: tokio::runtime::Runtime,
    connection: Connection,
}

impl Kafka {
    fn open(port: u16, security: &Security) -> Result<Self, RequestError> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("it starts");
        let address = format!("127.0.0.1:{port}");
        let connection = runtime.block_on(Connection::open(&address, "tests", security))?;
        Ok(Self { runtime, connection })
    }

    fn ask<R: Call>(&self, version: i16, request: &R) -> R::Response {
        let answer = self.connection.call(version, request);
        self.runtime.block_on(answer).unwrap_or_else(|trouble| panic!("{}: {trouble}", R::KEY.name()))
    }

    /// Whether the connection was closed, probed with a Metadata request, which needs no rights.
    fn is_closed(&self) -> bool {
        let request = MetadataRequest { topics: None, ..MetadataRequest::default() };
        self.runtime.block_on(self.connection.call(12, &request)).is_err()
    }

    /// The names of all topics that the user may see.
    fn topics(&self) -> Vec<String> {
        let answer = self.ask(12, &MetadataRequest { topics: None, ..MetadataRequest::default() });
        answer.topics.into_iter().filter_map(|topic| topic.name).collect()
    }

    /// Appends a batch; returns the error code and the throttle time.
    fn produce(&self, topic: &str, batch: Bytes) -> (i16, Duration) {
        let answer = self.ask(9, &requests::produce(topic, [0; 16], 0, batch));
        let throttled = Duration::from_millis(u64::try_from(answer.throttle_time_ms).unwrap_or_default());
        (answer.responses[0].partition_responses[0].error_code, throttled)
    }
}

#[test]
fn users_are_limited_by_acls_and_quotas() {
    let mut cluster = closed("quota.window.num = 2\n");
    create(&cluster, "secrets", 1, 3, &[]);
    let alice = cluster.login("alice", PASSWORD);
    let may = ["--producer", "--consumer", "--topic", TOPIC, "--group", "billing"];
    cluster.cli(&[&["acls", "add", "--allow", "alice"], &may[..]].concat()).ok();
    cluster.cli(&["quotas", "set", "--user", "alice", "producer_byte_rate=100KiB"]).ok();
    let (admin, last) = (admin(&cluster), ["acls", "can-i", "alice", "read", "--group", "billing"]);
    for id in cluster.ids() {
        // Brokers learn of changes one after the other.
        let known = wait::until("the entries to be known", RECOVERY, || {
            let asked = ask(&cluster, id, Some(&admin), &last);
            if asked.code == Some(0) { Ok(()) } else { Err(format!("{asked:?}")) }
        });
        known.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    }

    // By gRPC.
    let run = |args: &[&str], input: &[u8]| cluster.cli_as(Some(&alice), args, input);
    run(&["produce", TOPIC], b"by gRPC\n").ok();
    fails(&cluster, &run(&["produce", "secrets"], b"x\n"), &["TOPIC_AUTHORIZATION_FAILED"]);
    fails(&cluster, &run(&["consume", "secrets", "--from-beginning"], b""), &["TOPIC_AUTHORIZATION_FAILED"]);
    fails(&cluster, &run(&["users", "list"], b""), &["CLUSTER_AUTHORIZATION_FAILED"]);
    fails(&cluster, &run(&["cluster", "health", "--wait"], b""), &["it is not known whether"]);
    let listed = run(&["topics", "list"], b"").ok();
    assert!(listed.contains(TOPIC) && !listed.contains("secrets"), "{listed}");
    for (topic, code, answer) in [(TOPIC, 0, "yes: "), ("secrets", 6, "no: ")] {
        let asked = cluster.cli(&["acls", "can-i", "alice", "write", topic]);
        assert!(asked.code == Some(code) && asked.out.starts_with(answer), "{topic}: {asked:?}");
    }

    // By Kafka's protocol.
    let leader = cluster.leader(TOPIC, 0);
    let kafka = Kafka::open(cluster.node(leader).kafka[0], &cluster.kafka_security("alice", PASSWORD));
    let kafka = kafka.unwrap_or_else(|trouble| panic!("{trouble}\n{}", cluster.logs()));
    assert_eq!(kafka.topics(), [TOPIC]);
    assert_eq!(kafka.produce(TOPIC, encoded(b"by Kafka's protocol")).0, 0);
    let refused = ErrorCode::TopicAuthorizationFailed.number();
    assert_eq!(kafka.produce("secrets", encoded(b"x")).0, refused);
    logs(&cluster, leader, &["refused", "User:alice", "Write", "secrets"]);
    let read =
        run(&["consume", TOPIC, "--group", "billing", "--from-beginning", "--max-messages", "2"], b"").ok();
    assert_eq!(read, "by gRPC\nby Kafka's protocol\n");

    // A request over the quota is written, and the next one is delayed.
    let slowed = wait::until("the quota to be exceeded", RECOVERY, || {
        let (code, wait) = kafka.produce(TOPIC, encoded(&[b'x'; 50 << 10]));
        if code == 0 && !wait.is_zero() { Ok(wait) } else { Err(format!("error {code}, {wait:?}")) }
    });
    let (slowed, began) = (slowed.unwrap_or_else(|error| panic!("{error}")), Instant::now());
    kafka.topics();
    assert!(began.elapsed() >= slowed / 2, "it had to wait {slowed:?} and did for {:?}", began.elapsed());

    // Clients without credentials get neither data nor metrics.
    fails(&cluster, &ask(&cluster, 1, None, &["topics", "list"]), &["speaks TLS, and this client does not"]);
    let metrics = cluster.page(1, "/metrics").expect("it answers");
    assert!(metrics.starts_with("HTTP/1.1 401"), "{metrics}");
    a_deleted_user_is_disconnected(&cluster);
    cluster.assert_healthy();
}

/// Expects that alice has an ACL and a quota, and connects her to each broker.
fn a_deleted_user_is_disconnected(cluster: &Cluster) {
    let security = cluster.kafka_security("alice", PASSWORD);
    let open =
        |id| Kafka::open(cluster.node(id).kafka[0], &security).unwrap_or_else(|trouble| panic!("{trouble}"));
    let connections: Vec<Kafka> = cluster.ids().into_iter().map(open).collect();
    assert!(!connections.iter().any(Kafka::is_closed));
    let deleted = cluster.cli(&["users", "delete", "alice"]);
    for command in ["vltava acls remove --principal alice", "vltava quotas remove --user alice"] {
        assert!(deleted.err.contains(command), "{deleted:?}");
    }
    deleted.ok();
    let closed = wait::until("all connections of a deleted user to end", RECOVERY, || {
        let open = connections.iter().filter(|connection| !connection.is_closed()).count();
        if open == 0 { Ok(()) } else { Err(format!("{open} are open")) }
    });
    closed.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    wait_any_log_line(
        cluster,
        &["vltava_audit", "changed", "User:CN=admin", "user alice", "password removed"],
    );
    wait_any_log_line(cluster, &["vltava_audit", "changed", "topic secrets", "created, partitions: 1"]);
}

#[test]
fn unauthenticated_clients_get_a_reason_and_block_nobody() {
    let mut cluster = closed("");
    let dir = cluster.scratch().display().to_string();
    // Nodes reload their certificates periodically; the other checks run meanwhile.
    cluster.cli(&["security", "renew", "127.0.0.1", "--days", "30", "--dir", &dir]).ok();

    // The responses do not reveal whether a user exists.
    let refused = |user: &str| {
        let ran = ask(&cluster, 1, Some(&cluster.login(user, "wrong")), &["topics", "list"]);
        fails(&cluster, &ran, &["SASL_AUTHENTICATION_FAILED", user]);
        let kafka = Kafka::open(cluster.node(1).kafka[0], &cluster.kafka_security(user, "wrong")).err();
        (ran.err.replace(user, "USER"), kafka.expect("a wrong password is refused").to_string())
    };
    let (known, unknown) = (refused("alice"), refused("mallory"));
    assert_eq!(known, unknown);
    assert!(known.1.contains("invalid credentials"), "{}", known.1);
    logs(&cluster, 1, &["login refused", "wrong password", "alice"]);
    logs(&cluster, 1, &["login refused", "unknown user", "mallory"]);

    certificates_are_checked(&cluster);
    silence_harms_nobody(&cluster);

    for id in cluster.ids() {
        logs(&cluster, id, &["new certificates or authorities hold for"]);
    }
    // A restart renews all its connections.
    cluster.restart(2);
    cluster.wait_ready();
    wait_in_sync(&cluster, TOPIC, 1, 3);
    cluster.assert_healthy();
}

/// Checks client and node certificates, each case at another node, because warnings about one address are
/// rate-limited.
fn certificates_are_checked(cluster: &Cluster) {
    let foreign = cluster.scratch().join("foreign");
    cluster.cli(&["security", "init", "--hosts", "127.0.0.1", "--dir", &foreign.display().to_string()]).ok();
    let of_others = foreign.join("admin.properties");
    fails(cluster, &ask(cluster, 3, Some(&of_others), &["topics", "list"]), &["certificate"]);
    logs(cluster, 3, &["refused a connection", "another authority of the same name"]);

    let text = fs::read_to_string(&of_others).expect("it was made");
    let stranger = foreign.join("stranger.properties");
    fs::write(&stranger, text.replace("=ca.pem", "=../ca.pem")).expect("it can be written");
    fails(
        cluster,
        &ask(cluster, 2, Some(&stranger), &["topics", "list"]),
        &["refuses this client's certificate"],
    );
    logs(cluster, 2, &["refused a connection", "another authority of the name that has issued it"]);

    let expired = cluster.expired().join("admin.properties");
    fails(cluster, &ask(cluster, 1, Some(&expired), &["topics", "list"]), &["admin.pem", "expired"]);

    fails(cluster, &ask(cluster, 1, None, &["topics", "list"]), &["speaks TLS, and this client does not"]);
    logs(cluster, 1, &["refused a connection", "without TLS, which this listener requires"]);
}

/// Connections that send nothing, or only the start of a handshake.
fn silence_harms_nobody(cluster: &Cluster) {
    const EACH: usize = 150;
    let security = cluster.kafka_security("alice", PASSWORD);
    let (kafka, grpc) = (cluster.node(1).kafka[0], cluster.node(1).grpc);
    let inside = Kafka::open(kafka, &security).unwrap_or_else(|trouble| panic!("{trouble}"));
    let crowd: Vec<TcpStream> = [kafka, grpc]
        .into_iter()
        .flat_map(|port| std::iter::repeat_n(port, EACH))
        .enumerate()
        .map(|(number, port)| {
            let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("the system takes it");
            if number % 2 == 0 {
                stream.write_all(b"\x16\x03\x01\x02\x00\x01").expect("the system takes it");
            }
            stream
        })
        .collect();
    let began = Instant::now();
    for _ in 0..20 {
        inside.topics();
    }
    // While too many handshakes are pending, a login may be refused: retry, as Kafka's clients do.
    let entered = wait::until("another login", RECOVERY, || {
        Kafka::open(kafka, &security).map(drop).map_err(|trouble| trouble.to_string())
    });
    entered.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    ask(cluster, 1, Some(&cluster.login("alice", PASSWORD)), &["topics", "list"]).ok();
    let took = began.elapsed();
    eprintln!("{} silent connections; others were served within {took:?}", crowd.len());
    assert!(
        took < machine::allow_for_load(Duration::from_secs(8)),
        "it took {took:?}, as long as handshakes may\n{}",
        cluster.logs()
    );
}

/// The config block of docs/operating/security.md that contains this property.
fn documented_config(property: &str) -> String {
    let page = include_str!("../../../docs/operating/security.md").replace("10.0.0.1", "127.0.0.1");
    let blocks = page.split("```toml\n").skip(1).filter_map(|rest| Some(rest.split_once("```")?.0));
    let mut found = blocks.filter(|block| block.contains(property));
    let (Some(lines), None) = (found.next(), found.next()) else { panic!("{property} is not in one block") };
    lines.to_owned()
}

/// A rolling restart under load, with new lines in each config file.
fn roll(cluster: &mut Cluster, step: &str, lines: &str, loads: &[(&str, &Load)]) {
    for id in cluster.ids() {
        assert_eq!(cluster.terminate(id), Some(0), "{step}: node {id}\n{}", cluster.logs());
        cluster.configure(id, lines);
        cluster.spawn(id);
        cluster.wait_ready();
        for (topic, load) in loads {
            wait_in_sync(cluster, topic, 1, 3);
            progress(cluster, load, 20);
        }
    }
    eprintln!("{step}: done");
}

#[test]
fn a_running_cluster_is_secured_by_three_rolling_restarts() {
    let options = ClusterOptions { kafka: &["KAFKA", "SECURE"], ..ClusterOptions::default() };
    let mut cluster = Cluster::with(options);
    let closed = cluster.certify();
    let options = |topic| LoadOptions { pace: Duration::from_millis(2), ..LoadOptions::new(topic, 1) };
    for topic in ["before", "after"] {
        create(&cluster, topic, 1, 3, &[]);
    }
    let before = Load::start(&cluster.servers(), &options("before"));
    progress(&cluster, &before, 20);
    fails(&cluster, &ask(&cluster, 1, Some(&admin(&cluster)), &["topics", "list"]), &["TLS"]);
    logs(&cluster, 1, &["refused a connection", "it speaks TLS, which this listener does not"]);

    const PLAIN: &str = "security.inter.broker.protocol";
    let first = documented_config(PLAIN);
    roll(&mut cluster, "listeners take both", &first, &[("before", &before)]);
    cluster.command_as(Some("admin.properties"));
    let encrypted = LoadOptions { security: cluster.security(), ..options("after") };
    let after = Load::start(&cluster.servers(), &encrypted);

    let kept = first.lines().filter(|line| !line.starts_with(PLAIN)).collect::<Vec<_>>().join("\n");
    let second = format!("{kept}\n{}", documented_config("allow.everyone.if.no.acl.found"));
    roll(&mut cluster, "nodes use TLS", &second, &[("before", &before), ("after", &after)]);
    conclude(&mut cluster, before, "without TLS", "before", 1);
    // Users are created before logins are required.
    cluster.cli_with(&["users", "create", "alice"], PASSWORD.as_bytes()).ok();
    let login = cluster.kafka_security("alice", PASSWORD);
    let entered = wait::until("a login", RECOVERY, || {
        let kafka = Kafka::open(cluster.node(2).kafka[1], &login).map_err(|trouble| trouble.to_string())?;
        Ok(kafka.topics())
    });
    let seen = entered.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    assert!(seen.iter().any(|topic| topic == "after"), "{seen:?}");
    let warned =
        cluster.cli(&["acls", "add", "--allow", "alice", "--operation", "read", "--topic", "before"]);
    assert!(warned.err.contains("no entry named topic before until now"), "{warned:?}");
    warned.ok();
    let again = cluster.cli(&["acls", "add", "--allow", "bob", "--operation", "read", "--topic", "before"]);
    assert!(!again.err.contains("until now"), "others have lost it before: {again:?}");
    again.ok();

    let third = closed.replacen("[\"", "[\"SECURE:SASL_SSL\", \"", 1);
    roll(&mut cluster, "listeners are closed", &third, &[("after", &after)]);
    conclude(&mut cluster, after, "with TLS", "after", 1);
    fails(&cluster, &ask(&cluster, 1, None, &["topics", "list"]), &["speaks TLS, and this client does not"]);
}

#[test]
fn an_unusable_certificate_stops_startup_and_is_named() {
    let options = ClusterOptions { nodes: vec![Role::Both], closed: true, ..ClusterOptions::default() };
    let cluster = Cluster::prepare(options);
    let misspelt = cluster.scratch().join("nod-127.0.0.1.pem");
    let expired = cluster.expired().join("node-127.0.0.1.pem");
    for (file, why) in [(misspelt, "there is no such file"), (expired, "expired")] {
        let file = file.display().to_string();
        refuses_to_start(&cluster, 1, &[format!("ssl.keystore.location={file}")], &[&file, why]);
    }
}
