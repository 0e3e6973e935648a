//! The registry's lookups, registrations, startup and id validation. `tests/registry-bench` runs these.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use vltava_client::{Admin, Client, ClientOptions};
use vltava_model::batch::{BatchBuilder, Compression};
use vltava_proto::v1::SchemaRecord;
use vltava_tests::fixtures::requests;
use vltava_tests::fixtures::scheduled_delivery::now_ms;
use vltava_tests::fixtures::schema_tools::{order, register, run, single};
use vltava_tests::fixtures::support::{create, number, wait_in_sync};
use vltava_tests::{Cluster, ClusterOptions};

use crate::tier_figures::connect;

/// The two sides of a comparison alternate, so that both see the same machine.
const ROUNDS: usize = 5;

/// `QUICK=1` only checks that the benchmarks work.
fn scaled(count: u64) -> u64 {
    if number("QUICK", 0) == 0 { count } else { count / 50 }
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// A record of about this size. Schemas with different serial numbers are distinct and compatible.
fn schema(serial: u64, bytes: usize) -> String {
    let field = |index| format!(r#"{{"name":"field_{serial:07}_{index:02}","type":"long","default":0}}"#);
    let fields = Vec::from_iter((0..bytes / field(0).len()).map(field));
    order(&[&fields.join(",")])
}

/// An HTTP connection with keep-alive.
struct HttpConnection(BufReader<TcpStream>);

impl HttpConnection {
    fn open(port: u16) -> Self {
        let stream = TcpStream::connect(("127.0.0.1", port)).expect("the node listens");
        stream.set_read_timeout(Some(Duration::from_secs(60))).expect("the timeout is valid");
        Self(BufReader::new(stream))
    }

    fn call(&mut self, method: &str, path: &str, body: &str) {
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        self.0.get_mut().write_all(request.as_bytes()).expect("the request is sent");
        let mut head = String::new();
        while self.0.read_line(&mut head).expect("the node responds") > "\r\n".len() {}
        assert!(head.starts_with("HTTP/1.1 200"), "{path}: {head}");
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        self.0
            .read_exact(&mut vec![0; length.expect("the response has a length")])
            .expect("the body arrives");
    }
}

/// Sends a batch repeatedly to node 1 with `acks=all`, and returns the seconds that each request took.
fn produce(
    cluster: &Cluster,
    topic: &str,
    compression: Compression,
    values: &[Vec<u8>],
    count: u64,
) -> Vec<f64> {
    let mut batch = BatchBuilder::new(compression);
    for value in values {
        batch.append(now_ms(), None, Some(value), &[]).expect("the record fits");
    }
    let request = requests::produce(topic, [0; 16], 0, batch.build());
    let mut connection = connect(cluster);
    Vec::from_iter((0..count).map(|_| {
        let start = Instant::now();
        let response = connection.call(9, &request).expect("the broker responds");
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        start.elapsed().as_secs_f64()
    }))
}

#[test]
#[ignore = "a benchmark"]
fn lookups() {
    let cluster = single();
    let path = format!(
        "/schemas/ids/{}?subject=orders-value",
        register(&cluster, "orders-value", &schema(0, 1_000))
    );
    let count = scaled(50_000);
    let rate = |port, path: &str| {
        let mut connection = HttpConnection::open(port);
        let before = cluster.cpu_time(1);
        (0..count).for_each(|_| connection.call("GET", path, ""));
        count as f64 / (cluster.cpu_time(1) - before).as_secs_f64()
    };
    let node = cluster.node(1);
    let (lookups, probes) =
        (0..ROUNDS).map(|_| (rate(node.registry, &path), rate(node.http, "/health/live"))).unzip();
    let lookups = median(lookups);
    eprintln!(
        "{lookups:.0} lookups by id per CPU-second, {:.2} times the rate of /health/live",
        lookups / median(probes)
    );
}

#[test]
#[ignore = "a benchmark"]
fn registration() {
    let cluster = Cluster::with(ClusterOptions { has_registry: true, ..ClusterOptions::default() });
    run(&cluster, "topics create orders --replica-assignment 1:2:3", "").ok();
    register(&cluster, "orders-value", &schema(0, 2_000));
    for topic in ["orders", "_schemas"] {
        wait_in_sync(&cluster, topic, 1, 3);
    }
    let count = scaled(200);
    let mut serials = 1..;
    for node in cluster.ids() {
        let baseline = median(produce(&cluster, "orders", Compression::None, &[vec![b'x'; 2_000]], count));
        let mut connection = HttpConnection::open(cluster.node(node).registry);
        let times = serials.by_ref().take(count as usize).map(|serial| {
            let body = json!({"schema": schema(serial, 2_000)}).to_string();
            let start = Instant::now();
            connection.call("POST", "/subjects/orders-value/versions", &body);
            start.elapsed().as_secs_f64()
        });
        let time = median(times.collect());
        let role = if node == cluster.leader("_schemas", 0) { "the leader" } else { "a follower" };
        eprintln!(
            "registering a 2 kB version at {role} takes {:.2} ms, {:.1} times one fsynced produce",
            time * 1e3,
            time / baseline
        );
    }
}

/// Each subject has ten versions.
fn stored_version(id: u64) -> SchemaRecord {
    let subject = format!("topic-{}-value", (id - 1) / 10);
    let version = (id - 1) % 10 + 1;
    let key = json!({"keytype": "SCHEMA", "subject": subject, "version": version, "magic": 1});
    let value = json!({"subject": subject, "version": version, "id": id, "schema": schema(id, 1_000), "deleted": false});
    SchemaRecord { key: key.to_string().into(), value: value.to_string().into() }
}

#[test]
#[ignore = "a benchmark"]
fn startup() {
    let mut cluster = single();
    let empty_kib = cluster.peak_memory(1);
    let count = scaled(100_000);
    let records = Vec::from_iter((1..=count).map(stored_version));
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let timeout = Duration::from_secs(120);
        let client =
            Client::with(ClientOptions { servers: vec![cluster.servers()], request_timeout: timeout })
                .unwrap();
        Admin::with_timeout(client, timeout).import_schemas(&records, false).await.unwrap();
    });
    for _ in 0..3 {
        cluster.terminate(1);
        let start = Instant::now();
        cluster.spawn(1);
        cluster.eventually("the last schema", || {
            let response = cluster.rest(1, "GET", &format!("/schemas/ids/{count}"), &Value::Null)?;
            if response.status == 200 { Ok(()) } else { Err(format!("{response:?}")) }
        });
        eprintln!(
            "{count} versions of 1 kB are served {:.2?} after the process starts; peak memory is {} MB, and {} MB when empty",
            start.elapsed(),
            cluster.peak_memory(1) * 1024 / 1_000_000,
            empty_kib * 1024 / 1_000_000
        );
    }
}

#[test]
#[ignore = "a benchmark"]
fn validation() {
    let cluster = single();
    create(&cluster, "plain", 1, 1, &[]);
    create(&cluster, "checked", 1, 1, &["confluent.value.schema.validation=true"]);
    assert_eq!(register(&cluster, "checked-value", "\"string\""), 1);
    // Many small records in large batches are the worst case: the check is per record, and the fsync per batch.
    let values = Vec::from_iter(
        (0..5_000_u64)
            .map(|n| format!("\0\0\0\0\x01{:.<95x}", n.wrapping_mul(0x9e37_79b9_7f4a_7c15)).into_bytes()),
    );
    for compression in [Compression::None, Compression::Lz4] {
        let count = scaled(200);
        let rate = |topic| {
            (count as usize * values.len()) as f64
                / produce(&cluster, topic, compression, &values, count).iter().sum::<f64>()
        };
        let (checked, plain) = (0..ROUNDS).map(|_| (rate("checked"), rate("plain"))).unzip();
        let checked = median(checked);
        eprintln!(
            "{checked:.0} records/s with id validation and compression {compression:?}, {:.2} times the rate without",
            checked / median(plain)
        );
    }
}
