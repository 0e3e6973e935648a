//! Compares the password hashes of two clusters.

use std::collections::BTreeMap;

use vltava_proto::v1::ScramRecord;

use crate::verify::Findings;

/// How a user's passwords here differ from the source's, the mildest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum PasswordState {
    Same,
    /// The source has begun or finished a rotation of the password that this cluster has.
    BehindRotation,
    /// Hashes are salted, so this includes a password that was set to the same text in each cluster.
    Different,
}

/// The credentials of each user, by mechanism.
#[derive(Default)]
pub struct Passwords(pub(super) BTreeMap<String, BTreeMap<i32, ScramRecord>>);

impl Passwords {
    /// Drops the old passwords that are not valid after `now_ms`.
    pub fn new(records: Vec<ScramRecord>, now_ms: i64) -> Self {
        let mut passwords = Self::default();
        for mut record in records {
            record.old.take_if(|old| old.valid_until_ms <= now_ms);
            passwords.0.entry(record.name.clone()).or_default().insert(record.mechanism, record);
        }
        passwords
    }

    /// `None` unless both have the user.
    pub(super) fn state_of(&self, name: &str, local: &Self) -> Option<PasswordState> {
        let (source, local) = self.0.get(name).zip(local.0.get(name))?;
        if !source.keys().eq(local.keys()) {
            return Some(PasswordState::Different);
        }
        source.values().zip(local.values()).map(|(source, local)| state(source, local)).max()
    }

    pub fn compare(&self, local: &Self) -> Findings {
        let mut findings = Findings::default();
        let sync = "run `vltava mirror sync-access --with-passwords";
        for name in self.0.keys() {
            let difference = match self.state_of(name, local) {
                Some(PasswordState::Same) => {
                    findings.identical += 1;
                    continue;
                }
                Some(PasswordState::BehindRotation) => format!("is behind a rotation at the source: {sync}`"),
                Some(PasswordState::Different) => {
                    format!("has another password hash than at the source: {sync} --prune`")
                }
                None => format!("is missing here: {sync}`"),
            };
            findings.differences.push(format!("user {name} {difference}"));
        }
        let surplus = local.0.keys().filter(|name| !self.0.contains_key(*name));
        findings
            .differences
            .extend(surplus.map(|name| format!("user {name} exists only here: {sync} --prune`")));
        findings
    }
}

fn state(source: &ScramRecord, local: &ScramRecord) -> PasswordState {
    // A stored key depends on the salt and the iterations too.
    let mut source_keys = source.old.iter().map(|old| &old.stored_key).chain([&source.stored_key]);
    if source == local {
        PasswordState::Same
    } else if source_keys.any(|key| *key == local.stored_key) {
        PasswordState::BehindRotation
    } else {
        PasswordState::Different
    }
}

#[cfg(test)]
pub(super) mod tests {
    use vltava_proto::v1::OldPassword;

    use super::PasswordState::{BehindRotation, Different, Same};
    use super::*;

    pub fn password(name: &str, key: &'static str) -> ScramRecord {
        ScramRecord { name: name.to_owned(), stored_key: key.into(), ..ScramRecord::default() }
    }

    pub fn rotated(name: &str, valid_until_ms: i64) -> ScramRecord {
        let old = OldPassword { valid_until_ms, stored_key: "old".into(), ..OldPassword::default() };
        ScramRecord { old: Some(old), ..password(name, "new") }
    }

    #[test]
    fn only_a_rotation_at_the_source_explains_a_difference() {
        let [old, new] = ["old", "new"].map(|key| password("app", key));
        let other_mechanism = ScramRecord { mechanism: 2, ..new.clone() };
        for (case, source, local, expected) in [
            ("begun", rotated("app", 200), vec![old.clone()], BehindRotation),
            ("finished", new.clone(), vec![rotated("app", 200)], BehindRotation),
            ("shortened", rotated("app", 200), vec![rotated("app", 300)], BehindRotation),
            ("expired here", new.clone(), vec![rotated("app", 100)], Same),
            ("expired before a copy", rotated("app", 100), vec![old.clone()], Different),
            ("rotated here", old, vec![rotated("app", 200)], Different),
            ("revoked mechanism", new.clone(), vec![new, other_mechanism], Different),
        ] {
            let [source, local] = [vec![source], local].map(|records| Passwords::new(records, 100));
            assert_eq!(source.state_of("app", &local), Some(expected), "{case}");
            assert_eq!(source.compare(&local).differences.is_empty(), expected == Same, "{case}");
        }
    }

    #[test]
    fn missing_and_revoked_users_are_differences() {
        let [source, local] = ["new", "revoked"].map(|name| Passwords::new(vec![password(name, "key")], 0));
        assert_eq!(source.compare(&local).differences.len(), 2);
    }
}
