//! The levels of this broker's loggers, as the configs of a `BROKER_LOGGER` resource (KIP-412). They are not
//! stored, so the controller takes no part.

use tracing::level_filters::LevelFilter;
use vltava_broker_core::requests::{Operation, Resource, authorise};
use vltava_kafka::messages::describe_configs_request::DescribeConfigsResource;
use vltava_kafka::messages::describe_configs_response::DescribeConfigsResourceResult;
use vltava_kafka::messages::incremental_alter_configs_request::AlterableConfig;
use vltava_model::{ErrorCode, Refusal};
use vltava_node::telemetry::{self, LevelChange, LoggerError, Loggers, ROOT_LOGGER};

use super::context::Context;
use super::fields;

/// Kafka's config source `DYNAMIC_BROKER_LOGGER_CONFIG`.
const SOURCE: i8 = 6;

/// Operations of IncrementalAlterConfigs.
const SET: i8 = 0;
const DELETE: i8 = 1;

/// Kafka's names. Fatal errors are logged as errors here, so `FATAL` must not hide those.
const LEVELS: [(&str, LevelFilter); 7] = [
    ("TRACE", LevelFilter::TRACE),
    ("DEBUG", LevelFilter::DEBUG),
    ("INFO", LevelFilter::INFO),
    ("WARN", LevelFilter::WARN),
    ("ERROR", LevelFilter::ERROR),
    ("FATAL", LevelFilter::ERROR),
    ("OFF", LevelFilter::OFF),
];

pub fn describe(
    context: &Context,
    requested: &DescribeConfigsResource,
) -> Result<Vec<DescribeConfigsResourceResult>, Refusal> {
    let mut levels = loggers(context, Operation::DescribeConfigs, &requested.resource_name)?.describe();
    if let Some(names) = requested.configuration_keys.as_ref().filter(|names| !names.is_empty()) {
        levels.retain(|name, _| names.contains(name));
    }
    let configs = levels.into_iter().map(|(name, level)| DescribeConfigsResourceResult {
        name,
        value: Some(level.to_string().to_ascii_uppercase()),
        config_source: SOURCE,
        documentation: None,
        ..DescribeConfigsResourceResult::default()
    });
    Ok(configs.collect())
}

/// Applies all changes of the resource, or none.
pub fn alter(
    context: &Context,
    broker: &str,
    configs: &[AlterableConfig],
    validate_only: bool,
) -> Result<(), Refusal> {
    let loggers = loggers(context, Operation::AlterConfigs, broker)?;
    let changes: Vec<_> = configs.iter().map(level_change).collect::<Result<_, _>>()?;
    loggers.validate(&changes).map_err(refusal)?;
    if validate_only || changes.is_empty() {
        return Ok(());
    }
    let summary = changes.iter().map(|LevelChange { logger, level, .. }| match level {
        Some(level) => format!("{logger}={level}"),
        None => format!("{logger} reset"),
    });
    let summary = summary.collect::<Vec<_>>().join(", ");
    // Logged first, because the new levels may hide this line.
    tracing::warn!(levels = summary, "a client changes log levels");
    loggers.change(&changes).map_err(refusal)?;
    let resource = format!("the loggers of broker {}", context.state.node_id);
    context.caller.log_change("alter_configs", &resource, &summary);
    Ok(())
}

/// This broker's loggers, if the resource names it and the caller has the permission.
fn loggers(context: &Context, operation: Operation, broker: &str) -> Result<&'static Loggers, Refusal> {
    authorise(&context.caller, operation, &Resource::Cluster)?;
    let node = fields::node_id(context.state.node_id);
    if broker.parse() != Ok(node) {
        return Err(invalid(format!(
            "each broker has its own loggers: this is broker {node}, not '{broker}'"
        )));
    }
    telemetry::loggers().ok_or_else(|| invalid("the program that embeds this broker controls its log".into()))
}

fn level_change(config: &AlterableConfig) -> Result<LevelChange, Refusal> {
    let level = match (config.config_operation, &config.value) {
        (SET, Some(value)) => Some(parse_level(value)?),
        (SET, None) => return Err(invalid(format!("logger {} has no level", config.name))),
        (DELETE, _) if config.name == ROOT_LOGGER => {
            return Err(invalid("the level of the root logger cannot be deleted: set it instead".into()));
        }
        (DELETE, _) => None,
        _ => return Err(invalid("the level of a logger can only be set or deleted".into())),
    };
    Ok(LevelChange::new(config.name.clone(), level))
}

fn parse_level(text: &str) -> Result<LevelFilter, Refusal> {
    let found = LEVELS.iter().find(|(name, _)| name.eq_ignore_ascii_case(text));
    found.map(|(_, level)| *level).ok_or_else(|| {
        let names = LEVELS.map(|(name, _)| name).join(", ");
        Refusal::new(ErrorCode::InvalidConfig, format!("'{text}' is not a log level: use one of {names}"))
    })
}

fn invalid(message: String) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, message)
}

fn refusal(error: LoggerError) -> Refusal {
    let code = match error {
        LoggerError::Filter(_) => ErrorCode::UnknownServerError,
        _ => ErrorCode::InvalidConfig,
    };
    Refusal::new(code, error.to_string())
}
