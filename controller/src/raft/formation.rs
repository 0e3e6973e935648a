//! Forms a cluster at its first start, and starts controllers without a Raft log in an existing cluster.
//!
//! There is no format step. Until its Raft log is initialised, a controller asks all configured voters for
//! their identity. Only when all respond, none is initialised and no two name different clusters, the one
//! with the lowest node id initialises the log with all of them; the others wait for it. A controller that is
//! not among the voters of an existing cluster waits to be added. One whose disk was replaced has no vote
//! until `succession` or an administrator replaces the old voter.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use openraft::rt::WatchReceiver;
use rand::RngExt;
use tonic::Status;
use vltava_model::{Backoff, ClusterId, DirectoryId, Level};
use vltava_proto::v1::IdentifyResponse;
use vltava_proto::{levels, status};
use vltava_raft_store::{VoterId, VoterNode};

use super::Raft;
use super::local_node::LocalNode;
use super::peers::Peers;
use crate::options::ConfiguredVoter;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_millis(1000));
/// Attempts to query the feature levels of a new cluster's voters. Few, so that a voter that died since the
/// cluster was formed does not delay it for long.
const ATTEMPTS: u32 = 5;
const RETRY_BACKOFF: Duration = Duration::from_millis(200);

/// The next step of a controller without a Raft log.
#[derive(Debug, PartialEq, Eq)]
enum FormationAction {
    /// Retry later, for this reason.
    Wait(String),
    /// Form the cluster of these voters.
    Initialise(BTreeMap<VoterId, VoterNode>),
    /// The cluster exists and this controller is not in it: wait to be added.
    Observe,
    /// The cluster knows this node with another disk.
    Replaced(DirectoryId),
}

/// Runs until the Raft log is initialised, by this controller or by another.
///
/// `before_first_write` is called before this controller initialises the log; if it fails, nothing is
/// written.
pub(crate) async fn form(
    raft: Raft,
    local: Arc<LocalNode>,
    peers: Peers,
    voters: Vec<ConfiguredVoter>,
    before_first_write: impl Fn() -> bool + Send,
) {
    let mut last_logged = None;
    let mut backoff = POLL_BACKOFF;
    loop {
        match raft.is_initialized().await {
            Ok(false) => {}
            // Initialised, or stopped: nothing is left to do here.
            Ok(true) | Err(_) => return,
        }
        let others: Vec<_> = voters.iter().filter(|voter| voter.node != local.node()).cloned().collect();
        let addresses = others.iter().map(|voter| voter.address.clone()).collect();
        let responses = peers.identify_all(addresses, REQUEST_TIMEOUT).await;
        let action = next_action(&local, &voters, others.iter().zip(responses.iter().map(Result::as_ref)));
        if last_logged.as_ref() != Some(&action) {
            log_action(&local, &action);
        }
        if let FormationAction::Initialise(members) = &action
            && before_first_write()
        {
            // A failure means that another controller was faster, or that Raft stopped: both show in the next
            // round.
            if let Err(error) = raft.initialize(members.clone()).await {
                tracing::info!(%error, "the cluster is not formed by this controller");
            }
            backoff.reset();
        }
        last_logged = Some(action);
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

fn next_action<'a>(
    local: &LocalNode,
    voters: &[ConfiguredVoter],
    responses: impl Iterator<Item = (&'a ConfiguredVoter, Result<&'a IdentifyResponse, &'a Status>)>,
) -> FormationAction {
    let mut members = BTreeMap::new();
    let mut cluster = local.cluster();
    let mut obstacles = Vec::new();
    for (voter, response) in responses {
        let response = match response {
            Ok(response) => response,
            Err(status) => {
                let why = status::cause_of(status);
                obstacles
                    .push(format!("controller {} at {} does not answer ({why})", voter.node, voter.address));
                continue;
            }
        };
        if let Some(action) = action_in_existing_cluster(local, response) {
            return action;
        }
        if response.node_id != voter.node.get() {
            obstacles.push(format!(
                "node {} answers at {}, not node {}",
                response.node_id, voter.address, voter.node
            ));
        }
        match (cluster, ClusterId::from_slice(&response.cluster_id)) {
            (Some(ours), Some(theirs)) if ours != theirs => {
                obstacles.push(format!("controller {} wants cluster {theirs}, others {ours}", voter.node));
            }
            (known, theirs) => cluster = known.or(theirs),
        }
        match DirectoryId::from_slice(&response.directory_id) {
            Some(directory) => {
                members.insert(VoterId::new(voter.node.get(), directory.get()), node(&voter.address));
            }
            None => obstacles.push(format!("controller {} has no directory id", voter.node)),
        }
    }
    let Some(me) = voters.iter().find(|voter| voter.node == local.node()) else {
        return FormationAction::Observe;
    };
    if !obstacles.is_empty() {
        return FormationAction::Wait(obstacles.join("; "));
    }
    members.insert(local.voter, node(&me.address));
    match voters.iter().map(|voter| voter.node).min() {
        Some(first) if first == local.node() => FormationAction::Initialise(members),
        first => FormationAction::Wait(format!("controller {} forms the cluster", first.unwrap_or_default())),
    }
}

/// The action that follows if the responder belongs to an existing cluster.
fn action_in_existing_cluster(local: &LocalNode, response: &IdentifyResponse) -> Option<FormationAction> {
    if !response.initialised {
        return None;
    }
    let ours = local.voter.directory.to_be_bytes();
    let mut own = response.voters.iter().filter(|voter| voter.node_id == local.voter.node).peekable();
    if own.peek().is_none() {
        return Some(FormationAction::Observe);
    }
    let other = own.map(|voter| &voter.directory_id).filter(|directory| directory[..] != ours);
    match other.last().and_then(|directory| DirectoryId::from_slice(directory)) {
        Some(directory) => Some(FormationAction::Replaced(directory)),
        None => {
            Some(FormationAction::Wait("the cluster is formed, waiting for its leader to connect".into()))
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct BootstrapParameters {
    /// The configured id of any voter, else a random one.
    pub cluster: ClusterId,
    /// The highest feature level that all voters can read.
    pub level: Level,
}

/// Queries the voters of a cluster that has no records yet for its id and its feature level.
pub(crate) async fn bootstrap_parameters(
    raft: &Raft,
    local: &LocalNode,
    peers: &Peers,
) -> BootstrapParameters {
    let members = raft.metrics().borrow_watched().membership_config.clone();
    let others = members.nodes().filter(|(voter, _)| **voter != local.voter);
    let addresses: Vec<String> = others.map(|(_, node)| node.address.clone()).collect();
    let mut responses = Vec::new();
    for _ in 0..ATTEMPTS {
        responses = peers.identify_all(addresses.clone(), REQUEST_TIMEOUT).await;
        if responses.iter().all(Result::is_ok) {
            break;
        }
        tokio::time::sleep(RETRY_BACKOFF).await;
    }
    choose_parameters(local, &responses)
}

/// A voter that does not respond may be of any release. One that cannot read the lowest level stops when it gets it.
fn choose_parameters(
    local: &LocalNode,
    responses: &[Result<IdentifyResponse, Status>],
) -> BootstrapParameters {
    let mut named =
        responses.iter().flatten().filter_map(|response| ClusterId::from_slice(&response.cluster_id));
    let cluster = local
        .configured_cluster
        .or_else(|| named.next())
        .unwrap_or_else(|| ClusterId::new(rand::rng().random()));
    let highest = responses.iter().map(|response| match response {
        Ok(response) => levels(response.levels).highest(),
        Err(_) => Level::LOWEST,
    });
    let level = highest.fold(local.levels.highest(), Level::min).max(Level::LOWEST);
    if level < Level::HIGHEST {
        tracing::warn!(
            "the cluster begins at feature level {level}, since not every voter is known to read {}: run `vltava upgrade \
             finalize` when all do",
            Level::HIGHEST
        );
    }
    BootstrapParameters { cluster, level }
}

fn node(address: &str) -> VoterNode {
    VoterNode { address: address.to_owned() }
}

fn log_action(local: &LocalNode, action: &FormationAction) {
    let id = local.node();
    let address = &local.address;
    match action {
        FormationAction::Wait(why) => tracing::info!("the cluster is not formed yet: {why}"),
        FormationAction::Initialise(members) => tracing::info!(voters = ?members, "forming the cluster"),
        FormationAction::Observe => tracing::warn!(
            "this controller is not a voter of its cluster; to make it one, run `vltava quorum add \
             {id}@{address}`"
        ),
        FormationAction::Replaced(old) => tracing::warn!(
            "this controller's metadata directory is new (directory id {}), but the cluster's voter {id} has directory \
             id {old}: the disk was wiped or replaced. It does not vote yet. If self-healing does not restore its \
             vote (see `vltava healing status`), run `vltava quorum remove {id} --directory-id {old}`, \
             then `vltava quorum add {id}@{address}`",
            local.directory()
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state_machine::PublishedMetadata;
    use vltava_model::{IncarnationId, LevelRange, NodeId};
    use vltava_proto::v1::VoterIdentity;

    fn local(node: u32, cluster: Option<u128>) -> LocalNode {
        LocalNode {
            voter: VoterId::new(node, node.into()),
            incarnation: IncarnationId::new(1),
            address: format!("h{node}:1"),
            configured_cluster: cluster.map(ClusterId::new),
            levels: LevelRange::SUPPORTED,
            published: PublishedMetadata::default(),
            reverts: Arc::default(),
            pauses: Default::default(),
            log_write_time: Default::default(),
            duplicate_seen_at: Arc::default(),
        }
    }

    fn voters() -> Vec<ConfiguredVoter> {
        (1..=3).map(|n| ConfiguredVoter { node: NodeId::new(n), address: format!("h{n}:1") }).collect()
    }

    fn response(node: u32) -> IdentifyResponse {
        let directory_id = u128::from(node).to_be_bytes().to_vec().into();
        IdentifyResponse { node_id: node, directory_id, ..IdentifyResponse::default() }
    }

    fn formed(of: &[(u32, u128)]) -> IdentifyResponse {
        let voter = |(node_id, directory): &(u32, u128)| VoterIdentity {
            node_id: *node_id,
            directory_id: directory.to_be_bytes().to_vec().into(),
            address: String::new(),
        };
        IdentifyResponse { initialised: true, voters: of.iter().map(voter).collect(), ..response(2) }
    }

    fn action_for(local: &LocalNode, responses: &[Option<IdentifyResponse>]) -> FormationAction {
        let voters = voters();
        let others: Vec<_> = voters.iter().filter(|voter| voter.node != local.node()).collect();
        let responses: Vec<_> =
            responses.iter().cloned().map(|response| response.ok_or(Status::unavailable("off"))).collect();
        next_action(local, &voters, others.into_iter().zip(responses.iter().map(Result::as_ref)))
    }

    #[test]
    fn the_lowest_node_id_forms_the_cluster_when_all_are_new() {
        let FormationAction::Initialise(members) =
            action_for(&local(1, None), &[Some(response(2)), Some(response(3))])
        else {
            panic!("it must initialise");
        };
        let ids: Vec<_> = members.keys().copied().collect();
        assert_eq!(ids, [VoterId::new(1, 1), VoterId::new(2, 2), VoterId::new(3, 3)]);
        assert_eq!(members[&VoterId::new(2, 2)].address, "h2:1");
        let other = action_for(&local(2, None), &[Some(response(1)), Some(response(3))]);
        assert!(matches!(other, FormationAction::Wait(_)), "{other:?}");
    }

    #[test]
    fn nothing_is_formed_while_a_voter_is_missing_or_misidentified() {
        for responses in [
            [Some(response(2)), None],
            [Some(response(2)), Some(response(7))],
            [Some(response(2)), Some(IdentifyResponse { directory_id: Default::default(), ..response(3) })],
        ] {
            let action = action_for(&local(1, None), &responses);
            assert!(matches!(action, FormationAction::Wait(_)), "{action:?}");
        }
    }

    #[test]
    fn configured_cluster_ids_must_agree() {
        let named = |node, id: u128| IdentifyResponse {
            cluster_id: id.to_be_bytes().to_vec().into(),
            ..response(node)
        };
        let agree = action_for(&local(1, None), &[Some(named(2, 5)), Some(named(3, 5))]);
        assert!(matches!(agree, FormationAction::Initialise(_)), "{agree:?}");
        for (ours, responses) in [(Some(4), [named(2, 5), response(3)]), (None, [named(2, 5), named(3, 6)])] {
            let action = action_for(&local(1, ours), &responses.map(Some));
            assert!(matches!(action, FormationAction::Wait(_)), "{action:?}");
        }
    }

    #[test]
    fn a_cluster_begins_at_a_level_that_all_its_voters_can_read() {
        let new = |node| IdentifyResponse { levels: Some(LevelRange::SUPPORTED.into()), ..response(node) };
        let level = |responses: [Result<IdentifyResponse, Status>; 2]| {
            choose_parameters(&local(1, None), &responses).level
        };
        assert_eq!(level([Ok(new(2)), Ok(new(3))]), Level::HIGHEST);
        assert_eq!(level([Ok(new(2)), Ok(response(3))]), Level::LOWEST, "one reports no levels");
        assert_eq!(level([Ok(new(2)), Err(Status::unavailable("off"))]), Level::LOWEST);
        assert_eq!(choose_parameters(&local(1, None), &[]).level, Level::HIGHEST, "a cluster of one");
        assert_eq!(choose_parameters(&local(1, Some(4)), &[Ok(new(2))]).cluster, ClusterId::new(4));
    }

    #[test]
    fn a_wiped_disk_never_forms_a_second_cluster() {
        let known = Some(formed(&[(1, 99), (2, 2), (3, 3)]));
        assert_eq!(
            action_for(&local(1, None), &[known.clone(), Some(response(3))]),
            FormationAction::Replaced(DirectoryId::new(99))
        );
        assert_eq!(
            action_for(&local(1, None), &[Some(response(2)), known]),
            FormationAction::Replaced(DirectoryId::new(99))
        );
        let without = Some(formed(&[(2, 2), (3, 3)]));
        assert_eq!(action_for(&local(1, None), &[without, None]), FormationAction::Observe);
        let ours = action_for(&local(1, None), &[Some(formed(&[(1, 1), (2, 2)])), None]);
        assert!(matches!(ours, FormationAction::Wait(_)), "{ours:?}");
    }
}
