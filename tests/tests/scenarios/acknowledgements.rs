//! What an acknowledgement promises, whatever the client asks for.

use vltava_model::ErrorCode;
use vltava_proto::v1::{Acks, FetchRequest, ProduceRequest};
use vltava_tests::Cluster;
use vltava_tests::fixtures::api::{Api, append};
use vltava_tests::fixtures::damage::separate_roles;
use vltava_tests::fixtures::support::{create, wait_in_sync};

#[test]
fn the_leader_alone_acknowledges_only_where_the_topic_gives_up_durability() {
    let mut cluster = separate_roles();
    let topics = [
        ("safe", None),
        ("unsafe", Some("unsafe.leader.acks.enable=true")),
        ("relaxed", Some("flush.messages=100")),
    ];
    for (topic, config) in topics {
        create(&cluster, topic, 1, 3, config.as_slice());
        wait_in_sync(&cluster, topic, 1, 3);
    }
    let write = |cluster: &Cluster, topic| {
        let request = ProduceRequest { acks: Acks::Leader.into(), ..append(topic, 0, b"v") };
        Api::new(cluster.node(2).grpc_listens).append(request).map(drop).map_err(|error| error.code())
    };
    for id in [3, 4] {
        assert_eq!(cluster.terminate(id), Some(0));
    }
    for topic in ["unsafe", "relaxed"] {
        cluster.eventually("a write", || write(&cluster, topic).map_err(|code| code.to_string()));
    }
    assert_eq!(write(&cluster, "safe"), Err(ErrorCode::NotEnoughReplicas));

    cluster.spawn(3);
    cluster.eventually("a replicated write", || write(&cluster, "safe").map_err(|code| code.to_string()));
    cluster.kill(2);
    let read = cluster.eventually("the record", || {
        let request = FetchRequest { topic: "safe".to_owned(), ..FetchRequest::default() };
        Api::new(cluster.node(3).grpc_listens).fetch(request).map_err(|error| error.to_string())
    });
    assert_eq!(read.high_watermark, 1);
}
