//! Decides which users and passwords `sync-access` copies and removes.

use std::collections::BTreeSet;

use vltava_model::text::one_line;
use vltava_proto::v1::{ScramRecord, ScramRemovedRecord, User};

use super::passwords::{PasswordState, Passwords};

#[derive(Debug, thiserror::Error)]
#[error("--replace-password: the source has no user {0}")]
pub struct UnknownUser(String);

pub struct LocalUsers {
    pub users: Vec<User>,
    pub prunes: bool,
    /// Pruning leaves this user alone, or the command would lock itself out halfway.
    pub caller: Option<String>,
}

#[derive(Default)]
pub struct UserPlan {
    pub credentials: Vec<ScramRecord>,
    pub removed_credentials: Vec<ScramRemovedRecord>,
    pub to_create: Vec<String>,
    pub removed: Vec<String>,
    /// The users whose passwords pruning overwrites.
    pub overwritten: Vec<String>,
    /// Only this cluster has these, and they stay.
    pub surplus: Vec<String>,
    /// The users who keep a password hash that is not the source's.
    pub different_passwords: Vec<String>,
    /// Whether the source lists all its users. Kafka omits those of a JAAS file, so a surplus one may not be revoked.
    pub is_source_complete: bool,
}

impl LocalUsers {
    fn prunes(&self, name: &str) -> bool {
        self.prunes && self.caller.as_deref() != Some(name)
    }
}

impl UserPlan {
    /// For a source whose passwords are not read.
    pub fn of_names(source: &BTreeSet<String>, is_source_complete: bool, local: &LocalUsers) -> Self {
        let mut plan = Self { is_source_complete, ..Self::default() };
        let mut missing = source.clone();
        for user in local.users.iter().filter(|user| !missing.remove(&user.name)) {
            if local.caller.as_ref() == Some(&user.name) {
                continue;
            }
            if is_source_complete && local.prunes {
                plan.removed.push(user.name.clone());
                plan.removed_credentials.extend(removals(user));
            } else {
                plan.surplus.push(user.name.clone());
            }
        }
        plan.to_create = missing.into_iter().collect();
        plan
    }

    /// An existing user follows a rotation. Any other password is overwritten only by pruning, or if it is in `replaced`.
    pub fn of_passwords(
        source: &Passwords,
        local: &LocalUsers,
        local_passwords: &Passwords,
        replaced: &[String],
    ) -> Result<Self, UnknownUser> {
        if let Some(name) = replaced.iter().find(|name| !source.0.contains_key(*name)) {
            return Err(UnknownUser(one_line(name)));
        }
        let mut plan = Self::of_names(&source.0.keys().cloned().collect(), true, local);
        for name in std::mem::take(&mut plan.to_create) {
            plan.credentials.extend(source.0[&name].values().cloned());
        }
        for user in &local.users {
            let Some(credentials) = source.0.get(&user.name) else { continue };
            match source.state_of(&user.name, local_passwords) {
                _ if replaced.contains(&user.name) => {}
                Some(PasswordState::BehindRotation) => {}
                Some(PasswordState::Different) if local.prunes(&user.name) => {
                    plan.overwritten.push(user.name.clone())
                }
                Some(PasswordState::Different) => {
                    plan.different_passwords.push(user.name.clone());
                    continue;
                }
                Some(PasswordState::Same) | None => continue,
            }
            plan.credentials.extend(credentials.values().cloned());
            plan.removed_credentials
                .extend(removals(user).filter(|it| !credentials.contains_key(&it.mechanism)));
        }
        Ok(plan)
    }

    /// How many users can still log in here in a way that the source refuses.
    pub fn revoked_count(&self) -> usize {
        self.different_passwords.len() + if self.is_source_complete { self.surplus.len() } else { 0 }
    }
}

fn removals(user: &User) -> impl Iterator<Item = ScramRemovedRecord> {
    user.credentials.iter().map(|it| ScramRemovedRecord { name: user.name.clone(), mechanism: it.mechanism })
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::UserCredential;

    use super::*;
    use crate::access::passwords::tests::{password, rotated};

    fn local_users(passwords: &Passwords, prunes: bool) -> LocalUsers {
        let users = passwords.0.iter().map(|(name, credentials)| User {
            name: name.clone(),
            credentials: credentials
                .keys()
                .map(|&mechanism| UserCredential { mechanism, ..Default::default() })
                .collect(),
        });
        LocalUsers { users: users.collect(), prunes, caller: Some("me".to_owned()) }
    }

    fn copied(plan: &UserPlan) -> Vec<&str> {
        plan.credentials.iter().map(|it| it.name.as_str()).collect()
    }

    #[test]
    fn revoked_users_and_passwords_are_either_removed_or_counted() {
        let source = ["same", "changed", "named", "me", "finished", "new"].map(|name| password(name, "new"));
        let source = Passwords::new(source.into(), 0);
        let mut local = Vec::from(["changed", "named", "me", "revoked"].map(|name| password(name, "other")));
        local.extend([password("same", "new"), rotated("finished", 100)]);
        local.push(ScramRecord { mechanism: 2, ..password("changed", "other") });
        let local = Passwords::new(local, 0);
        let plan = |prunes, named: &str| {
            UserPlan::of_passwords(&source, &local_users(&local, prunes), &local, &[named.to_owned()])
        };
        assert!(plan(false, "revoked").is_err());

        let kept = plan(false, "named").unwrap();
        assert_eq!(copied(&kept), ["new", "finished", "named"]);
        assert_eq!(kept.surplus, ["revoked"]);
        assert_eq!(kept.different_passwords, ["changed", "me"]);
        assert_eq!((kept.revoked_count(), kept.removed_credentials.len()), (3, 0));

        let pruned = plan(true, "named").unwrap();
        assert_eq!(copied(&pruned), ["new", "changed", "finished", "named"]);
        let removed =
            Vec::from_iter(pruned.removed_credentials.iter().map(|it| (it.name.as_str(), it.mechanism)));
        assert_eq!(removed, [("revoked", 0), ("changed", 2)]);
        assert_eq!(pruned.different_passwords, ["me"]);
    }

    #[test]
    fn the_caller_may_exist_only_here() {
        let local = local_users(&Passwords::new(vec![password("me", "key")], 0), true);
        let plan = UserPlan::of_names(&BTreeSet::new(), true, &local);
        assert_eq!((plan.removed_credentials.len(), plan.revoked_count()), (0, 0));
    }

    #[test]
    fn a_user_that_kafka_does_not_list_is_not_revoked() {
        let local = local_users(&Passwords::new(vec![password("plain", "key")], 0), true);
        let plan = UserPlan::of_names(&BTreeSet::new(), false, &local);
        assert_eq!((plan.surplus.len(), plan.removed_credentials.len(), plan.revoked_count()), (1, 0, 0));
    }
}
