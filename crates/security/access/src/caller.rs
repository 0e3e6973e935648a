//! The sender of a request, and whether it may do what it requests. Every decision is made here, and written
//! into the audit log.

use std::fmt::{self, Write};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};

use vltava_model::access::{ResourceType, acl};
use vltava_model::{ErrorCode, Refusal};
use vltava_security::acls::Decision;
use vltava_security::principal::Principal;
use vltava_transport::OpenConnection;

use crate::access::Rules;
use crate::{Access, Operation, Session, TokenGroups};

/// The host of callers without an address.
pub(crate) const UNKNOWN_HOST: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// The sender of a request.
#[derive(Clone, Debug)]
pub struct Caller {
    pub principal: Principal,
    /// Set if the caller has logged in with a token.
    pub groups: Option<TokenGroups>,
    /// The client's own name for itself, if the protocol has one.
    pub client_id: Option<Arc<str>>,
    pub listener: Arc<str>,
    /// `0.0.0.0` if there is no address.
    pub host: IpAddr,
    /// From [`Self::next_connection`]. 0 for gRPC calls other than produce streams, which do not depend on earlier ones.
    pub connection: u64,
    /// What [`Self::latest_connection`] was when the connection last had a request that was answered before the next one
    /// arrived. The client had not abandoned it for any connection up to that one.
    pub used_until: u64,
    /// Where operators see who uses the connection, and how much. `None` if the listener keeps no list.
    pub open_connection: Option<Arc<OpenConnection>>,
    /// Connections and streams end with it. `None` if nothing can end the login.
    pub session: Option<Session>,
    /// The rules that apply to the caller.
    pub access: Arc<Access>,
}

static LATEST_CONNECTION: AtomicU64 = AtomicU64::new(0);

/// This node. A static value, because its own work should not allocate one each time.
static NODE: LazyLock<Caller> = LazyLock::new(|| Caller {
    // No login creates a principal of this type.
    principal: "Node:itself".parse().expect("it has a type and a name"),
    client_id: None,
    listener: "".into(),
    host: UNKNOWN_HOST,
    connection: 0,
    used_until: 0,
    open_connection: None,
    groups: None,
    session: None,
    access: Access::for_node(),
});

impl Caller {
    /// This node itself, which may do everything, even what no client may do.
    pub fn node() -> Self {
        NODE.clone()
    }

    pub fn is_node(&self) -> bool {
        self.access.is_node()
    }

    /// Tells the open connections of all listeners apart. All calls on one gRPC connection have the same number.
    pub fn connection_number(&self) -> Option<u64> {
        self.open_connection.as_ref().map(|connection| connection.number)
    }

    /// Shows the caller as the user of its connection.
    pub fn identify_connection(&self) {
        if let Some(connection) = &self.open_connection {
            connection.identify(
                self.principal.as_str(),
                self.client_id.as_deref().unwrap_or_default(),
                false,
            );
        }
    }

    /// A number for a new connection, unique in this process.
    pub fn next_connection() -> u64 {
        LATEST_CONNECTION.fetch_add(1, Ordering::Relaxed) + 1
    }

    pub fn latest_connection() -> u64 {
        LATEST_CONNECTION.load(Ordering::Relaxed)
    }
}

/// The resource of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource<'a> {
    Topic(&'a str),
    Group(&'a str),
    /// The producers with this `transactional.id`.
    TransactionalId(&'a str),
    /// The cluster as a whole.
    Cluster,
    /// The user with this principal, such as `User:alice`.
    User(&'a str),
}

impl<'a> Resource<'a> {
    /// A type that no request here uses counts as the cluster.
    pub const fn named(kind: ResourceType, name: &'a str) -> Self {
        match kind {
            ResourceType::Topic => Self::Topic(name),
            ResourceType::Group => Self::Group(name),
            ResourceType::TransactionalId => Self::TransactionalId(name),
            ResourceType::User => Self::User(name),
            _ => Self::Cluster,
        }
    }

    /// The resource type in access control lists.
    pub const fn kind(&self) -> ResourceType {
        match self {
            Self::Topic(_) => ResourceType::Topic,
            Self::Group(_) => ResourceType::Group,
            Self::TransactionalId(_) => ResourceType::TransactionalId,
            Self::Cluster => ResourceType::Cluster,
            Self::User(_) => ResourceType::User,
        }
    }

    /// The resource name in access control lists.
    pub const fn name(&self) -> &str {
        match self {
            Self::Topic(name) | Self::Group(name) | Self::TransactionalId(name) | Self::User(name) => name,
            Self::Cluster => acl::CLUSTER,
        }
    }

    /// The error if the caller has no permission for the resource.
    const fn error(&self) -> ErrorCode {
        match self {
            Self::Topic(_) => ErrorCode::TopicAuthorizationFailed,
            Self::Group(_) => ErrorCode::GroupAuthorizationFailed,
            Self::TransactionalId(_) => ErrorCode::TransactionalIdAuthorizationFailed,
            Self::Cluster | Self::User(_) => ErrorCode::ClusterAuthorizationFailed,
        }
    }
}

impl fmt::Display for Resource<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Topic(name) => write!(f, "topic {}", SafeName(name)),
            Self::Group(id) => write!(f, "group {}", SafeName(id)),
            Self::TransactionalId(id) => write!(f, "transactional id {}", SafeName(id)),
            Self::Cluster => f.write_str("the cluster"),
            Self::User(principal) => write!(f, "user {}", SafeName(principal)),
        }
    }
}

/// How many characters of a name are shown. A topic's name has 249 at most.
const NAME_CHARS_MAX: usize = 300;

/// Displays a name that a client has sent: without control characters, and not too long.
struct SafeName<'a>(&'a str);

impl fmt::Display for SafeName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for character in self.0.chars().take(NAME_CHARS_MAX) {
            if character.is_control() {
                write!(f, "{}", character.escape_default())?;
            } else {
                f.write_char(character)?;
            }
        }
        Ok(())
    }
}

/// Checks whether a caller may do something, and writes the decision into the audit log.
///
/// # Errors
/// If the caller may not. The refusal names the missing permission, but not whether the resource exists. As
/// long as this node does not know the cluster's access control entries, the error tells clients to try
/// again.
pub fn authorise(caller: &Caller, operation: Operation, resource: &Resource<'_>) -> Result<(), Refusal> {
    if caller.is_node() {
        return Ok(());
    }
    let rules = caller.access.rules();
    enforce(caller, &rules, operation, resource, resource.error(), &rules.decide(caller, operation, resource))
}

/// Whether a caller may do something. Nothing is logged: this is for lists that leave out what the caller may
/// not see.
pub fn may(caller: &Caller, operation: Operation, resource: &Resource<'_>) -> bool {
    caller.is_node() || caller.access.rules().decide(caller, operation, resource).allowed
}

/// Checks a permission that the caller needs for at least one topic, whichever: to get a producer id, one has
/// to be allowed to write somewhere.
///
/// # Errors
/// If the caller has it for no topic.
pub fn authorise_any_topic(caller: &Caller, operation: Operation) -> Result<(), Refusal> {
    if caller.is_node() {
        return Ok(());
    }
    let rules = caller.access.rules();
    let decision = rules.with_groups(caller, |requester| {
        rules.authorizer.decide_any(requester, caller.host, operation, ResourceType::Topic)
    });
    enforce(caller, &rules, operation, &"any topic", ErrorCode::ClusterAuthorizationFailed, &decision)
}

fn enforce(
    caller: &Caller,
    rules: &Rules,
    operation: Operation,
    resource: &dyn fmt::Display,
    error: ErrorCode,
    decision: &Decision<'_>,
) -> Result<(), Refusal> {
    if !decision.allowed && !rules.has_metadata {
        return Err(Refusal::new(
            retriable_error(error),
            "this node has not received the cluster's metadata yet",
        ));
    }
    caller.access.audit.log_decision(caller, operation, resource, decision);
    if decision.allowed {
        return Ok(());
    }
    let to = if operation == Operation::Write { "to" } else { "on" };
    let principal = SafeName(caller.principal.as_str());
    Err(Refusal::new(error, format!("{principal} may not {operation} {to} {resource}")))
}

/// The error after which clients try again, if they know it for this kind of request.
const fn retriable_error(error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::TopicAuthorizationFailed => ErrorCode::LeaderNotAvailable,
        ErrorCode::GroupAuthorizationFailed | ErrorCode::TransactionalIdAuthorizationFailed => {
            ErrorCode::CoordinatorLoadInProgress
        }
        _ => ErrorCode::BrokerNotAvailable,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{access, allow, caller};

    #[test]
    fn a_refusal_says_what_is_missing_and_not_what_exists() {
        let access = access(&[allow("User:alice", Operation::Read, ResourceType::Topic, "orders")]);
        let alice = caller(&access, "alice");
        assert_eq!(authorise(&alice, Operation::Read, &Resource::Topic("orders")), Ok(()));
        let refused = |operation, resource| {
            let refusal = authorise(&alice, operation, &resource).unwrap_err();
            (refusal.code, refusal.message)
        };
        assert_eq!(
            refused(Operation::Write, Resource::Topic("orders")),
            (ErrorCode::TopicAuthorizationFailed, "User:alice may not Write to topic orders".into())
        );
        assert_eq!(
            refused(Operation::Read, Resource::Group("workers")),
            (ErrorCode::GroupAuthorizationFailed, "User:alice may not Read on group workers".into())
        );
        assert_eq!(
            refused(Operation::Write, Resource::TransactionalId("t\n1")),
            (
                ErrorCode::TransactionalIdAuthorizationFailed,
                "User:alice may not Write to transactional id t\\n1".into()
            )
        );
        assert_eq!(
            refused(Operation::Alter, Resource::Cluster),
            (ErrorCode::ClusterAuthorizationFailed, "User:alice may not Alter on the cluster".into())
        );
    }

    #[test]
    fn a_producer_id_needs_some_topic_to_write_to() {
        let access = access(&[allow("User:alice", Operation::Write, ResourceType::Topic, "orders")]);
        assert_eq!(authorise_any_topic(&caller(&access, "alice"), Operation::Write), Ok(()));
        let refusal = authorise_any_topic(&caller(&access, "bob"), Operation::Write).unwrap_err();
        assert_eq!(refusal.code, ErrorCode::ClusterAuthorizationFailed);
        assert_eq!(refusal.message, "User:bob may not Write to any topic");
    }

    #[test]
    fn the_node_itself_may_do_everything_whoever_else_may_not() {
        let (access, node) = (access(&[]), Caller::node());
        let anybody = caller(&access, "alice");
        for resource in [Resource::Topic("orders"), Resource::Cluster] {
            assert!(may(&node, Operation::ClusterAction, &resource) && node.is_node());
            assert!(!may(&anybody, Operation::ClusterAction, &resource) && !anybody.is_node());
        }
        assert_eq!(authorise_any_topic(&node, Operation::Write), Ok(()));
        let impostor = Caller { principal: node.principal, ..anybody };
        assert!(!impostor.is_node() && !may(&impostor, Operation::Read, &Resource::Topic("orders")));
    }

    #[test]
    fn without_an_authorizer_everybody_may_do_everything() {
        let anybody = caller(&Access::open(), "alice");
        assert_eq!(authorise(&anybody, Operation::ClusterAction, &Resource::Cluster), Ok(()));
        assert_eq!(authorise_any_topic(&anybody, Operation::Write), Ok(()));
    }
}
