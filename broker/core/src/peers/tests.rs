//! The router's decisions. The calls are mocks, so nothing connects to the brokers' addresses.

use std::future::{pending, ready};

use vltava_metadata::{BrokerImage, BrokerState as RegistrationState, Endpoint, record};

use super::detour::Detour;
use super::*;
use crate::testing::{self, ME};

const FAR: NodeId = NodeId::new(2);
const THIRD: NodeId = NodeId::new(3);
const TIMEOUT: Duration = Duration::from_secs(5);
const DIRECT: &str = "/";
const DETOUR: &str = "/vltava.v1.Detour/own/2";

fn register(peers: &Peers, node_id: NodeId, epoch: u64, state: RegistrationState) {
    let template = testing::registered(Some((epoch, state)));
    let mut broker = BrokerImage::clone(template.broker(ME).unwrap());
    broker.node_id = node_id;
    broker.endpoints = vec![Endpoint { listener: channel::GRPC.into(), host: "127.0.0.1".into(), port: 0 }];
    let image = peers.image.load_full();
    peers.image.store(Arc::new(image.replayed(image.offset(), &[record::broker(&broker)]).unwrap()));
}

fn three_brokers() -> Peers {
    let image = Arc::new(ArcSwap::from_pointee(testing::registered(None)));
    let peers = Peers::new(ME, Dialer::default(), image, Arc::default());
    for node in [ME, FAR, THIRD] {
        register(&peers, node, 1, RegistrationState::Active);
    }
    peers
}

async fn echo_prefix(route: Route) -> Result<Response<String>, Status> {
    Ok(Response::new(route.origin.path().to_owned()))
}

async fn prefix_of_next_call(peers: &Peers) -> String {
    peers.request(FAR, TIMEOUT, echo_prefix).await.unwrap()
}

async fn fail(peers: &Peers, node: NodeId, status: Status) -> ErrorCode {
    peers.request(node, TIMEOUT, |_| ready(Err::<Response<()>, _>(status))).await.unwrap_err().code
}

#[tokio::test(start_paused = true)]
async fn only_a_silent_link_causes_a_detour_and_only_until_a_probe_succeeds() {
    let peers = three_brokers();
    let refused = status::status(ErrorCode::NotCoordinator, "it has moved");
    assert_eq!(fail(&peers, FAR, refused).await, ErrorCode::NotCoordinator);
    assert_eq!(prefix_of_next_call(&peers).await, DIRECT);

    assert_eq!(fail(&peers, FAR, Status::unavailable("reset")).await, ErrorCode::BrokerNotAvailable);
    assert_eq!(prefix_of_next_call(&peers).await, DETOUR);
    assert_eq!(peers.request_directly(FAR, TIMEOUT, echo_prefix).await.unwrap(), DIRECT);
    peers.links.clear_suspicion(FAR);
    assert_eq!(prefix_of_next_call(&peers).await, DIRECT);

    // The second timeout is on the detour, and is not held against the third broker.
    for _ in 0..2 {
        let hanging = peers.request(FAR, TIMEOUT, |_| pending::<Result<Response<()>, Status>>());
        assert_eq!(hanging.await.unwrap_err().code, ErrorCode::BrokerNotAvailable);
        assert_eq!(prefix_of_next_call(&peers).await, DETOUR);
    }
}

#[tokio::test]
async fn a_detour_needs_a_running_destination_and_a_reachable_third_broker() {
    let peers = three_brokers();
    peers.links.suspect(FAR);
    fail(&peers, FAR, Status::unavailable("reset")).await;
    assert!(peers.links.is_suspect(THIRD));
    assert_eq!(prefix_of_next_call(&peers).await, DIRECT);
    peers.links.clear_suspicion(THIRD);
    register(&peers, FAR, 2, RegistrationState::Fenced);
    assert_eq!(prefix_of_next_call(&peers).await, DIRECT);
}

#[tokio::test]
async fn a_broker_handles_its_own_requests_and_never_suspects_itself() {
    let peers = three_brokers();
    for (node, expected) in [(ME, "local"), (FAR, DIRECT)] {
        let local = |(): ()| ready(Ok::<_, Refusal>("local".to_owned()));
        let remote = |route: Route, (): ()| echo_prefix(route);
        assert_eq!(peers.dispatch(node, TIMEOUT, (), local, remote).await.unwrap(), expected);
    }
    fail(&peers, ME, Status::unavailable("reset")).await;
    assert!(!peers.links.is_suspect(ME));
}

#[tokio::test]
async fn relayed_calls_keep_their_own_connections_on_a_detour() {
    let peers = three_brokers();
    peers.links.suspect(FAR);
    let reply = peers.relay(FAR, TIMEOUT, echo_prefix).await.unwrap();
    let detour = Detour::parse(&format!("{}/a.B/C", reply.response.get_ref()));
    assert_eq!(
        detour,
        Some(Detour { destination: FAR, lane: Lane::Relayed, method: Uri::from_static("/a.B/C") })
    );
    let take = |lane| peers.slot(THIRD, None, lane).unwrap();
    let is_shared = |slot: &Slot| Arc::ptr_eq(&slot.channel, &reply.slot.channel);
    assert!(!is_shared(&take(Lane::Own)));
    let others: Vec<_> = (1..RELAYED_CALLS_MAX).map(|_| take(Lane::Relayed)).collect();
    assert!(others.iter().all(is_shared));
    assert!(!is_shared(&take(Lane::Relayed)), "the first connection is full");
}

#[test]
fn malformed_and_nested_detours_are_refused() {
    for rest in ["", "own", "own/2", "own/two/a.B/C", "fast/2/a.B/C", "own/2/vltava.v1.Detour/own/1/a.B/C"] {
        assert_eq!(Detour::parse(&format!("/vltava.v1.Detour/{rest}")), None, "{rest}");
    }
}
