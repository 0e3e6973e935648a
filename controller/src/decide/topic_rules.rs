//! The topic configs that the controller needs.

use vltava_metadata::{ConfigTarget, TopicImage};
use vltava_model::configs::{ConfigError, TopicConfig};

use super::View;
use crate::elections::{ElectionRules, UncleanElection};

/// Whether a crash may lose what a replica acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum CrashSafety {
    /// Every acknowledged record was synced.
    Synced,
    /// The topic acknowledges records before they are synced.
    Relaxed,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct TopicRules {
    pub(super) min_insync_replicas: u32,
    pub(super) unclean: UncleanElection,
    pub(super) crash: CrashSafety,
}

impl TopicRules {
    /// Resolves a topic's configs. If this version does not understand a recorded value, the defaults apply,
    /// and no log is trusted after a crash.
    pub(super) fn of(view: &View, topic: &TopicImage) -> Self {
        Self::resolved(view.image.topic_config(topic, None, &|name| view.settings.in_file(name)))
    }

    /// Resolves the rules of a topic that is being created with these configs.
    pub(super) fn of_new(view: &View, configs: &[(&str, &str)]) -> Self {
        let own = |name: &str| configs.iter().find(|(of, _)| *of == name).map(|(_, value)| *value);
        let of_cluster = |name: &str| view.image.configs().value(&ConfigTarget::Cluster, name);
        let of_file = |name: &str| view.settings.in_file(name);
        Self::resolved(TopicConfig::resolve(&own, &[&of_cluster, &of_file]))
    }

    fn resolved(config: Result<TopicConfig, ConfigError>) -> Self {
        match config {
            Ok(config) => Self::from_config(&config),
            Err(_) => {
                let rules = Self::from_config(&TopicConfig::default());
                Self { crash: CrashSafety::Relaxed, unclean: UncleanElection::Forbidden, ..rules }
            }
        }
    }

    pub(super) fn from_config(config: &TopicConfig) -> Self {
        Self {
            min_insync_replicas: config.min_insync_replicas,
            unclean: if config.unclean_leader_election {
                UncleanElection::Allowed
            } else {
                UncleanElection::Forbidden
            },
            crash: if config.is_synced() { CrashSafety::Synced } else { CrashSafety::Relaxed },
        }
    }

    pub(super) fn elections(self) -> ElectionRules {
        ElectionRules { min_insync_replicas: self.min_insync_replicas, unclean: self.unclean }
    }
}
