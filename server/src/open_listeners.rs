//! Binds the ports of a node, and decides which of them it can start without.

use std::io;

use tokio::net::TcpListener;
use vltava_node::bind::BindError;
use vltava_node::config::{Config, ListenerName};
use vltava_transport::Listener;

use super::listeners::{open, open_with_loopback};
use super::reserved_port::ReservedPort;

pub(crate) struct OpenListeners {
    pub http: Option<Listener>,
    pub grpc: Option<Listener>,
    pub client_grpc: Vec<(ListenerName, TcpListener)>,
    pub kafka: Vec<(ListenerName, ReservedPort)>,
    pub registry: Option<TcpListener>,
    pub control: Option<TcpListener>,
}

impl OpenListeners {
    /// Removes from `config` the optional listeners whose ports are in use.
    pub async fn open<E: From<BindError> + From<io::Error>>(config: &mut Config) -> Result<Self, E> {
        let http = open_with_loopback(config, &ListenerName::Http).await?;
        let grpc = open_with_loopback(config, &ListenerName::Grpc).await?;
        let mut client_grpc = Vec::new();
        for name in config.listeners.client_grpc().cloned().collect::<Vec<_>>() {
            let opened = open(config, &name).await?;
            client_grpc.extend(opened.map(|listener| (name, listener)));
        }
        let mut kafka = Vec::new();
        for name in config.listeners.kafka().cloned().collect::<Vec<_>>() {
            match open(config, &name).await {
                Err(error) if !config.needs_kafka_port => {
                    tracing::warn!(node = %config.node_id, "starting without a Kafka listener: {error}");
                    config.listeners.remove(&name);
                    config.advertised.remove(&name);
                }
                opened => kafka.extend(opened?.map(ReservedPort::new).transpose()?.map(|port| (name, port))),
            }
        }
        let registry = match open(config, &ListenerName::SchemaRegistry).await {
            Err(error) if !config.needs_registry_port => {
                tracing::warn!(node = %config.node_id, "starting without a schema registry: {error}");
                config.listeners.remove(&ListenerName::SchemaRegistry);
                config.advertised.remove(&ListenerName::SchemaRegistry);
                None
            }
            opened => opened?,
        };
        let control = open(config, &ListenerName::Controller).await?;
        Ok(Self { http, grpc, client_grpc, kafka, registry, control })
    }
}
