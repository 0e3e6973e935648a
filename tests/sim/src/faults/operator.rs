//! The operator: does what `vltava quorum remove`, `vltava quorum add`, `vltava brokers unregister` and
//! `vltava configs alter` do, and retries until it succeeds.
//!
//! It uses the client library, over the simulated network.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use vltava_client::{Admin, Client, ClientError};
use vltava_metadata::{ConfigTarget, Image};
use vltava_model::{DirectoryId, ErrorCode};
use vltava_proto::v1::{self, AlterConfigsRequest, RemoveVoterRequest};

use crate::host::Program;
use crate::programs;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const STEP_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a removal may still take effect after its last request was sent: a controller continues a change
/// whose caller has given up. Until then, a node that is a voter can't count as restored.
const REMOVAL_DELAY_MAX: Duration = Duration::from_secs(45);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Goal {
    /// The node is not a voter, for the time being.
    NotVoter,
    /// The node is a voter, with a directory other than `not`.
    Voter {
        not: Option<DirectoryId>,
    },
    /// The broker is not registered.
    Unregistered,
    Done,
}

#[derive(Clone, Debug)]
pub struct Task {
    pub node: u32,
    goal: Arc<Mutex<Goal>>,
    /// When the node's removal from the voters was last requested.
    removal_requested_at: Arc<Mutex<Option<Instant>>>,
}

impl Task {
    pub fn is_done(&self) -> bool {
        *self.goal() == Goal::Done
    }

    /// Makes the removed node a voter again.
    pub fn restore_voter(&self) {
        *self.goal() = Goal::Voter { not: None };
    }

    /// Whether a request to remove the voter may still take effect.
    fn is_removal_pending(&self) -> bool {
        let removal_requested_at = *self.removal_requested_at.lock().unwrap_or_else(PoisonError::into_inner);
        removal_requested_at.is_some_and(|at| at.elapsed() < REMOVAL_DELAY_MAX)
    }

    fn goal(&self) -> MutexGuard<'_, Goal> {
        self.goal.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Default)]
struct WantedConfigs {
    values: BTreeMap<(ConfigTarget, &'static str), &'static str>,
    /// For the values that the cluster lacks.
    requests: Vec<AlterConfigsRequest>,
}

/// Clones share the tasks.
#[derive(Clone, Default)]
pub struct Operator {
    tasks: Arc<Mutex<Vec<Task>>>,
    configs: Arc<Mutex<WantedConfigs>>,
}

impl Operator {
    /// Sets a config, and sets it again if a delayed request overwrites it.
    pub fn configure(&self, target: ConfigTarget, name: &'static str, value: &'static str) {
        self.configs().values.insert((target, name), value);
    }

    pub fn compare_configs(&self, image: &Image) {
        let WantedConfigs { values, requests } = &mut *self.configs();
        requests.clear();
        for ((target, name), value) in values {
            if image.configs().value(target, name) != Some(*value) {
                let set = [((*name).to_owned(), (*value).to_owned())].into();
                let (resource, name) = target.to_proto();
                let target = Some(v1::ConfigTarget { resource: resource.into(), name });
                requests.push(AlterConfigsRequest { target, set, ..AlterConfigsRequest::default() });
            }
        }
    }

    fn configs(&self) -> MutexGuard<'_, WantedConfigs> {
        self.configs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes a controller that lost its directory a voter with its new one.
    pub fn replace(&self, node: u32, lost: Option<DirectoryId>) -> Task {
        self.add_task(node, Goal::Voter { not: lost })
    }

    /// Removes a controller from the voters.
    pub fn remove(&self, node: u32) -> Task {
        self.add_task(node, Goal::NotVoter)
    }

    /// Unregisters a broker that is lost for good.
    pub fn unregister(&self, node: u32) -> Task {
        self.add_task(node, Goal::Unregistered)
    }

    fn add_task(&self, node: u32, goal: Goal) -> Task {
        let task = Task { node, goal: Arc::new(Mutex::new(goal)), removal_requested_at: Arc::default() };
        self.tasks().push(task.clone());
        task
    }

    fn tasks(&self) -> MutexGuard<'_, Vec<Task>> {
        self.tasks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn program(&self) -> Program {
        let operator = self.clone();
        Box::pin(async move {
            let client = match Client::connect(&programs::servers(programs::BROKER_PORT)) {
                Ok(client) => client,
                Err(error) => return tracing::error!(%error, "the operator has no address"),
            };
            let admin = Admin::new(client);
            loop {
                tokio::time::sleep(POLL_INTERVAL).await;
                let requests = operator.configs().requests.clone();
                for request in requests {
                    if let Err(error) = admin.alter_configs(request).await {
                        tracing::debug!(%error, "will retry");
                    }
                }
                operator.tasks().retain(|task| !task.is_done());
                let tasks = operator.tasks().clone();
                for task in tasks {
                    let goal = *task.goal();
                    if goal == Goal::NotVoter {
                        *task.removal_requested_at.lock().unwrap_or_else(PoisonError::into_inner) =
                            Some(Instant::now());
                    }
                    match tokio::time::timeout(STEP_TIMEOUT, step_towards(&admin, task.node, goal)).await {
                        Ok(Ok(true)) if goal != Goal::NotVoter && !task.is_removal_pending() => {
                            finish(&task, goal)
                        }
                        Ok(Ok(_)) => {}
                        // Nothing can be decided without a leader: the next round retries.
                        Ok(Err(error)) => tracing::debug!(%error, ?goal, node = task.node, "will retry"),
                        Err(_) => tracing::debug!(?goal, node = task.node, "timed out"),
                    }
                }
            }
        })
    }
}

/// The goal may have changed meanwhile.
fn finish(task: &Task, reached: Goal) {
    let mut goal = task.goal();
    if *goal == reached {
        *goal = Goal::Done;
    }
}

/// Takes one step towards the goal. Returns whether it was reached already.
async fn step_towards(admin: &Admin, node: u32, goal: Goal) -> Result<bool, ClientError> {
    if goal == Goal::Unregistered {
        // This is refused until the broker's session has expired.
        return match admin.unregister_broker(node).await {
            Err(error) if error.code() != ErrorCode::BrokerIdNotRegistered => Err(error),
            _ => Ok(true),
        };
    }
    let Goal::Voter { not } = goal else {
        let Some(directory_id) = voter_directory(admin, node, None).await? else {
            return Ok(goal == Goal::NotVoter);
        };
        admin.remove_voter(RemoveVoterRequest { node_id: node, directory_id }).await?;
        return Ok(false);
    };
    let lost = not.map(|lost| lost.to_bytes());
    match voter_directory(admin, node, lost).await? {
        Some(directory_id) if lost.is_some_and(|lost| lost == directory_id[..]) => {
            admin.remove_voter(RemoveVoterRequest { node_id: node, directory_id }).await?;
            Ok(false)
        }
        // The change must be complete, which only the response to another one shows.
        Some(_) => match admin.add_voter(node, &programs::controller_address(node)).await {
            Err(error) if error.code() == ErrorCode::DuplicateVoter => Ok(true),
            // After an automatic swap, the redundant request succeeds.
            added => added.map(|_| true),
        },
        None => admin.add_voter(node, &programs::controller_address(node)).await.map(|_| false),
    }
}

/// The directory id that a node votes with; `preferred` if it has several.
async fn voter_directory(
    admin: &Admin,
    node: u32,
    preferred: Option<[u8; 16]>,
) -> Result<Option<bytes::Bytes>, ClientError> {
    let voters = admin.describe_quorum().await?.voters.into_iter().filter(|voter| voter.id == node);
    let directories: Vec<bytes::Bytes> = voters.map(|voter| voter.directory_id).collect();
    let found = directories.iter().find(|id| preferred.is_some_and(|preferred| preferred == id[..]));
    Ok(found.or(directories.first()).cloned())
}
