//! The main path of the `search` scenarios.

use serde_json::json;
use vltava_tests::fixtures::scheduled_delivery::single;
use vltava_tests::fixtures::search::{ORDERS, assert_json_is_matched_by_meaning};

#[test]
fn find_and_query_share_their_paths_warnings_and_output_formats() {
    let cluster = single("");
    assert_json_is_matched_by_meaning(&cluster);
    assert!(
        vltava_tests::fixtures::tiered_storage::metric(&cluster, "vltava_broker_fetched_records_total")
            >= 3_004
    );
    assert_eq!(
        cluster.cli(&["find", ORDERS, "--json", "id = 4711", "--output", "csv"]).ok(),
        "topic,partition,offset,timestamp,key,value\norders,0,3001,2026-12-01T00:00:00.000Z,,\"{\"\"id\"\": 4711}\"\n"
    );
    assert!(cluster.cli(&["query", ".tables"]).ok().contains("orders\n"));
    let paid = ["query", "select paid from orders where paid", "--output", "json", "--typed"];
    assert_eq!(cluster.cli(&paid).json(), json!([{"paid": true}]));
    assert_eq!(cluster.cli(&paid[..4]).json(), json!([{"paid": 1}]));
    for (arguments, words) in [
        (&["query", "select count(*) from orders where n > 5"][..], "warning: `n > 5` compares text"),
        (&["query", "select count(*) from orders where timestamp > 2026-12-01"], "is read as 1970-01-01"),
        (&["find", ORDERS, "--since", "20261201", "--max-hits", "1"], "is read as 1970-01-01"),
    ] {
        let output = cluster.cli(arguments);
        assert!(output.code == Some(0) && output.err.contains(words), "{arguments:?}: {}", output.err);
    }
}
