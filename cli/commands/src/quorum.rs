//! `vltava quorum`: shows the controllers, and adds and removes voters.

use clap::{Args, Subcommand};
use serde::Serialize;
use vltava_client::Admin;
use vltava_model::{DirectoryId, ErrorCode};
use vltava_node::config::Voter;
use vltava_proto::v1::{DescribeQuorumResponse, QuorumReplica, RemoveVoterRequest};

use crate::client;
use crate::context::Context;
use crate::exit::{CliError, CliResult, Failure};
use crate::output::{self, Rows, or_dash};

/// Show and change the controller quorum
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava quorum describe
  vltava quorum add 4@10.0.0.4:7093
  vltava quorum remove 1")]
pub struct QuorumArgs {
    #[command(subcommand)]
    command: QuorumCommand,
}

#[derive(Subcommand, Debug)]
enum QuorumCommand {
    /// Show the active controller, voters and observers
    #[command(after_help = "\
Examples:
  vltava quorum describe
  vltava quorum describe --output json | jq .leader_id")]
    Describe,
    /// Promote a running controller to voter
    #[command(after_help = "\
Example:
  vltava quorum add 4@10.0.0.4:7093

First start the controller with its own `node.id` and the cluster's `controller.quorum.voters`; it joins \
as an observer. This command waits for it to catch up and then promotes it.")]
    Add {
        /// The controller's `node.id` and CONTROLLER listener address
        #[arg(value_name = "ID@HOST:PORT", value_parser = Voter::parse)]
        voter: Voter,
    },
    /// Remove a controller from the voters
    #[command(after_help = "\
Examples:
  vltava quorum remove 1
  vltava quorum remove 1 --directory-id 4f1d2c3b4a5968778695a4b3c2d1e0f9

A removed controller that keeps running becomes an observer. To remove it entirely, stop it and run the \
command again. Self-healing gives a replaced disk its vote, but never adds a removed controller again.")]
    Remove {
        /// The controller's `node.id`
        id: u32,
        /// Directory ID of the voter to remove, if the node has several
        #[arg(long, value_name = "ID", value_parser = directory)]
        directory_id: Option<DirectoryId>,
    },
}

#[derive(Serialize)]
struct Quorum {
    leader_id: Option<u32>,
    leader_epoch: u64,
    high_watermark: u64,
    voters: Vec<Replica>,
    observers: Vec<Replica>,
}

#[derive(Serialize)]
struct Replica {
    id: u32,
    directory_id: String,
    log_end_offset: Option<u64>,
    lag: Option<u64>,
    address: String,
    /// Why the controller does not respond.
    #[serde(skip_serializing_if = "Option::is_none")]
    silence: Option<String>,
    /// The directory id of another controller at the same address: the disk was replaced, and the voter can't
    /// vote.
    #[serde(skip_serializing_if = "Option::is_none")]
    answering_directory_id: Option<String>,
}

#[derive(Serialize)]
struct VoterReport {
    id: u32,
    directory_id: Option<String>,
}

fn directory(text: &str) -> Result<DirectoryId, String> {
    text.parse().map_err(|error| format!("`{text}`: {error}"))
}

pub async fn run(args: QuorumArgs, context: &Context) -> CliResult {
    let admin = client::admin(context)?;
    match args.command {
        QuorumCommand::Describe => {
            let quorum = Quorum::from(admin.describe_quorum().await?);
            output::print(context.format, &quorum, table)?;
            check_leader(&quorum)
        }
        QuorumCommand::Add { voter } => {
            let id = voter.id.get();
            let directory_id = add_voter(&admin.with_failover(), id, &voter.address.to_string()).await?;
            let view = VoterReport { id, directory_id };
            output::print(context.format, &view, |view| {
                format!("Controller {} votes as directory {}.\n", view.id, or_dash(view.directory_id.clone()))
            })
        }
        QuorumCommand::Remove { id, directory_id } => {
            remove_voter(&admin.with_failover(), id, directory_id).await?;
            let view = VoterReport { id, directory_id: directory_id.map(|id| id.to_string()) };
            output::print(context.format, &view, |view| format!("Controller {} votes no more.\n", view.id))
        }
    }
}

/// Returns the new voter's directory id.
async fn add_voter(admin: &Admin, id: u32, address: &str) -> CliResult<Option<String>> {
    let was_voter = admin.describe_quorum().await?.voters.iter().any(|voter| voter.id == id);
    match admin.add_voter(id, address).await {
        Ok(added) => Ok(directory_id(&added.directory_id)),
        // An attempt whose response was lost has succeeded.
        Err(error) if error.code() == ErrorCode::DuplicateVoter && !was_voter => {
            let voters = admin.describe_quorum().await?.voters;
            let added = voters.iter().find(|voter| voter.id == id).ok_or(error)?;
            Ok(directory_id(&added.directory_id))
        }
        Err(error) => Err(error.into()),
    }
}

async fn remove_voter(admin: &Admin, id: u32, directory: Option<DirectoryId>) -> CliResult {
    let quorum = admin.describe_quorum().await?;
    let mut members = quorum.voters.iter().chain(&quorum.observers).filter(|member| member.id == id);
    let known = members.find_map(|member| {
        DirectoryId::from_slice(&member.directory_id).filter(|found| directory.is_none_or(|it| it == *found))
    });
    // With the directory id, a repeated request can't remove the node's successor on a new disk.
    let bytes = directory.or(known).map(|id| id.to_bytes().to_vec()).unwrap_or_default();
    match admin.remove_voter(RemoveVoterRequest { node_id: id, directory_id: bytes.into() }).await {
        Ok(_) => Ok(()),
        // An attempt whose response was lost has succeeded.
        Err(error) if error.code() == ErrorCode::VoterNotFound && known.is_some() => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Without a leader, the error names the voters that do not respond.
fn check_leader(quorum: &Quorum) -> CliResult {
    if quorum.leader_id.is_some() {
        return Ok(());
    }
    let silent = quorum
        .voters
        .iter()
        .filter_map(|voter| Some(format!("{} at {} ({})", voter.id, voter.address, voter.silence.as_ref()?)));
    let silent: Vec<_> = silent.collect();
    let (all, needed) = (quorum.voters.len(), quorum.voters.len() / 2 + 1);
    let why = match silent.is_empty() {
        true => "an election is in progress, or the controllers do not reach one another: see their logs"
            .to_owned(),
        false => format!("there is no answer from {}", silent.join(", ")),
    };
    let message = format!(
        "no controller is active: {} of {all} voters answer, {needed} are needed; {why}",
        all - silent.len()
    );
    Err(CliError::new(Failure::Unavailable, message))
}

fn directory_id(bytes: &[u8]) -> Option<String> {
    DirectoryId::from_slice(bytes).map(|id| id.to_string())
}

impl From<DescribeQuorumResponse> for Quorum {
    fn from(quorum: DescribeQuorumResponse) -> Self {
        let replicas = |replicas: Vec<QuorumReplica>| {
            let mut replicas: Vec<Replica> = replicas.into_iter().map(Replica::from).collect();
            replicas.sort_by_key(|replica| replica.id);
            replicas
        };
        Self {
            leader_id: quorum.leader_id,
            leader_epoch: quorum.leader_epoch,
            high_watermark: quorum.high_watermark,
            voters: replicas(quorum.voters),
            observers: replicas(quorum.observers),
        }
    }
}

impl From<QuorumReplica> for Replica {
    fn from(replica: QuorumReplica) -> Self {
        Self {
            id: replica.id,
            directory_id: directory_id(&replica.directory_id).unwrap_or_default(),
            log_end_offset: replica.log_end_offset,
            lag: replica.lag,
            address: replica.address,
            silence: replica.silence,
            answering_directory_id: directory_id(&replica.answering_directory_id),
        }
    }
}

fn table(quorum: &Quorum) -> String {
    let mut text = format!(
        "Leader: {}  Epoch: {}  High watermark: {}\n",
        or_dash(quorum.leader_id),
        quorum.leader_epoch,
        quorum.high_watermark
    );
    let mut rows = Rows::new(&["id", "role", "log end", "lag", "address", "directory id"]);
    for (role, replicas) in [("voter", &quorum.voters), ("observer", &quorum.observers)] {
        for replica in replicas {
            let role = match role {
                "voter" if replica.answering_directory_id.is_some() => "voter,lost",
                "voter" if quorum.leader_id == Some(replica.id) => "leader",
                _ => role,
            };
            rows.add([
                replica.id.to_string(),
                role.to_owned(),
                or_dash(replica.log_end_offset),
                or_dash(replica.lag),
                replica.address.clone(),
                replica.directory_id.clone(),
            ]);
        }
    }
    text.extend(rows.render().lines().map(|line| format!("  {line}\n")));
    for Replica { id, directory_id, address, answering_directory_id, .. } in &quorum.voters {
        if answering_directory_id.is_some() && quorum.leader_id.is_none() {
            text.push_str(&format!(
                "Controller {id} has another disk now, and can't vote. Without a quorum, only its former metadata \
                 directory, {directory_id}, can: see `vltava cluster health`.\n"
            ));
        } else if answering_directory_id.is_some() {
            text.push_str(&format!(
                "Controller {id} has another disk now, and can't vote. Unless self-healing restores its \
                 vote (see `vltava healing status`), run:\n  \
                 vltava quorum remove {id} --directory-id {directory_id}\n  vltava quorum add \
                 {id}@{address}\n"
            ));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quorum(leader_id: Option<u32>) -> Quorum {
        let replica = |id, log_end_offset| QuorumReplica {
            id,
            directory_id: vec![1; 16].into(),
            address: format!("h:{id}"),
            log_end_offset,
            lag: log_end_offset.map(|end| 9 - end),
            silence: log_end_offset.is_none().then(|| "Connection refused".to_owned()),
            ..QuorumReplica::default()
        };
        DescribeQuorumResponse {
            leader_id,
            leader_epoch: 3,
            high_watermark: 9,
            voters: vec![replica(2, None), replica(1, Some(9))],
            ..DescribeQuorumResponse::default()
        }
        .into()
    }

    #[test]
    fn json_has_the_documented_shape() {
        let json = serde_json::to_value(quorum(None)).unwrap();
        assert_eq!(json["leader_id"], serde_json::Value::Null);
        let json = serde_json::to_value(quorum(Some(1))).unwrap();
        let directory = "01".repeat(16);
        assert_eq!(
            json,
            serde_json::json!({
                "leader_id": 1, "leader_epoch": 3, "high_watermark": 9,
                "voters": [
                    {"id": 1, "directory_id": directory, "log_end_offset": 9, "lag": 0, "address": "h:1"},
                    {"id": 2, "directory_id": directory, "log_end_offset": null, "lag": null, "address": "h:2",
                     "silence": "Connection refused"},
                ],
                "observers": [],
            })
        );
    }

    #[test]
    fn without_a_leader_the_error_names_missing_voters() {
        assert!(check_leader(&quorum(Some(1))).is_ok());
        let error = check_leader(&quorum(None)).unwrap_err();
        assert_eq!(error.failure(), Failure::Unavailable);
        let text =
            "1 of 2 voters answer, 2 are needed; there is no answer from 2 at h:2 (Connection refused)";
        assert!(error.to_string().ends_with(text), "{error}");
    }

    #[test]
    fn the_table_names_the_leader() {
        let text = table(&quorum(Some(1)));
        assert!(text.starts_with("Leader: 1  Epoch: 3  High watermark: 9\n"), "{text}");
        assert!(text.contains("  1   leader  9"), "{text}");
        assert!(text.contains("  2   voter   -"), "{text}");
        let mut quorum = quorum(Some(1));
        quorum.voters[1].answering_directory_id = Some("09".repeat(16));
        let text = table(&quorum);
        assert!(text.contains("  2   voter,lost  -"), "{text}");
        let commands =
            format!("vltava quorum remove 2 --directory-id {}\n  vltava quorum add 2@h:2\n", "01".repeat(16));
        assert!(text.ends_with(&commands), "{text}");
    }
}
