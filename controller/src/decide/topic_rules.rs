//! The topic configs that the controller needs.

use vltava_metadata::{ConfigTarget, TopicImage};
use vltava_model::configs::table::LEADER_PREFERRED_RACKS;
use vltava_model::configs::{ConfigError, TopicConfig};
use vltava_model::racks::PreferredRacks;

use super::View;
use crate::election_rules::{ElectionRules, UncleanElection};

/// Whether a crash may lose what a replica acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum CrashSafety {
    /// Every acknowledged record was synced.
    Synced,
    /// The topic acknowledges records before they are synced.
    Relaxed,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct TopicRules<'a> {
    pub(super) min_insync_replicas: u32,
    pub(super) min_insync_racks: u32,
    pub(super) preferred_racks: PreferredRacks<'a>,
    pub(super) unclean: UncleanElection,
    pub(super) crash: CrashSafety,
}

impl<'a> TopicRules<'a> {
    /// Resolves a topic's configs. If this version does not understand a recorded value, the defaults apply,
    /// and no log is trusted after a crash.
    pub(super) fn of(view: &View<'a>, topic: &'a TopicImage) -> Self {
        let config = view.image.topic_config(topic, None, &|name| view.settings.in_file(name));
        Self::resolved(config, view.image.preferred_racks(topic))
    }

    /// Resolves the rules of a topic that is being created with these configs.
    pub(super) fn of_new(view: &View<'a>, configs: &[(&str, &'a str)]) -> Self {
        let own = |name: &str| configs.iter().find(|(of, _)| *of == name).map(|(_, value)| *value);
        let of_cluster = |name: &str| view.image.configs().value(&ConfigTarget::Cluster, name);
        let of_file = |name: &str| view.settings.in_file(name);
        let own_racks = configs.iter().find(|(name, _)| *name == LEADER_PREFERRED_RACKS.name());
        let preferred_racks = view.image.resolve_preferred_racks(own_racks.map(|(_, value)| *value));
        Self::resolved(TopicConfig::resolve(&own, &[&of_cluster, &of_file]), preferred_racks)
    }

    fn resolved(config: Result<TopicConfig, ConfigError>, preferred_racks: PreferredRacks<'a>) -> Self {
        match config {
            Ok(config) => Self::from_config(&config, preferred_racks),
            Err(_) => {
                let rules = Self::from_config(&TopicConfig::default(), preferred_racks);
                Self { crash: CrashSafety::Relaxed, unclean: UncleanElection::Forbidden, ..rules }
            }
        }
    }

    pub(super) fn from_config(config: &TopicConfig, preferred_racks: PreferredRacks<'a>) -> Self {
        Self {
            min_insync_replicas: config.min_insync_replicas,
            min_insync_racks: config.min_insync_racks,
            preferred_racks,
            unclean: if config.unclean_leader_election {
                UncleanElection::Allowed
            } else {
                UncleanElection::Forbidden
            },
            crash: if config.is_synced() { CrashSafety::Synced } else { CrashSafety::Relaxed },
        }
    }

    pub(super) fn elections(self) -> ElectionRules<'a> {
        ElectionRules {
            min_insync_replicas: self.min_insync_replicas,
            min_insync_racks: self.min_insync_racks,
            preferred_racks: self.preferred_racks,
            unclean: self.unclean,
        }
    }
}
