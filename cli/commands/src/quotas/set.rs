//! `vltava quotas set`.

use clap::Args;
use serde::Serialize;
use vltava_metadata::access::quota_to_proto;
use vltava_model::access::QuotaKey;
use vltava_node::config::parse_size;

use super::entity::{Entity, EntityArgs};
use crate::context::Context;
use crate::exit::{CliError, CliResult};
use crate::{client, output, text};

/// Limit a user, a client id or an IP address
#[derive(Args, Debug)]
#[command(after_help = format!("\
Examples:
  vltava quotas set --user alice producer_byte_rate=10MiB consumer_byte_rate=20MiB
  vltava quotas set --user alice --client-id backup consumer_byte_rate=1MiB
  vltava quotas set --user-defaults request_percentage=50
  vltava quotas set --ip 10.0.0.7 connection_creation_rate=5

{}", super::QUOTAS))]
pub struct SetArgs {
    #[command(flatten)]
    entity: EntityArgs,

    /// Quota names and their limits
    #[arg(required = true, value_name = "QUOTA=VALUE", value_parser = quota)]
    quotas: Vec<(QuotaKey, f64)>,

    /// Validate the request without applying it
    #[arg(long)]
    validate_only: bool,
}

#[derive(Serialize)]
struct SetReport {
    #[serde(flatten)]
    entity: Entity,
    set: Vec<&'static str>,
    changed: bool,
}

pub fn key(text: &str) -> Result<QuotaKey, String> {
    QuotaKey::from_name(&text.replace('-', "_")).ok_or_else(|| {
        let known: Vec<_> = QuotaKey::ALL.iter().map(|key| key.name()).collect();
        format!("`{text}` is not a quota: choose from {}", known.join(", "))
    })
}

/// Parses `QUOTA=VALUE`, whose value may have a unit.
fn quota(text: &str) -> Result<(QuotaKey, f64), String> {
    let (name, value) = text::pair(text)?;
    let key = key(&name)?;
    let in_units = match key {
        QuotaKey::ProducerByteRate | QuotaKey::ConsumerByteRate => {
            parse_size(value.trim_end_matches("/s")).ok().map(|bytes| bytes as f64)
        }
        QuotaKey::RequestPercentage => value.trim_end_matches('%').parse().ok(),
        QuotaKey::ControllerMutationRate | QuotaKey::ConnectionCreationRate => None,
    };
    let value =
        in_units.or_else(|| value.parse().ok()).filter(|value: &f64| value.is_finite() && *value >= 0.0);
    Ok((key, value.ok_or_else(|| format!("`{text}` is not a valid quota value"))?))
}

pub async fn run(args: SetArgs, context: &Context) -> CliResult {
    let entity = args.entity.entity()?;
    if let Some((key, _)) = args.quotas.iter().find(|(key, _)| !key.applies_to(&entity)) {
        let message = format!("{} does not apply to {}", key.name(), Entity::from(&entity));
        return Err(CliError::usage(message));
    }
    let quotas = args.quotas.iter().map(|(key, value)| quota_to_proto(&entity, *key, Some(*value))).collect();
    client::admin(context)?.alter_quotas(quotas, args.validate_only).await?;
    let set = args.quotas.iter().map(|(key, _)| key.name()).collect();
    let view = SetReport { entity: Entity::from(&entity), set, changed: !args.validate_only };
    output::print(context.format, &view, |view| {
        let verb = if view.changed { "Set" } else { "Nothing is wrong with" };
        format!("{verb} {} of {}.\n", view.set.join(", "), view.entity)
    })
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::args::Cli;

    #[test]
    fn values_may_have_units() {
        for (text, value) in [
            ("producer_byte_rate=10MiB", 10_485_760.0),
            ("consumer-byte-rate=1MB/s", 1_000_000.0),
            ("consumer_byte_rate=1024", 1024.0),
            ("request_percentage=50%", 50.0),
            ("controller_mutation_rate=2.5", 2.5),
        ] {
            assert_eq!(quota(text).map(|(_, value)| value), Ok(value), "{text}");
        }
        for wrong in [
            "producer_byte_rate",
            "producer_byte_rate=-1",
            "request_percentage=much",
            "connection_creation_rate=inf",
        ] {
            assert!(quota(wrong).is_err(), "{wrong}");
        }
        assert!(quota("byte_rate=1").unwrap_err().contains("producer_byte_rate"));
    }

    #[test]
    fn flags_of_users_and_addresses_exclude_each_other() {
        let parse =
            |flags: &str| Cli::try_parse_from(format!("vltava quotas set {flags}").split(' ')).is_ok();
        assert!(parse("--user a --client-id b producer_byte_rate=1"));
        assert!(parse("--user-defaults --client-defaults producer_byte_rate=1"));
        assert!(
            parse("--ip 10.0.0.7 connection_creation_rate=1")
                && parse("--ip-defaults connection_creation_rate=1")
        );
        assert!(!parse("producer_byte_rate=1") && !parse("--user a"));
        assert!(
            !parse("--ip 10.0.0.7 --user a connection_creation_rate=1")
                && !parse("--ip a connection_creation_rate=1")
        );
        assert!(!parse("--user a --user-defaults producer_byte_rate=1"));
    }
}
