//! Generates `docs/configuration.md` from the table of properties.

use std::fmt::Write;

use vltava_model::configs::{ConfigKey, table};

use super::address::ListenerName;
use super::property::{Fallback, Property, PropertyGroup};
use super::table::properties;
use super::{names, shared};

pub fn reference_markdown() -> String {
    let mut page = String::from(INTRODUCTION);
    for group in PropertyGroup::ALL {
        let properties: Vec<_> = properties().iter().filter(|property| property.group == group).collect();
        if properties.is_empty() {
            continue;
        }
        let _ = write!(page, "\n## {}\n", group.title());
        properties.into_iter().for_each(|property| describe(&mut page, property));
    }
    page.push_str(DYNAMIC_ONLY_SECTION);
    let tables = [
        ("cluster", table::COPY_KEYS),
        ("broker 3", table::BROKER_KEYS),
        ("topic orders", table::TOPIC_KEYS),
    ];
    for (target, keys) in tables {
        keys.iter().for_each(|key| describe_dynamic_only(&mut page, target, key));
    }
    page
}

/// Describes a config that can only be set while the cluster runs.
fn describe_dynamic_only(page: &mut String, target: &str, key: &ConfigKey) {
    let default = if key.default.is_empty() { "nothing".to_owned() } else { format!("`{}`", key.default) };
    let (name, example) = (key.name(), key.example);
    // Writing to a String cannot fail.
    let _ = write!(
        page,
        "\n### `{name}`\n{}\n- takes: {}\n- default: {default}\n- example: `vltava configs alter --{target} --add-config '{name}={example}'`\n",
        key.doc,
        shared::describe(key),
    );
}

fn describe(page: &mut String, property: &Property) {
    let default = match property.default {
        Fallback::Required => "none: it must be set".to_owned(),
        Fallback::Value(text) => format!("`{}`", as_written(text)),
        Fallback::Words(words) => words.to_owned(),
    };
    // Writing to a String cannot fail.
    let _ = write!(
        page,
        "\n### `{}`\n{}\n- takes: {}\n- default: {}\n- changed: {}\n- example: `{} = {}`\n",
        property.name,
        property.doc,
        property.kind.describe(),
        default,
        property.change(),
        property.name,
        as_written(property.example),
    );
    if property.per_listener {
        let _ = writeln!(
            page,
            "- for one listener: `{}`",
            names::for_listener(&ListenerName::KAFKA, property.name)
        );
    }
}

/// Formats a value as in a file: words in quotes.
fn as_written(text: &str) -> String {
    match super::Setting::from_text(text) {
        super::Setting::Text(word) if !text.starts_with('"') => format!("\"{word}\""),
        _ => text.to_owned(),
    }
}

const DYNAMIC_ONLY_SECTION: &str = "
## Moves of replicas
These are set while the cluster runs, and stand in no file. The first ones hold for all brokers (`--cluster`) or for one
(`--broker 3`).
";

const INTRODUCTION: &str = "\
<!-- Made from the code by `cargo xtask docs`; edit crates/node/src/config/table.rs and crates/model/src/configs/table.rs instead. -->
# Configuration of a node

`vltava server --config FILE` reads one TOML file. Names are Kafka's wherever Kafka has the property. They may be
written with dots (`node.id = 1`), in quotes (`\"node.id\" = 1`) or under a heading (`[node]`, then `id = 1`).

- Durations (`….ms`) are milliseconds, or text with a unit: `\"500ms\"`, `\"30s\"`, `\"5m\"`, `\"2h\"`, `\"7d\"`.
- Sizes (`….bytes`) are bytes, or text with a unit: `\"64KiB\"`, `\"1GiB\"`, or `\"1GB\"` for a thousand million.
- Relative files and directories are relative to the config file.
- Where it says *for one listener*, a value by that name goes before the one for all listeners.
- An unknown name or an illegal value is an error; all errors of a file are shown at once, each with its line.
- `vltava server --config FILE --override NAME=VALUE` lets one value win over the file.
- What neither sets can be set by environment variables, by the names that Kafka's container images give them:
  `KAFKA_LOG_RETENTION_MS` (or `KAFKA_CFG_LOG_RETENTION_MS`) is `log.retention.ms`. The log says at the start which ones
  are in force. It also names those that are ignored, with the reason.

Some properties can be changed while the cluster runs, as each of them says below. Such a value wins over the config files
of all nodes, and takes effect at once:

```bash
vltava configs alter --cluster --add-config log.retention.ms=30d      # all brokers
vltava configs alter --broker 1 --add-config log.retention.ms=10d     # one broker
vltava configs alter --topic orders --add-config retention.ms=1d      # one topic
vltava configs describe --broker 1 --all                              # what holds on a broker, and where it comes from
```

The smallest file for a cluster of one node:

```toml
node.id = 1
log.dirs = [\"data\"]
controller.quorum.voters = [\"1@127.0.0.1:7093\"]
```

`deploy/examples/` has the files of a cluster of three. Logs are configured by flags and the environment, not here:
`--log-format human|json`, `VLTAVA_LOG=info` (or `VLTAVA_LOG=info,vltava_broker=debug`).
";
