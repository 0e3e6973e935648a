//! Where a broker's gRPC listener may be reached, and how to tell that the right cluster answers there.

use vltava_kafka_client::{BrokerListeners, GrpcListeners};
use vltava_proto::v1::MetadataResponse;

/// A broker's gRPC listener.
#[derive(PartialEq, Eq, Debug)]
pub struct Target {
    pub id: i32,
    pub advertised: String,
    /// The gRPC port on the host of the Kafka listener. A container's host reaches it there if it is published.
    pub published: Option<String>,
    cluster_id: u128,
    kafka: Option<String>,
}

fn split(address: &str) -> (&str, &str) {
    address.rsplit_once(':').unwrap_or((address, ""))
}

fn published(kafka: &str, broker: &BrokerListeners) -> String {
    format!("{}:{}", split(kafka).0, split(&broker.grpc).1)
}

impl Target {
    fn new(cluster_id: u128, broker: &BrokerListeners, published: Option<String>) -> Self {
        Self {
            id: broker.id,
            advertised: broker.grpc.clone(),
            published,
            cluster_id,
            kafka: broker.kafka.clone(),
        }
    }

    /// For requests that any broker serves, through the one that answered at `server`. `None` if that one has not
    /// registered yet.
    pub fn of_responder(listeners: &GrpcListeners, server: &str) -> Option<Self> {
        let broker = listeners.brokers.iter().find(|broker| broker.id == listeners.responder)?;
        Some(Self::new(listeners.cluster_id, broker, Some(published(server, broker))))
    }

    /// For requests to particular brokers. If several would have the same published address, none has one.
    pub fn of_all(listeners: &GrpcListeners) -> impl Iterator<Item = Self> {
        let guess = |broker: &BrokerListeners| Some(published(broker.kafka.as_ref()?, broker));
        let guesses: Vec<_> = listeners.brokers.iter().map(guess).collect();
        listeners.brokers.iter().map(move |broker| {
            let is_unique =
                |address: &String| guesses.iter().flatten().filter(|it| *it == address).count() == 1;
            Self::new(listeners.cluster_id, broker, guess(broker).filter(is_unique))
        })
    }

    /// In the order of preference.
    pub fn addresses(&self) -> impl Iterator<Item = String> + use<> {
        let published = self.published.clone().filter(|published| *published != self.advertised);
        std::iter::once(self.advertised.clone()).chain(published)
    }

    /// The id alone is not enough, because many compose files have the same one.
    pub fn is_described_by(&self, metadata: &MetadataResponse) -> bool {
        let broker = metadata.brokers.iter().find(|broker| i32::try_from(broker.node_id) == Ok(self.id));
        let endpoints = broker.map_or(&[][..], |broker| &broker.endpoints);
        let is_listed = |address: &String| endpoints.iter().any(|it| it.address().to_string() == *address);
        metadata.cluster_id[..] == self.cluster_id.to_be_bytes()
            && is_listed(&self.advertised)
            && self.kafka.iter().all(is_listed)
    }

    /// What to do if no address works.
    pub fn remedy(&self) -> String {
        let port = split(&self.advertised).1;
        match self.published {
            Some(_) => format!(
                "publish port {port} like the Kafka port (-p {port}:{port}), or open it in the firewall, or run \
                 this command in the broker's container. Publish it only to trusted hosts: it is protected like the \
                 inter-broker listener, which often needs no credentials"
            ),
            None => format!(
                "several brokers on one host have the gRPC port {port}: give each its own and publish it, or run \
                 this command in a broker's container, or give the brokers a listener in `grpc.listener.names`"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::{BrokerMetadata, Endpoint};

    use super::*;

    /// Containers whose Kafka listeners are published on the host.
    fn containers(grpc_ports: &[u16]) -> GrpcListeners {
        let brokers = (1..).zip(grpc_ports).map(|(id, port)| BrokerListeners {
            id,
            grpc: format!("kafka{id}:{port}"),
            kafka: Some(format!("localhost:{id}9092")),
        });
        GrpcListeners { cluster_id: 7, responder: 1, brokers: brokers.collect() }
    }

    #[test]
    fn the_host_of_the_kafka_address_is_the_fallback() {
        let addresses = |server| {
            Target::of_responder(&containers(&[7092]), server).unwrap().addresses().collect::<Vec<_>>()
        };
        assert_eq!(addresses("[::1]:19092"), ["kafka1:7092", "[::1]:7092"]);
        assert_eq!(addresses("kafka1:9092"), ["kafka1:7092"]);
        assert_eq!(Target::of_responder(&containers(&[]), "kafka1:9092"), None);
    }

    #[test]
    fn a_published_port_stands_for_one_broker_only() {
        let targets: Vec<_> = Target::of_all(&containers(&[7092, 7092, 7094])).collect();
        let published: Vec<_> = targets.iter().map(|target| target.published.as_deref()).collect();
        assert_eq!(published, [None, None, Some("localhost:7094")]);
        assert!(targets[0].remedy().contains("give each its own"));
        assert!(targets[2].remedy().contains("-p 7094:7094"));
    }

    #[test]
    fn another_cluster_is_recognised_even_with_the_same_id() {
        let target = Target::of_responder(&containers(&[7092]), "localhost:19092").unwrap();
        let metadata = |cluster_id: u128, kafka_port| {
            let endpoint = |host: &str, port| Endpoint { host: host.into(), port, ..Endpoint::default() };
            let endpoints = vec![endpoint("kafka1", 7092), endpoint("localhost", kafka_port)];
            MetadataResponse {
                cluster_id: cluster_id.to_be_bytes().to_vec().into(),
                brokers: vec![BrokerMetadata { node_id: 1, endpoints, ..BrokerMetadata::default() }],
                ..MetadataResponse::default()
            }
        };
        assert!(target.is_described_by(&metadata(7, 19092)));
        assert!(!target.is_described_by(&metadata(8, 19092)));
        assert!(!target.is_described_by(&metadata(7, 29092)));
    }
}
