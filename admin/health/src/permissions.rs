//! Asks what a user may do before doing it: a refused request would leave a line in the audit log for each
//! look at a page. This only spares requests; the brokers check each one that is sent.

use serde::Serialize;
use vltava_client::{Admin, ClientError};
use vltava_model::ErrorCode;
use vltava_model::access::acl::ANY;
use vltava_model::access::{AclOperation, ResourceType};
use vltava_proto::v1::CheckAccessRequest;

use crate::shell::CommandLine;

/// The user of clients without a login.
const ANONYMOUS: &str = "ANONYMOUS";

#[derive(Clone, Copy, Debug)]
pub enum Resource<'a> {
    Cluster,
    Topic(&'a str),
    Group(&'a str),
    TransactionalId(&'a str),
}

/// A broker's answer to whether the caller has a permission.
#[derive(Debug)]
pub struct Decision {
    pub is_allowed: bool,
    /// Whom the broker takes the caller for.
    user: String,
}

/// A permission that the user lacks, and the command that grants it.
#[derive(Serialize, Debug, thiserror::Error)]
#[error("{message}")]
pub struct MissingPermission {
    #[serde(skip)]
    pub code: ErrorCode,
    pub message: String,
    pub command: String,
}

/// Whether the user lacks a permission.
pub fn is_forbidden(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::TopicAuthorizationFailed
            | ErrorCode::GroupAuthorizationFailed
            | ErrorCode::TransactionalIdAuthorizationFailed
            | ErrorCode::ClusterAuthorizationFailed
    )
}

impl<'a> Resource<'a> {
    const fn kind(self) -> ResourceType {
        match self {
            Self::Cluster => ResourceType::Cluster,
            Self::Topic(_) => ResourceType::Topic,
            Self::Group(_) => ResourceType::Group,
            Self::TransactionalId(_) => ResourceType::TransactionalId,
        }
    }

    const fn name(self) -> &'a str {
        match self {
            Self::Cluster => "",
            Self::Topic(name) | Self::Group(name) | Self::TransactionalId(name) => name,
        }
    }

    /// Its word in messages, its flag of `vltava acls add`, and the error of a refused request.
    const fn terms(self) -> (&'static str, &'static str, ErrorCode) {
        match self {
            Self::Cluster => ("the cluster", "--cluster", ErrorCode::ClusterAuthorizationFailed),
            Self::Topic(_) => ("topic", "--topic", ErrorCode::TopicAuthorizationFailed),
            Self::Group(_) => ("group", "--group", ErrorCode::GroupAuthorizationFailed),
            Self::TransactionalId(_) => {
                ("transactional id", "--transactional-id", ErrorCode::TransactionalIdAuthorizationFailed)
            }
        }
    }
}

impl Decision {
    /// # Errors
    /// When no broker responds, or the login is wrong.
    pub async fn ask(
        admin: &Admin,
        operation: AclOperation,
        resource: Resource<'_>,
    ) -> Result<Self, ClientError> {
        let request = CheckAccessRequest {
            operation: operation.number().into(),
            resource: resource.kind().number().into(),
            name: resource.name().to_owned(),
            ..CheckAccessRequest::default()
        };
        let answer = admin.check_access(request).await?;
        let user = answer.caller.strip_prefix("User:").unwrap_or(&answer.caller).to_owned();
        Ok(Self { is_allowed: answer.allowed, user })
    }

    /// The user, if a broker has checked a login.
    pub fn logged_in_user(&self) -> Option<&str> {
        Some(self.user.as_str()).filter(|user| *user != ANONYMOUS)
    }

    /// What is missing, if this was the answer about that operation and resource.
    pub fn missing(&self, operation: AclOperation, resource: Resource<'_>) -> Option<MissingPermission> {
        if self.is_allowed {
            return None;
        }
        let user = &self.user;
        let (what, flag, code) = resource.terms();
        let command = CommandLine::new("acls add").option("--allow", &user).option("--operation", &operation);
        let (message, command) = match (resource, resource.name()) {
            (Resource::Cluster, _) => {
                (format!("{user} lacks the permission {operation} on {what}."), command.flag(flag))
            }
            (_, ANY) => (format!("There are no {what}s that {user} may see."), command.option(flag, &ANY)),
            (_, name) => (
                format!("{user} lacks the permission {operation} on {what} {name}."),
                command.option(flag, &name),
            ),
        };
        Some(MissingPermission { code, message, command: command.to_string() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_permission_comes_with_the_command_that_grants_it() {
        let refused = Decision { is_allowed: false, user: "CN=a b".into() };
        let missing = refused.missing(AclOperation::Describe, Resource::Topic(ANY)).unwrap();
        assert_eq!(missing.message, "There are no topics that CN=a b may see.");
        assert_eq!(missing.command, "vltava acls add --allow 'CN=a b' --operation Describe --topic '*'");
        let missing = refused.missing(AclOperation::DescribeConfigs, Resource::Cluster).unwrap();
        assert!(missing.command.ends_with("--operation DescribeConfigs --cluster"), "{}", missing.command);
        let allowed = Decision { is_allowed: true, user: ANONYMOUS.into() };
        assert!(allowed.missing(AclOperation::Read, Resource::Group("g")).is_none());
        assert_eq!((allowed.logged_in_user(), refused.logged_in_user()), (None, Some("CN=a b")));
    }
}
