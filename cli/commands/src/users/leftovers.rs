//! Entries and quotas that remain after a user was deleted. They will apply to the next user with that name.

use std::collections::BTreeSet;

use vltava_client::{Admin, ClientError};
use vltava_metadata::access::quota_from_proto;
use vltava_model::ErrorCode;
use vltava_model::access::QuotaEntity;
use vltava_proto::v1::AclFilter;

use crate::text::{one_line, shell_word};

/// The messages about a deleted user, each with the command that removes the entries or quotas.
pub async fn describe(admin: &Admin, name: &str) -> Vec<String> {
    let filter = AclFilter { principal: Some(format!("User:{name}")), ..AclFilter::default() };
    let mut lines = match admin.describe_acls(filter).await {
        Ok(acls) if acls.is_empty() => Vec::new(),
        Ok(acls) => vec![acls_message(name, acls.len())],
        // There are no entries without an authorizer.
        Err(error) if error.code() == ErrorCode::SecurityDisabled => Vec::new(),
        Err(error) => vec![unknown_message(name, "access control entries", &error)],
    };
    match admin.describe_quotas().await {
        Ok(quotas) => {
            let entities =
                quotas.iter().filter_map(|quota| quota_from_proto(quota).ok()).map(|(entity, ..)| entity);
            lines.extend(quota_messages(name, entities.collect()));
        }
        Err(error) => lines.push(unknown_message(name, "quotas", &error)),
    }
    lines
}

fn acls_message(name: &str, count: usize) -> String {
    let what = if count == 1 { "entry names" } else { "entries name" };
    format!(
        "{count} access control {what} {}, and will apply to the next user of that name. To remove: vltava acls remove --principal {}",
        one_line(name),
        shell_word(name)
    )
}

fn quota_messages(name: &str, entities: BTreeSet<QuotaEntity>) -> Vec<String> {
    let command = |entity: QuotaEntity| {
        let QuotaEntity::Client { user: Some(Some(user)), client_id } = entity else { return None };
        if *user != *name {
            return None;
        }
        let client = match client_id {
            None => String::new(),
            Some(None) => " --client-defaults".to_owned(),
            Some(Some(id)) => format!(" --client-id {}", shell_word(&id)),
        };
        Some(format!(
            "a quota of {} stays, and will apply to the next user of that name. To remove: vltava quotas remove --user {}{client}",
            one_line(name),
            shell_word(name)
        ))
    };
    entities.into_iter().filter_map(command).collect()
}

fn unknown_message(name: &str, what: &str, error: &ClientError) -> String {
    format!("cannot check for remaining {what} of {}: {}: {}", one_line(name), error.code(), error.message())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_quota_of_the_user_has_its_command() {
        let client = |user: Option<&str>, client_id: Option<Option<&str>>| QuotaEntity::Client {
            user: Some(user.map(Into::into)),
            client_id: client_id.map(|id| id.map(Into::into)),
        };
        let entities = [
            client(Some("o'hara"), None),
            client(Some("o'hara"), Some(None)),
            client(Some("o'hara"), Some(Some("app"))),
            client(Some("bob"), None),
            client(None, None),
            QuotaEntity::Ip(None),
        ];
        let lines = quota_messages("o'hara", entities.into());
        let commands: Vec<_> = lines.iter().filter_map(|line| line.split_once("To remove: ")).collect();
        let mut commands: Vec<_> = commands.into_iter().map(|(_, command)| command).collect();
        commands.sort_unstable();
        assert_eq!(
            commands,
            [
                r"vltava quotas remove --user 'o'\''hara'",
                r"vltava quotas remove --user 'o'\''hara' --client-defaults",
                r"vltava quotas remove --user 'o'\''hara' --client-id app",
            ]
        );
    }

    #[test]
    fn entries_are_counted() {
        assert!(acls_message("alice", 1).starts_with("1 access control entry names alice,"));
        assert!(acls_message("alice", 3).starts_with("3 access control entries name alice,"));
    }
}
