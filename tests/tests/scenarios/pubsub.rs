//! The `PubSub` service at brokers that do not lead the partitions.

use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use tokio_stream::StreamExt;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request};
use vltava_client::{Admin, Client, ClientOptions};
use vltava_load::workload::pubsub::publish_on_stream;
use vltava_model::key_hash::partition_of_key;
use vltava_proto::pubsub::pub_sub_client::PubSubClient;
use vltava_proto::pubsub::subscribe_request::Action;
use vltava_proto::pubsub::{PublishRequest, Record, SubscribeRequest};
use vltava_tests::fixtures::api::Api;
use vltava_tests::fixtures::pubsub::{
    GROUP, TOPIC, complete, join, offsets, publish, request, try_publish, with_first_token,
};
use vltava_tests::fixtures::registry_cluster::{self, VALIDATED, framed, register, run};
use vltava_tests::fixtures::security::{PASSWORD, admin, ask, closed};
use vltava_tests::fixtures::support::{PATIENT, RECOVERY};
use vltava_tests::{Cluster, ClusterOptions, Role};
use vltava_transport::{ClientTls, ClientTlsOptions, Dialer, Pem};

fn tls_stub(cluster: &Cluster, api: &Api, node: u32) -> PubSubClient<Channel> {
    let truststore = Some(Pem::File(cluster.scratch().join("ca.pem")));
    let tls = ClientTls::new(ClientTlsOptions { keystore: None, truststore, check_name: true })
        .expect("the authority is valid");
    let endpoint = Endpoint::from_shared(format!("http://127.0.0.1:{}", cluster.node(node).grpc))
        .expect("it is an address");
    api.run(async { PubSubClient::new(Dialer::tls(tls).connect_lazy(&endpoint)) })
}

fn as_alice<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    let credentials = format!("Basic {}", BASE64_STANDARD.encode(format!("alice:{PASSWORD}")));
    request.metadata_mut().insert("authorization", credentials.parse().expect("it is ASCII"));
    request
}

/// Also asserts that no other user, such as a forwarding broker, is throttled.
fn nodes_that_throttle_alice(cluster: &Cluster, api: &Api) -> Vec<u32> {
    let servers = cluster.servers().split(',').map(str::to_owned).collect();
    let options = ClientOptions { servers, request_timeout: RECOVERY };
    // The metric would be up to ten seconds old.
    let brokers = api
        .run(async { Admin::new(Client::secured(options, cluster.security())?).describe_conditions().await });
    let mut nodes = Vec::new();
    for broker in brokers.expect("the brokers are described") {
        assert!(
            broker.error.is_none() && broker.throttled_clients.iter().all(|it| it.user == "alice"),
            "{broker:?}"
        );
        nodes.extend(broker.throttled_clients.first().map(|_| broker.broker_id));
    }
    nodes
}

#[test]
fn a_default_quota_is_counted_once_and_only_at_the_receiving_broker() {
    // Each quota allows 1.2 MB in these windows, which outlast the scenario.
    let mut cluster = closed(&format!("{PATIENT}\nquota.window.num = 121\noffsets.topic.num.partitions = 1"));
    run(&cluster, "quotas set --user-defaults producer_byte_rate=10000 consumer_byte_rate=10000");
    let leader = cluster.leader(TOPIC, 0);
    let others: Vec<_> = cluster.ids().into_iter().filter(|id| *id != leader).collect();
    let api = Api::new(cluster.node(leader).grpc);
    let mut publisher = tls_stub(&cluster, &api, others[0]);
    cluster.eventually("a refusal of the user without ACLs", || {
        let status = api.run(publisher.publish(as_alice(request("a")))).unwrap_err();
        if status.code() == Code::PermissionDenied { Ok(()) } else { Err(status.to_string()) }
    });
    run(&cluster, &format!("acls add --allow alice --producer --consumer --topic {TOPIC} --group {GROUP}"));
    for node in cluster.ids() {
        cluster.eventually("the ACLs at each broker", || {
            let output = ask(
                &cluster,
                node,
                Some(&admin(&cluster)),
                &["acls", "can-i", "alice", "read", "--group", GROUP],
            );
            if output.code == Some(0) { Ok(()) } else { Err(output.out) }
        });
    }
    let requests = tokio_stream::once(SubscribeRequest { action: Some(Action::Join(join())) })
        .chain(tokio_stream::pending());
    let mut deliveries =
        complete(&api, tls_stub(&cluster, &api, others[1]).subscribe(as_alice(requests))).into_inner();
    let mut transfer = |bytes| {
        complete(&api, async {
            publisher.publish(as_alice(request(vec![b'x'; bytes]))).await?;
            while deliveries.message().await?.expect("the stream is open").records.is_empty() {}
            Ok(())
        });
    };

    // Counted twice, this would exceed the quotas.
    transfer(800_000);
    transfer(1);
    assert_eq!(nodes_that_throttle_alice(&cluster, &api), [0_u32; 0]);
    transfer(420_000);
    transfer(1);
    assert_eq!(nodes_that_throttle_alice(&cluster, &api), others);
    cluster.assert_healthy();
}

#[test]
fn forwarded_records_need_a_registered_schema_id() {
    let mut cluster = Cluster::with(registry_cluster::options(&[Role::Both, Role::Broker]));
    run(&cluster, &format!("topics create {TOPIC} --replica-assignment 1 --config {VALIDATED}"));
    let id = register(&cluster, 1, &format!("{TOPIC}-value"), "a");
    let unregistered = request(framed(id + 1));
    for invalid in [request("plain"), with_first_token(&cluster, 2, unregistered.clone())] {
        let status = try_publish(&cluster, 2, &invalid, RECOVERY).unwrap_err();
        assert!(status.code() == Code::InvalidArgument && status.message().contains("schema id"), "{status}");
    }

    // The broker batches these requests, but the invalid one must not fail its neighbours.
    let mut requests = vec![request(framed(id)); 20];
    requests.insert(10, unregistered);
    let api = Api::new(cluster.node(2).grpc);
    let mut responses = complete(&api, publish_on_stream(PubSubClient::new(api.channel()), requests));
    let failure = responses.remove(10).failures.remove(0);
    assert!(
        failure.error == "INVALID_RECORD" && !failure.is_retriable && !failure.is_in_doubt,
        "{failure:?}"
    );
    assert_eq!(responses.iter().flat_map(offsets).collect::<Vec<_>>(), Vec::from_iter((0..20).map(Some)));
    cluster.assert_healthy();
}

/// A record whose key selects this one of two partitions.
fn record_for(partition: u32) -> Record {
    let key = (0..=u8::MAX).find(|key| partition_of_key(&[*key], 2).get() == partition);
    Record { key: Some(vec![key.expect("keys are spread")].into()), ..Record::default() }
}

#[test]
fn an_offline_partition_fails_its_records_and_a_token_completes_the_request() {
    let nodes = vec![Role::Both, Role::Broker, Role::Broker];
    let mut cluster = Cluster::with(ClusterOptions { nodes, ..ClusterOptions::default() });
    run(&cluster, &format!("topics create {TOPIC} --replica-assignment 2,3"));
    let plain = PublishRequest::new(TOPIC, [0, 1, 0, 1].map(record_for));
    let with_token = with_first_token(&cluster, 1, plain.clone());
    cluster.kill(3);
    cluster.wait_partition(TOPIC, 1, "an offline partition", |partition| {
        (partition["leader"] != 3).then_some(())
    });

    let timeout = vltava_tests::machine::allow_for_load(Duration::from_secs(4));
    let response = try_publish(&cluster, 1, &plain, timeout).unwrap();
    assert_eq!(offsets(&response), [Some(0), None, Some(1), None]);
    let [failure] = &response.failures[..] else { panic!("{response:?}") };
    assert!(failure.record_indexes == [1, 3] && failure.is_retriable && !failure.is_in_doubt, "{failure:?}");
    let status = try_publish(&cluster, 1, &with_token, timeout).unwrap_err();
    assert_eq!(status.code(), Code::Unavailable, "{status}");

    cluster.restart(3);
    assert_eq!(offsets(&publish(&cluster, 2, &with_token)), [2, 0, 3, 1].map(Some));
    assert_eq!(offsets(&publish(&cluster, 1, &plain)), [4, 2, 5, 3].map(Some));
    cluster.assert_healthy();
}
