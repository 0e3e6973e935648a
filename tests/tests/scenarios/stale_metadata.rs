//! Brokers without current metadata: they respond with a retriable error instead of "unknown topic", and
//! clients try the next server.

use std::fs;

use vltava_client::ClientError;
use vltava_model::ErrorCode;
use vltava_proto::v1::log_client::LogClient;
use vltava_proto::v1::{FetchRequest, ListOffsetsRequest, MetadataRequest, MetadataResponse, OffsetQuery};
use vltava_tests::fixtures::api::{Api, append};
use vltava_tests::fixtures::support::{RECOVERY, create};
use vltava_tests::{Cluster, ClusterOptions, Role, cli, wait};

use crate::serving::assert_closed;

const TOPIC: &str = "known";
const NOT_FOUND: Option<i32> = Some(3);
const UNAVAILABLE: Option<i32> = Some(5);

fn metadata(api: &Api, topic: &str) -> Result<MetadataResponse, ClientError> {
    let request = MetadataRequest { topics: vec![topic.to_owned()], brokers_only: false };
    api.call(LogClient::new(api.channel()).metadata(request))
}

/// The errors of an append, a fetch and an offset query.
fn refusals(api: &Api, topic: &str) -> [Option<ErrorCode>; 3] {
    let code = |error: ClientError| error.code();
    let fetch = FetchRequest { topic: topic.to_owned(), ..FetchRequest::default() };
    let query = ListOffsetsRequest {
        topic: topic.to_owned(),
        partitions: vec![OffsetQuery::default()],
        ..ListOffsetsRequest::default()
    };
    let offset = api.call(LogClient::new(api.channel()).list_offsets(query)).map(|answer| {
        let offset = answer.partitions.into_iter().next().expect("one was asked for");
        offset.error.map(|error| ClientError::from(error).code())
    });
    [
        api.append(append(topic, 0, b"v")).err().map(code),
        api.fetch(fetch).err().map(code),
        offset.unwrap_or_else(|error| Some(code(error))),
    ]
}

#[test]
fn a_broker_without_metadata_returns_retriable_errors_and_clients_try_the_next() {
    let mut cluster = Cluster::with(ClusterOptions { nodes: vec![Role::Both], ..ClusterOptions::default() });
    create(&cluster, TOPIC, 1, 1, &[]);
    // A second broker, which looks for its controller where nobody listens.
    let blind = cluster.add_node(Role::Broker);
    let config = fs::read_to_string(cluster.config(blind)).expect("it was written");
    let controller = format!("1@127.0.0.1:{}", cluster.node(1).controller);
    assert!(config.contains(&controller), "{config}");
    let config = config.replace(&controller, &format!("1@127.0.0.1:{}", vltava_cluster::free_port()));
    fs::write(cluster.config(blind), config).expect("it can be written");
    cluster.spawn(blind);
    let api = Api::new(cluster.node(blind).grpc);
    let answer = wait::until("the broker to listen", RECOVERY, || match metadata(&api, TOPIC) {
        Err(error) if error.code() == ErrorCode::NetworkException => Err(error.to_string()),
        answer => Ok(answer),
    });
    let code = |answer: Result<MetadataResponse, ClientError>| answer.err().map(|error| error.code());
    assert_eq!(code(answer.expect("it listens")), Some(ErrorCode::BrokerNotAvailable));
    assert_eq!(refusals(&api, TOPIC), [Some(ErrorCode::BrokerNotAvailable); 3]);
    assert_closed(cluster.node(blind).kafka[0]);

    let alone = format!("127.0.0.1:{}", cluster.node(blind).grpc);
    let both = format!("{alone},127.0.0.1:{}", cluster.node(1).grpc);
    let commands: [&[&str]; 8] = [
        &["topics", "list"],
        &["topics", "describe"],
        &["topics", "describe", TOPIC],
        &["configs", "describe", "--topic", TOPIC],
        &["configs", "describe", "--cluster"],
        &["brokers", "list"],
        &["cluster", "describe"],
        &["produce", TOPIC],
    ];
    for command in commands {
        let ran = cli::run(&alone, command, b"a line\n");
        assert_eq!((ran.code, ran.out.as_str()), (UNAVAILABLE, ""), "{command:?}: {}", ran.err);
        cli::run(&both, command, b"a line\n").ok();
    }
    assert!(cli::run(&both, &["topics", "list"], b"").ok().contains(TOPIC));
    let read = ["consume", TOPIC, "--from-beginning", "--max-messages", "1", "--timeout-ms", "20000"];
    assert_eq!(cli::run(&both, &read, b"").ok(), "a line\n");
    for command in [["topics", "describe", "missing"], ["consume", "missing", "--from-beginning"]] {
        let ran = cli::run(&both, &command, b"");
        assert_eq!(ran.code, NOT_FOUND, "{command:?}: one of them knows: {}", ran.err);
    }
    cluster.assert_healthy();
}

#[test]
fn a_broker_without_a_session_serves_known_topics_and_reports_none_as_missing() {
    let nodes = vec![Role::Controller, Role::Broker];
    let mut cluster = Cluster::with(ClusterOptions { nodes, ..ClusterOptions::default() });
    create(&cluster, TOPIC, 1, 1, &[]);
    let api = Api::new(cluster.node(2).grpc);
    assert_eq!(refusals(&api, "missing"), [Some(ErrorCode::UnknownTopicOrPartition); 3]);
    cluster.kill(1);
    wait::until("the broker to miss its controller", RECOVERY, || {
        match metadata(&api, TOPIC).map_err(|error| error.to_string())?.controller_id {
            None => Ok(()),
            Some(id) => Err(format!("it names controller {id}")),
        }
    })
    .expect("it notices");

    assert_eq!(refusals(&api, TOPIC), [None; 3], "what it leads goes on");
    assert_eq!(refusals(&api, "missing"), [Some(ErrorCode::LeaderNotAvailable); 3]);
    assert_eq!(
        metadata(&api, "missing").map_err(|error| error.code()),
        Err(ErrorCode::BrokerNotAvailable),
        "old clients ask the next server after this one"
    );
    cluster.cli(&["topics", "describe", TOPIC]).ok();
    assert_eq!(cluster.cli(&["topics", "describe", "missing"]).code, UNAVAILABLE);
    assert_eq!(cluster.cli(&["brokers", "describe", "9"]).code, UNAVAILABLE);
    // The last known state is printed; the exit code tells scripts that it may be stale.
    for (command, known) in [(["topics", "list"], TOPIC), (["brokers", "list"], "active")] {
        let ran = cluster.cli(&command);
        assert_eq!(ran.code, UNAVAILABLE, "{command:?}: {}", ran.err);
        assert!(ran.out.contains(known) && ran.err.contains("may be stale"), "{command:?}: {ran:?}");
    }

    cluster.spawn(1);
    cluster.wait_ready();
    // Reconnect: the old client's runtime was idle and has not responded to keep-alives.
    let api = Api::new(cluster.node(2).grpc);
    assert_eq!(refusals(&api, "missing"), [Some(ErrorCode::UnknownTopicOrPartition); 3]);
    assert_eq!(cluster.cli(&["brokers", "describe", "9"]).code, NOT_FOUND);
    cluster.cli(&["brokers", "list"]).ok();
    cluster.assert_healthy();
}
