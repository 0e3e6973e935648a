//! `vltava upgrade`: checks which feature level all nodes support, and finalizes an upgrade.

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use serde::Serialize;
use vltava_client::Admin;
use vltava_metadata::access::acl_from_proto;
use vltava_model::access::AclHost;
use vltava_model::{ErrorCode, Level};
use vltava_proto::v1::{AclFilter, FinalizeUpgradeResponse, NodeRole, UpgradeNode};

use crate::client;
use crate::context::Context;
use crate::exit::{CliError, CliResult};
use crate::output::{self, Rows, or_dash};
use crate::text::one_line;

/// How long to wait for missing nodes without `--timeout`.
const NODE_TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(500);

/// Finish an upgrade to a new release
///
/// A cluster has a feature level, and its nodes write nothing above it. After an upgrade the level is still
/// the old one: every node can go back to the release before. `finalize` raises it, and lets new features be
/// used.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava upgrade check
  vltava upgrade finalize --timeout 1m")]
pub struct UpgradeArgs {
    #[command(subcommand)]
    command: UpgradeCommand,
}

#[derive(Subcommand, Debug)]
enum UpgradeCommand {
    /// Check which nodes support the next feature level
    #[command(after_help = "\
Examples:
  vltava upgrade check
  vltava upgrade check --output json | jq '.nodes[] | select(.problem)'

The exit code is 0 if every node supports the next level or the cluster is already at the highest level. \
It is 1 if a node does not; the table gives the reason.")]
    Check,
    /// Raise the feature level if every node supports it. This cannot be undone
    #[command(after_help = "\
Examples:
  vltava upgrade finalize
  vltava upgrade finalize --timeout 1m

After finalizing, no node can be rolled back to the previous release, so let the new release run for a \
while first. If the cluster is already at the highest level, the command changes nothing and exits with \
code 0.")]
    Finalize,
}

#[derive(Serialize)]
struct Upgrade {
    level: u32,
    highest_level: u32,
    /// Whether every node supports the highest level.
    ready: bool,
    nodes: Vec<Node>,
    /// ACLs for subnets, which have no effect before finalizing. `None` if the caller may not list them.
    #[serde(skip_serializing_if = "is_known_to_be_empty")]
    pending_acls: Option<Vec<String>>,
}

fn is_known_to_be_empty(acls: &Option<Vec<String>>) -> bool {
    acls.as_ref().is_some_and(Vec::is_empty)
}

#[derive(Serialize)]
struct Node {
    id: u32,
    role: &'static str,
    lowest_level: Option<u32>,
    highest_level: Option<u32>,
    problem: Option<String>,
}

pub async fn run(args: UpgradeArgs, context: &Context) -> CliResult {
    let admin = client::admin(context)?.with_failover();
    // Missing nodes may take half of the time, so that some is left for the change itself.
    let timeout = context.timeout.map_or(NODE_TIMEOUT, |timeout| timeout / 2);
    match args.command {
        UpgradeCommand::Check => {
            let mut upgrade = Upgrade::from(check_nodes(&admin, timeout).await?);
            if upgrade.level < Level::ACL_SUBNETS.get() {
                upgrade.pending_acls = subnet_acls(&admin).await?;
            }
            output::print(context.format, &upgrade, table)?;
            match upgrade.ready {
                true => Ok(()),
                false => Err(CliError::failed(
                    "not every node supports the next feature level: upgrade or start the others",
                )),
            }
        }
        UpgradeCommand::Finalize => {
            check_nodes(&admin, timeout).await?;
            let upgrade = Upgrade::from(admin.finalize_upgrade(false).await?);
            output::print(context.format, &upgrade, |upgrade| {
                format!("The cluster is at feature level {}.\n", upgrade.level)
            })
        }
    }
}

async fn subnet_acls(admin: &Admin) -> CliResult<Option<Vec<String>>> {
    let acls = match admin.describe_acls(AclFilter::default()).await {
        // Without an authorizer no ACL has any effect.
        Err(error) if error.code() == ErrorCode::SecurityDisabled => Vec::new(),
        Err(error) if error.code() == ErrorCode::ClusterAuthorizationFailed => return Ok(None),
        acls => acls?,
    };
    let subnets =
        acls.iter().filter(|acl| AclHost::is_subnet(&acl.host) && AclHost::parse(&acl.host).is_some());
    subnets
        .map(|acl| Ok(acl_from_proto(acl).map_err(CliError::failed)?.to_string()))
        .collect::<CliResult<_>>()
        .map(Some)
}

/// Repeats the check until every node has reported its levels, or `timeout`.
async fn check_nodes(admin: &Admin, timeout: Duration) -> CliResult<FinalizeUpgradeResponse> {
    let begun_at = Instant::now();
    loop {
        let found = admin.finalize_upgrade(true).await?;
        let is_missing = |node: &UpgradeNode| node.levels.is_none() && !node.problem.is_empty();
        if !found.nodes.iter().any(is_missing) || begun_at.elapsed().saturating_add(PAUSE) >= timeout {
            return Ok(found);
        }
        tokio::time::sleep(PAUSE).await;
    }
}

impl From<FinalizeUpgradeResponse> for Upgrade {
    fn from(found: FinalizeUpgradeResponse) -> Self {
        let mut nodes: Vec<Node> = found.nodes.into_iter().map(Node::from).collect();
        nodes.sort_by_key(|node| (node.id, node.role));
        Self {
            level: found.level,
            highest_level: found.highest_level,
            ready: nodes.iter().all(|node| node.problem.is_none()),
            nodes,
            pending_acls: Some(Vec::new()),
        }
    }
}

impl From<UpgradeNode> for Node {
    fn from(node: UpgradeNode) -> Self {
        Self {
            id: node.node_id,
            role: match node.role() {
                NodeRole::Voter => "voter",
                NodeRole::Observer => "observer",
                NodeRole::Broker => "broker",
                NodeRole::Unspecified => "unknown",
            },
            lowest_level: node.levels.map(|levels| levels.lowest),
            highest_level: node.levels.map(|levels| levels.highest),
            problem: Some(node.problem).filter(|problem| !problem.is_empty()),
        }
    }
}

fn table(upgrade: &Upgrade) -> String {
    let Upgrade { level, highest_level: highest, ready, nodes, pending_acls } = upgrade;
    let verdict = match (level == highest, ready) {
        (true, _) => "nothing to finalize".to_owned(),
        (false, true) => format!(
            "every node supports level {highest}: run `vltava upgrade finalize` when you are sure that no \
             node needs a rollback to the previous release"
        ),
        (false, false) => format!("not every node supports level {highest}"),
    };
    let mut rows = Rows::new(&["node", "role", "reads", "problem"]);
    for node in nodes {
        let reads =
            node.lowest_level.zip(node.highest_level).map(|(lowest, highest)| format!("{lowest}-{highest}"));
        rows.add([node.id.to_string(), node.role.to_owned(), or_dash(reads), or_dash(node.problem.as_ref())]);
    }
    let mut text = format!("Feature level: {level}, {verdict}\n");
    text.extend(rows.render().lines().map(|line| format!("  {line}\n")));
    match pending_acls.as_deref() {
        Some([]) => {}
        Some(acls) => {
            text += "These ACLs for subnets match nobody now, and take effect when you finalize:\n";
            text.extend(acls.iter().map(|acl| format!("  {}\n", one_line(acl))));
        }
        None => {
            text += "Any ACLs for subnets take effect when you finalize. Listing them needs Describe on the cluster.\n"
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::LevelRange;

    use super::*;

    fn found(problem: &str) -> Upgrade {
        let node = |node_id, role: NodeRole, highest, problem: &str| UpgradeNode {
            node_id,
            role: role.into(),
            levels: Some(LevelRange { lowest: 1, highest }),
            problem: problem.into(),
        };
        FinalizeUpgradeResponse {
            level: 1,
            highest_level: 2,
            nodes: vec![node(2, NodeRole::Voter, 2, ""), node(1, NodeRole::Broker, 1, problem)],
            metadata_offset: 7,
        }
        .into()
    }

    #[test]
    fn json_has_the_documented_shape() {
        assert_eq!(
            serde_json::to_value(found("it is old")).unwrap(),
            serde_json::json!({
                "level": 1, "highest_level": 2, "ready": false,
                "nodes": [
                    {"id": 1, "role": "broker", "lowest_level": 1, "highest_level": 1, "problem": "it is old"},
                    {"id": 2, "role": "voter", "lowest_level": 1, "highest_level": 2, "problem": null},
                ],
            })
        );
    }

    #[test]
    fn the_table_has_the_next_step() {
        let text = table(&found("it is old"));
        assert!(text.starts_with("Feature level: 1, not every node supports level 2\n"), "{text}");
        assert!(text.contains("  1     broker  1-1    it is old\n"), "{text}");
        assert!(table(&found("")).contains("`vltava upgrade finalize`"));
    }
}
