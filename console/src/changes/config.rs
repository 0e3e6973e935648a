//! Sets or clears one config of a topic or a broker.

use serde::Deserialize;
use vltava_health::shell::CommandLine;
use vltava_model::access::AclOperation;
use vltava_proto::v1::AlterConfigsRequest;

use super::{Change, Report, row};
use crate::configs::Owner;
use crate::response::ApiError;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Alteration {
    owner: Owner,
    name: String,
    /// `None` clears it.
    value: Option<String>,
}

pub(super) async fn alter(change: &Change<'_>, wanted: Alteration) -> Result<Report, ApiError> {
    let Alteration { owner, name, value: typed } = wanted;
    change.require(AclOperation::AlterConfigs, owner.resource()).await?;
    let value = typed.as_ref().map(|typed| (change.session.settings.config_value)(&name, typed));
    let target = owner.target();
    let kind = if matches!(owner, Owner::Topic(_)) { "topic" } else { "broker" };
    let line = CommandLine::new("configs alter").option(&format!("--{kind}"), &target.name);
    let (line, verb) = match &typed {
        Some(typed) => {
            (line.option("--add-config", &format_args!("{name}={typed}")), change.verb("Sets", "Set"))
        }
        None => (line.option("--delete-config", &name), change.verb("Clears", "Cleared")),
    };
    let mut report = Report {
        summary: format!("{verb} {name} of {kind} {}.", target.name),
        command: change.command(line),
        ..Report::default()
    };
    let request = AlterConfigsRequest {
        target: Some(target),
        set: value.iter().map(|value| (name.clone(), value.clone())).collect(),
        clear: value.is_none().then(|| name.clone()).into_iter().collect(),
        validate_only: change.is_preview,
    };
    change.admin.alter_configs(request).await?;
    if change.is_preview {
        let before = owner.configs(change.session).await?.into_iter().find(|config| config.name == name);
        let (before, source) = before.map_or((None, ""), |config| (config.value, config.source));
        let before = before.unwrap_or_default();
        let after = value
            .as_deref()
            .unwrap_or("the value inherited from the cluster, the config file or the default");
        report.table = vec![row(&["Now", "From", "Then"]), row(&[&before, source, after])];
        if may_delete_records(&name, &before, value.as_deref()) {
            report.warnings.push("This change may delete records permanently.".to_owned());
        }
    }
    Ok(report)
}

/// Whether records may be kept for less long after the change. `after` is `None` where it is not known.
fn may_delete_records(name: &str, before: &str, after: Option<&str>) -> bool {
    // Negative means without limit.
    let limit = |value: &str| value.trim().parse::<u64>().unwrap_or(u64::MAX);
    match name.strip_prefix("log.").unwrap_or(name) {
        "retention.ms" | "retention.bytes" => after.is_none_or(|after| limit(after) < limit(before)),
        "cleanup.policy" => after != Some(before),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shorter_retention_is_warned_of() {
        for (name, before, after, warns) in [
            ("retention.ms", "1000", Some("999"), true),
            ("retention.ms", "1000", Some("1001"), false),
            ("retention.ms", "1000", Some("-1"), false),
            ("retention.bytes", "-1", Some("1000"), true),
            ("retention.ms", "-1", None, true),
            ("cleanup.policy", "compact", Some("delete"), true),
            ("segment.ms", "1000", Some("1"), false),
        ] {
            assert_eq!(may_delete_records(name, before, after), warns, "{name}: {before} to {after:?}");
        }
    }
}
