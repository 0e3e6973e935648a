//! Client telemetry: invalid pushes, limits, permissions, and subscriptions in backups.

use std::time::{Duration, Instant};

use vltava_model::batch::Compression;
use vltava_telemetry::otlp::{encode_gauge, nest};
use vltava_tests::fixtures::backups::{backup, directory};
use vltava_tests::fixtures::client_metrics::{TelemetryClient, subscribe};
use vltava_tests::fixtures::scheduled_delivery::single;
use vltava_tests::fixtures::support::create;
use vltava_tests::machine::allow_for_load;
use vltava_tests::{Cluster, ClusterOptions, Role};

const INVALID_REQUEST: i16 = 42;
const UNSUPPORTED_COMPRESSION_TYPE: i16 = 76;
const INVALID_RECORD: i16 = 87;
const THROTTLING_QUOTA_EXCEEDED: i16 = 89;
const TELEMETRY_TOO_LARGE: i16 = 118;

fn compressed(codec: Compression, data: &[u8]) -> Vec<u8> {
    let mut payload = Vec::new();
    codec.compress(data, &mut payload);
    payload
}

#[test]
fn invalid_payloads_get_kafkas_errors_within_a_cap_on_memory_and_time() {
    let options =
        ClusterOptions { nodes: vec![Role::Both], address_space: Some(4 << 20), ..Default::default() };
    let mut cluster = Cluster::with(options);
    subscribe(&cluster, "metrics=*");
    let zeros = vec![0; 8 << 20];
    let points = nest(&[5], &nest(&[1], b"\x21\0\0\0\0\0\0\0\0").repeat(90_000));
    let repeated_name = nest(&[1, 2, 2], &[nest(&[1], &[b'n'; 255]), points].concat());
    let attribute = nest(&[7, 2], &nest(&[5, 1].repeat(10_000), b""));
    let deep_attribute = nest(&[1, 2, 2, 5, 1], &[&b"\x21\0\0\0\0\0\0\0\0"[..], &attribute].concat());
    let mut cases = vec![
        ("16 GiB of zeros", 4, compressed(Compression::Zstd, &zeros).repeat(2048), TELEMETRY_TOO_LARGE),
        ("a name with many points", 0, repeated_name, TELEMETRY_TOO_LARGE),
        ("a length of 4 GiB", 0, b"\x0a\xff\xff\xff\xff\x0f".to_vec(), INVALID_RECORD),
        ("nested groups", 0, vec![0x0b; 1 << 20], INVALID_RECORD),
        ("a name that is not UTF-8", 0, nest(&[1, 2, 2, 1], b"\xff"), INVALID_RECORD),
        ("an unknown codec", -1, vec![1], UNSUPPORTED_COMPRESSION_TYPE),
        ("nested attributes", 0, deep_attribute, 0),
        ("empty metrics", 0, nest(&[1, 2], &b"\x12\0".repeat(500_000)), 0),
        ("empty gzip members", 1, compressed(Compression::Gzip, b"").repeat(40_000), 0),
    ];
    for (number, codec) in (0..).zip(Compression::ALL) {
        cases.push(("8 MiB of zeros", number, compressed(codec, &zeros), TELEMETRY_TOO_LARGE));
        cases.push(("garbage", number, vec![0xff; 100], INVALID_RECORD));
    }
    let before_kib = cluster.peak_memory(1);
    for (what, codec, payload, expected) in cases {
        let mut client = TelemetryClient::connect(&cluster, 1);
        client.request.compression_type = codec;
        let started_at = Instant::now();
        assert_eq!(client.push(&payload), expected, "{what}, codec {codec}");
        let elapsed = started_at.elapsed();
        let grown_kib = cluster.peak_memory(1).saturating_sub(before_kib);
        println!("{what}, codec {codec}: {elapsed:?}, {grown_kib} KiB");
        assert!(elapsed < allow_for_load(Duration::from_secs(2)) && grown_kib < 64 << 10, "{what}");
    }
    assert!(cluster.log(1).contains("raise telemetry.max.bytes"), "{}", cluster.logs());
    cluster.assert_healthy();
}

#[test]
fn a_null_payload_is_accepted_but_early_and_late_pushes_are_not() {
    let cluster = single("");
    subscribe(&cluster, "metrics=*");
    let mut client = TelemetryClient::connect(&cluster, 1);
    // librdkafka#4912.
    client.request.metrics = None;
    assert_eq!(client.connection.call(0, &client.request).expect("it stays connected").error_code, 0);
    assert_eq!(client.push(b""), THROTTLING_QUOTA_EXCEEDED);
    client.request.terminating = true;
    assert_eq!([client.push(b""), client.push(b"")], [0, INVALID_REQUEST]);
    client.request.client_instance_id = [0; 16];
    assert_eq!(client.push(b""), INVALID_REQUEST);
}

#[test]
fn memory_and_series_are_limited() {
    let cluster = single("telemetry.memory.max.bytes = 20000\ntelemetry.series.max = 150");
    subscribe(&cluster, "metrics=*");
    let payload: Vec<u8> =
        (0..100).flat_map(|number| encode_gauge(&format!("m{number}"), &[], 1.0)).collect();
    let mut clients = [1; 3].map(|node| TelemetryClient::connect(&cluster, node));
    assert_eq!(clients.each_mut().map(|client| client.push(&payload)), [0, 0, THROTTLING_QUOTA_EXCEEDED]);
    cluster.cli(&["configs", "alter", "--cluster", "--add-config", "telemetry.memory.max.bytes=1MiB"]).ok();
    assert_eq!(clients[2].push(&payload), 0);
    let page = cluster.page(1, "/metrics").expect("it responds");
    assert_eq!(page.matches("\nvltava_client_gauge{").count(), 150);
    assert!(page.contains("_omitted_series 150\n") && page.contains("{result=\"no_memory\"} 1\n"), "{page}");
}

#[test]
fn metrics_of_a_topic_and_subscriptions_need_permissions() {
    let cluster = single(
        "authorizer.class.name = \"org.apache.kafka.metadata.authorizer.StandardAuthorizer\"\nallow.everyone.if.no.acl.found = true",
    );
    subscribe(&cluster, "metrics=*");
    let mut client = TelemetryClient::connect(&cluster, 1);
    assert_eq!(
        client
            .push(&["public", "secret"].map(|topic| encode_gauge("lag", &[("topic", topic)], 1.0)).concat()),
        0
    );
    let run = |line: &str| cluster.cli(&line.split(' ').collect::<Vec<_>>());
    run("acls add --allow alice --operation describe --topic secret").ok();
    let table = run("connections list --metrics").ok();
    assert!(table.contains("public") && !table.contains("secret") && table.contains("and 1 more"), "{table}");
    run("acls add --allow ANONYMOUS --operation cluster-action --operation alter --cluster").ok();
    for line in
        ["configs describe --client-metrics", "configs alter --client-metrics apps --delete-config metrics"]
    {
        let output = run(line);
        assert!(output.code != Some(0) && output.err.contains("User:ANONYMOUS"), "{output:?}");
    }
}

#[test]
fn subscriptions_are_inspected_and_restored_unless_their_name_is_taken() {
    let (_dir, url) = directory();
    let mut old = single("");
    create(&old, "orders", 1, 1, &[]);
    subscribe(&old, "metrics=*");
    old.cli(&["configs", "alter", "--client-metrics", "saved", "--add-config", "metrics=a."]).ok();
    backup(&old, "create", &url, &[]).ok();
    old.terminate(1);
    let image = old.cli(&["inspect", "image", &old.data(1).join("metadata").display().to_string()]).ok();
    assert!(image.contains("client-metrics saved"), "{image}");
    drop(old);

    let new = single("");
    subscribe(&new, "interval.ms=1s");
    backup(&new, "restore", &url, &[]).ok();
    let table = new.cli(&["configs", "describe", "--client-metrics"]).ok();
    let cells: Vec<_> = table.split_whitespace().skip(3).collect();
    assert_eq!(cells, ["apps", "interval.ms", "1000", "saved", "metrics", "a."]);
}
