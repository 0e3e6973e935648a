//! The first records of a new cluster's log.

use vltava_metadata::access::credential_to_proto;
use vltava_metadata::record;
use vltava_model::access::ScramCredential;
use vltava_model::{ClusterId, ErrorCode, Level, MetadataOffset};
use vltava_proto::v1::HealingRecord;

use super::{Decision, Refusal, View, alter_users};

/// The initial user of a new cluster: somebody must be able to log in to create the others.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FirstUser {
    pub name: String,
    /// One credential for each mechanism.
    pub credentials: Vec<ScramCredential>,
}

impl FirstUser {
    /// Validates it like a user that is created later.
    pub fn check(&self) -> Result<(), Refusal> {
        let mut credentials = self.credentials.iter();
        credentials.try_for_each(|it| alter_users::check(&credential_to_proto(&self.name, it)).map(drop))
    }
}

/// Gives a cluster its id and its initial feature level, one that all voters can read. Creates the first user.
///
/// # Errors
/// When the log is not empty.
pub fn decide(
    view: &View,
    cluster: ClusterId,
    level: Level,
    first_user: Option<&FirstUser>,
) -> Result<Decision<ClusterId>, Refusal> {
    if view.image.offset() != MetadataOffset::ZERO {
        return Err(Refusal::new(ErrorCode::InvalidRequest, "the cluster is formed already"));
    }
    let mut records = vec![record::cluster(cluster), record::level(level)];
    // A dynamic config would override the config file, and tools that replace all configs would delete it.
    records.push(record::healing(HealingRecord {
        is_on_by_default: true,
        is_replicated_by_default: true,
        ..HealingRecord::default()
    }));
    if let Some(user) = first_user {
        records.extend(alter_users::login_secret(view));
        records.extend(user.credentials.iter().map(|credential| record::scram(&user.name, credential)));
    }
    Ok(Decision { records, response: cluster })
}
