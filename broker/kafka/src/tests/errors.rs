//! The errors that clients get while the broker has no controller.

use vltava_access::Caller;
use vltava_kafka::messages::describe_user_scram_credentials_request::DescribeUserScramCredentialsRequest;
use vltava_kafka::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use vltava_kafka::messages::init_producer_id_request::InitProducerIdRequest;
use vltava_model::ErrorCode;

use super::broker::{Broker, WORKERS, commit};

#[tokio::test]
async fn without_a_controller_clients_get_retriable_errors() {
    let broker = Broker::start().await;
    let node = Caller::node();
    broker.server.services.state.controller.set(None);

    // Another broker may know of the topic.
    let partitions = vec![FetchPartition::default()];
    let topic = FetchTopic { topic: "new".to_owned(), partitions, ..FetchTopic::default() };
    let request = FetchRequest { replica_id: -1, topics: vec![topic], ..FetchRequest::default() };
    let fetched = broker.call(&node, 12, &request).await;
    let code = fetched.responses[0].partitions[0].error_code;
    assert_eq!(ErrorCode::from_number(code), Some(ErrorCode::NotLeaderOrFollower));

    let mut request = commit(WORKERS);
    request.topics[0].name = "new".to_owned();
    let code = broker.call(&node, 8, &request).await.topics[0].partitions[0].error_code;
    assert_eq!(ErrorCode::from_number(code), Some(ErrorCode::NotCoordinator));

    let request = InitProducerIdRequest { transactional_id: None, ..InitProducerIdRequest::default() };
    let code = broker.call(&node, 4, &request).await.error_code;
    assert_eq!(ErrorCode::from_number(code), Some(ErrorCode::CoordinatorLoadInProgress));

    let described = broker.call(&node, 0, &DescribeUserScramCredentialsRequest::default()).await;
    assert_eq!(described.error_code, 0, "what is known is shown");
    broker.close().await;
}
