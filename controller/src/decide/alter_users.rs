//! Sets and deletes the passwords of users. Requests carry SCRAM keys: no server sees a password.

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt;
use vltava_metadata::access::{credential_from_proto, mechanism_from_proto, old_password_to_proto};
use vltava_metadata::{AccessImage, record};
use vltava_model::access::{OldPassword, ScramCredential, ScramMechanism};
use vltava_model::{ErrorCode, Level};
use vltava_proto::v1::{AlterUsersRequest, AlterUsersResponse, MetadataRecord, ScramRecord, UserResult};
use vltava_security::principal::Principal;
use vltava_security::sasl::MAX_NAME;
use vltava_security::sasl::scram::{ALLOWED_ITERATIONS, MAX_SALT};

use super::access_rules::{require_level, too_many};
use super::{Decision, Refusal, View};

/// How many users a cluster may have: each node keeps all of them.
const USERS_MAX: usize = AccessImage::ENTRIES_MAX;

/// Sets and deletes passwords; each change succeeds or fails by itself.
pub fn decide(view: &View, request: &AlterUsersRequest) -> Result<Decision<AlterUsersResponse>, Refusal> {
    let known = view.image.access();
    let mut counts: BTreeMap<(&str, i32), u32> = BTreeMap::new();
    let set = request.set.iter().map(|change| (&*change.name, change.mechanism));
    let delete = request.delete.iter().map(|change| (&*change.name, change.mechanism));
    set.chain(delete).for_each(|change| *counts.entry(change).or_default() += 1);
    let check_unique = |name: &str, mechanism: i32| match counts.get(&(name, mechanism)) {
        Some(2..) => Err(changed_twice()),
        _ => Ok(()),
    };

    let mut new = BTreeSet::new();
    let mut records = Vec::new();
    let mut results = Vec::with_capacity(request.set.len() + request.delete.len());
    let mut add_result = |name: &str, decided: Result<Vec<MetadataRecord>, Refusal>| {
        let error = decided.map(|decided| records.extend(decided)).err().map(Into::into);
        results.push(UserResult { name: name.to_owned(), error });
    };
    let is_changed =
        |name: &str, mechanism: ScramMechanism| counts.contains_key(&(name, mechanism.number().into()));
    for change in &request.set {
        let name = &*change.name;
        let record = check_unique(name, change.mechanism).and_then(|()| {
            let credential = check(&with_old_keys(known, change)?)?;
            if known.credentials(name).is_empty() && !new.contains(name) {
                if known.user_count() + new.len() >= USERS_MAX {
                    return Err(too_many(USERS_MAX, "users"));
                }
                new.insert(name);
            }
            let outdated = outdated_by(known, name, &credential).filter(|other| !is_changed(name, *other));
            let removals = outdated.map(|other| record::scram_removed(name, other));
            Ok([record::scram(name, &credential)].into_iter().chain(removals).collect())
        });
        add_result(name, record);
    }
    for change in &request.delete {
        let record = check_unique(&change.name, change.mechanism).and_then(|()| {
            let mechanism = mechanism(change.mechanism)?;
            match known.credential(&change.name, mechanism) {
                Some(_) => Ok(vec![record::scram_removed(&change.name, mechanism)]),
                None => Err(missing(&change.name, mechanism)),
            }
        });
        add_result(&change.name, record);
    }
    for name in &request.finish_rotation {
        let finished = match ScramMechanism::ALL.iter().any(|mechanism| is_changed(name, *mechanism)) {
            true => Err(changed_twice()),
            false => finish_rotation(known, name),
        };
        add_result(name, finished);
    }
    let secret = if new.is_empty() { None } else { login_secret(view) };
    let records = secret.into_iter().chain(records).collect();
    let mut decision = Decision { records, response: AlterUsersResponse { results, metadata_offset: 0 } };
    decision.response.metadata_offset = decision.offset_after(view).get();
    Ok(decision)
}

/// The other mechanisms that would still accept the password that `new` replaces. Kafka's tools replace one mechanism at a time,
/// while ours derive all keys of a password with one salt.
fn outdated_by(
    known: &AccessImage,
    name: &str,
    new: &ScramCredential,
) -> impl Iterator<Item = ScramMechanism> {
    let replaced = known.credential(name, new.mechanism).filter(|stored| stored.salt != new.salt);
    let others = known.credentials(name).iter().filter(|it| it.mechanism != new.mechanism);
    others.filter(move |other| replaced.is_some_and(|it| it.salt == other.salt)).map(|other| other.mechanism)
}

fn changed_twice() -> Refusal {
    Refusal::new(ErrorCode::DuplicateResource, "the request changes this password more than once")
}

/// Completes a rotation, whose request leaves the keys of the old password to the controller. A restore has them.
fn with_old_keys(known: &AccessImage, change: &ScramRecord) -> Result<ScramRecord, Refusal> {
    let Some(old) = &change.old else { return Ok(change.clone()) };
    require_level(known.level(), Level::PASSWORD_ROTATION, "keeping an old password")?;
    if !old.stored_key.is_empty() || !old.server_key.is_empty() {
        return Ok(change.clone());
    }
    let mechanism = mechanism(change.mechanism)?;
    let stored = known.credential(&change.name, mechanism).ok_or_else(|| missing(&change.name, mechanism))?;
    if (&stored.salt, stored.iterations) != (&change.salt, change.iterations) {
        return Err(unacceptable(
            "a rotation must keep the salt and the iterations of the stored password".into(),
        ));
    }
    let keys = match &stored.old {
        _ if stored.keys.stored != change.stored_key => stored.keys.clone(),
        // A repeated request must not turn the new password into the old one.
        Some(earlier) => earlier.keys.clone(),
        None => return Err(unacceptable("the new password is the stored one: choose another".into())),
    };
    let old = old_password_to_proto(&OldPassword { keys, valid_until_ms: old.valid_until_ms });
    Ok(ScramRecord { old: Some(old), ..change.clone() })
}

/// The records that remove a user's old password, if it has one.
fn finish_rotation(known: &AccessImage, name: &str) -> Result<Vec<MetadataRecord>, Refusal> {
    let credentials = known.credentials(name);
    if credentials.is_empty() {
        return Err(Refusal::new(
            ErrorCode::ResourceNotFound,
            format!("there is no user {name} with a password"),
        ));
    }
    let rotated = credentials.iter().filter(|credential| credential.old.is_some());
    Ok(rotated.map(|it| record::scram(name, &ScramCredential { old: None, ..it.clone() })).collect())
}

fn missing(name: &str, mechanism: ScramMechanism) -> Refusal {
    let what = format!("user {name} has no password for {mechanism}");
    Refusal::new(ErrorCode::ResourceNotFound, what)
}

/// The record of the login secret, which must precede the first user; `None` if it exists.
pub(super) fn login_secret(view: &View) -> Option<MetadataRecord> {
    let is_missing = view.image.access().login_secret().is_none();
    is_missing.then(|| record::login_secret(&view.random().random()))
}

fn mechanism(number: i32) -> Result<ScramMechanism, Refusal> {
    mechanism_from_proto(number).map_err(|_| {
        let names: Vec<_> = ScramMechanism::ALL.iter().map(|mechanism| mechanism.name()).collect();
        let what = format!("unknown mechanism: choose from {}", names.join(", "));
        Refusal::new(ErrorCode::UnsupportedSaslMechanism, what)
    })
}

/// Validates a user's name and credential.
pub(super) fn check(change: &ScramRecord) -> Result<ScramCredential, Refusal> {
    mechanism(change.mechanism)?;
    let name = &*change.name;
    if name.is_empty() || name.len() > MAX_NAME || name.contains('\0') {
        return Err(unacceptable(format!("a user name must have 1 to {MAX_NAME} bytes, none of them zero")));
    }
    if name == Principal::anonymous().name() {
        return Err(unacceptable(format!(
            "{name} is reserved for unauthenticated clients: choose another name"
        )));
    }
    if !ALLOWED_ITERATIONS.contains(&change.iterations) {
        return Err(unacceptable(format!(
            "{} iterations, where {} to {} are allowed",
            change.iterations,
            ALLOWED_ITERATIONS.start(),
            ALLOWED_ITERATIONS.end()
        )));
    }
    if change.salt.len() > MAX_SALT {
        return Err(unacceptable(format!("a salt can have at most {MAX_SALT} bytes")));
    }
    match credential_from_proto(change) {
        Ok((_, credential)) => Ok(credential),
        Err(error) => Err(unacceptable(error.to_string())),
    }
}

fn unacceptable(what: String) -> Refusal {
    Refusal::new(ErrorCode::UnacceptableCredential, what)
}
