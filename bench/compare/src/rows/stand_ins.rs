//! Stand-ins for brokers: they register, send heartbeats and receive the metadata, but store no partitions.
//!
//! They do not decode the records, so that a hundred of them leave the machine to the controllers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use prost::encoding::{WireType, decode_key, decode_varint};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio_stream::wrappers::ReceiverStream;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use vltava_metadata::Image;
use vltava_model::{LevelRange, MetadataOffset};
use vltava_proto::codec::SizedCodec;
use vltava_proto::v1::controller_client::ControllerClient;
use vltava_proto::v1::{
    self, BrokerMessage, BrokerState, ErrorDetail, FeedRecords, Heartbeat, HeartbeatReply, IdentifyRequest,
    MetadataSnapshot, RegisterBroker, Registered, broker_message,
};

use crate::Fallible;

/// These match a real broker's.
const MESSAGE_BYTES_MAX: usize = 72 << 20;
const WINDOW_BYTES: u32 = 8 << 20;

/// `ControllerMessage` with the metadata left encoded.
#[derive(Message)]
struct RawMessage {
    #[prost(message, optional, tag = "2")]
    registered: Option<Registered>,
    #[prost(message, optional, tag = "3")]
    heartbeat: Option<HeartbeatReply>,
    #[prost(bytes = "bytes", optional, tag = "4")]
    records: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "5")]
    snapshot: Option<Bytes>,
    #[prost(message, optional, tag = "6")]
    error: Option<ErrorDetail>,
    #[prost(bytes = "bytes", optional, tag = "7")]
    snapshot_part: Option<Bytes>,
}

/// The offset in an encoded `FeedRecords` or `MetadataSnapshot`, and the number of its records.
fn offset_and_count(mut message: &[u8]) -> Fallible<(u64, u64)> {
    let mut offset = 0;
    let mut count = 0;
    while !message.is_empty() {
        let (_, wire_type) = decode_key(&mut message)?;
        let number = decode_varint(&mut message)?;
        if wire_type == WireType::Varint {
            offset = number;
        } else {
            message = message.get(usize::try_from(number)?..).ok_or("a record is truncated")?;
            count += 1;
        }
    }
    Ok((offset, count))
}

/// What a stand-in has received.
#[derive(Clone, Default)]
pub struct Progress {
    /// The end of the received metadata.
    pub offset: u64,
    /// Whether its current session has reported it as unfenced.
    pub is_active: bool,
    pub sessions: u32,
    /// Only an observer keeps one.
    pub image: Option<Image>,
    pub last_error: String,
}

/// Its session closes when it is dropped, as if the broker were killed.
pub struct StandIn {
    pub progress: watch::Receiver<Progress>,
    task: JoinHandle<()>,
}

impl Drop for StandIn {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// What identifies a broker's process to the controllers.
#[derive(Clone)]
pub struct Identity {
    pub node: u32,
    pub incarnation: u128,
    /// Controllers take a broker for dead if this port refuses connections.
    pub port: u16,
    pub controllers: Arc<[String]>,
}

impl StandIn {
    /// Starts without metadata. An observer also replays it, as a real broker does.
    pub fn start(identity: Identity, is_observer: bool) -> Self {
        let (sender, progress) =
            watch::channel(Progress { image: is_observer.then(Image::empty), ..Progress::default() });
        let task = tokio::spawn(async move {
            loop {
                let Err(error) = run_session(&identity, &sender).await;
                sender.send_modify(|progress| {
                    progress.is_active = false;
                    progress.last_error = error.to_string();
                });
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        });
        Self { progress, task }
    }
}

/// A channel to the active controller, and its node id.
pub async fn active_controller(controllers: &[String]) -> Fallible<(Channel, u32)> {
    for address in controllers {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))?
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES);
        let Ok(channel) = endpoint.connect().await else { continue };
        let identity =
            ControllerClient::new(channel.clone()).identify(IdentifyRequest::default()).await?.into_inner();
        if identity.leader_id == Some(identity.node_id) {
            return Ok((channel, identity.node_id));
        }
    }
    Err("no controller is active".into())
}

async fn run_session(
    identity: &Identity,
    progress: &watch::Sender<Progress>,
) -> Fallible<std::convert::Infallible> {
    let (channel, _) = active_controller(&identity.controllers).await?;
    let (out, outbound) = mpsc::channel(8);
    let send = |message| {
        out.try_send(BrokerMessage { message: Some(message) }).map_err(|_| "the controller does not read")
    };
    send(broker_message::Message::Register(registration(identity, progress.borrow().offset)))?;
    let mut client = tonic::client::Grpc::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
    client.ready().await?;
    let path = PathAndQuery::from_static("/vltava.v1.Controller/Session");
    let request = tonic::Request::new(ReceiverStream::new(outbound));
    let codec = SizedCodec::<BrokerMessage, RawMessage>::default();
    let mut inbound = client.streaming(request, path, codec).await?.into_inner();
    let first = inbound.message().await?.unwrap_or_default();
    let registered = first.registered.ok_or_else(|| format!("not registered: {:?}", first.error))?;
    progress.send_modify(|progress| progress.sessions += 1);
    let timeout = Duration::from_millis(registered.session_timeout_ms.into());
    let mut beat = tokio::time::interval(Duration::from_millis(registered.heartbeat_interval_ms.into()));
    beat.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut last_message = tokio::time::Instant::now();
    let mut snapshot_parts = Vec::new();
    loop {
        tokio::select! {
            biased;
            _ = beat.tick() => {
                if last_message.elapsed() > timeout {
                    return Err("the controller has been silent for a whole session".into());
                }
                let heartbeat = Heartbeat { metadata_offset: progress.borrow().offset, ..Heartbeat::default() };
                send(broker_message::Message::Heartbeat(heartbeat))?;
            }
            message = inbound.message() => {
                last_message = tokio::time::Instant::now();
                let message = message?.ok_or("the controller closed the session")?;
                let mut next = progress.borrow().clone();
                next.receive(message, &mut snapshot_parts)?;
                progress.send_replace(next);
            }
        }
    }
}

fn registration(identity: &Identity, metadata_offset: u64) -> RegisterBroker {
    let endpoint =
        v1::Endpoint { listener: "GRPC".into(), host: "127.0.0.1".into(), port: identity.port.into() };
    RegisterBroker {
        node_id: identity.node,
        incarnation_id: identity.incarnation.to_be_bytes().to_vec().into(),
        endpoints: vec![endpoint],
        rack: Some(format!("rack-{}", identity.node % 3)),
        directories: vec![(u128::from(identity.node) << 64 | 1).to_be_bytes().to_vec().into()],
        metadata_offset,
        levels: Some(LevelRange::SUPPORTED.into()),
        ..RegisterBroker::default()
    }
}

impl Progress {
    fn receive(&mut self, message: RawMessage, snapshot_parts: &mut Vec<u8>) -> Fallible<()> {
        if let Some(error) = message.error {
            return Err(error.message.into());
        }
        if let Some(reply) = message.heartbeat {
            self.is_active = reply.state() == BrokerState::Active;
        }
        if let Some(records) = message.records {
            let (base, count) = offset_and_count(&records)?;
            self.offset = base + count;
            if let Some(image) = &mut self.image {
                image.apply(MetadataOffset::new(base), &FeedRecords::decode(records)?.records)?;
            }
        }
        if let Some(part) = message.snapshot_part.filter(|_| self.image.is_some()) {
            snapshot_parts.extend_from_slice(&part);
        }
        if let Some(last_part) = message.snapshot {
            self.offset = offset_and_count(&last_part)?.0;
            if let Some(image) = &mut self.image {
                let whole = [&std::mem::take(snapshot_parts)[..], &last_part].concat();
                image.load_snapshot(&MetadataSnapshot::decode(whole.as_slice())?)?;
            }
        }
        Ok(())
    }
}
