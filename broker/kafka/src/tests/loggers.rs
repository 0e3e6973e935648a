//! Describes and changes log levels, and observes the effect in this process's log.

use vltava_access::Caller;
use vltava_broker_core::requests::{Operation, Resource};
use vltava_kafka::messages::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use vltava_kafka::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use vltava_model::ErrorCode;
use vltava_node::telemetry::{self, LogFormat};

use super::broker::Broker;

/// No other test logs there.
const LOGGER: &str = module_path!();

fn change(broker: &str, logger: &str, operation: i8, level: Option<&str>) -> IncrementalAlterConfigsRequest {
    let config =
        AlterableConfig { name: logger.into(), config_operation: operation, value: level.map(Into::into) };
    let resource =
        AlterConfigsResource { resource_type: 8, resource_name: broker.into(), configs: vec![config] };
    IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false }
}

async fn alter(broker: &Broker, caller: &Caller, request: &IncrementalAlterConfigsRequest) -> i16 {
    broker.call(caller, 1, request).await.responses[0].error_code
}

async fn described_level(broker: &Broker) -> Option<String> {
    let configuration_keys = Some(vec![LOGGER.to_owned()]);
    let resource =
        DescribeConfigsResource { resource_type: 8, resource_name: "1".into(), configuration_keys };
    let request = DescribeConfigsRequest { resources: vec![resource], ..DescribeConfigsRequest::default() };
    let mut result = broker.call(&Caller::node(), 4, &request).await.results.remove(0);
    assert!(result.error_code == 0 && result.configs.len() <= 1, "{result:?}");
    result.configs.pop()?.value
}

fn is_logged(text: &str) -> bool {
    tracing::debug!("{text}");
    telemetry::recent_log().contains(text)
}

#[tokio::test]
async fn a_permitted_and_valid_change_alters_what_is_logged() {
    telemetry::init(LogFormat::Human, "off").expect("no other test starts the log");
    let broker = Broker::start().await;
    let debug = change("1", LOGGER, 0, Some("DEBUG"));

    let reader = broker.alice(&[(Operation::DescribeConfigs, Resource::Cluster)], &[], Vec::new());
    assert_eq!(alter(&broker, &reader, &debug).await, ErrorCode::ClusterAuthorizationFailed.number());
    let alice = broker.alice(&[(Operation::AlterConfigs, Resource::Cluster)], &[], Vec::new());
    for (request, expected) in [
        (change("2", LOGGER, 0, Some("DEBUG")), ErrorCode::InvalidRequest),
        (change("", LOGGER, 0, Some("DEBUG")), ErrorCode::InvalidRequest),
        (change("1", LOGGER, 0, None), ErrorCode::InvalidRequest),
        (change("1", LOGGER, 2, Some("DEBUG")), ErrorCode::InvalidRequest),
        (change("1", "root", 1, None), ErrorCode::InvalidRequest),
        (change("1", LOGGER, 0, Some("LOUD")), ErrorCode::InvalidConfig),
        (change("1", "kafka.server.ReplicaManager", 0, Some("DEBUG")), ErrorCode::InvalidConfig),
    ] {
        assert_eq!(alter(&broker, &alice, &request).await, expected.number(), "{request:?}");
    }
    let validation = IncrementalAlterConfigsRequest { validate_only: true, ..debug.clone() };
    assert_eq!(alter(&broker, &alice, &validation).await, 0);
    assert!(!is_logged("before the change"));

    assert_eq!(alter(&broker, &alice, &debug).await, 0);
    assert!(is_logged("after the change"));
    assert_eq!(described_level(&broker).await.as_deref(), Some("DEBUG"));

    assert_eq!(alter(&broker, &alice, &change("1", LOGGER, 1, None)).await, 0);
    assert!(!is_logged("after the deletion"));
    assert_eq!(described_level(&broker).await, None);
    broker.close().await;
}
