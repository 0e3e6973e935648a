//! `vltava acls remove`: shows the matching entries, and removes them after a confirmation.

use clap::Args;
use serde::Serialize;
use vltava_model::access::{AclOperation, Permission};
use vltava_proto::v1::{Acl, AclFilter, AclPattern, AclPatternFilter};

use super::entries::{self, Entry};
use super::flags::{self, Resources};
use crate::client::{self, FirstError};
use crate::context::Context;
use crate::exit::{CliError, CliResult, Failure};
use crate::schedule_warnings;
use crate::{confirmation, output};

/// Take entries away, after showing them
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava acls remove --principal alice --dry-run
  vltava acls remove --allow alice --operation write --topic orders
  vltava acls remove --topic payments- --prefixed --yes

An omitted filter matches everything: without --operation, ACLs for all operations are removed. Names are \
compared with those that `vltava acls list` shows.")]
#[command(group = clap::ArgGroup::new("which").required(true).multiple(true).args([
    "principal", "allow", "deny", "operations", "topics", "groups", "transactional_ids", "cluster",
]))]
pub struct RemoveArgs {
    /// Match all ACLs of this principal
    #[arg(long, value_name = "USER", value_parser = flags::principal, conflicts_with_all = ["allow", "deny"])]
    principal: Option<String>,

    /// Match the allow ACLs of this principal
    #[arg(long, alias = "allow-principal", value_name = "USER", value_parser = flags::principal, conflicts_with = "deny")]
    allow: Option<String>,

    /// Match the deny ACLs of this principal
    #[arg(long, alias = "deny-principal", value_name = "USER", value_parser = flags::principal)]
    deny: Option<String>,

    /// Match these operations, comma-separated
    #[arg(long = "operation", value_name = "NAME", value_delimiter = ',', value_parser = flags::operation)]
    operations: Vec<AclOperation>,

    #[command(flatten)]
    resources: Resources,

    /// Match prefixed ACLs
    #[arg(long)]
    prefixed: bool,

    /// Match only ACLs with this host, as `vltava acls list` shows it
    #[arg(long, value_name = "ADDRESS")]
    host: Option<String>,

    /// Show what would be removed without removing it
    #[arg(long)]
    dry_run: bool,

    /// Skip the confirmation prompt
    #[arg(long, short)]
    yes: bool,
}

#[derive(Serialize)]
struct RemoveReport {
    removed: Vec<Entry>,
    changed: bool,
}

impl RemoveArgs {
    fn filters(&self) -> Vec<AclFilter> {
        let permission = match (&self.allow, &self.deny) {
            (Some(_), _) => Permission::Allow.number().into(),
            (_, Some(_)) => Permission::Deny.number().into(),
            (None, None) => 0,
        };
        let principal = self.principal.as_ref().or(self.allow.as_ref()).or(self.deny.as_ref()).cloned();
        let any = AclFilter { principal, host: self.host.clone(), permission, ..AclFilter::default() };
        let pattern = match self.prefixed {
            true => AclPatternFilter::Prefixed,
            false => AclPatternFilter::Literal,
        };
        let named = self.resources.all().into_iter().map(|(resource, name)| AclFilter {
            resource: resource.number().into(),
            pattern: pattern.into(),
            name: Some(name.to_owned()),
            ..any.clone()
        });
        let named: Vec<_> = named.collect();
        let named = if named.is_empty() { vec![any] } else { named };
        if self.operations.is_empty() {
            return named;
        }
        let of = |filter: &AclFilter| {
            let filter = filter.clone();
            self.operations
                .iter()
                .map(move |operation| AclFilter { operation: operation.number().into(), ..filter.clone() })
        };
        named.iter().flat_map(of).collect()
    }
}

/// The filter that matches only this entry. So only entries that were shown are removed, and none that was
/// added meanwhile.
fn exactly(acl: &Acl) -> AclFilter {
    let pattern = match acl.pattern() {
        AclPattern::Prefixed => AclPatternFilter::Prefixed,
        AclPattern::Literal | AclPattern::Unspecified => AclPatternFilter::Literal,
    };
    AclFilter {
        resource: acl.resource,
        pattern: pattern.into(),
        name: Some(acl.name.clone()),
        principal: Some(acl.principal.clone()),
        host: Some(acl.host.clone()),
        operation: acl.operation,
        permission: acl.permission,
    }
}

pub async fn run(args: RemoveArgs, context: &Context) -> CliResult {
    let admin = client::admin(context)?;
    let mut found: Vec<Acl> = Vec::new();
    for result in admin.delete_acls(args.filters(), true).await? {
        if let Some(error) = &result.error {
            return Err(client::resource_error(error));
        }
        entries::merge(&mut found, result.deleted);
    }
    if found.is_empty() {
        let message = "no ACL matches: `vltava acls list` shows them";
        return Err(CliError::new(Failure::NotFound, message));
    }
    let mut shown = entries::entries(&found)?;
    let mut errors = FirstError::default();
    if !args.dry_run {
        if !args.yes {
            confirm(&shown).await?;
        }
        let results = admin.delete_acls(found.iter().map(exactly).collect(), false).await?;
        let mut results = results.iter();
        shown.retain(|_| match results.next().and_then(|result| result.error.as_ref()) {
            None => true,
            Some(error) => {
                errors.add(client::resource_error(error));
                false
            }
        });
    }
    let view = RemoveReport { removed: shown, changed: !args.dry_run };
    output::print(context.format, &view, |view| {
        let end = if view.changed { "Removed.\n" } else { "Nothing was changed: this was a dry run.\n" };
        format!("{}{end}", entries::table(&view.removed))
    })?;
    if view.changed {
        schedule_warnings::denied_deliveries(&admin).await;
    }
    errors.into_result()
}

/// Shows the entries, and asks for a confirmation.
///
/// # Errors
/// When the user declines, or there is no terminal.
async fn confirm(entries: &[Entry]) -> CliResult {
    if !confirmation::is_possible() {
        let message =
            "there is no terminal for confirmation: add --yes, or --dry-run to see what would be removed";
        return Err(CliError::usage(message));
    }
    let these = match entries.len() {
        1 => "this entry".to_owned(),
        count => format!("these {count} entries"),
    };
    let question = format!("{}Remove {these}? [y/N] ", entries::table(entries));
    match confirmation::ask(question).await? {
        true => Ok(()),
        false => Err(CliError::failed("nothing was removed")),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use vltava_metadata::access::{acl_from_proto, acl_to_proto, filter_from_proto};
    use vltava_model::access::{PatternType, ResourceType};

    use super::super::{AclsArgs, AclsCommand};
    use super::*;
    use crate::args::{Cli, Command};

    fn acl(name: &str, pattern: PatternType, operation: AclOperation, permission: Permission) -> Acl {
        acl_to_proto(&vltava_model::access::Acl {
            resource: ResourceType::Topic,
            pattern,
            name: name.into(),
            principal: "User:alice".into(),
            host: "*".into(),
            operation,
            permission,
        })
    }

    #[test]
    fn missing_flags_match_everything_and_names_match_exactly() {
        let all = [
            acl("o", PatternType::Literal, AclOperation::Read, Permission::Allow),
            acl("o", PatternType::Literal, AclOperation::Write, Permission::Deny),
            acl("o", PatternType::Prefixed, AclOperation::Read, Permission::Allow),
            acl("*", PatternType::Literal, AclOperation::Read, Permission::Allow),
        ];
        let found = |flags: &str| {
            let args = ["vltava", "acls", "remove"].into_iter().chain(flags.split(' '));
            let Command::Acls(AclsArgs { command: AclsCommand::Remove(args) }) =
                Cli::try_parse_from(args).unwrap().command
            else {
                panic!("it is another command")
            };
            let filters: Vec<_> =
                args.filters().iter().map(|filter| filter_from_proto(filter).unwrap()).collect();
            let is_found =
                |acl: &&Acl| filters.iter().any(|filter| filter.matches(&acl_from_proto(acl).unwrap()));
            let places = all.iter().enumerate().filter(|(_, acl)| is_found(acl));
            places.map(|(place, _)| place).collect::<Vec<_>>()
        };
        assert_eq!(found("--principal alice"), [0, 1, 2, 3]);
        assert_eq!(found("--topic o"), [0, 1]);
        assert_eq!(found("--topic o --prefixed"), [2]);
        assert_eq!(found("--topic o --operation read,delete"), [0]);
        assert_eq!(found("--deny alice"), [1]);
        assert_eq!(found("--principal bob"), [0; 0]);
        assert!(Cli::try_parse_from(["vltava", "acls", "remove", "--yes"]).is_err(), "not all by mistake");
        for acl in &all {
            let filter = filter_from_proto(&exactly(acl)).unwrap();
            assert_eq!(all.iter().filter(|other| filter.matches(&acl_from_proto(other).unwrap())).count(), 1);
        }
    }
}
