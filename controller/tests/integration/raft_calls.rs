//! Raft calls that healthy peers do not make, written by hand to a controller that has not joined a quorum.

use openraft::EntryPayload;
use serde_json::{Value, json};
use tonic::transport::Channel;
use vltava_proto::v1::RaftRequest;
use vltava_proto::v1::raft_client::RaftClient;
use vltava_raft_store::{
    Position, RaftEntry, RaftSnapshotMeta, SnapshotMetaRecord, VoteRecord, VoterId, encode_entry,
};

use crate::harness::{Cluster, channel, settings};

const TERM: u64 = 5;

struct LoneController {
    cluster: Cluster,
    raft: RaftClient<Channel>,
}

fn vote_for(node: u32) -> VoteRecord {
    VoteRecord { term: TERM, voted_for: Some(VoterId::new(node, 7)), committed: true }
}

fn header(body: &[u8]) -> Value {
    serde_json::from_slice(&body[4..]).unwrap()
}

impl LoneController {
    /// One of three configured voters, which waits for the other two.
    async fn start() -> Self {
        let mut cluster = Cluster::prepare(3, settings());
        cluster.run(1).await.unwrap();
        let raft = RaftClient::new(channel(cluster.addresses()[0]));
        Self { cluster, raft }
    }

    fn request(&self, sender: u32, header: &Value, raw: &[u8]) -> RaftRequest {
        let header = header.to_string();
        RaftRequest {
            sender_node_id: sender,
            sender_directory_id: 7_u128.to_be_bytes().to_vec().into(),
            target_node_id: 1,
            target_directory_id: self.cluster.handle(1).unwrap().directory_id().to_wire(),
            body: [&(header.len() as u32).to_le_bytes(), header.as_bytes(), raw].concat().into(),
            ..RaftRequest::default()
        }
    }

    async fn append(&mut self, leader: u32, entries: Value, raw: &[u8]) {
        let request = self.request(leader, &json!({ "vote": vote_for(leader), "entries": entries }), raw);
        let response = self.raft.append_entries(request).await.unwrap();
        assert_eq!(header(&response.get_ref().body), "Success");
    }

    /// Sends one byte of a longer snapshot, which differs for each leader.
    async fn chunk(&mut self, leader: u32, offset: u64) -> Value {
        let meta = SnapshotMetaRecord::new(&RaftSnapshotMeta::default(), &leader.to_be_bytes());
        let head = json!({ "vote": vote_for(leader), "meta": meta, "offset": offset, "done": false });
        let request = self.request(leader, &head, b"x");
        header(&self.raft.install_snapshot(request).await.unwrap().get_ref().body)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_leader_of_a_term_does_not_disturb_the_snapshot_of_the_first() {
    let mut follower = LoneController::start().await;
    follower.append(2, json!([]), &[]).await;
    let follows_the_first = json!({ "Received": vote_for(2) });
    assert_eq!(follower.chunk(2, 0).await, follows_the_first);
    assert_eq!(follower.chunk(3, 0).await, follows_the_first);
    assert_eq!(follower.chunk(2, 1).await, follows_the_first);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partial_snapshot_outlasts_heartbeats_and_is_dropped_when_entries_arrive() {
    let mut follower = LoneController::start().await;
    follower.chunk(2, 0).await;
    follower.append(2, json!([]), &[]).await;
    assert_eq!(follower.chunk(2, 1).await, json!({ "Received": vote_for(2) }));
    let log_id = Position { term: TERM, index: 0 }.into();
    let entry = encode_entry(&RaftEntry { log_id, payload: EntryPayload::Blank }).bytes;
    follower.append(2, json!([[TERM, 0, entry.len()]]), &entry).await;
    let response = follower.chunk(2, 2).await;
    assert!(response.get("Mismatch").is_some(), "{response}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_candidate_must_name_its_incarnation_id() {
    let mut follower = LoneController::start().await;
    let vote = VoteRecord { committed: false, ..vote_for(2) };
    let request = follower.request(2, &json!({ "vote": vote }), &[]);
    let error = follower.raft.vote(request.clone()).await.unwrap_err();
    assert!(error.message().contains("names no incarnation id"), "{error}");
    let named = RaftRequest { sender_incarnation_id: vec![1; 16].into(), ..request };
    assert_eq!(header(&follower.raft.vote(named).await.unwrap().get_ref().body)["granted"], true);
}
