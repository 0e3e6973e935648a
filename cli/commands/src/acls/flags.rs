//! Flags for resources, principals, operations and hosts, which all commands share.

use clap::Args;
use vltava_metadata::access::canonical_host;
use vltava_model::access::AclHost;
use vltava_model::access::acl::CLUSTER;
use vltava_model::access::acl::GROUP_PREFIX;
use vltava_model::access::{AclOperation, ResourceType};

#[derive(Args, Debug, Default)]
pub struct Resources {
    /// Topic name, or '*' for all topics (repeatable)
    #[arg(long = "topic", value_name = "NAME")]
    topics: Vec<String>,

    /// Group ID, or '*' for all groups (repeatable)
    #[arg(long = "group", value_name = "ID")]
    groups: Vec<String>,

    /// Transactional ID, or '*' for all of them (repeatable)
    #[arg(long = "transactional-id", value_name = "ID")]
    transactional_ids: Vec<String>,

    /// The cluster resource
    #[arg(long)]
    cluster: bool,
}

impl Resources {
    /// Types and names.
    pub fn all(&self) -> Vec<(ResourceType, &str)> {
        let named = [
            (ResourceType::Topic, &self.topics),
            (ResourceType::Group, &self.groups),
            (ResourceType::TransactionalId, &self.transactional_ids),
        ];
        let named =
            named.into_iter().flat_map(|(kind, names)| names.iter().map(move |name| (kind, name.as_str())));
        named.chain(self.cluster.then_some((ResourceType::Cluster, CLUSTER))).collect()
    }
}

/// Parses a principal: `alice` is `User:alice`, and `Group:billing` stays as it is.
pub fn principal(text: &str) -> Result<String, String> {
    if let Some((start, name)) = text.split_at_checked(GROUP_PREFIX.len())
        && start.eq_ignore_ascii_case(GROUP_PREFIX)
    {
        return Ok(format!("{GROUP_PREFIX}{name}"));
    }
    let name = text.strip_prefix("User:").unwrap_or(text);
    match name.is_empty() {
        true => Err("write a user's name, or '*' for everybody".into()),
        false => Ok(format!("User:{name}")),
    }
}

pub fn operation(text: &str) -> Result<AclOperation, String> {
    AclOperation::from_name(text).ok_or_else(|| {
        let known: Vec<_> = AclOperation::ALL.iter().map(|operation| operation.name()).collect();
        format!("`{text}` is not an operation: choose from {}", known.join(", "))
    })
}

/// The host of a new ACL.
pub fn host(text: &str) -> Result<String, String> {
    AclHost::parse(text)
        .ok_or_else(|| format!("`{text}` is not an IP address, a subnet such as 10.0.0.0/8, or '*'"))?;
    Ok(canonical_host(text).as_deref().unwrap_or(text).to_owned())
}

/// The address of a client.
pub fn address(text: &str) -> Result<String, String> {
    Ok(canonical_host(text).ok_or_else(|| format!("`{text}` is not an IP address or '*'"))?.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_normalised() {
        for (text, meant) in [
            ("alice", "User:alice"),
            ("User:alice", "User:alice"),
            ("*", "User:*"),
            ("CN=alice,OU=x", "User:CN=alice,OU=x"),
        ] {
            assert_eq!(principal(text).as_deref(), Ok(meant));
        }
        assert_eq!(principal("group:a").as_deref(), Ok("Group:a"));
        assert!(principal("User:").is_err());
        assert_eq!(operation("describe-configs"), Ok(AclOperation::DescribeConfigs));
        assert!(operation("reed").unwrap_err().contains("Read, Write"));
        assert_eq!(host("0:0:0:0:0:0:0:1").as_deref(), Ok("::1"));
        assert_eq!(host("10.0.0.0/8").as_deref(), Ok("10.0.0.0/8"));
        assert!(host("10.0.0.0/33").is_err() && address("10.0.0.0/8").is_err());
        assert!(host("a.example").unwrap_err().contains("IP address"));
    }
}
