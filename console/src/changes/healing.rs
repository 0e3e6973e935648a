//! Declares a missing broker lost, so that its replicas are rebuilt at once.

use serde::Deserialize;
use vltava_health::healing::kind_name;
use vltava_health::permissions::Resource;
use vltava_health::shell::CommandLine;
use vltava_model::access::AclOperation;
use vltava_proto::v1::RepairKind;

use super::{Change, Report};
use crate::response::ApiError;

/// It names the broker, so that it never applies to one that has failed since the preview.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RepairApproval {
    broker: u32,
}

pub(super) async fn approve(change: &Change<'_>, approval: RepairApproval) -> Result<Report, ApiError> {
    let broker = approval.broker;
    change.require(AclOperation::Alter, Resource::Cluster).await?;
    let mut report = Report {
        summary: format!("{} broker {broker} lost.", change.verb("Declares", "Declared")),
        command: change.command(CommandLine::new("healing approve").option("--broker", &broker)),
        ..Report::default()
    };
    if !change.is_preview {
        change.admin.approve_healing(vec![broker]).await?;
        return Ok(report);
    }
    let status = crate::healing::status(change.session).await?;
    if !status.is_on() {
        return Err(ApiError::InvalidRequest(
            "self-healing is not on: run `vltava healing mode on`".to_owned(),
        ));
    }
    if !status
        .repairs
        .iter()
        .any(|it| it.kind == kind_name(RepairKind::LostBroker) && it.node == Some(broker))
    {
        return Err(ApiError::InvalidRequest(format!(
            "broker {broker} has no replicas that wait for a repair"
        )));
    }
    let warning = "Its replicas are copied to the other brokers, and stay there even if it returns later.";
    report.warnings.push(warning.to_owned());
    Ok(report)
}
