//! DescribeUserScramCredentials and AlterUserScramCredentials: users that log in with a password.
//!
//! A client sends passwords salted and hashed, which is enough to log in. So only the keys derived from them
//! leave this module, and no request is ever logged.

use std::collections::BTreeMap;

use vltava_broker_core::requests::access::{self, Freshness};
use vltava_kafka::messages::alter_user_scram_credentials_request::{
    AlterUserScramCredentialsRequest, ScramCredentialDeletion, ScramCredentialUpsertion,
};
use vltava_kafka::messages::alter_user_scram_credentials_response::{
    AlterUserScramCredentialsResponse, AlterUserScramCredentialsResult,
};
use vltava_kafka::messages::describe_user_scram_credentials_request::DescribeUserScramCredentialsRequest;
use vltava_kafka::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResponse, DescribeUserScramCredentialsResult,
};
use vltava_model::access::{ScramCredential, ScramMechanism};
use vltava_model::{ErrorCode, Refusal};
use vltava_proto::v1::UserCredential;
use vltava_security::sasl::scram;

use super::context::Context;
use super::errors;

/// Describes the named users with their mechanisms; all users if none is named.
pub async fn describe(
    context: &Context,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    // How often each is named.
    let mut named: BTreeMap<String, usize> = BTreeMap::new();
    for user in request.users.unwrap_or_default() {
        *named.entry(user.name).or_default() += 1;
    }
    let names = named.keys().cloned().collect();
    let mut users = match access::describe_users(&context.state, &context.caller, names, Freshness::Known) {
        Ok(users) => BTreeMap::from_iter(users.into_iter().map(|user| (user.name, user.credentials))),
        Err(refusal) => {
            return DescribeUserScramCredentialsResponse {
                error_code: errors::code(&refusal),
                error_message: Some(refusal.message),
                ..DescribeUserScramCredentialsResponse::default()
            };
        }
    };
    if named.is_empty() {
        named = users.keys().map(|name| (name.clone(), 1)).collect();
    }
    let results = named.into_iter().map(|(user, times)| {
        let found = match (times, users.remove(&user)) {
            (2.., _) => {
                let message = "the request names the user more than once";
                Err(Refusal::new(ErrorCode::DuplicateResource, message))
            }
            (_, None) => {
                let message = format!("there is no user '{user}' with a password");
                Err(Refusal::new(ErrorCode::ResourceNotFound, message))
            }
            (_, Some(credentials)) => Ok(credentials),
        };
        let (error_code, error_message) = errors::code_and_message(&found);
        let credential_infos = found.unwrap_or_default().into_iter().map(credential_info).collect();
        DescribeUserScramCredentialsResult { user, error_code, error_message, credential_infos }
    });
    DescribeUserScramCredentialsResponse {
        error_message: None,
        results: results.collect(),
        ..DescribeUserScramCredentialsResponse::default()
    }
}

fn credential_info(credential: UserCredential) -> CredentialInfo {
    CredentialInfo {
        mechanism: i8::try_from(credential.mechanism).unwrap_or_default(),
        iterations: i32::try_from(credential.iterations).unwrap_or(i32::MAX),
    }
}

/// The changes to one user's credentials.
#[derive(Default)]
struct CredentialChanges {
    set: Vec<ScramCredential>,
    delete: Vec<ScramMechanism>,
}

impl CredentialChanges {
    fn mechanism(&self, number: i8) -> Result<ScramMechanism, Refusal> {
        let unknown = || {
            let message = format!("SCRAM mechanism {number} is unknown");
            Refusal::new(ErrorCode::UnsupportedSaslMechanism, message)
        };
        let mechanism = ScramMechanism::from_number(number).ok_or_else(unknown)?;
        let mut others = self.set.iter().map(|credential| &credential.mechanism).chain(&self.delete);
        if others.any(|other| *other == mechanism) {
            let message = format!("the request changes the password for {mechanism} more than once");
            return Err(Refusal::new(ErrorCode::DuplicateResource, message));
        }
        Ok(mechanism)
    }

    fn delete(&mut self, mechanism: i8) -> Result<(), Refusal> {
        self.delete.push(self.mechanism(mechanism)?);
        Ok(())
    }

    fn set(&mut self, requested: ScramCredentialUpsertion) -> Result<(), Refusal> {
        let mechanism = self.mechanism(requested.mechanism)?;
        if requested.name.is_empty() {
            return Err(Refusal::new(ErrorCode::UnacceptableCredential, "a user name must not be empty"));
        }
        // A negative number is as invalid as 0.
        let iterations = u32::try_from(requested.iterations).unwrap_or_default();
        let credential =
            scram::credential_of_salted(mechanism, &requested.salted_password, requested.salt, iterations);
        self.set.push(credential.map_err(|why: scram::ScramCredentialError| {
            Refusal::new(ErrorCode::UnacceptableCredential, why.to_string())
        })?);
        Ok(())
    }
}

/// Groups a request by user. A user with any invalid change is not changed at all.
fn changes_by_user(
    request: AlterUserScramCredentialsRequest,
) -> BTreeMap<String, Result<CredentialChanges, Refusal>> {
    let mut users: BTreeMap<String, Result<CredentialChanges, Refusal>> = BTreeMap::new();
    for ScramCredentialDeletion { name, mechanism } in request.deletions {
        add(users.entry(name).or_insert_with(no_changes), |changes| changes.delete(mechanism));
    }
    for requested in request.upsertions {
        add(users.entry(requested.name.clone()).or_insert_with(no_changes), |changes| changes.set(requested));
    }
    users
}

fn no_changes() -> Result<CredentialChanges, Refusal> {
    Ok(CredentialChanges::default())
}

fn add(
    user: &mut Result<CredentialChanges, Refusal>,
    change: impl FnOnce(&mut CredentialChanges) -> Result<(), Refusal>,
) {
    if let Ok(changes) = user
        && let Err(refusal) = change(changes)
    {
        *user = Err(refusal);
    }
}

/// Sets and deletes passwords: one result for each user.
pub async fn alter(
    context: &Context,
    request: AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsResponse {
    let mut set = Vec::new();
    let mut delete = Vec::new();
    let mut results = BTreeMap::new();
    for (name, changes) in changes_by_user(request) {
        let unnamed = || Refusal::new(ErrorCode::UnacceptableCredential, "the user name must not be empty");
        let changes = if name.is_empty() { Err(unnamed()) } else { changes };
        let result = changes.map(|changes| {
            set.extend(changes.set.into_iter().map(|credential| (name.clone(), credential)));
            delete.extend(changes.delete.into_iter().map(|mechanism| (name.clone(), mechanism)));
        });
        results.insert(name, result);
    }
    match access::alter_users(&context.state, &context.caller, set, delete).await {
        Ok(altered) => {
            for (name, refused) in
                altered.into_iter().filter_map(|(name, result)| Some((name, result.err()?)))
            {
                results.insert(name, Err(refused));
            }
        }
        Err(refusal) => results.values_mut().for_each(|result| *result = Err(refusal.clone())),
    }
    let results = results.into_iter().map(|(user, result)| {
        let (error_code, error_message) = errors::code_and_message(&result);
        AlterUserScramCredentialsResult { user, error_code, error_message }
    });
    AlterUserScramCredentialsResponse {
        results: results.collect(),
        ..AlterUserScramCredentialsResponse::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHA_256: i8 = 1;
    const SHA_512: i8 = 2;

    fn deletion(name: &str, mechanism: i8) -> ScramCredentialDeletion {
        ScramCredentialDeletion { name: name.to_owned(), mechanism }
    }

    fn upsertion(name: &str, mechanism: i8, iterations: i32) -> ScramCredentialUpsertion {
        ScramCredentialUpsertion {
            name: name.to_owned(),
            mechanism,
            iterations,
            salt: b"salt"[..].into(),
            salted_password: vec![7; if mechanism == SHA_256 { 32 } else { 64 }].into(),
        }
    }

    #[test]
    fn a_user_may_have_a_password_for_each_mechanism_and_is_changed_once() {
        let changes_by_user = changes_by_user(AlterUserScramCredentialsRequest {
            deletions: vec![deletion("ann", SHA_256), deletion("bob", SHA_256), deletion("cat", 3)],
            upsertions: vec![
                upsertion("ann", SHA_512, 4096),
                upsertion("bob", SHA_256, 4096),
                upsertion("dan", SHA_256, 4095),
                upsertion("dan", SHA_512, 4096),
                upsertion("eve", SHA_256, -1),
                upsertion("", SHA_256, 4096),
            ],
        });
        let outcome = |changes: &Result<CredentialChanges, Refusal>| match changes {
            Ok(changes) => Ok((changes.set.len(), changes.delete.len())),
            Err(refusal) => Err(refusal.code),
        };
        let outcomes: Vec<_> =
            changes_by_user.iter().map(|(name, changes)| (&**name, outcome(changes))).collect();
        let unacceptable = Err(ErrorCode::UnacceptableCredential);
        assert_eq!(
            outcomes,
            [
                ("", unacceptable),
                ("ann", Ok((1, 1))),
                ("bob", Err(ErrorCode::DuplicateResource)),
                ("cat", Err(ErrorCode::UnsupportedSaslMechanism)),
                ("dan", unacceptable),
                ("eve", unacceptable),
            ]
        );
    }
}
