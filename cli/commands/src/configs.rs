//! `vltava configs`: shows and changes configs of topics, groups, brokers, the cluster and client metrics.

use clap::{Args, Subcommand};
use serde::Serialize;
use vltava_model::configs::table::DELIVER_TO;
use vltava_proto::v1::{
    AlterConfigsRequest, ConfigDescription, ConfigEntry, ConfigResource, ConfigSource, ConfigTarget,
};

use crate::client::{self, FirstError};
use crate::context::Context;
use crate::exit::{CliError, CliResult};
use crate::output::{self, Rows};
use crate::schedule_warnings;
use crate::text;

/// Show and change configs of topics, consumer groups, brokers and the cluster
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava configs describe --topic orders --all
  vltava configs alter --topic orders --add-config retention.ms=7d
  vltava configs alter --cluster --add-config min.insync.replicas=2")]
pub struct ConfigsArgs {
    #[command(subcommand)]
    command: ConfigsCommand,
}

#[derive(Subcommand, Debug)]
enum ConfigsCommand {
    /// Show configs and the source of each value
    #[command(after_help = "\
Examples:
  vltava configs describe --topic orders          the topic's overrides
  vltava configs describe --topic orders --all    all effective values
  vltava configs describe --broker 1              dynamic and config file settings
  vltava configs describe --broker 1 --all        all effective values
  vltava configs describe --group billing --all   session timeout and heartbeat interval of its members
  vltava configs describe --client-metrics        all subscriptions to client metrics
  vltava configs describe --cluster")]
    Describe {
        #[command(flatten)]
        target: Target,
        /// Include defaults and values from config files
        #[arg(long)]
        all: bool,
    },
    /// Set and delete configs atomically
    #[command(after_help = "\
Examples:
  vltava configs alter --topic orders --add-config retention.ms=7d --delete-config segment.bytes
  vltava configs alter --client-metrics all --add-config 'metrics=*' --add-config interval.ms=30s
  vltava configs alter --cluster --add-config min.insync.replicas=2")]
    #[command(group = clap::ArgGroup::new("change").required(true).multiple(true).args(["add_config", "delete_config"]))]
    Alter {
        #[command(flatten)]
        target: Target,
        /// Config to set (repeatable)
        #[arg(long, value_name = "NAME=VALUE", value_parser = text::config)]
        add_config: Vec<(String, String)>,
        /// Config to reset to its default (repeatable)
        #[arg(long, value_name = "NAME")]
        delete_config: Vec<String>,
        /// Validate the request without applying it
        #[arg(long)]
        validate_only: bool,
    },
}

#[derive(Args, Debug)]
#[group(required = true, multiple = false)]
struct Target {
    /// The configs of a topic
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// The configs of a consumer group or share group
    #[arg(long, value_name = "ID")]
    group: Option<String>,
    /// The configs of one broker
    #[arg(long, value_name = "ID")]
    broker: Option<u32>,
    /// The configs of all brokers
    #[arg(long)]
    cluster: bool,
    /// A subscription to client metrics; without a name, `describe` shows all
    #[arg(long, value_name = "NAME", num_args = 0..=1, default_missing_value = "")]
    client_metrics: Option<String>,
}

impl From<Target> for ConfigTarget {
    fn from(target: Target) -> Self {
        let (resource, name) = match (target.topic, target.group, target.broker) {
            (Some(name), _, _) => (ConfigResource::Topic, name),
            (None, Some(id), _) => (ConfigResource::Group, id),
            (None, None, Some(id)) => (ConfigResource::Broker, id.to_string()),
            (None, None, None) => match target.client_metrics {
                Some(name) => (ConfigResource::ClientMetrics, name),
                None => (ConfigResource::Cluster, String::new()),
            },
        };
        Self { resource: resource.into(), name }
    }
}

#[derive(Serialize)]
struct Configs {
    resource: &'static str,
    name: String,
    configs: Vec<Config>,
}

#[derive(Serialize)]
struct Config {
    name: String,
    value: String,
    source: &'static str,
    /// Whether a change needs a restart.
    read_only: bool,
    /// Whether this release ignores it.
    without_effect: bool,
    documentation: String,
}

#[derive(Serialize)]
struct AlterReport {
    resource: &'static str,
    name: String,
    altered: bool,
}

pub async fn run(args: ConfigsArgs, context: &Context) -> CliResult {
    let admin = client::admin(context)?;
    match args.command {
        ConfigsCommand::Describe { target, all } if target.client_metrics.as_deref() == Some("") => {
            let mut subscriptions = Vec::new();
            for description in admin.describe_configs(vec![target.into()]).await? {
                if let Some(detail) = &description.error {
                    return Err(client::resource_error(detail));
                }
                subscriptions.push(view(description, all));
            }
            output::print(context.format, &subscriptions, |views| subscriptions_table(views))
        }
        ConfigsCommand::Alter { target, .. } if target.client_metrics.as_deref() == Some("") => {
            Err(CliError::usage("name the subscription: --client-metrics NAME"))
        }
        ConfigsCommand::Describe { target, all } => {
            let mut errors = FirstError::default();
            for description in admin.describe_configs(vec![target.into()]).await? {
                match &description.error {
                    Some(detail) => errors.add(client::resource_error(detail)),
                    None => output::print(context.format, &view(description, all), table)?,
                }
            }
            errors.into_result()
        }
        ConfigsCommand::Alter { target, add_config, delete_config, validate_only } => {
            let target = ConfigTarget::from(target);
            let view = AlterReport {
                resource: resource(&target),
                name: target.name.clone(),
                altered: !validate_only,
            };
            let request = AlterConfigsRequest {
                target: Some(target),
                set: add_config.into_iter().collect(),
                clear: delete_config,
                validate_only,
            };
            let is_route_changed = request.set.contains_key(DELIVER_TO.name());
            schedule_warnings::unset_target(&admin, &view.name, &request).await;
            let group_acls = crate::acls::groups::affected_by(&admin, &request).await?;
            admin.alter_configs(request).await?;
            eprint!("{group_acls}");
            if is_route_changed && !validate_only {
                schedule_warnings::partition_counts(&admin, &view.name).await;
            }
            output::print(context.format, &view, |view| {
                let verb = if view.altered { "Altered" } else { "Nothing is wrong with the change of" };
                format!("{verb} the configs of {}.\n", full_name(view.resource, &view.name))
            })
        }
    }
}

fn view(description: ConfigDescription, all: bool) -> Configs {
    let target = description.target.unwrap_or_default();
    let resource = target.resource();
    let mut configs: Vec<Config> = description
        .entries
        .into_iter()
        .filter(|entry| all || is_set_for(entry.source(), resource))
        .map(|entry: ConfigEntry| Config {
            source: if entry.overridden { "override" } else { source(entry.source()) },
            name: entry.name,
            value: if entry.secret { "(secret)".to_owned() } else { entry.value },
            read_only: entry.read_only,
            without_effect: entry.without_effect,
            documentation: entry.documentation,
        })
        .collect();
    configs.sort_by(|a, b| a.name.cmp(&b.name));
    Configs { resource: self::resource(&target), name: target.name, configs }
}

/// Whether a value was set for the resource itself. A broker shows all values except defaults.
fn is_set_for(source: ConfigSource, resource: ConfigResource) -> bool {
    match resource {
        ConfigResource::Topic => source == ConfigSource::Topic,
        ConfigResource::Group => source == ConfigSource::Group,
        ConfigResource::ClientMetrics => source == ConfigSource::ClientMetrics,
        ConfigResource::Broker => source != ConfigSource::Default,
        ConfigResource::Cluster | ConfigResource::Unspecified => source == ConfigSource::Cluster,
    }
}

fn source(source: ConfigSource) -> &'static str {
    match source {
        ConfigSource::Default => "default",
        ConfigSource::Topic => "topic",
        ConfigSource::Broker => "broker",
        ConfigSource::Cluster => "cluster",
        ConfigSource::File => "file",
        ConfigSource::Group => "group",
        ConfigSource::ClientMetrics => "client-metrics",
    }
}

fn resource(target: &ConfigTarget) -> &'static str {
    match target.resource() {
        ConfigResource::Topic => "topic",
        ConfigResource::Group => "group",
        ConfigResource::ClientMetrics => "client-metrics",
        ConfigResource::Broker => "broker",
        ConfigResource::Cluster | ConfigResource::Unspecified => "cluster",
    }
}

fn full_name(resource: &str, name: &str) -> String {
    format!("{resource} {name}").trim_end().to_owned()
}

fn subscriptions_table(subscriptions: &[Configs]) -> String {
    if subscriptions.is_empty() {
        return "There are no subscriptions to client metrics.\n".to_owned();
    }
    let mut rows = Rows::new(&["subscription", "name", "value"]);
    for subscription in subscriptions {
        for config in &subscription.configs {
            rows.add([&subscription.name, &config.name, &config.value]);
        }
    }
    rows.render()
}

fn table(view: &Configs) -> String {
    if view.configs.is_empty() {
        let name = full_name(view.resource, &view.name);
        return format!("Nothing is set on {name} itself; --all shows the effective values.\n");
    }
    let mut rows = Rows::new(&["name", "value", "source"]);
    for config in &view.configs {
        let source = if config.without_effect {
            format!("{}, without effect", config.source)
        } else {
            config.source.to_owned()
        };
        rows.add([&config.name, &config.value, &source]);
    }
    rows.render()
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::args::Cli;

    #[test]
    fn defaults_are_shown_only_with_all() {
        let entry = |name: &str, source: ConfigSource| ConfigEntry {
            name: name.into(),
            value: "1".into(),
            source: source.into(),
            documentation: "Doc.".into(),
            ..ConfigEntry::default()
        };
        let description = ConfigDescription {
            target: Some(ConfigTarget { resource: ConfigResource::Topic.into(), name: "t".into() }),
            entries: vec![entry("b", ConfigSource::Topic), entry("a", ConfigSource::Default)],
            error: None,
        };
        assert_eq!(table(&view(description.clone(), false)), "NAME  VALUE  SOURCE\nb     1      topic\n");
        assert_eq!(table(&view(description.clone(), true)).lines().count(), 3);
        let of_broker = ConfigDescription {
            target: Some(ConfigTarget { resource: ConfigResource::Broker.into(), name: "1".into() }),
            entries: vec![
                ConfigEntry { overridden: true, ..entry("a", ConfigSource::File) },
                ConfigEntry { secret: true, ..entry("b", ConfigSource::File) },
                entry("c", ConfigSource::Default),
                ConfigEntry { without_effect: true, ..entry("d", ConfigSource::File) },
            ],
            error: None,
        };
        let shown = table(&view(of_broker, false));
        let rows = "a     1         override\nb     (secret)  file\nd     1         file, without effect\n";
        assert_eq!(shown, format!("NAME  VALUE     SOURCE\n{rows}"));
        let none = ConfigDescription { entries: vec![], ..description };
        assert!(table(&view(none, false)).contains("--all"));
    }

    #[test]
    fn one_target_and_one_change_are_needed() {
        let parse = |flags: &str| Cli::try_parse_from(format!("vltava configs {flags}").split(' ')).map(drop);
        assert!(parse("describe --topic t").is_ok());
        assert!(parse("describe").is_err());
        assert!(parse("describe --topic t --cluster").is_err());
        assert!(parse("alter --cluster").is_err());
        assert!(parse("alter --broker 1 --add-config a=b --delete-config c").is_ok());
    }
}
