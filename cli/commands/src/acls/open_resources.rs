//! Warns about resources without entries, which everybody may use (`allow.everyone.if.no.acl.found`). The
//! first entry ends that, so `vltava acls add` names these resources and their present users before.

use std::collections::{BTreeMap, BTreeSet};

use vltava_client::{Admin, ClientError};
use vltava_metadata::access::acl_from_proto;
use vltava_model::access::acl::ANY;
use vltava_model::access::{Acl, AclOperation, PatternType, ResourceType};
use vltava_proto::v1::{AclFilter, CheckAccessRequest, DescribeGroupResponse};
use vltava_security::acls::DecisionReason;

use crate::producers;
use crate::text::{one_line, shell_word};

/// A principal that only entries for everybody match.
const UNKNOWN_USER: &str = "User:?";

/// Names of each kind that a warning has.
const NAMES_MAX: usize = 5;

/// Groups that are searched for readers of a topic.
const GROUPS_MAX: usize = 200;

/// A warning for each pattern whose first entry is about to be added.
pub async fn warnings(admin: &Admin, wanted: &BTreeSet<Acl>) -> Result<Vec<String>, ClientError> {
    // One entry for each pattern.
    let patterns: BTreeMap<_, &Acl> =
        wanted.iter().map(|acl| ((acl.resource, acl.pattern, &acl.name), acl)).collect();
    let mut warnings = Vec::new();
    for acl in patterns.into_values() {
        let names = without_entry(admin, acl).await?;
        let Some(first) = names.first() else { continue };
        if is_open(admin, acl.resource, first).await? {
            let users = users(admin, acl.resource, &names).await;
            warnings.push(warning(acl, &names, &users));
        }
    }
    Ok(warnings)
}

/// The resources that match a new entry, and no existing one.
async fn without_entry(admin: &Admin, wanted: &Acl) -> Result<BTreeSet<String>, ClientError> {
    let is_of_many = wanted.pattern == PatternType::Prefixed || &*wanted.name == ANY;
    let mut names: BTreeSet<String> = match wanted.resource {
        ResourceType::Topic if is_of_many => {
            admin.survey_topics().await?.into_iter().map(|topic| topic.name).collect()
        }
        ResourceType::Group if is_of_many => {
            admin.list_groups().await?.groups.into_iter().map(|group| group.group_id).collect()
        }
        // The cluster has no list of transactional ids: the pattern itself is named.
        _ => [wanted.name.to_string()].into(),
    };
    let filter = AclFilter { resource: wanted.resource.number().into(), ..AclFilter::default() };
    let entries: Vec<Acl> =
        admin.describe_acls(filter).await?.iter().filter_map(|acl| acl_from_proto(acl).ok()).collect();
    names.retain(|name| wanted.names(name) && !entries.iter().any(|acl| acl.names(name)));
    Ok(names)
}

/// Whether everybody may use a resource without entries.
pub async fn is_open(admin: &Admin, resource: ResourceType, name: &str) -> Result<bool, ClientError> {
    let request = CheckAccessRequest {
        principal: UNKNOWN_USER.into(),
        host: String::new(),
        operation: AclOperation::Describe.number().into(),
        resource: resource.number().into(),
        name: name.to_owned(),
    };
    let answer = admin.check_access(request).await?;
    Ok(answer.allowed && answer.reason == DecisionReason::NoAcl.to_string())
}

/// The present users of the resources, as far as brokers and consumer groups show them.
async fn users(admin: &Admin, resource: ResourceType, names: &BTreeSet<String>) -> BTreeSet<String> {
    let groups: Vec<String> = match resource {
        ResourceType::Group => names.iter().take(GROUPS_MAX).cloned().collect(),
        // Without the list of groups the warning has no users. It does not claim to be complete.
        ResourceType::Topic => admin.list_groups().await.map_or_else(
            |_| Vec::new(),
            |listed| listed.groups.into_iter().take(GROUPS_MAX).map(|group| group.group_id).collect(),
        ),
        _ => Vec::new(),
    };
    let mut users = match resource {
        ResourceType::Topic => producers::names(admin, names).await.unwrap_or_default(),
        _ => BTreeSet::new(),
    };
    for group in groups {
        if let Ok(described) = admin.describe_group(&group).await {
            users.extend(members(&group, &described, |topic| {
                resource == ResourceType::Group || names.contains(topic)
            }));
        }
    }
    users
}

/// The members of a group with partitions of the selected topics.
fn members(group: &str, described: &DescribeGroupResponse, is_meant: impl Fn(&str) -> bool) -> Vec<String> {
    let reads = |member: &&vltava_proto::v1::GroupMember| {
        member.partitions.iter().any(|partition| is_meant(&partition.topic))
    };
    let mut by_client: BTreeMap<(&str, &str), usize> = BTreeMap::new();
    for member in described.members.iter().filter(reads) {
        *by_client.entry((&member.client_id, &member.client_host)).or_default() += 1;
    }
    let shown = |((client, host), count): ((&str, &str), usize)| {
        let times = if count == 1 { String::new() } else { format!(", {count} members") };
        let host = host.trim_start_matches('/');
        format!("client {} at {} (group {}{times})", one_line(client), one_line(host), one_line(group))
    };
    by_client.into_iter().map(shown).collect()
}

/// The first names, and the number of others.
fn name_list(names: &BTreeSet<String>) -> String {
    let shown: Vec<_> = names.iter().take(NAMES_MAX).map(|name| one_line(name)).collect();
    match names.len().saturating_sub(NAMES_MAX) {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

fn warning(wanted: &Acl, names: &BTreeSet<String>, users: &BTreeSet<String>) -> String {
    let name = &wanted.name;
    let (what, flag) = match wanted.resource {
        ResourceType::Topic => {
            (format!("topic {}", name_list(names)), format!("--topic {}", shell_word(name)))
        }
        ResourceType::Group => {
            (format!("group {}", name_list(names)), format!("--group {}", shell_word(name)))
        }
        ResourceType::TransactionalId => (
            format!("transactional id {}", name_list(names)),
            format!("--transactional-id {}", shell_word(name)),
        ),
        _ => ("the cluster".to_owned(), "--cluster".to_owned()),
    };
    let users = match users.is_empty() {
        true => "Who uses it now is in the audit log with audit.log.allowed.enable=true.".to_owned(),
        false => format!(
            "It is used now by {}, and maybe by others, whom the audit log shows with audit.log.allowed.enable=true.",
            name_list(users)
        ),
    };
    let prefixed = if wanted.pattern == PatternType::Prefixed { " --prefixed" } else { "" };
    format!(
        "no entry named {what} until now, so everybody could use it (allow.everyone.if.no.acl.found). From \
         now on, only users that an ACL allows can use it. {users} To keep access for all others: vltava \
         acls add --allow '*' --operation all {flag}{prefixed}"
    )
}

#[cfg(test)]
mod tests {
    use vltava_model::access::Permission;
    use vltava_proto::v1::{GroupMember, NamedPartition};

    use super::*;

    #[test]
    fn members_of_one_client_are_counted() {
        let member = |client: &str, topic: &str| GroupMember {
            client_id: client.into(),
            client_host: "/10.0.0.7".into(),
            partitions: vec![NamedPartition { topic: topic.into(), partition: 0 }],
            ..GroupMember::default()
        };
        let members = vec![member("app", "orders"), member("app", "orders"), member("other", "payments")];
        let described = DescribeGroupResponse { members, ..DescribeGroupResponse::default() };
        let named = super::members("billing", &described, |topic| topic == "orders");
        assert_eq!(named, ["client app at 10.0.0.7 (group billing, 2 members)"]);
    }

    #[test]
    fn the_warning_names_resources_users_and_the_remedy() {
        let names: BTreeSet<String> = (0..7).map(|number| format!("sales-{number}")).collect();
        let users = ["client app at 10.0.0.7 (group billing)".to_owned()].into();
        let wanted = Acl {
            resource: ResourceType::Topic,
            pattern: PatternType::Prefixed,
            name: "sales-".into(),
            principal: "User:alice".into(),
            host: ANY.into(),
            operation: AclOperation::Read,
            permission: Permission::Allow,
        };
        let warning = warning(&wanted, &names, &users);
        for part in
            ["sales-4 and 2 more", "client app", "--allow '*' --operation all --topic sales- --prefixed"]
        {
            assert!(warning.contains(part), "{part}: {warning}");
        }
    }
}
