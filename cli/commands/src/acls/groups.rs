//! Keeps operators from being surprised by the ACLs of groups, which apply only while a claim is configured.

use vltava_client::Admin;
use vltava_model::ErrorCode;
use vltava_model::access::acl::{ANY, GROUP_PREFIX};
use vltava_model::configs::table::GROUPS_CLAIM;
use vltava_proto::v1::{AclFilter, AlterConfigsRequest, ConfigResource, ConfigTarget};

use super::entries;
use crate::client;
use crate::exit::{CliError, CliResult};

/// Refuses a group whose ACLs would have no effect.
pub(super) async fn check(admin: &Admin, principals: &[String]) -> CliResult {
    let groups = Vec::from_iter(principals.iter().filter(|it| it.starts_with(GROUP_PREFIX)));
    let Some(first) = groups.first() else { return Ok(()) };
    if groups.iter().any(|group| ["", ANY].contains(&&group[GROUP_PREFIX.len()..])) {
        return Err(CliError::usage("write a group's name after Group:, or '*' alone for everybody"));
    }
    let target = ConfigTarget { resource: ConfigResource::Cluster.into(), name: String::new() };
    for description in admin.describe_configs(vec![target]).await? {
        if let Some(error) = &description.error {
            return Err(client::resource_error(error));
        }
        if description
            .entries
            .iter()
            .any(|entry| entry.name == GROUPS_CLAIM.name() && !entry.value.is_empty())
        {
            return Ok(());
        }
    }
    Err(CliError::failed(format!(
        "an ACL for {first} would have no effect: first name the token claim with the groups, as in `vltava configs alter \
         --cluster --add-config {}=groups`. For a user of this name, write User:{first}",
        GROUPS_CLAIM.name()
    )))
}

/// Lists the stored ACLs that a change of the claim activates or deactivates. It is empty for other changes.
pub async fn affected_by(admin: &Admin, request: &AlterConfigsRequest) -> CliResult<String> {
    let state = match request.set.get(GROUPS_CLAIM.name()) {
        Some(claim) if !claim.trim().is_empty() => "active",
        None if !request.clear.iter().any(|name| name == GROUPS_CLAIM.name()) => return Ok(String::new()),
        _ => "inactive",
    };
    let acls = match admin.describe_acls(AclFilter::default()).await {
        Err(error) if error.code() == ErrorCode::SecurityDisabled => Vec::new(),
        acls => acls?,
    };
    let of_groups = acls.iter().filter(|acl| acl.principal.starts_with(GROUP_PREFIX));
    let of_groups: Vec<_> = of_groups.map(entries::entry).collect::<Result<_, _>>()?;
    if of_groups.is_empty() {
        return Ok(String::new());
    }
    Ok(format!("With this change, these ACLs become {state}:\n{}", entries::table(&of_groups)))
}
