//! Kafka's access control lists: each entry allows or denies one principal one operation on resources of one
//! type, selected by name or prefix.

use std::fmt;
use std::sync::Arc;

use super::kafka_enum;

kafka_enum! {
    /// The type of resource that an entry applies to.
    ResourceType {
        /// A topic.
        Topic = 2, "Topic";
        /// A consumer group.
        Group = 3, "Group";
        /// The cluster as a whole; its only name is [`CLUSTER`].
        Cluster = 4, "Cluster";
        /// The producers with one `transactional.id`.
        TransactionalId = 5, "TransactionalId";
        /// A delegation token. Such entries are stored and listed, although delegation tokens are not
        /// supported.
        DelegationToken = 6, "DelegationToken";
        /// A user, by principal.
        User = 7, "User";
    }
}

kafka_enum! {
    /// How an entry's name is matched.
    PatternType {
        /// The resource with exactly this name; `*` matches all.
        Literal = 3, "Literal";
        /// All resources whose names have this prefix.
        Prefixed = 4, "Prefixed";
    }
}

kafka_enum! {
    /// An operation that needs a permission.
    AclOperation {
        /// All operations. Only valid in an entry, not in a request.
        All = 2, "All";
        /// Reads records or commits offsets.
        Read = 3, "Read";
        /// Appends records.
        Write = 4, "Write";
        /// Creates the resource.
        Create = 5, "Create";
        /// Deletes the resource, or its records.
        Delete = 6, "Delete";
        /// Changes the resource.
        Alter = 7, "Alter";
        /// Reads metadata, offsets and state.
        Describe = 8, "Describe";
        /// Acts as a broker of this cluster.
        ClusterAction = 9, "ClusterAction";
        /// Reads configs.
        DescribeConfigs = 10, "DescribeConfigs";
        /// Changes configs.
        AlterConfigs = 11, "AlterConfigs";
        /// Appends as an idempotent producer.
        IdempotentWrite = 12, "IdempotentWrite";
        /// Creates delegation tokens.
        CreateTokens = 13, "CreateTokens";
        /// Lists delegation tokens.
        DescribeTokens = 14, "DescribeTokens";
        /// Prepares transactions that another system commits.
        TwoPhaseCommit = 15, "TwoPhaseCommit";
    }
}

kafka_enum! {
    /// Whether an entry allows or denies.
    Permission {
        /// Denies; takes precedence over any entry that allows.
        Deny = 2, "Deny";
        /// Allows, unless another entry denies.
        Allow = 3, "Allow";
    }
}

/// The only name that the cluster has as a resource.
pub const CLUSTER: &str = "kafka-cluster";

/// The wildcard in an entry: any name, any host, or after `User:` any user.
pub const ANY: &str = "*";
/// The start of a principal that names a group in a token.
pub const GROUP_PREFIX: &str = "Group:";

/// An entry of an access control list.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Acl {
    /// The resource's type.
    pub resource: ResourceType,
    /// How `name` is matched.
    pub pattern: PatternType,
    /// The resource's name, a prefix, or [`ANY`].
    pub name: Arc<str>,
    /// `User:alice`, or `User:*` for everybody.
    pub principal: Arc<str>,
    /// The client's IP address, a subnet, or [`ANY`]: see [`AclHost`](super::AclHost).
    pub host: Arc<str>,
    /// The operation that is allowed or denied.
    pub operation: AclOperation,
    /// Allow or deny.
    pub permission: Permission,
}

impl Acl {
    /// Whether the entry's pattern matches a resource name. Ignores the resource type.
    pub fn names(&self, name: &str) -> bool {
        match self.pattern {
            PatternType::Literal => *self.name == *name || &*self.name == ANY,
            PatternType::Prefixed => name.starts_with(&*self.name),
        }
    }
}

impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { resource, pattern, name, principal, host, operation, permission } = self;
        write!(f, "{permission} {principal} {operation} on {resource} {name} ({pattern}) from {host}")
    }
}

/// How a filter matches resource names.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PatternFilter {
    /// Entries of both pattern types with the filter's name.
    Any,
    /// Entries that apply to the resource of the filter's name: literal, prefixed or [`ANY`].
    Match,
    /// Entries of that type with the filter's name.
    Exactly(PatternType),
}

/// Selects ACL entries. `None` matches anything.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AclFilter {
    /// The kind of resource.
    pub resource: Option<ResourceType>,
    /// How `name` is compared.
    pub pattern: PatternFilter,
    /// The resource's name.
    pub name: Option<Arc<str>>,
    /// The entry's principal, as in `User:alice`.
    pub principal: Option<Arc<str>>,
    /// The entry's host.
    pub host: Option<Arc<str>>,
    /// The entry's operation.
    pub operation: Option<AclOperation>,
    /// Allowed or denied.
    pub permission: Option<Permission>,
}

impl Default for AclFilter {
    /// Matches all entries.
    fn default() -> Self {
        Self {
            resource: None,
            pattern: PatternFilter::Any,
            name: None,
            principal: None,
            host: None,
            operation: None,
            permission: None,
        }
    }
}

impl AclFilter {
    /// Whether an entry passes the filter.
    pub fn matches(&self, acl: &Acl) -> bool {
        fn is<T: PartialEq>(wanted: &Option<T>, found: &T) -> bool {
            wanted.as_ref().is_none_or(|wanted| wanted == found)
        }
        is(&self.resource, &acl.resource)
            && self.matches_name(acl)
            && is(&self.principal, &acl.principal)
            && is(&self.host, &acl.host)
            && is(&self.operation, &acl.operation)
            && is(&self.permission, &acl.permission)
    }

    fn matches_name(&self, acl: &Acl) -> bool {
        if let PatternFilter::Exactly(pattern) = self.pattern
            && pattern != acl.pattern
        {
            return false;
        }
        let Some(name) = &self.name else { return true };
        match self.pattern {
            PatternFilter::Match => acl.names(name),
            PatternFilter::Any | PatternFilter::Exactly(_) => acl.name == *name,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acl(pattern: PatternType, name: &str) -> Acl {
        Acl {
            resource: ResourceType::Topic,
            pattern,
            name: name.into(),
            principal: "User:alice".into(),
            host: ANY.into(),
            operation: AclOperation::Read,
            permission: Permission::Allow,
        }
    }

    fn found(pattern: PatternFilter, name: Option<&str>) -> Vec<String> {
        let filter = AclFilter { pattern, name: name.map(Into::into), ..AclFilter::default() };
        let all = [
            acl(PatternType::Literal, "orders"),
            acl(PatternType::Literal, ANY),
            acl(PatternType::Prefixed, "ord"),
            acl(PatternType::Prefixed, "orders"),
        ];
        all.iter()
            .filter(|acl| filter.matches(acl))
            .map(|acl| format!("{} {}", acl.pattern, acl.name))
            .collect()
    }

    #[test]
    fn a_filter_finds_entries_by_pattern_and_name() {
        use PatternFilter::{Any, Exactly, Match};
        assert_eq!(found(Any, None).len(), 4);
        assert_eq!(found(Any, Some("orders")), ["Literal orders", "Prefixed orders"]);
        assert_eq!(
            found(Match, Some("orders")),
            ["Literal orders", "Literal *", "Prefixed ord", "Prefixed orders"]
        );
        assert_eq!(found(Match, Some("order")), ["Literal *", "Prefixed ord"]);
        assert_eq!(found(Exactly(PatternType::Prefixed), None), ["Prefixed ord", "Prefixed orders"]);
        assert_eq!(found(Exactly(PatternType::Literal), Some("*")), ["Literal *"]);
    }

    #[test]
    fn names_are_read_as_people_write_them() {
        for text in ["IdempotentWrite", "idempotent-write", "IDEMPOTENT_WRITE"] {
            assert_eq!(AclOperation::from_name(text), Some(AclOperation::IdempotentWrite));
        }
        assert_eq!(AclOperation::from_name("reed"), None);
        assert_eq!(AclOperation::from_number(1), None, "a filter's ANY is no operation");
    }
}
