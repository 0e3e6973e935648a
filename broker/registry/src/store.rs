//! The registry as the REST API sees it at any broker: reads come from this broker's copy, and writes go to the
//! leader of `_schemas`.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};
use vltava_broker_core::peers::Route;
use vltava_broker_core::requests::schema_log::{self, Freshness, READ_TIMEOUT, SchemaLeader};
use vltava_broker_core::retry::Retry;
use vltava_broker_core::state::BrokerState;
use vltava_model::schema_registry::TOPIC;
use vltava_model::{ErrorClass, ErrorCode, Refusal};
use vltava_node::outage::Outage;
use vltava_proto::v1::{WriteSchemasRequest, WriteSchemasResponse};
use vltava_registry::{Error, ErrorCode as RestCode, Registry, Store};

use super::topic;
use super::writer::{Change, Job, Outcome};

/// How long a write waits for an election.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(5);
/// Includes the time in the leader's queue and the compatibility checks.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
const MAINTENANCE_RETRY: Duration = Duration::from_secs(5);

pub struct TopicStore {
    state: Arc<BrokerState>,
    jobs: mpsc::Sender<Job>,
}

impl TopicStore {
    pub(super) fn new(state: Arc<BrokerState>, jobs: mpsc::Sender<Job>) -> Self {
        Self { state, jobs }
    }

    /// Runs a command that another broker has forwarded.
    pub async fn write_here(&self, command: Bytes) -> Result<WriteSchemasResponse, Refusal> {
        Ok(match self.submit(Change::Command(command)).await? {
            Ok(response) => WriteSchemasResponse { response, ..WriteSchemasResponse::default() },
            Err(error) => WriteSchemasResponse {
                response: Bytes::new(),
                error_code: error.code.0,
                error_message: error.message,
            },
        })
    }

    pub(super) async fn submit(&self, change: Change) -> Outcome {
        let (reply, outcome) = oneshot::channel();
        self.jobs.send(Job { change, reply }).await.map_err(|_| stopping())?;
        outcome.await.map_err(|_| stopping())?
    }

    /// Retries only while the command has certainly not run.
    async fn write_at_leader(&self, command: Bytes) -> Outcome {
        let mut retry = Retry::within(ELECTION_TIMEOUT);
        loop {
            let refusal = match topic::find_writer(&self.state).await {
                Ok(leader) => match self.send(leader, command.clone()).await {
                    Err(refusal) if refusal.code == ErrorCode::NotLeaderOrFollower => refusal,
                    outcome => return outcome,
                },
                Err(refusal) => refusal,
            };
            if refusal.code.class() == ErrorClass::GiveUp || !retry.pause().await {
                return Err(refusal);
            }
        }
    }

    async fn send(&self, leader: SchemaLeader, command: Bytes) -> Outcome {
        let state = &self.state;
        if leader.node == state.node_id {
            return self.submit(Change::Command(command)).await;
        }
        let call = async |route: Route| {
            route.schema_registry_peer().write_schemas(WriteSchemasRequest { command }).await
        };
        let written =
            leader.while_leading(state, state.peers.request(leader.node, WRITE_TIMEOUT, call)).await?;
        Ok(match written.error_code {
            0 => Ok(written.response),
            code => Err(Error::new(RestCode(code), written.error_message)),
        })
    }

    /// Does at the leader what can't wait for the first write. Runs for as long as the broker does.
    pub(super) async fn maintain_topic(&self) {
        let mut published = self.state.metadata_published();
        let mut snapshots = self.state.schemas.snapshot.subscribe();
        let mut outage = Outage::default();
        loop {
            if let Err(refusal) = self.repair_topic().await {
                // Being read-only next to another registry is no fault.
                if refusal.code != ErrorCode::PolicyViolation
                    && outage.record_failure(&refusal.message).is_some()
                {
                    tracing::warn!(%refusal, "the schema registry cannot become the writer of {TOPIC} yet");
                }
                tokio::time::sleep(MAINTENANCE_RETRY).await;
                continue;
            }
            outage.reset();
            tokio::select! {
                biased;
                _ = published.changed() => {}
                _ = snapshots.changed() => {}
            }
        }
    }

    async fn repair_topic(&self) -> Result<(), Refusal> {
        let state = &self.state;
        let Ok(Some(leader)) = SchemaLeader::find(&state.image()) else { return Ok(()) };
        let config = state.topic_config(leader.topic);
        let is_in_use = state.image().has_schema_registry() || !config.schema_registry_owner.is_empty();
        if leader.node != state.node_id
            || !is_in_use
            || config.is_restoring
            || topic::check_writable(state).is_err()
        {
            return Ok(());
        }
        if config.cleanup.delete && state.schemas.registry().is_some_and(|it| it.counts().versions > 0) {
            topic::enable_compaction(state).await?;
        }
        // Another tool may still be filling any other topic, and an append would shift the offsets of its records.
        let is_complete =
            !config.schema_registry_owner.is_empty() || state.image().mirrors().topic(leader.topic).is_some();
        let must_rewrite = is_complete && state.schemas.registry().is_some_and(|it| it.has_shadowed_values());
        // A backup or a mirror of this cluster must carry the skipped ids even if nothing is registered here.
        if must_rewrite
            || topic::pending_takeover(state, leader.topic)
                .is_some_and(|takeover| takeover.is_incomplete_copy)
        {
            return self.submit(Change::Takeover).await.map(drop);
        }
        Ok(())
    }
}

#[async_trait]
impl Store for TopicStore {
    fn is_alter_required(&self) -> bool {
        // A value that only a later release understands must not grant access.
        topic::registry_config(&self.state).map_or(true, |it| it.is_alter_required)
    }

    fn local(&self) -> Option<Arc<Registry>> {
        self.state.schemas.registry()
    }

    async fn latest(&self) -> Result<Arc<Registry>, Error> {
        schema_log::catch_up(&self.state, Freshness::Leader, READ_TIMEOUT).await.map_err(rest_error)
    }

    async fn confirmed(&self) -> Result<Arc<Registry>, Error> {
        schema_log::catch_up(&self.state, Freshness::Confirmed, READ_TIMEOUT).await.map_err(rest_error)
    }

    async fn write(&self, command: Bytes) -> Result<Bytes, Error> {
        match tokio::time::timeout(WRITE_TIMEOUT, self.write_at_leader(command)).await {
            Ok(outcome) => outcome.map_err(rest_error)?,
            Err(_) => {
                Err(Error::new(RestCode::TIMEOUT, "the change timed out, and may still be stored: retry it"))
            }
        }
    }
}

fn rest_error(refusal: Refusal) -> Error {
    let code = match refusal.code {
        ErrorCode::PolicyViolation => RestCode::NOT_PERMITTED,
        ErrorCode::RequestTimedOut => RestCode::TIMEOUT,
        ErrorCode::BrokerNotAvailable => RestCode::FORWARDING_FAILED,
        code if code.class() == ErrorClass::GiveUp => RestCode::STORE_FAILED,
        _ => RestCode::NO_LEADER,
    };
    Error::new(code, refusal.message)
}

fn stopping() -> Refusal {
    Refusal::new(ErrorCode::BrokerNotAvailable, "the broker is stopping")
}
