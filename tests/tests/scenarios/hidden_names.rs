//! No response names a topic, group, subject or transactional id that its caller may not describe.

use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::process::Command;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use prost::Message;
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};
use vltava_client::{Admin, Client, ClientOptions, TransactionalOptions, TransactionalProducer};
use vltava_kafka::messages::describe_log_dirs_request::DescribeLogDirsRequest;
use vltava_proto::v1;
use vltava_tests::fixtures::console::{ALICE, PASSWORD, assert_response};
use vltava_tests::fixtures::migration_commands::{expect, run};
use vltava_tests::fixtures::security::Kafka;
use vltava_tests::fixtures::support::RECOVERY;
use vltava_tests::messages::{CallKind, FieldValues, Grammar, Method};
use vltava_tests::{Cluster, ClusterOptions, Role};
use vltava_transport::{ClientTls, ClientTlsOptions, Dialer, Pem};

use crate::malformed_messages::RawCodec;

/// Part of every name that alice may not describe. No request has it.
const HIDDEN: &str = "payroll";
const RANDOM_REQUESTS: usize = 12;

/// How long a stream is read.
const STREAM_TIME: Duration = Duration::from_millis(500);

/// The administrator's responses must have a hidden name, or the test would prove nothing about them.
const TELLING_METHODS: &[&str] = &[
    "Log/Metadata",
    "Log/WatchMetadata",
    "Admin/DescribeTopics",
    "Admin/ListDeletedTopics",
    "Admin/DescribeLogDirs",
    "Admin/ListReassignments",
    "Admin/DescribeHealing",
    "Condition/DescribeBrokers",
    "Diagnostics/ReadDiagnostics",
    "GroupAdmin/ListGroups",
    "GroupAdmin/DescribeGroup",
    "DeadLetters/DescribeDeadLetters",
    "ScheduledDelivery/DescribeSchedule",
    "TransactionAdmin/ListTransactions",
    "MirrorAdmin/ListMirrors",
    "MirrorAdmin/DescribeMirror",
    "Backup/ExportGroups",
];
const TELLING_CONTROLLER_METHODS: &[&str] = &[
    "Admin/DescribeTopics",
    "Admin/ListReassignments",
    "Admin/DescribeHealing",
    "Diagnostics/ReadDiagnostics",
];
const TELLING_ROUTES: &[&str] = &[
    "/metrics",
    "/api/cluster",
    "/api/topics",
    "/api/deleted-topics",
    "/api/groups",
    "/api/group",
    "/api/dead-letters",
    "/api/subjects",
    "/api/mirrored-topics",
    "/api/moves",
    "/api/healing",
    "/api/transactions",
    "/subjects",
];

#[test]
fn no_method_or_route_names_what_its_caller_may_not_describe() {
    let source = Cluster::with(ClusterOptions { nodes: vec![Role::Both], ..ClusterOptions::default() });
    let (cluster, topic_ids) = &degraded_cluster(&source);
    let node = cluster.node(1);
    let grammar = Grammar::new(vltava_proto::DESCRIPTORS);
    let requests = requests(&grammar, topic_ids);
    let admin = Visitor::new(cluster, "root", "admin.pem");
    let alice = Visitor::new(cluster, "alice", "alice.pem");
    let runtime = tokio::runtime::Runtime::new().unwrap();

    for (port, paths) in [(node.grpc, TELLING_METHODS), (node.controller, TELLING_CONTROLLER_METHODS)] {
        for path in paths {
            let (method, messages) = requests.iter().find(|(it, _)| it.path.ends_with(path)).expect(path);
            cluster.eventually(&format!("{path} shows the administrator a hidden name"), || {
                has_hidden_name(runtime.block_on(admin.call(cluster, port, method, messages)))
            });
        }
    }
    let routes = routes(cluster);
    for route in routes.iter().filter(|(_, path)| TELLING_ROUTES.contains(path)) {
        cluster.eventually(&format!("{route:?} shows the administrator a hidden name"), || {
            has_hidden_name(runtime.block_on(admin.visit(*route)))
        });
    }
    assert!(log_dirs(cluster, "root").contains(HIDDEN));

    let mut responses =
        BTreeMap::from([("Kafka's DescribeLogDirs".to_owned(), vec![log_dirs(cluster, "alice")])]);
    for (listener, port) in [("broker", node.grpc), ("controller", node.controller)] {
        for (method, messages) in &requests {
            let texts = runtime.block_on(alice.call(cluster, port, method, messages));
            responses.insert(format!("{listener} {}", method.path), texts);
        }
    }
    for route in &routes {
        responses.insert(route.1.to_owned(), runtime.block_on(alice.visit(*route)));
    }
    let leaks = responses.iter().filter_map(|(place, texts)| {
        let line = texts.iter().flat_map(|text| text.lines()).find(|line| line.contains(HIDDEN))?;
        Some(format!("{place}: {line:.600}"))
    });
    assert_eq!(Vec::from_iter(leaks), Vec::<String>::new());
    for (place, text) in [
        ("broker /vltava.v1.Admin/DescribeTopics", "orders"),
        ("controller /vltava.v1.Admin/DescribeTopics", "orders"),
        ("Kafka's DescribeLogDirs", "orders"),
        ("/api/healing", "a partition that you may not describe"),
        ("/api/changes/{kind}", "lacks the permission"),
        ("/metrics", "topic=\"orders\""),
        ("/api/cluster", "hidden-topics"),
    ] {
        assert!(responses[place].iter().any(|it| it.contains(text)), "{place}: {:?}", responses[place]);
    }
    let metrics = responses["/metrics"].concat();
    assert!(metrics.contains("\nvltava_hidden_series ") && !metrics.contains("\nvltava_hidden_series 0\n"));

    let page = "/api/dead-letters?name=workers";
    assert_response(cluster, page, ALICE, 403, &["--operation DescribeConfigs --group workers"], &[HIDDEN]);
    run(cluster, "acls add --allow alice --operation describe-configs --group workers").ok();
    assert_response(cluster, page, ALICE, 403, &["--operation Read --topic dlq.payroll"], &[]);
}

fn has_hidden_name(responses: Vec<String>) -> Result<(), String> {
    if responses.iter().any(|text| text.contains(HIDDEN)) { Ok(()) } else { Err(format!("{responses:?}")) }
}

/// Broker 3 is lost. Alice may describe the cluster, the topic `orders` with its schedule, and the queue `workers`.
/// Also returns the ids of all topics.
fn degraded_cluster(source: &Cluster) -> (Cluster, Vec<Bytes>) {
    let mut cluster = Cluster::with(ClusterOptions {
        nodes: vec![Role::Both, Role::Broker, Role::Broker],
        closed: true,
        has_registry: true,
        extra: format!("mirror.sources.dir = {:?}\nself.healing.disk.max.percent = 99", source.scratch()),
        ..ClusterOptions::default()
    });
    let servers = format!("bootstrap.servers=127.0.0.1:{}", source.node(1).kafka[0]);
    fs::write(source.scratch().join("east.properties"), servers).unwrap();
    run(source, "topics create payroll-copy --partitions 1").ok();
    for user in ["root", "alice"] {
        cluster.cli_with(&["users", "create", user], PASSWORD.as_bytes()).ok();
    }
    certify_alice(&cluster);
    for command in [
        "acls add --allow root --operation all --cluster --topic * --group * --transactional-id *",
        "acls add --allow alice --allow CN=alice --operation describe --cluster --topic orders --topic orders.later --group workers",
        "topics create payroll --partitions 3 --replication-factor 3",
        "topics create payroll-offline --partitions 3 --replication-factor 1",
        "topics create payroll-moving --partitions 1 --replication-factor 1",
        "topics reassign payroll-moving --partition 0 --to 1",
        // Healing names any one of the partitions without a leader, so all of those must be hidden.
        "topics create orders --partitions 3 --replication-factor 3",
        "topics create payroll-deleted --partitions 1",
        "topics create orders.later --partitions 1 --replication-factor 3 --config deliver.to=payroll-deleted",
        "topics create dlq.payroll --partitions 1 --config errors.deadletterqueue.group.enable=true",
        "configs alter --group workers --add-config errors.deadletterqueue.topic.name=dlq.payroll",
        "produce orders",
        "produce payroll",
        "consume payroll --share-group workers --from-beginning --max-messages 1",
        "consume orders --group payroll-readers --from-beginning --max-messages 1",
        "mirror create east --topics payroll-copy --groups payroll-readers",
        "topics delete payroll-deleted --yes",
        "produce orders.later --header deliver-after=1ms",
        "healing mode on",
        "configs alter --cluster --add-config self.healing.broker.delay.ms=1000",
    ] {
        run(&cluster, command).ok();
    }
    cluster.cli_with(&["schemas", "register", "payroll-value", "-", "--type", "avro"], b"\"int\"").ok();
    let options = ClientOptions {
        servers: vec![format!("127.0.0.1:{}", cluster.node(1).grpc)],
        request_timeout: RECOVERY,
    };
    let topics = tokio::runtime::Runtime::new().unwrap().block_on(async {
        let client = Client::secured(options, cluster.security()).unwrap();
        TransactionalProducer::new(client.clone(), TransactionalOptions::new("payroll-writer"))
            .await
            .unwrap();
        Admin::new(client).list_topics().await.unwrap()
    });
    cluster.kill(3);
    expect(&cluster, "healing status", 0, &["Partitions without a leader"]);
    // The throttle keeps the move from ending.
    let records =
        String::from_iter((0..100_000u64).map(|it| format!("{}\n", it.wrapping_mul(0x9e37_79b9_7f4a_7c15))));
    cluster.cli_with(&["produce", "payroll-moving"], records.as_bytes()).ok();
    run(&cluster, "configs alter --cluster --add-config follower.replication.throttled.rate=1").ok();
    run(&cluster, "topics reassign payroll-moving --partition 0 --to 2 --no-wait").ok();
    (cluster, topics.into_iter().map(|topic| topic.topic_id).collect())
}

/// A controller's listener accepts only certificates.
fn certify_alice(cluster: &Cluster) {
    let arguments = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=alice -CA ca.pem -CAkey ca-key.pem \
                     -addext basicConstraints=CA:false -keyout - -out -";
    let made =
        Command::new("openssl").args(arguments.split(' ')).current_dir(cluster.scratch()).output().unwrap();
    assert!(made.status.success(), "{made:?}");
    fs::write(cluster.scratch().join("alice.pem"), made.stdout).unwrap();
}

/// For each method: the empty request, which asks for everything, and random ones with visible names and any topic's id.
fn requests<'a>(grammar: &'a Grammar, topic_ids: &[Bytes]) -> Vec<(&'a Method, Vec<Bytes>)> {
    let mut rng = StdRng::seed_from_u64(114);
    let mut requests = Vec::new();
    for method in grammar.all_methods() {
        let mut messages = vec![Bytes::new()];
        for name in ["orders", "orders.later", "workers", "east"].into_iter().cycle().take(RANDOM_REQUESTS) {
            let values = FieldValues {
                strings: vec![name.to_owned()],
                bytes: topic_ids.to_vec(),
                numbers: vec![0, 1],
                fixed: HashMap::new(),
            };
            messages.push(grammar.message(&method.input, &values, &mut rng).into());
        }
        messages.extend(exact_requests(&method.path).into_iter().map(Bytes::from));
        requests.push((method, messages));
    }
    requests
}

/// Those that chance would miss.
fn exact_requests(path: &str) -> Vec<Vec<u8>> {
    match path.rsplit('/').next() {
        Some("ReadDiagnostics") => {
            let request = |part| v1::ReadDiagnosticsRequest { part, node: None }.encode_to_vec();
            (1..=4).map(request).collect()
        }
        Some("ExportGroups") => {
            let request =
                |partition| v1::ExportGroupsRequest { partition, ..Default::default() }.encode_to_vec();
            (0..50).map(request).collect()
        }
        _ => Vec::new(),
    }
}

fn routes(cluster: &Cluster) -> Vec<(u16, &'static str)> {
    let node = cluster.node(1);
    let console =
        include_str!("../../../console/src/lib.rs").split('"').filter(|text| text.starts_with("/api/"));
    let http = console.chain(["/metrics", "/health/live", "/health/ready"]).map(|path| (node.http, path));
    let registry = [
        "/subjects",
        "/schemas",
        "/schemas/ids/1",
        "/schemas/ids/1/subjects",
        "/schemas/ids/1/versions",
        "/config",
        "/mode",
        "/contexts",
    ];
    http.chain(registry.map(|path| (node.registry, path))).collect()
}

fn log_dirs(cluster: &Cluster, user: &str) -> String {
    let kafka = Kafka::open(cluster.node(1).kafka[0], &cluster.kafka_security(user, PASSWORD)).unwrap();
    format!("{:?}", kafka.ask(4, &DescribeLogDirsRequest { topics: None }))
}

struct Visitor {
    authorization: String,
    with_password: Dialer,
    with_certificate: Dialer,
}

impl Visitor {
    fn new(cluster: &Cluster, user: &str, certificate: &str) -> Self {
        let pem = |file| Pem::File(cluster.scratch().join(file));
        let dialer = |keystore| {
            let options = ClientTlsOptions { keystore, truststore: Some(pem("ca.pem")), check_name: true };
            Dialer::tls(ClientTls::new(options).unwrap())
        };
        Self {
            authorization: format!("Basic {}", STANDARD.encode(format!("{user}:{PASSWORD}"))),
            with_password: dialer(None),
            with_certificate: dialer(Some(pem(certificate))),
        }
    }

    /// The responses and errors as text. Broker 2 is asked too, because it may be the coordinator or the leader.
    async fn call(&self, cluster: &Cluster, port: u16, method: &Method, messages: &[Bytes]) -> Vec<String> {
        let other = (port == cluster.node(1).grpc).then_some(cluster.node(2).grpc);
        let mut calls = tokio::task::JoinSet::new();
        for port in [port].into_iter().chain(other) {
            let endpoint = Endpoint::from_shared(format!("http://127.0.0.1:{port}")).unwrap();
            let channel = self.with_certificate.connect_lazy_from(&endpoint, "");
            for message in messages {
                calls.spawn(call(channel.clone(), method.clone(), message.clone()));
            }
        }
        calls.join_all().await
    }

    /// The responses to a route with each visible name. Changes are only previewed.
    async fn visit(&self, (port, path): (u16, &str)) -> Vec<String> {
        let mut responses = Vec::new();
        if let Some(changes) = path.strip_suffix("{kind}") {
            let node = self.request(port, "GET /api/node", "", "").await;
            let token =
                node.split(r#""token":""#).nth(1).and_then(|rest| rest.split('"').next()).expect(&node);
            for (kind, body) in [
                ("delete-topic", r#"{"name":"orders"}"#),
                ("dead-letters", r#"{"group":"workers","discard":false}"#),
                ("approve-repair", r#"{"broker":3}"#),
            ] {
                let header = format!("x-vltava-token: {token}\r\n");
                responses.push(self.request(port, &format!("POST {changes}{kind}"), &header, body).await);
            }
            return responses;
        }
        responses.push(self.request(port, &format!("GET {path}"), "", "").await);
        for query in
            ["name=orders&topic=orders&id=1", "name=orders.later&id=3", "name=workers&id=0:0", "name=east"]
        {
            responses.push(self.request(port, &format!("GET {path}?{query}"), "", "").await);
        }
        responses
    }

    async fn request(&self, port: u16, target: &str, headers: &str, body: &str) -> String {
        let request = format!(
            "{target} HTTP/1.0\r\nhost: localhost\r\nauthorization: {}\r\ncontent-length: {}\r\n{headers}\r\n{body}",
            self.authorization,
            body.len()
        );
        let mut stream = self.with_password.dial(&format!("127.0.0.1:{port}")).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        stream.flush().await.unwrap();
        let mut response = Vec::new();
        tokio::time::timeout(RECOVERY, stream.read_to_end(&mut response)).await.expect(target).expect(target);
        String::from_utf8_lossy(&response).into_owned()
    }
}

async fn call(channel: Channel, method: Method, message: Bytes) -> String {
    let mut bytes = Vec::new();
    let mut client = tonic::client::Grpc::new(channel);
    client.ready().await.unwrap();
    let read = async {
        let response = client.server_streaming(Request::new(message), method.path.parse().unwrap(), RawCodec);
        let mut messages = response.await?.into_inner();
        while let Some(message) = messages.message().await? {
            bytes.extend(message);
        }
        Ok::<_, Status>(())
    };
    let limit = if method.kind == CallKind::Unary { RECOVERY } else { STREAM_TIME };
    match tokio::time::timeout(limit, read).await {
        Ok(Err(status)) => bytes.extend([status.message().as_bytes(), status.details()].concat()),
        Ok(Ok(())) => {}
        Err(_) => assert_eq!(method.kind, CallKind::Streaming, "{} did not respond", method.path),
    }
    String::from_utf8_lossy(&bytes).into_owned()
}
