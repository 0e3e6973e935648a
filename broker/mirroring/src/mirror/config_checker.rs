//! Copies the configs of topics whose records wait for them, as [`vltava_mirror::ConfigGate`] decides. Concurrent checks
//! share their requests, and each result is newer than its check.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use vltava_broker_core::state::BrokerState;
use vltava_kafka_client::{Cluster, Configs, Error};
use vltava_metadata::{Image, MirroredTopic};
use vltava_mirror::Overrides;
use vltava_mirror::configs::copied_configs;
use vltava_model::{ErrorCode, Refusal, TopicId};

use super::config_update::ConfigUpdate;
use super::fetcher::cancelled;
use super::router::quickly;

const CHECKS_PER_ROUND: usize = 4096;
/// Bounds the memory of configs.
const TOPICS_PER_STEP: usize = 200;
/// These limit the load on the source. The longest pause stays below the time after which a lag is unknown.
const PAUSE_PER_TOPIC: Duration = Duration::from_millis(2);
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(2);

struct Check {
    name: String,
    topic: Arc<MirroredTopic>,
    reply: oneshot::Sender<Result<(), Refusal>>,
}

/// Its task ends when this is dropped.
pub(super) struct ConfigChecker(mpsc::Sender<Check>);

impl ConfigChecker {
    pub fn start(state: Arc<BrokerState>, source: Cluster, mirror: Arc<str>) -> Self {
        let (checks, receiver) = mpsc::channel(CHECKS_PER_ROUND);
        let task = CheckerTask { state, source, mirror, overrides: Ok(Overrides::default()), version: 0 };
        tokio::spawn(task.run(receiver));
        Self(checks)
    }

    /// Succeeds if the records that the source had before this call may be appended.
    pub async fn check(&self, name: String, topic: Arc<MirroredTopic>) -> Result<(), Refusal> {
        let (reply, replied) = oneshot::channel();
        // A check that cannot be sent drops its reply.
        let _ = self.0.send(Check { name, topic, reply }).await;
        replied.await.unwrap_or_else(|_| Err(unreadable(&cancelled())))
    }
}

/// Whether the local cleaner removes records from the topic.
pub(super) fn is_cleaned(state: &BrokerState, topic: TopicId) -> bool {
    let config = state.topic_config(topic);
    config.cleanup.compact || config.delivery.is_some()
}

struct CheckerTask {
    state: Arc<BrokerState>,
    source: Cluster,
    mirror: Arc<str>,
    overrides: Result<Overrides, Refusal>,
    /// The version of the mirror from which `overrides` were compiled.
    version: u64,
}

impl CheckerTask {
    async fn run(mut self, mut receiver: mpsc::Receiver<Check>) {
        let mut checks = Vec::new();
        while receiver.recv_many(&mut checks, CHECKS_PER_ROUND).await > 0 {
            let mut by_topic: BTreeMap<_, Vec<Check>> = BTreeMap::new();
            for check in checks.drain(..).filter(|check| !check.reply.is_closed()) {
                by_topic.entry((check.topic.id, check.topic.version)).or_default().push(check);
            }
            let pause = (PAUSE_PER_TOPIC * by_topic.len() as u32).clamp(PAUSE_MIN, PAUSE_MAX);
            let mut topics = by_topic.into_values();
            while topics.len() > 0 {
                self.check_topics(topics.by_ref().take(TOPICS_PER_STEP).collect()).await;
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// Each item has the checks of one topic, and at least one.
    async fn check_topics(&mut self, topics: Vec<Vec<Check>>) {
        let before = self.state.image();
        if let Some(mirror) = before.mirrors().get(&self.mirror).filter(|it| it.version != self.version) {
            self.overrides = Overrides::new(&mirror.configs);
            self.version = mirror.version;
        }
        let names: Vec<_> = topics.iter().map(|checks| checks[0].name.clone()).collect();
        let response = quickly(|| self.source.topic_configs(&names)).await;
        for checks in topics {
            let first = &checks[0];
            let result = match response.as_ref().and_then(|configs| configs[&first.name].as_ref()) {
                Ok(configs) => self.update(&before, first, configs).await,
                // The periodic round reports the missing permission, and nothing deletes these records meanwhile.
                Err(error) if is_forbidden(error) && !is_cleaned(&self.state, first.topic.id) => Ok(()),
                Err(error) => Err(unreadable(error)),
            };
            for check in checks {
                // The partition may have another leader by now.
                let _ = check.reply.send(result.clone());
            }
        }
    }

    async fn update(&self, before: &Image, check: &Check, configs: &Configs) -> Result<(), Refusal> {
        let state = &self.state;
        let overrides = self.overrides.as_ref().map_err(Refusal::clone)?.of_topic(&check.name);
        let copy = copied_configs(|name| configs.get(name).map(|it| it.value.as_str()), &overrides);
        let update = ConfigUpdate { state, source: &self.source, before, is_dry_run: false };
        let cause = match update.apply(&check.topic, &copy).await {
            Ok(()) => copy.refused.first().map(|refused| refused.reason.clone()),
            Err(refusal) if refusal.code == ErrorCode::InvalidConfig => Some(refusal.message),
            Err(refusal) => return Err(refusal),
        };
        // The periodic round reports refused values. Unless they endanger the records, a standby is better off with those.
        let image = state.image();
        let id = check.topic.id;
        if is_cleaned(state, id) && copy.is_cleaner_outdated(|name| image.own_config(image.topic(id)?, name))
        {
            let cause =
                cause.unwrap_or_else(|| "the configs changed again while they were copied".to_owned());
            return Err(Refusal::new(ErrorCode::InvalidConfig, cause));
        }
        Ok(())
    }
}

fn is_forbidden(error: &Error) -> bool {
    error.code() == Some(ErrorCode::TopicAuthorizationFailed)
}

fn unreadable(error: &Error) -> Refusal {
    Refusal::new(ErrorCode::PolicyViolation, format!("at the source: {error}"))
}
