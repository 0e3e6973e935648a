//! A stand-in for a broker, which only follows the metadata.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Status};
use vltava_metadata::Image;
use vltava_model::MetadataOffset;
use vltava_proto::v1::controller_client::ControllerClient;
use vltava_proto::v1::*;

use super::{channel, until};

/// The state of a fake broker.
#[derive(Clone, Debug, Default)]
pub struct BrokerView {
    pub image: Image,
    pub epoch: u64,
    pub state: i32,
    pub sessions: u32,
    pub snapshots: u32,
    /// How many messages the last snapshot had.
    pub snapshot_parts: usize,
    pub may_shut_down: bool,
    /// The heartbeat interval and the session timeout, in milliseconds.
    pub timing: (u32, u32),
    /// How many heartbeats were answered.
    pub answered: u32,
    pub last_error: String,
}

/// A broker that registers, sends heartbeats and follows the feed, from session to session.
pub struct FakeBroker {
    pub view: watch::Receiver<BrokerView>,
    pub wants_shutdown: watch::Sender<bool>,
    /// While this is `false`, the broker keeps its session open but sends no heartbeats.
    pub sends_heartbeats: watch::Sender<bool>,
    task: JoinHandle<()>,
}

impl Drop for FakeBroker {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl FakeBroker {
    pub fn start(id: u32, incarnation: u128, controllers: Vec<SocketAddr>) -> Self {
        let (sender, view) = watch::channel(BrokerView::default());
        let (wants_shutdown, wants) = watch::channel(false);
        let (sends_heartbeats, beating) = watch::channel(true);
        let task = tokio::spawn(async move {
            loop {
                if let Some(leader) = find_leader(&controllers).await {
                    let error = session(id, incarnation, leader, &sender, wants.clone(), beating.clone())
                        .await
                        .unwrap_err();
                    sender.send_modify(|view| view.last_error = error.to_string());
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        });
        Self { view, wants_shutdown, sends_heartbeats, task }
    }

    pub async fn until(&self, what: &str, condition: impl Fn(&BrokerView) -> bool) -> BrokerView {
        until(what, async || Some(self.view.borrow().clone()).filter(|view| condition(view))).await
    }

    pub async fn active(&self) -> BrokerView {
        self.until("the broker is active", |view| view.state == BrokerState::Active as i32).await
    }
}

pub async fn find_leader(controllers: &[SocketAddr]) -> Option<SocketAddr> {
    for address in controllers {
        let result = ControllerClient::new(channel(*address)).identify(IdentifyRequest::default()).await;
        if let Ok(response) = result
            && let Ok(leader) = response.get_ref().leader_address.parse()
        {
            return Some(leader);
        }
    }
    None
}

async fn session(
    id: u32,
    incarnation: u128,
    leader: SocketAddr,
    view: &watch::Sender<BrokerView>,
    wants_shutdown: watch::Receiver<bool>,
    sends_heartbeats: watch::Receiver<bool>,
) -> Result<(), Status> {
    let (out, outbound) = mpsc::channel(16);
    let register = RegisterBroker {
        node_id: id,
        incarnation_id: incarnation.to_be_bytes().to_vec().into(),
        endpoints: vec![grpc_endpoint(id)],
        directories: vec![(u128::from(id) << 64 | 1).to_be_bytes().to_vec().into()],
        metadata_offset: view.borrow().image.offset().get(),
        levels: Some(vltava_model::LevelRange::SUPPORTED.into()),
        ..RegisterBroker::default()
    };
    out.send(BrokerMessage { message: Some(broker_message::Message::Register(register)) }).await.unwrap();
    let mut client = ControllerClient::new(channel(leader)).max_decoding_message_size(64 << 20);
    let mut inbound = client.session(Request::new(ReceiverStream::new(outbound))).await?.into_inner();
    let mut beat = tokio::time::interval(Duration::from_millis(50));
    let mut snapshot_parts = Vec::new();
    view.send_modify(|view| view.sessions += 1);
    loop {
        tokio::select! {
            _ = beat.tick() => {
                if !*sends_heartbeats.borrow() {
                    continue;
                }
                let heartbeat = Heartbeat {
                    metadata_offset: view.borrow().image.offset().get(),
                    wants_shutdown: *wants_shutdown.borrow(),
                    ..Heartbeat::default()
                };
                let _ = out.try_send(BrokerMessage { message: Some(broker_message::Message::Heartbeat(heartbeat)) });
            }
            message = inbound.message() => {
                let Some(message) = message? else { return Err(Status::unavailable("closed")) };
                handle_message(view, &mut snapshot_parts, message.message.unwrap())?;
            }
        }
    }
}

fn grpc_endpoint(id: u32) -> vltava_proto::v1::Endpoint {
    vltava_proto::v1::Endpoint { listener: "GRPC".into(), host: "127.0.0.1".into(), port: 7000 + id }
}

fn handle_message(
    view: &watch::Sender<BrokerView>,
    snapshot_parts: &mut Vec<vltava_proto::v1::MetadataSnapshot>,
    message: controller_message::Message,
) -> Result<(), Status> {
    use controller_message::Message;
    match message {
        Message::Registered(registered) => view.send_modify(|view| view.epoch = registered.broker_epoch),
        Message::Heartbeat(reply) => view.send_modify(|view| {
            view.state = reply.state;
            view.may_shut_down = reply.may_shut_down;
            view.answered += 1;
            view.timing = (reply.heartbeat_interval_ms, reply.session_timeout_ms);
        }),
        Message::Records(records) => view.send_modify(|view| {
            view.image.apply(MetadataOffset::new(records.base_offset), &records.records).unwrap();
        }),
        Message::SnapshotPart(part) => snapshot_parts.push(part),
        Message::Snapshot(mut snapshot) => view.send_modify(|view| {
            view.snapshot_parts = snapshot_parts.len() + 1;
            snapshot.records.splice(..0, snapshot_parts.drain(..).flat_map(|part| part.records));
            view.image.load_snapshot(&snapshot).unwrap();
            view.snapshots += 1;
        }),
        Message::Error(error) => return Err(vltava_proto::status::from_detail(error)),
    }
    Ok(())
}
