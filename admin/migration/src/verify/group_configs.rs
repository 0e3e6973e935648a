//! Compares the configs that are set on a group in either cluster.

use vltava_kafka_client::Configs;
use vltava_proto::v1::{ConfigEntry, ConfigSource};

use super::Findings;

const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";

/// Like the mirror, this leaves out the configs that only one of the clusters knows.
pub fn compare(group: &str, source: &Configs, local: &[ConfigEntry]) -> Findings {
    let mut findings = Findings::default();
    for entry in local {
        let is_set_here = entry.source() == ConfigSource::Group;
        match source.get(&entry.name).filter(|config| config.is_explicit || is_set_here) {
            Some(config) if config.value == entry.value => findings.identical += 1,
            Some(config) => findings.differences.push(format!(
                "group {group}: {} is {:?} instead of {:?}",
                entry.name, entry.value, config.value
            )),
            None => {}
        }
    }
    findings
}

pub fn dead_letter_topic(configs: &Configs) -> Option<&str> {
    configs.get(DEAD_LETTER_TOPIC).map(|config| config.value.as_str()).filter(|name| !name.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::configs;

    #[test]
    fn a_config_counts_if_either_cluster_sets_it() {
        for (is_explicit, origin, value, expected) in [
            (true, ConfigSource::Group, "1", "equal"),
            (true, ConfigSource::Default, "2", "different"),
            (false, ConfigSource::Group, "2", "different"),
            (false, ConfigSource::Default, "2", "equal"),
        ] {
            let mut source = configs(&[("shared", "1"), ("unknown.here", "1")]);
            source.get_mut("shared").unwrap().is_explicit = is_explicit;
            let entry = ConfigEntry {
                name: "shared".to_owned(),
                value: value.to_owned(),
                source: origin.into(),
                ..ConfigEntry::default()
            };
            assert_eq!(compare("g", &source, &[entry]).result(), expected, "{is_explicit} {origin:?}");
        }
    }
}
