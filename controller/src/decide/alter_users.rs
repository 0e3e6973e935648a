//! Sets and deletes the passwords of users. Requests carry SCRAM keys: no server sees a password.

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt;
use vltava_metadata::access::{credential_from_proto, mechanism_from_proto};
use vltava_metadata::record;
use vltava_model::ErrorCode;
use vltava_model::access::{ScramCredential, ScramMechanism};
use vltava_proto::v1::{
    AlterUsersRequest, AlterUsersResponse, MetadataRecord, ScramRecord, ScramRemovedRecord, UserResult,
};
use vltava_security::principal::Principal;
use vltava_security::sasl::MAX_NAME;
use vltava_security::sasl::scram::{ALLOWED_ITERATIONS, MAX_SALT};

use super::access_rules::too_many;
use super::{Decision, Refusal, View};

/// How many users a cluster may have: each node keeps all of them.
const USERS_MAX: usize = vltava_metadata::AccessImage::ENTRIES_MAX;

/// Sets and deletes passwords; each change succeeds or fails by itself.
pub fn decide(view: &View, request: &AlterUsersRequest) -> Result<Decision<AlterUsersResponse>, Refusal> {
    let known = view.image.access();
    let mut counts: BTreeMap<(&str, i32), u32> = BTreeMap::new();
    let set = request.set.iter().map(|change| (&*change.name, change.mechanism));
    let delete = request.delete.iter().map(|change| (&*change.name, change.mechanism));
    set.chain(delete).for_each(|change| *counts.entry(change).or_default() += 1);
    let check_unique = |name: &str, mechanism: i32| match counts.get(&(name, mechanism)) {
        Some(2..) => Err(Refusal::new(
            ErrorCode::DuplicateResource,
            "the request changes this password more than once",
        )),
        _ => Ok(()),
    };

    let mut new = BTreeSet::new();
    let mut records = Vec::new();
    let mut results = Vec::with_capacity(request.set.len() + request.delete.len());
    let mut add_result = |name: &str, decided: Result<MetadataRecord, Refusal>| {
        let error = decided.map(|record| records.push(record)).err().map(Into::into);
        results.push(UserResult { name: name.to_owned(), error });
    };
    for change in &request.set {
        let name = &*change.name;
        let record = check_unique(name, change.mechanism).and_then(|()| {
            let credential = check(change)?;
            if known.credentials(name).is_empty() && !new.contains(name) {
                if known.user_count() + new.len() >= USERS_MAX {
                    return Err(too_many(USERS_MAX, "users"));
                }
                new.insert(name);
            }
            Ok(record::scram(name, &credential))
        });
        add_result(name, record);
    }
    for change in &request.delete {
        let record = check_unique(&change.name, change.mechanism).and_then(|()| {
            let mechanism = mechanism(change.mechanism)?;
            match known.credential(&change.name, mechanism) {
                Some(_) => Ok(record::scram_removed(&change.name, mechanism)),
                None => Err(missing(change, mechanism)),
            }
        });
        add_result(&change.name, record);
    }
    let secret = if new.is_empty() { None } else { login_secret(view) };
    let records = secret.into_iter().chain(records).collect();
    let mut decision = Decision { records, response: AlterUsersResponse { results, metadata_offset: 0 } };
    decision.response.metadata_offset = decision.offset_after(view).get();
    Ok(decision)
}

fn missing(change: &ScramRemovedRecord, mechanism: ScramMechanism) -> Refusal {
    let what = format!("user {} has no password for {mechanism}", change.name);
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
