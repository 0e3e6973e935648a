//! Generates `docs/reference/configuration.md` from the table of properties.

use std::fmt::Write;

use vltava_model::configs::{ConfigKey, share, streams, table};

use super::address::ListenerName;
use super::property::{Fallback, Property, PropertyGroup};
use super::table::properties;
use super::{names, shared};

/// A section of configs that are set with `vltava configs alter` and never in a config file.
struct DynamicSection {
    title: &'static str,
    introduction: &'static str,
    /// The flag that selects the resource in the examples.
    target: &'static str,
    keys: &'static [&'static ConfigKey],
}

fn dynamic_sections() -> [DynamicSection; 9] {
    [
        DynamicSection {
            title: "Topic-only configs",
            introduction: "These configs are set per topic and have no cluster-wide default.",
            target: "--topic orders",
            keys: table::TOPIC_KEYS,
        },
        DynamicSection {
            title: "Rack configs",
            introduction: "These configs are set at run time, for one topic (`--topic orders`) or as the default \
                           for all (`--cluster`). See [Availability zones](../operating/zones.md).",
            target: "--cluster",
            keys: table::RACK_KEYS,
        },
        DynamicSection {
            title: "OAuth configs",
            introduction: "This config is set at run time for the whole cluster. See [Single sign-on](../operating/oauth.md#groups).",
            target: "--cluster",
            keys: table::OAUTH_KEYS,
        },
        DynamicSection {
            title: "Consumer group configs",
            introduction: "These configs apply to groups with `group.protocol=consumer`. The node property with \
                           the prefix `group.` sets each default.",
            target: "--group billing",
            keys: table::GROUP_KEYS,
        },
        DynamicSection {
            title: "Share group configs",
            introduction: "These configs are set per [share group](../developing/queues.md). Where a node \
                           property with the prefix `group.` exists, it sets the default.",
            target: "--group workers",
            keys: share::KEYS,
        },
        DynamicSection {
            title: "Streams group configs",
            introduction: "These configs are set per [streams group](../developing/streams-groups.md). The node \
                           property with the prefix `group.` sets the default.",
            target: "--group word-count",
            keys: streams::KEYS,
        },
        DynamicSection {
            title: "Group configs without an effect",
            introduction: "Kafka has these group configs, so they are accepted and listed.",
            target: "--group word-count",
            keys: vltava_model::configs::kafka::GROUP_KEYS,
        },
        DynamicSection {
            title: "Broker state",
            introduction: "These configs are set per broker at run time.",
            target: "--broker 3",
            keys: table::BROKER_KEYS,
        },
        DynamicSection {
            title: "Reassignment throttles",
            introduction: "These configs are set at run time, for all brokers (`--cluster`) or one (`--broker 3`).",
            target: "--cluster",
            keys: table::COPY_KEYS,
        },
    ]
}

pub fn reference_markdown() -> String {
    let mut page = String::from(INTRODUCTION);
    let sections = dynamic_sections();
    let group_titles = PropertyGroup::ALL.iter().map(|group| group.title());
    // Writing to a String cannot fail.
    for title in group_titles.chain(sections.iter().map(|section| section.title)) {
        let anchor = title.to_lowercase().replace(',', "").replace(' ', "-");
        let _ = writeln!(page, "- [{title}](#{anchor})");
    }
    for group in PropertyGroup::ALL {
        let _ = write!(page, "\n## {}\n", group.title());
        for property in properties().iter().filter(|property| property.group == group) {
            describe(&mut page, property);
        }
    }
    for section in sections {
        let _ = write!(page, "\n## {}\n{}\n", section.title, section.introduction);
        for key in section.keys {
            describe_dynamic_only(&mut page, section.target, key);
        }
    }
    page
}

fn describe_dynamic_only(page: &mut String, target: &str, key: &ConfigKey) {
    let default = if key.default.is_empty() { "none".to_owned() } else { format!("`{}`", key.default) };
    let name = key.name();
    // Writing to a String cannot fail.
    let _ = write!(
        page,
        "\n### `{name}`\n{}\n- Values: {}\n- Default: {default}\n- Example: `vltava configs alter {target} --add-config '{name}={}'`\n",
        key.doc,
        shared::describe(key),
        key.example,
    );
}

fn describe(page: &mut String, property: &Property) {
    let default = match property.default {
        Fallback::Required => "none (required)".to_owned(),
        Fallback::Value(text) => match cluster_dependent_default(property.name) {
            Some(new) => format!("{new}, otherwise `{}`", as_written(text)),
            None => format!("`{}`", as_written(text)),
        },
        Fallback::Words(words) => words.to_owned(),
    };
    // Writing to a String cannot fail.
    let _ = write!(
        page,
        "\n### `{}`\n{}\n- Values: {}\n- Default: {}\n- Update: {}\n- Example: `{} = {}`\n",
        property.name,
        property.doc,
        property.kind.describe(),
        default,
        property.change(),
        property.name,
        as_written(property.example),
    );
    if property.per_listener {
        let _ =
            writeln!(page, "- Per listener: `{}`", names::for_listener(&ListenerName::KAFKA, property.name));
    }
}

/// The defaults that the controller applies instead of the table's, depending on the cluster.
fn cluster_dependent_default(name: &str) -> Option<&'static str> {
    match name {
        "self.healing.mode" => Some("`\"on\"` in a new cluster"),
        "default.replication.factor" => Some("`3` with at least three brokers, `2` with two"),
        _ => None,
    }
}

/// Formats a value as in a file: words in quotes.
fn as_written(text: &str) -> String {
    match super::Setting::from_text(text) {
        super::Setting::Text(word) if !text.starts_with('"') => format!("\"{word}\""),
        _ => text.to_owned(),
    }
}

const INTRODUCTION: &str = "\
<!-- Generated by `cargo xtask docs`. Edit crates/nodes/node/src/config/table.rs and crates/foundations/model/src/configs/ instead. -->
# Configuration reference

`vltava server --config FILE` reads one TOML file, or [Kafka's configuration](../operating/kafka-configuration.md).
A property that also exists in Kafka has Kafka's name. Names can be
dotted (`node.id = 1`), quoted (`\"node.id\" = 1`) or nested in a table (`[node]`, then `id = 1`).

This is the smallest file for a single-node cluster. `deploy/examples/` has the files for three nodes.

```toml
node.id = 1
log.dirs = [\"data\"]
controller.quorum.voters = [\"1@127.0.0.1:7093\"]
```

- Durations (`*.ms`) are milliseconds, or strings with a unit: `\"500ms\"`, `\"30s\"`, `\"5m\"`, `\"2h\"`, `\"7d\"`.
- Sizes (`*.bytes`) are bytes, or strings with a binary or decimal unit: `\"64KiB\"`, `\"1GiB\"`, `\"1GB\"`.
- Relative paths are resolved against the config file's directory.
- A per-listener value overrides the general value.
- Unknown names and invalid values are errors. All errors in a file are reported together, with line numbers.
- `--override NAME=VALUE` takes precedence over the file.
- Environment variables have the lowest precedence, and are named as in Kafka's container images:
  `KAFKA_LOG_RETENTION_MS` or `KAFKA_CFG_LOG_RETENTION_MS` sets `log.retention.ms`. At startup the node logs which
  variables it applied, and why it ignored any others. An ignored
  [security variable](../operating/containers.md#security-variables) can prevent the start.
- A memory budget that exceeds the node's memory is replaced by its default, with a warning.
- Logging is configured with `--log-format human|json` and `VLTAVA_LOG`, such as `VLTAVA_LOG=info,vltava_broker=debug`.

A *dynamic* property can also be [changed at run time](../operating/changing-configs.md). A dynamic value takes effect
immediately and overrides the config files of all nodes.

## Contents
";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configs_are_listed_under_the_resource_that_they_are_set_on() {
        let page = reference_markdown();
        for (name, title) in [
            ("deliver.to", "Topic-only configs"),
            ("share.key.order", "Share group configs"),
            ("consumer.session.timeout.ms", "Consumer group configs"),
            ("drained", "Broker state"),
            ("leader.replication.throttled.rate", "Reassignment throttles"),
        ] {
            let section = page.split("\n## ").find(|section| section.contains(&format!("### `{name}`")));
            assert_eq!(section.and_then(|section| section.lines().next()), Some(title), "{name}");
        }
    }
}
