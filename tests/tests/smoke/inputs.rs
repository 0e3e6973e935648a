//! The main path of the `inputs` scenarios.

use vltava_model::ErrorCode;
use vltava_proto::v1::admin_client::AdminClient;
use vltava_proto::v1::log_client::LogClient;
use vltava_proto::v1::{AlterConfigsRequest, ListOffsetsRequest, OffsetQuery};
use vltava_tests::Cluster;
use vltava_tests::fixtures::api::Api;
use vltava_tests::fixtures::inputs::{TOPIC, single};
use vltava_tests::fixtures::support::create;

/// Asserts that the command fails with this code and prints all these words.
fn refused(cluster: &Cluster, args: &[&str], code: i32, words: &[&str]) {
    let ran = cluster.cli(args);
    assert_eq!(ran.code, Some(code), "{args:?} printed: {}{}", ran.out, ran.err);
    for word in words {
        assert!(ran.err.contains(word), "{args:?} does not say {word:?}: {}", ran.err);
    }
}

#[test]
fn wrong_commands_are_refused_with_advice() {
    let mut cluster = single();
    create(&cluster, TOPIC, 2, 1, &[]);
    let new = ["topics", "create", "new", "--partitions", "1", "--replication-factor"];
    let with =
        |more: &[&'static str]| -> Vec<&str> { new.iter().copied().chain(more.iter().copied()).collect() };
    refused(&cluster, &["topics", "list", "--ouput", "json"], 2, &["--output"]);
    refused(&cluster, &with(&["3"]), 1, &["INVALID_REPLICATION_FACTOR"]);
    refused(&cluster, &with(&["1", "--config", "retention.mss=1"]), 1, &["retention.mss", "retention.ms"]);
    refused(&cluster, &with(&["1", "--config", "retention.ms=soon"]), 1, &["retention.ms", "soon"]);
    for name in ["a/b", "..", "", "what?", &"x".repeat(250)] {
        let args = ["topics", "create", "--partitions", "1", "--replication-factor", "1", "--", name];
        refused(&cluster, &args, 1, &["INVALID_TOPIC"]);
    }
    refused(
        &cluster,
        &["topics", "create", TOPIC, "--partitions", "1", "--replication-factor", "1"],
        4,
        &[TOPIC],
    );
    refused(&cluster, &["topics", "describe", "nowhere"], 3, &["nowhere"]);
    refused(&cluster, &["produce", "nowhere"], 3, &["nowhere"]);
    refused(&cluster, &["consume", "nowhere", "--from-beginning"], 3, &["nowhere"]);
    refused(&cluster, &["consume", TOPIC, "--partition", "7", "--from-beginning"], 3, &["7"]);
    refused(
        &cluster,
        &["consume", TOPIC, "--partition", "0", "--offset", "5", "--timeout-ms", "5000"],
        1,
        &["OFFSET_OUT_OF_RANGE"],
    );
    refused(
        &cluster,
        &["configs", "alter", "--topic", TOPIC, "--add-config", "segment.byte=1"],
        1,
        &["segment.bytes"],
    );
    refused(&cluster, &["topics", "alter", TOPIC, "--partitions", "1"], 1, &["INVALID_PARTITIONS"]);
    refused(&cluster, &["quorum", "remove", "9"], 3, &["9"]);
    let large =
        cluster.cli_with(&["produce", TOPIC], format!("{}\nsmall\n", "x".repeat(3 * 1024 * 1024)).as_bytes());
    assert_ne!(large.code, Some(0));
    assert!(large.err.contains("MESSAGE_TOO_LARGE"), "{}", large.err);
    let api = Api::new(cluster.node(1).grpc);
    let many = AlterConfigsRequest { clear: vec![String::new(); 600_000], ..AlterConfigsRequest::default() };
    let many = api.call(AdminClient::new(api.channel()).alter_configs(many));
    assert_eq!(many.map_err(|error| error.code()), Err(ErrorCode::MessageTooLarge));
    // Encoding millions of empty queries would keep this client from answering the broker's pings on a busy machine.
    let query = OffsetQuery {
        partition: u32::MAX,
        at: Some(vltava_proto::v1::offset_query::At::TimestampMs(i64::MAX)),
    };
    let many = ListOffsetsRequest { partitions: vec![query; 256 << 10], ..ListOffsetsRequest::default() };
    let many = api.call(LogClient::new(api.channel()).list_offsets(many)).unwrap_err();
    // The request must be refused, not its response, which would be too large as well.
    assert!(many.to_string().contains("without records"), "{many}");
    let nobody = vltava_tests::cli::run("127.0.0.1:1", &["topics", "list"], b"");
    assert_eq!(nobody.code, Some(5), "{}{}", nobody.out, nobody.err);
    assert!(nobody.err.contains("127.0.0.1:1"), "{}", nobody.err);
    cluster.assert_healthy();
}
