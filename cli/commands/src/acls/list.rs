//! `vltava acls list`.

use clap::Args;
use serde::Serialize;
use vltava_proto::v1::{Acl, AclFilter, AclPatternFilter};

use super::entries::{self, Entry};
use super::flags::{self, Resources};
use crate::client;
use crate::context::Context;
use crate::exit::CliResult;
use crate::output;

/// List entries
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava acls list
  vltava acls list --topic orders      literal, prefixed and wildcard ACLs that match it
  vltava acls list --principal alice
  vltava acls list --output json | jq -r '.acls[].principal'")]
pub struct ListArgs {
    /// List only the ACLs of this principal
    #[arg(long, value_name = "USER", value_parser = flags::principal)]
    principal: Option<String>,

    #[command(flatten)]
    resources: Resources,
}

#[derive(Serialize)]
struct Acls {
    acls: Vec<Entry>,
}

impl ListArgs {
    /// One for each resource.
    fn filters(&self) -> Vec<AclFilter> {
        let all = AclFilter { principal: self.principal.clone(), ..AclFilter::default() };
        let mut filters: Vec<_> = self
            .resources
            .all()
            .into_iter()
            .map(|(resource, name)| AclFilter {
                resource: resource.number().into(),
                pattern: AclPatternFilter::Match.into(),
                name: Some(name.to_owned()),
                ..all.clone()
            })
            .collect();
        if filters.is_empty() {
            filters.push(all);
        }
        filters
    }
}

pub async fn run(args: ListArgs, context: &Context) -> CliResult {
    let admin = client::admin(context)?;
    let mut found: Vec<Acl> = Vec::new();
    for filter in args.filters() {
        entries::merge(&mut found, admin.describe_acls(filter).await?);
    }
    output::print(context.format, &Acls { acls: entries::entries(&found)? }, |view| {
        entries::table(&view.acls)
    })
}
