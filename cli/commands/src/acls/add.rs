//! `vltava acls add`.

use std::collections::BTreeSet;

use clap::Args;
use serde::Serialize;
use vltava_metadata::access::acl_to_proto;
use vltava_model::access::acl::ANY;
use vltava_model::access::{Acl, AclHost, AclOperation, PatternType, Permission, ResourceType};
use vltava_model::{ErrorCode, Level};

use super::entries::{self, Entry};
use super::flags::{self, Resources};
use super::{groups, open_resources};
use crate::client::{self, FirstError};
use crate::context::Context;
use crate::exit::{CliError, CliResult, Failure};
use crate::output;
use crate::schedule_warnings;

/// Allow or deny something
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava acls add --allow alice --operation read,write --topic orders
  vltava acls add --allow alice --producer --topic orders
  vltava acls add --allow alice --consumer --topic orders --group billing
  vltava acls add --allow CN=payments --operation all --topic payments- --prefixed
  vltava acls add --deny '*' --operation delete --topic '*' --host 10.0.0.7

--producer covers write, describe and create on topics. --consumer covers read and describe on topics, and \
read on groups. Adding an ACL that already exists is not an error.

With allow.everyone.if.no.acl.found, a resource is open to everyone until it gets its first ACL. The \
command warns when it adds that ACL.")]
#[command(group = clap::ArgGroup::new("who").required(true).args(["allow", "deny"]))]
#[command(group = clap::ArgGroup::new("what").required(true).multiple(true).args(["operations", "producer", "consumer"]))]
#[command(group = clap::ArgGroup::new("on").required(true).multiple(true).args(["topics", "groups", "transactional_ids", "cluster"]))]
pub struct AddArgs {
    /// User or Group:NAME to allow, or '*' for everyone (repeatable)
    #[arg(long, alias = "allow-principal", value_name = "USER", value_parser = flags::principal)]
    allow: Vec<String>,

    /// User or Group:NAME to deny; a deny overrides any allow (repeatable)
    #[arg(long, alias = "deny-principal", value_name = "USER", value_parser = flags::principal)]
    deny: Vec<String>,

    /// Operations, comma-separated: read, write, create, delete, alter, describe, all and others
    #[arg(long = "operation", value_name = "NAME", value_delimiter = ',', value_parser = flags::operation)]
    operations: Vec<AclOperation>,

    /// Use the operations that a producer needs on the given topics and transactional IDs
    #[arg(long, requires = "topics")]
    producer: bool,

    /// Use the operations that a consumer needs on the given topics and groups
    #[arg(long, requires = "topics", requires = "groups")]
    consumer: bool,

    #[command(flatten)]
    resources: Resources,

    /// Treat the resource names as prefixes
    #[arg(long)]
    prefixed: bool,

    /// Apply only to clients at this IP address, or in this subnet, such as 10.0.0.0/8
    #[arg(long, value_name = "ADDRESS", default_value = ANY, value_parser = flags::host)]
    host: String,
}

#[derive(Serialize)]
struct AddReport {
    added: Vec<Entry>,
}

impl AddArgs {
    /// The operations of the flags for a type of resource.
    fn operations(&self, resource: ResourceType) -> Vec<AclOperation> {
        use AclOperation::{Create, Describe, Read, Write};
        let of_producer: &[_] = match resource {
            ResourceType::Topic => &[Write, Describe, Create],
            ResourceType::TransactionalId => &[Write, Describe],
            _ => &[],
        };
        let of_consumer: &[_] = match resource {
            ResourceType::Topic => &[Read, Describe],
            ResourceType::Group => &[Read],
            _ => &[],
        };
        let mut operations = self.operations.clone();
        operations.extend(of_producer.iter().filter(|_| self.producer));
        operations.extend(of_consumer.iter().filter(|_| self.consumer));
        operations
    }

    fn entries(&self) -> CliResult<BTreeSet<Acl>> {
        let (principals, permission) = match self.deny.is_empty() {
            true => (&self.allow, Permission::Allow),
            false => (&self.deny, Permission::Deny),
        };
        let mut entries = BTreeSet::new();
        for (resource, name) in self.resources.all() {
            let operations = self.operations(resource);
            if operations.is_empty() {
                let message = format!("no operation is given for the {resource} {name}: add --operation");
                return Err(CliError::usage(message));
            }
            // There is only one cluster, so a prefix has no meaning.
            let is_prefix = self.prefixed && resource != ResourceType::Cluster;
            let pattern = if is_prefix { PatternType::Prefixed } else { PatternType::Literal };
            for principal in principals {
                entries.extend(operations.iter().map(|&operation| Acl {
                    resource,
                    pattern,
                    name: name.into(),
                    principal: principal.as_str().into(),
                    host: self.host.as_str().into(),
                    operation,
                    permission,
                }));
            }
        }
        Ok(entries)
    }
}

pub async fn run(args: AddArgs, context: &Context) -> CliResult {
    let (admin, entries) = (client::admin(context)?, args.entries()?);
    // A controller of an earlier release would accept the subnet, and match nobody with it.
    if AclHost::is_subnet(&args.host) && !client::has_level(&admin, Level::ACL_SUBNETS).await? {
        return Err(CliError::failed(
            "an ACL for a subnet needs a finalized upgrade: run `vltava upgrade finalize`",
        ));
    }
    groups::check(&admin, &[args.allow, args.deny].concat()).await?;
    match open_resources::warnings(&admin, &entries).await {
        Ok(warnings) => warnings.iter().for_each(|warning| eprintln!("vltava: warning: {warning}")),
        // The next request returns the same error.
        Err(error) if error.code() == ErrorCode::SecurityDisabled => {}
        Err(error) => match CliError::from(error) {
            // The next request would fail, too.
            unavailable if unavailable.failure() == Failure::Unavailable => return Err(unavailable),
            error => {
                eprintln!("vltava: warning: cannot check whether other users lose access: {error}")
            }
        },
    }
    let wanted: Vec<_> = entries.iter().map(acl_to_proto).collect();
    let results = admin.create_acls(wanted.clone()).await?;
    let (mut errors, mut added) = (FirstError::default(), Vec::new());
    for (acl, result) in wanted.iter().zip(&results) {
        match &result.error {
            None => added.push(entries::entry(acl)?),
            Some(error) => errors.add(client::resource_error(error)),
        }
    }
    output::print(context.format, &AddReport { added }, |view| entries::table(&view.added))?;
    schedule_warnings::denied_deliveries(&admin).await;
    errors.into_result()
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::super::{AclsArgs, AclsCommand};
    use crate::args::{Cli, Command};

    /// The entries of the flags, or their error.
    fn entries(flags: &str) -> Result<Vec<String>, String> {
        let args = ["vltava", "acls", "add"].into_iter().chain(flags.split(' '));
        match Cli::try_parse_from(args).map_err(|error| error.to_string())?.command {
            Command::Acls(AclsArgs { command: AclsCommand::Add(args) }) => {
                let entries = args.entries().map_err(|error| error.to_string())?;
                Ok(entries.iter().map(ToString::to_string).collect())
            }
            _ => panic!("it is another command"),
        }
    }

    #[test]
    fn short_forms_have_the_same_entries_as_in_kafkas_tool() {
        assert_eq!(
            entries("--allow alice --operation read,write --topic orders").unwrap(),
            [
                "Allow User:alice Read on Topic orders (Literal) from *",
                "Allow User:alice Write on Topic orders (Literal) from *"
            ]
        );
        assert_eq!(
            entries("--allow alice --producer --topic o --transactional-id t --prefixed").unwrap(),
            [
                "Allow User:alice Write on Topic o (Prefixed) from *",
                "Allow User:alice Create on Topic o (Prefixed) from *",
                "Allow User:alice Describe on Topic o (Prefixed) from *",
                "Allow User:alice Write on TransactionalId t (Prefixed) from *",
                "Allow User:alice Describe on TransactionalId t (Prefixed) from *",
            ]
        );
        assert_eq!(
            entries("--allow alice --consumer --topic o --group g --host 10.0.0.7").unwrap(),
            [
                "Allow User:alice Read on Topic o (Literal) from 10.0.0.7",
                "Allow User:alice Describe on Topic o (Literal) from 10.0.0.7",
                "Allow User:alice Read on Group g (Literal) from 10.0.0.7",
            ]
        );
        let both = entries("--allow a --allow b --producer --consumer --topic o --group g").unwrap();
        assert_eq!(both.len(), 2 * (4 + 1), "each once");
        assert_eq!(
            entries("--deny * --operation all --cluster").unwrap(),
            ["Deny User:* All on Cluster kafka-cluster (Literal) from *"]
        );
    }

    #[test]
    fn errors_name_the_missing_flag() {
        for (flags, missing) in [
            ("--operation read --topic t", "--allow"),
            ("--allow a --topic t", "--operation"),
            ("--allow a --operation read", "--topic"),
            ("--allow a --consumer --topic t", "--group"),
            ("--allow a --producer --topic t --cluster", "--operation"),
            ("--allow a --deny b --operation read --topic t", "--deny"),
        ] {
            let error = entries(flags).unwrap_err();
            assert!(error.contains(missing), "{flags}: {error}");
        }
    }
}
