//! `vltava acls can-i`.

use clap::Args;
use serde::Serialize;
use vltava_model::access::acl::{ANY, CLUSTER};
use vltava_model::access::{AclOperation, ResourceType};
use vltava_proto::v1::CheckAccessRequest;

use super::entries::{self, Entry};
use super::{flags, groups};
use crate::client;
use crate::context::Context;
use crate::exit::{CliError, CliResult, Failure};
use crate::output;
use crate::text::one_line;

/// Say whether somebody may do something, and which entry decides
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava acls can-i alice write orders
  vltava acls can-i alice read --group billing --host 10.0.0.7
  vltava acls can-i CN=admin alter --cluster && echo yes

Prints yes or no with the reason. The exit code is 0 if the operation is allowed and 6 if it is denied.")]
#[command(group = clap::ArgGroup::new("on").required(true).args(["topic", "group", "transactional_id", "cluster"]))]
pub struct CanIArgs {
    /// User or Group:NAME to check; a user's groups are not known without a token
    #[arg(value_name = "USER", value_parser = flags::principal)]
    principal: String,

    /// Operation to check: read, write, create, delete, alter, describe and others
    #[arg(value_parser = flags::operation)]
    operation: AclOperation,

    /// Topic to check
    topic: Option<String>,

    /// Check a consumer group instead of a topic
    #[arg(long, value_name = "ID")]
    group: Option<String>,

    /// Check a transactional ID instead of a topic
    #[arg(long, value_name = "ID")]
    transactional_id: Option<String>,

    /// Check the cluster resource instead of a topic
    #[arg(long)]
    cluster: bool,

    /// IP address of the client
    #[arg(long, value_name = "ADDRESS", value_parser = flags::address)]
    host: Option<String>,
}

#[derive(Serialize)]
struct AccessReport {
    allowed: bool,
    reason: String,
    /// The deciding entry; `None` if the reason is another one.
    acl: Option<Entry>,
}

impl CanIArgs {
    fn resource(&self) -> (ResourceType, &str) {
        match (&self.topic, &self.group, &self.transactional_id) {
            (Some(topic), _, _) => (ResourceType::Topic, topic),
            (_, Some(group), _) => (ResourceType::Group, group),
            (_, _, Some(id)) => (ResourceType::TransactionalId, id),
            (None, None, None) => (ResourceType::Cluster, CLUSTER),
        }
    }
}

pub async fn run(args: CanIArgs, context: &Context) -> CliResult {
    let (resource, name) = args.resource();
    let request = CheckAccessRequest {
        principal: args.principal.clone(),
        host: args.host.clone().filter(|host| host != ANY).unwrap_or_default(),
        operation: args.operation.number().into(),
        resource: resource.number().into(),
        name: name.to_owned(),
    };
    let admin = client::admin(context)?;
    groups::check(&admin, std::slice::from_ref(&args.principal)).await?;
    let answer = admin.check_access(request).await?;
    let acl = answer.acl.as_ref().map(entries::entry).transpose()?;
    let view = AccessReport { allowed: answer.allowed, reason: answer.reason, acl };
    output::print(context.format, &view, |view| {
        format!("{}: {}\n", if view.allowed { "yes" } else { "no" }, one_line(&view.reason))
    })?;
    match view.allowed {
        true => Ok(()),
        false => {
            let (principal, name) = (one_line(&args.principal), one_line(name));
            let message = format!("{principal} may not {} on {resource} {name}", args.operation);
            Err(CliError::new(Failure::Denied, message))
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::super::{AclsArgs, AclsCommand};
    use crate::args::{Cli, Command};

    #[test]
    fn exactly_one_resource_is_required() {
        let asked = |flags: &str| {
            let args = ["vltava", "acls", "can-i", "alice", "read"].into_iter().chain(flags.split(' '));
            match Cli::try_parse_from(args.filter(|flag| !flag.is_empty())).ok()?.command {
                Command::Acls(AclsArgs { command: AclsCommand::CanI(args) }) => {
                    let (resource, name) = args.resource();
                    Some(format!("{resource} {name}"))
                }
                _ => panic!("it is another command"),
            }
        };
        assert_eq!(asked("orders").as_deref(), Some("Topic orders"));
        assert_eq!(asked("--group g").as_deref(), Some("Group g"));
        assert_eq!(asked("--transactional-id t").as_deref(), Some("TransactionalId t"));
        assert_eq!(asked("--cluster").as_deref(), Some("Cluster kafka-cluster"));
        assert_eq!(asked(""), None);
        assert_eq!(asked("orders --group g"), None);
    }
}
