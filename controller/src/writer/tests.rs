//! What the writer records when it is activated, and reports of an entry that a later leader truncates.

use std::collections::BTreeMap;
use std::path::PathBuf;

use openraft::EntryPayload;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse};
use openraft::rt::WatchReceiver;
use vltava_model::{IncarnationId, NodeId};
use vltava_raft_store::{Position, RaftEntry, RaftSnapshot, TypeConfig, VoteRecord, VoterNode};
use vltava_storage::MemoryStorage;
use vltava_transport::Dialer;

use super::*;
use crate::metadata_directory;
use crate::raft::addresses::Addresses;

/// Peers that elect this controller.
#[derive(Clone, Copy, PartialEq)]
enum Voters {
    StoreCommands,
    /// They never respond to an entry with a command.
    IgnoreCommands,
}

impl RaftNetworkFactory<TypeConfig> for Voters {
    type Network = Self;

    async fn new_client(&mut self, _: VoterId, _: &VoterNode) -> Self {
        *self
    }
}

impl RaftNetworkV2<TypeConfig> for Voters {
    type SnapshotData = Vec<u8>;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        if *self == Self::IgnoreCommands
            && request.entries.iter().any(|entry| matches!(entry.payload, EntryPayload::Normal(_)))
        {
            std::future::pending().await
        }
        Ok(Ok(request.last_log_id()))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        Ok(VoteResponse { vote: request.vote, vote_granted: true, last_log_id: request.last_log_id })
    }

    async fn full_snapshot(
        &mut self,
        _: RaftVote,
        _: RaftSnapshot,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        std::future::pending().await
    }
}

async fn writer(peers: Voters) -> Writer {
    let options = metadata_directory::DirectoryOptions {
        storage: Arc::new(MemoryStorage::new()),
        directory: PathBuf::from("/metadata"),
        engine: Some("wal".parse().unwrap()),
        node: NodeId::new(1),
    };
    let directory =
        metadata_directory::open(options, 1 << 16).await.unwrap_or_else(|error| panic!("{error}"));
    let me = VoterId::new(1, directory.identity.directory.get());
    let local = Arc::new(LocalNode {
        voter: me,
        incarnation: IncarnationId::new(1),
        address: "h1:1".into(),
        configured_cluster: None,
        levels: vltava_model::LevelRange::SUPPORTED,
        published: directory.published.clone(),
        reverts: Arc::default(),
        pauses: Default::default(),
        log_write_time: Default::default(),
        duplicate_seen_at: Arc::default(),
    });
    // The leader accepts entries only during its lease, which must not expire on a busy machine.
    let config = openraft::Config {
        enable_elect: false,
        election_timeout_max: 600_000,
        ..openraft::Config::default()
    };
    let raft =
        Raft::new(me, Arc::new(config), peers, directory.opened.log, directory.opened.machine).await.unwrap();
    let voters = [me, VoterId::new(2, 2), VoterId::new(3, 3)];
    let voters: BTreeMap<_, _> = voters
        .into_iter()
        .map(|voter| (voter, VoterNode { address: format!("h{}:1", voter.node) }))
        .collect();
    raft.initialize(voters).await.unwrap();
    // The writer still believes that it leads, as it does for a moment after it was deposed.
    let leader_state = LeaderState { term: 1, leadership: Leadership::Leading };
    Writer {
        slow_leader: SlowLeader::new(&raft, local.pauses.clone(), Duration::from_secs(1)),
        raft,
        timing: Timing::new(directory.published.clone(), Default::default()),
        published: directory.published,
        jobs: mpsc::channel(1).1,
        leader_state: watch::channel(leader_state).1,
        active_term: watch::channel(None).0,
        first_user: None,
        data_upgrade: DataUpgrade::default(),
        fatal: Arc::new(|why| panic!("{why}")),
        settings: decide::Settings::default(),
        closed_session_grace: Duration::ZERO,
        peers: Peers::new(local.clone(), Arc::new(Addresses::default()), Dialer::default()),
        local,
    }
}

#[tokio::test]
async fn the_outcome_of_a_truncated_entry_is_unknown() {
    let mut writer = writer(Voters::IgnoreCommands).await;
    let raft = writer.raft.clone();
    let wait = raft.wait(Some(Duration::from_secs(20)));
    wait.applied_index_at_least(Some(1), "it is elected, and has committed its first entry").await.unwrap();
    let term = raft.metrics().borrow_watched().current_term;
    let before = raft.metrics().borrow_watched().last_log_index;
    let (leader_state, seen) = watch::channel(LeaderState { term, leadership: Leadership::Leading });
    writer.leader_state = seen;

    let depose = async {
        let wait = raft.wait(Some(Duration::from_secs(20)));
        let appended = wait.metrics(|seen| seen.last_log_index > before, "the entry is in the log").await;
        let index = appended.unwrap().last_log_index.unwrap();
        // Another leader, which has not seen the entry, has one of its own in its place.
        let vote = VoteRecord { term: term + 1, voted_for: Some(VoterId::new(2, 2)), committed: true };
        let entry =
            RaftEntry { log_id: Position { term: term + 1, index }.into(), payload: EntryPayload::Blank };
        let request = AppendEntriesRequest {
            vote: vote.into(),
            prev_log_id: Some(Position { term, index: index - 1 }.into()),
            entries: vec![entry],
            leader_commit: None,
        };
        raft.append_entries(request).await.unwrap().unwrap();
    };
    let feature = || vec![vltava_metadata::record::feature("f", 1)];
    let (outcome, ()) = tokio::join!(writer.commit(term, MetadataOffset::new(0), feature()), depose);
    assert_eq!(
        outcome,
        Err(QueueError::OutcomeUnknown),
        "a third controller may have the entry, and lead next"
    );
    let refused = writer.commit(term, MetadataOffset::new(0), feature()).await;
    assert_eq!(refused, Err(QueueError::NotActive { leader: None }), "this one was never in a log");
    drop(leader_state);
    raft.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_term_gets_one_activation_record_however_often_it_is_activated() {
    let mut writer = writer(Voters::StoreCommands).await;
    let raft = writer.raft.clone();
    let wait = raft.wait(Some(Duration::from_secs(20)));
    wait.applied_index_at_least(Some(1), "it is elected, and has committed its first entry").await.unwrap();
    let term = raft.metrics().borrow_watched().current_term;
    let (_leader_state, seen) = watch::channel(LeaderState { term, leadership: Leadership::Leading });
    writer.leader_state = seen;
    let cluster = vltava_metadata::record::cluster(vltava_model::ClusterId::new(5));
    let first = vec![cluster, vltava_metadata::record::level(Level::HIGHEST)];
    writer.commit(term, MetadataOffset::new(0), first).await.unwrap();
    // An earlier attempt in this term was interrupted before its record was written.
    let mut term_start = Some(TermStart { term, offset: writer.published.image().offset().get() });
    for _ in 0..3 {
        assert!(writer.activate(term, &mut term_start).await.is_ok());
        assert_eq!(writer.published.image().activations().count(), 1);
    }
    raft.shutdown().await.unwrap();
}
