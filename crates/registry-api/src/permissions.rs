//! Authorises requests with the cluster's ACLs. Kafka has no resource type for subjects, so a subject counts
//! as a topic.

use vltava_access::{Caller, Operation, Resource, authorise, may};
use vltava_model::ErrorCode::{ClusterAuthorizationFailed, TopicAuthorizationFailed};
use vltava_registry::{Error, ErrorCode, Registry, Subject, Version, Visibility};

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
pub fn require(caller: &Caller, operation: Operation, scope: &Subject) -> Result<(), Error> {
    authorise(caller, operation, &resource(scope)).map_err(|refusal| {
        let is_final = matches!(refusal.code, TopicAuthorizationFailed | ClusterAuthorizationFailed);
        Error::new(if is_final { ErrorCode::FORBIDDEN } else { ErrorCode::UNAVAILABLE }, refusal.message)
    })
}

pub fn require_on_cluster(caller: &Caller, operation: Operation) -> Result<(), Error> {
    require(caller, operation, &Subject::default())
}

/// A record does not name the context of its id. Starting a topic's subject in a second context thus avoids its
/// compatibility level, and needs the same permission as changing that level.
pub fn require_for_second_context(
    caller: &Caller,
    registry: &Registry,
    subject: &Subject,
) -> Result<(), Error> {
    let is_live = |subject: &Subject| registry.latest(subject, Visibility::Live).is_some();
    let name = Subject::new(subject.name());
    let is_topic_subject = ["-key", "-value"].iter().any(|suffix| name.as_str().ends_with(suffix));
    if !is_topic_subject || is_live(subject) || !registry.search_path(&name).any(is_live) {
        return Ok(());
    }
    require(caller, Operation::AlterConfigs, subject).map_err(|error| {
        let message =
            format!("Subject '{name}' exists in another context, so register there: {}", error.message);
        Error::new(error.code, message)
    })
}

/// Producers look schemas up, too, so `write` is enough. Nothing is logged.
pub fn may_read(caller: &Caller, subject: &Subject) -> bool {
    let resource = resource(subject);
    may(caller, Operation::Read, &resource) || may(caller, Operation::Write, &resource)
}

pub fn require_read(caller: &Caller, subject: &Subject) -> Result<(), Error> {
    let resource = resource(subject);
    let is_only_writer = !may(caller, Operation::Read, &resource) && may(caller, Operation::Write, &resource);
    require(caller, if is_only_writer { Operation::Write } else { Operation::Read }, subject)
}

/// The first version that the caller may read, or `None` if there are no versions. A refusal does not
/// reveal their subjects.
pub fn first_readable<'a>(
    caller: &Caller,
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
                caller.principal.as_str()
            ),
        )),
        result => result.map(|()| Some(version)),
    }
}
