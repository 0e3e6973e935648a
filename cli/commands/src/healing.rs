//! `vltava healing`: shows and approves automatic repairs, and sets their mode.

use std::collections::BTreeSet;

use clap::{Args, Subcommand};
use serde::Serialize;
use vltava_client::Admin;
use vltava_health::healing::{EndedRepairStatus, HealingStatus, RepairStatus};
use vltava_health::{duration_text, named_nodes};
use vltava_model::configs::HealingMode;
use vltava_model::configs::table::SELF_HEALING_MODE;
use vltava_proto::v1::{AlterConfigsRequest, ConfigResource, ConfigTarget};

use crate::client;
use crate::context::Context;
use crate::exit::CliResult;
use crate::output::{self, Rows, or_dash};
use crate::text::one_line;
use crate::times::time_text;

/// Show, approve and configure automatic repairs
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava healing status
  vltava healing approve --broker 4      rebuild its replicas now
  vltava healing mode advise             only report what would be repaired")]
pub struct HealingArgs {
    #[command(subcommand)]
    command: HealingCommand,
}

#[derive(Subcommand, Debug)]
enum HealingCommand {
    /// Show which repairs run, which wait and why, and which have ended
    #[command(after_help = "\
Examples:
  vltava healing status
  vltava healing status --output json | jq '.repairs[] | select(.needs_operator)'

Waiting repairs do not affect the exit code. `vltava topics reassign --list` shows the partitions that move.")]
    Status,
    /// Declare missing brokers lost, so that their replicas are rebuilt now
    #[command(after_help = "\
Examples:
  vltava healing approve                 all missing brokers that are not drained
  vltava healing approve --broker 4

This skips the delay and the protection against network faults, and resumes cancelled repairs. It never allows a \
repair that could lose data. It requires the mode `on`, and ends when the broker returns.")]
    Approve {
        /// The `node.id` of a missing broker, which may be drained (repeatable)
        #[arg(long = "broker", value_name = "ID", value_delimiter = ',')]
        brokers: Vec<u32>,
    },
    /// Turn automatic repairs on or off, or only report them
    #[command(after_help = "\
Examples:
  vltava healing mode on
  vltava healing mode advise             plan and report repairs, but change nothing

This sets the cluster config self.healing.mode. Leaving the mode `on` cancels unfinished automatic moves.")]
    Mode {
        /// The new mode
        #[arg(value_parser = ["off", "advise", "on"])]
        mode: String,
    },
}

#[derive(Serialize)]
struct HealingApprovalReport {
    brokers: BTreeSet<u32>,
}

#[derive(Serialize)]
struct HealingModeReport {
    mode: String,
}

pub async fn run(args: HealingArgs, context: &Context) -> CliResult {
    let admin = client::admin(context)?;
    match args.command {
        HealingCommand::Status => {
            let status = HealingStatus::from(admin.describe_healing().await?);
            output::print(context.format, &status, status_text)
        }
        HealingCommand::Approve { brokers } => {
            let approved = admin.approve_healing(brokers).await?;
            let report = HealingApprovalReport { brokers: approved.broker_ids.into_iter().collect() };
            output::print(context.format, &report, approval_text)
        }
        HealingCommand::Mode { mode } => {
            set_mode(&admin, &mode).await?;
            output::print(context.format, &HealingModeReport { mode }, |report| mode_text(&report.mode))
        }
    }
}

/// Prints the status as JSON for a support bundle.
pub async fn print_diagnostics(context: &Context) -> CliResult {
    let status = HealingStatus::from(client::admin(context)?.describe_healing().await?);
    output::write_out(output::json(&status)?.as_bytes())
}

async fn set_mode(admin: &Admin, mode: &str) -> CliResult {
    let request = AlterConfigsRequest {
        target: Some(ConfigTarget { resource: ConfigResource::Cluster.into(), name: String::new() }),
        set: [(SELF_HEALING_MODE.name().to_owned(), mode.to_owned())].into(),
        ..AlterConfigsRequest::default()
    };
    admin.alter_configs(request).await?;
    Ok(())
}

fn mode_text(mode: &str) -> String {
    match mode == HealingMode::Advise.name() {
        true => "Self-healing only advises: `vltava healing mode on` lets it make repairs.\n".to_owned(),
        false => format!("Self-healing is {}.\n", one_line(mode)),
    }
}

fn approval_text(report: &HealingApprovalReport) -> String {
    if report.brokers.is_empty() {
        return "No broker was declared lost; a drained one needs --broker. Any cancelled repairs resume.\n"
            .to_owned();
    }
    let brokers = named_nodes("broker", &report.brokers);
    format!("Declared {brokers} lost. `vltava healing status` shows the repair.\n")
}

fn status_text(status: &HealingStatus) -> String {
    let mut text = mode_text(&status.mode);
    // In mode `off` the controller does not look for failures.
    if status.repairs.is_empty() && status.mode != HealingMode::Off.name() {
        text.push_str("Nothing needs repair.\n");
    }
    for repair in &status.repairs {
        text.push('\n');
        text.push_str(&repair_text(repair));
    }
    text + &recent_table(&status.recent)
}

pub fn repair_text(repair: &RepairStatus) -> String {
    format!("{}\n  {}\n", repair.summary(), one_line(&repair.description))
}

/// Empty without repairs; otherwise it begins with a blank line.
pub fn recent_table(recent: &[EndedRepairStatus]) -> String {
    if recent.is_empty() {
        return String::new();
    }
    let mut rows = Rows::new(&["recent repair", "node", "result", "replicas", "duration", "ended"]);
    for repair in recent {
        rows.add([
            repair.kind.to_owned(),
            or_dash(repair.node),
            if repair.complete { "complete" } else { "incomplete" }.to_owned(),
            repair.replicas.to_string(),
            duration_text(repair.duration_ms.div_ceil(1000)),
            or_dash(repair.ended_at_ms.map(time_text)),
        ]);
    }
    format!("\n{}", rows.render())
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::{DescribeHealingResponse, Repair, RepairKind, RepairState};

    use super::*;

    fn text(mode: &str, repairs: Vec<Repair>) -> String {
        status_text(&DescribeHealingResponse { mode: mode.into(), repairs, recent: Vec::new() }.into())
    }

    #[test]
    fn a_running_repair_shows_its_expected_end() {
        let repair = Repair {
            kind: RepairKind::LostBroker.into(),
            node_id: Some(4),
            state: RepairState::Running.into(),
            description: "Broker 4 is missing.".into(),
            replicas: 12,
            bytes: Some(3 << 30),
            starts_in_ms: None,
            ends_in_ms: Some(300_000),
        };
        let expected = "Self-healing is on.\n\nlost-broker on node 4: running, 12 replicas, 3.00GiB, about 5 \
                        minutes left\n  Broker 4 is missing.\n";
        assert_eq!(text("on", vec![repair]), expected);
    }

    #[test]
    fn mode_off_does_not_claim_that_nothing_needs_repair() {
        assert_eq!(text("on", Vec::new()), "Self-healing is on.\nNothing needs repair.\n");
        assert_eq!(text("off", Vec::new()), "Self-healing is off.\n");
    }
}
