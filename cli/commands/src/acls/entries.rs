//! Entries of access control lists, for tables and JSON.

use serde::Serialize;
use vltava_metadata::access::acl_from_proto;
use vltava_model::access::Acl;
use vltava_proto::v1;

use crate::exit::{CliError, CliResult};
use crate::output::Rows;
use crate::text::one_line;

#[derive(Serialize, Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    permission: &'static str,
    principal: String,
    operation: &'static str,
    resource: &'static str,
    name: String,
    /// `Literal` or `Prefixed`.
    pattern: &'static str,
    host: String,
}

pub fn entries(acls: &[v1::Acl]) -> CliResult<Vec<Entry>> {
    acls.iter().map(entry).collect()
}

pub fn entry(acl: &v1::Acl) -> CliResult<Entry> {
    let acl = acl_from_proto(acl).map_err(|error| {
        CliError::failed(format!(
            "cannot decode an ACL from the server, which may run another release: {error}"
        ))
    })?;
    Ok(Entry::from(&acl))
}

impl From<&Acl> for Entry {
    fn from(acl: &Acl) -> Self {
        Self {
            permission: acl.permission.name(),
            principal: acl.principal.to_string(),
            operation: acl.operation.name(),
            resource: acl.resource.name(),
            name: acl.name.to_string(),
            pattern: acl.pattern.name(),
            host: acl.host.to_string(),
        }
    }
}

/// Adds the results of another filter without duplicates.
pub fn merge(found: &mut Vec<v1::Acl>, more: Vec<v1::Acl>) {
    for acl in more {
        if !found.contains(&acl) {
            found.push(acl);
        }
    }
}

pub fn table(entries: &[Entry]) -> String {
    let mut rows =
        Rows::new(&["permission", "principal", "operation", "resource", "name", "pattern", "host"]);
    for entry in entries {
        rows.add([
            entry.permission,
            &one_line(&entry.principal),
            entry.operation,
            entry.resource,
            &one_line(&entry.name),
            entry.pattern,
            &entry.host,
        ]);
    }
    rows.render()
}
