//! Authorises requests with the cluster's ACLs. Kafka has no resource type for subjects, so a subject counts
//! as a topic.

use std::sync::Arc;

use vltava_access::{Caller, Operation, Resource, authorise, may};
use vltava_model::ErrorCode::{ClusterAuthorizationFailed, TopicAuthorizationFailed};
use vltava_registry::{Error, ErrorCode, Registry, Store, Subject, Version, Visibility};

/// A caller, with the store whose policy says which permission allows registering.
#[derive(Clone, Copy)]
pub struct Requester<'a> {
    pub identity: &'a Caller,
    pub store: &'a Arc<dyn Store>,
}

/// `T-key` and `T-value` belong to the topic `T`, in every context. A context belongs to the cluster.
fn resource(scope: &Subject) -> Resource<'_> {
    match scope.name() {
        "" => Resource::Cluster,
        name => {
            Resource::Topic(name.strip_suffix("-value").or_else(|| name.strip_suffix("-key")).unwrap_or(name))
        }
    }
}

/// Writes the decision to the audit log.
pub fn require(caller: Requester<'_>, operation: Operation, scope: &Subject) -> Result<(), Error> {
    authorise(caller.identity, operation, &resource(scope)).map_err(|refusal| {
        let is_final = matches!(refusal.code, TopicAuthorizationFailed | ClusterAuthorizationFailed);
        Error::new(if is_final { ErrorCode::FORBIDDEN } else { ErrorCode::UNAVAILABLE }, refusal.message)
    })
}

pub fn require_on_cluster(caller: Requester<'_>, operation: Operation) -> Result<(), Error> {
    require(caller, operation, &Subject::default())
}

/// A record does not name the context of its id. Starting a topic's subject in a second context thus avoids its
/// compatibility level, and needs the same permission as changing that level.
pub fn require_for_second_context(
    caller: Requester<'_>,
    registry: &Registry,
    subject: &Subject,
) -> Result<(), Error> {
    let is_live = |subject: &Subject| registry.latest(subject, Visibility::Live).is_some();
    let name = Subject::new(subject.name());
    let is_topic_subject = ["-key", "-value"].iter().any(|suffix| name.as_str().ends_with(suffix));
    if !is_topic_subject || is_live(subject) || !registry.search_path(&name).any(is_live) {
        return Ok(());
    }
    let reason = format!("Subject '{name}' exists in another context, so register there");
    require_because(caller, Operation::AlterConfigs, subject, &reason)
}

/// The permission by which the caller may read a subject. Those who produce or register look schemas up, too.
fn read_permission(caller: Requester<'_>, subject: &Subject) -> Option<Operation> {
    let resource = resource(subject);
    [Operation::Read, Operation::Write, Operation::Alter]
        .into_iter()
        .find(|operation| may(caller.identity, *operation, &resource))
        .filter(|operation| *operation != Operation::Alter || caller.store.is_alter_required())
}

/// Nothing is logged.
pub fn may_read(caller: Requester<'_>, subject: &Subject) -> bool {
    read_permission(caller, subject).is_some()
}

pub fn require_read(caller: Requester<'_>, subject: &Subject) -> Result<(), Error> {
    require(caller, read_permission(caller, subject).unwrap_or(Operation::Read), subject)
}

/// Like [`require`], for a permission that the request would not need without `reason`.
pub fn require_because(
    caller: Requester<'_>,
    operation: Operation,
    subject: &Subject,
    reason: &str,
) -> Result<(), Error> {
    require(caller, operation, subject).map_err(|error| Error::new(error.code, format!("{reason}: {error}")))
}

/// The first version that the caller may read, or `None` if there are no versions. A refusal does not
/// reveal their subjects.
pub fn first_readable<'a>(
    caller: Requester<'_>,
    versions: impl Iterator<Item = &'a Version>,
) -> Result<Option<&'a Version>, Error> {
    let mut versions = versions.peekable();
    let Some(first) = versions.peek().copied() else { return Ok(None) };
    let version = versions.find(|version| may_read(caller, &version.subject)).unwrap_or(first);
    match require_read(caller, &version.subject) {
        Err(error) if error.code == ErrorCode::FORBIDDEN => Err(Error::new(
            error.code,
            format!(
                "{} may neither read nor write a topic whose subject has this schema",
                caller.identity.principal.as_str()
            ),
        )),
        result => result.map(|()| Some(version)),
    }
}
