//! The main path of the `client_metrics` scenarios.

use serde_json::json;
use vltava_kafka::ApiKey;
use vltava_kafka::messages::api_versions_request::ApiVersionsRequest;
use vltava_telemetry::otlp::encode_gauge;
use vltava_tests::Cluster;
use vltava_tests::fixtures::activity::row;
use vltava_tests::fixtures::client_metrics::{TelemetryClient, subscribe};

fn is_advertised(client: &mut TelemetryClient) -> bool {
    let apis = client.connection.call(0, &ApiVersionsRequest::default()).expect("it responds").api_keys;
    apis.iter().any(|api| api.api_key == ApiKey::PushTelemetry.number())
}

#[test]
fn only_subscribed_metrics_are_collected_and_their_names_stay_text() {
    const NAME: &str = "app.\"} 1\nforged\u{1b}[2J";
    let cluster = Cluster::start();
    let payload = [encode_gauge(NAME, &[("topic", "orders")], 2.5), encode_gauge("other", &[], 1.0)].concat();
    let mut client = TelemetryClient::connect(&cluster, 2);
    assert!(client.requested_metrics.is_empty() && !is_advertised(&mut client));
    assert_eq!(client.push(&payload), 0);
    assert!(!cluster.cli(&["connections", "list"]).ok().contains("METRICS"));

    subscribe(&cluster, "metrics=app.");
    assert_eq!(client.push(&payload), 117, "UNKNOWN_SUBSCRIPTION_ID");
    client = TelemetryClient::connect(&cluster, 2);
    assert!(client.requested_metrics == ["app."] && is_advertised(&mut client));
    assert_eq!(client.push(&payload), 0);
    assert!(cluster.cli(&["connections", "list"]).ok().contains("METRICS"));
    let listed = cluster.cli(&["connections", "list", "--metrics", "--output", "json"]).json();
    assert_eq!(
        row(&listed["connections"], "client_id", "tests")["telemetry"]["metrics"],
        json!([{"name": NAME, "labels": "topic=orders", "value": 2.5, "is_counter": false}])
    );
    let table = cluster.cli(&["connections", "list", "--metrics"]).ok();
    assert!(table.lines().count() == 3 && !table.contains('\u{1b}'), "{table:?}");
    let page = cluster.page(2, "/metrics").expect("it responds");
    assert!(page.contains(r#"name="app.\"} 1\nforged"#) && page.contains("orders\"} 2.5\n"), "{page}");

    cluster.cli(&["configs", "alter", "--client-metrics", "apps", "--delete-config", "metrics"]).ok();
    assert_eq!(client.push(&payload), 117);
    assert!(!cluster.page(2, "/metrics").expect("it responds").contains("forged"));
}
