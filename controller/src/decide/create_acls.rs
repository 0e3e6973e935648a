//! Creates ACLs.

use std::collections::BTreeSet;

use vltava_metadata::access::acl_from_proto;
use vltava_metadata::record;
use vltava_model::Level;
use vltava_model::access::{Acl, AclHost};
use vltava_proto::v1::{self, AclResult, CreateAclsRequest, CreateAclsResponse};

use super::access_rules::{check_names, invalid, malformed, require_level, too_many};
use super::{Decision, Refusal, View};

/// How many ACLs a cluster may have: each node keeps all of them, sorted for authorisation.
const ACLS_MAX: usize = vltava_metadata::AccessImage::ENTRIES_MAX;

/// Adds ACLs; each succeeds or fails by itself. An existing one is no error.
pub fn decide(view: &View, request: &CreateAclsRequest) -> Result<Decision<CreateAclsResponse>, Refusal> {
    let known = view.image.access();
    let mut new = BTreeSet::new();
    let mut add = |acl: &v1::Acl| {
        let acl = check(acl)?;
        if known.contains(&acl) || new.contains(&acl) {
            return Ok(());
        }
        check_subnet(&acl.host, view.image.level())?;
        if known.acl_count() + new.len() >= ACLS_MAX {
            return Err(too_many(ACLS_MAX, "ACLs: replace several with a prefixed or wildcard ACL"));
        }
        new.insert(acl);
        Ok(())
    };
    let results = request
        .acls
        .iter()
        .map(|acl| AclResult { error: add(acl).err().map(Into::into), deleted: Vec::new() })
        .collect();
    let records = new.iter().map(record::acl).collect();
    let mut decision = Decision { records, response: CreateAclsResponse { results, metadata_offset: 0 } };
    decision.response.metadata_offset = decision.offset_after(view).get();
    Ok(decision)
}

/// Validates an ACL. One without any effect, such as Write on a group, is accepted: Kafka accepts it, so
/// lists imported from Kafka contain some.
fn check(acl: &v1::Acl) -> Result<Acl, Refusal> {
    check_names([&*acl.name, &*acl.principal, &*acl.host])?;
    acl_from_proto(acl).map_err(malformed)
}

fn check_subnet(host: &str, level: Level) -> Result<(), Refusal> {
    if !AclHost::is_subnet(host) {
        return Ok(());
    }
    if AclHost::parse(host).is_none() {
        let advice = "write an IP address and a prefix length, such as 10.0.0.0/8 or 2001:db8::/32";
        return Err(invalid(format!("the host {host:?} is not a valid subnet: {advice}")));
    }
    require_level(level, Level::ACL_SUBNETS, "an ACL for a subnet")
}
