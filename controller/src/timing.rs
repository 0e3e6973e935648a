//! The controller's own timeouts and intervals, from the cluster's current configs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use vltava_metadata::Image;
use vltava_model::configs::{ClusterConfig, HealingConfig};

use crate::state_machine::PublishedMetadata;

/// Reads the configs at each call, since they are dynamic.
#[derive(Clone, Debug)]
pub(crate) struct Timing {
    published: PublishedMetadata,
    /// The values of the config file.
    file: Arc<BTreeMap<String, String>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SessionTiming {
    pub heartbeat_interval: Duration,
    pub session_timeout: Duration,
}

impl Timing {
    pub(crate) fn new(published: PublishedMetadata, file: BTreeMap<String, String>) -> Self {
        Self { published, file: Arc::new(file) }
    }

    pub(crate) fn session(&self) -> SessionTiming {
        self.session_in(&self.published.image())
    }

    pub(crate) fn session_in(&self, image: &Image) -> SessionTiming {
        let config = self.config(image);
        let session = Duration::from_millis(config.broker_session_timeout_ms);
        let heartbeat = Duration::from_millis(config.broker_heartbeat_interval_ms);
        // A change is validated against the config file of the controller that is active then; another
        // controller's file may differ.
        SessionTiming { heartbeat_interval: heartbeat.min(session / 2), session_timeout: session }
    }

    /// The interval of preferred leader elections; `None` if they are off.
    pub(crate) fn rebalance_interval(&self) -> Option<Duration> {
        let config = self.config(&self.published.image());
        let interval = Duration::from_millis(config.leader_imbalance_check_interval_ms);
        config.auto_leader_rebalance.then_some(interval)
    }

    pub(crate) fn image(&self) -> Arc<Image> {
        self.published.image()
    }

    pub(crate) fn healing_in(&self, image: &Image) -> HealingConfig {
        image.healing_config(&|name| self.file.get(name).map(String::as_str))
    }

    /// Falls back to the defaults if this version does not understand a value.
    fn config(&self, image: &Image) -> ClusterConfig {
        image.cluster_config(&|name| self.file.get(name).map(String::as_str)).unwrap_or_default()
    }
}
