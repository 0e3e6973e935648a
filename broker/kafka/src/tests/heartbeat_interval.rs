//! The heartbeat interval that each client library gets.

use tokio::net::{TcpListener, TcpStream};
use tokio_stream::StreamExt;
use vltava_access::Caller;
use vltava_metadata::{ConfigTarget, record};
use vltava_transport::Listener;

use super::broker::{Broker, READERS, WORKERS, join};

#[tokio::test]
async fn librdkafka_never_gets_a_shortened_interval() {
    let broker = Broker::start().await;
    let state = &broker.server.services.state;
    let config = record::config(
        &ConfigTarget::Group(READERS.name().into()),
        "consumer.heartbeat.interval.ms",
        Some("7000"),
    );
    let image = state.image();
    state.image.store(image.replayed(image.offset(), &[config]).unwrap().into());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let mut incoming = Listener::from(listener)
        .incoming(broker.server.connection_limits.clone())
        .listed_in(&broker.server.services.state.open_connections, "KAFKA");
    for (name, version, configured_ms, default_ms) in [
        ("librdkafka", "2.16.0", 7_000, 5_000),
        ("confluent-kafka-go", "2.16.0", 7_000, 5_000),
        ("another-binding", "1.0-rdkafka-2.16.0", 7_000, 5_000),
        ("apache-kafka-java", "4.4.0", 400, 400),
    ] {
        let _client = TcpStream::connect(address).await.unwrap();
        let connection = incoming.next().await.unwrap().unwrap();
        connection.open_connection().unwrap().set_software(name, version);
        let caller = Caller { open_connection: connection.open_connection().cloned(), ..Caller::node() };
        let response = broker.call(&caller, 1, &join(READERS, name)).await;
        assert_eq!(response.heartbeat_interval_ms, configured_ms, "{name}");
        let response = broker.call(&caller, 1, &join(WORKERS, name)).await;
        assert_eq!(response.heartbeat_interval_ms, default_ms, "{name}");
    }
    broker.close().await;
}
