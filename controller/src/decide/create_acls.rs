//! Creates ACLs.

use std::collections::BTreeSet;

use vltava_metadata::access::{acl_from_proto, canonical_host};
use vltava_metadata::record;
use vltava_model::Level;
use vltava_model::access::Acl;
use vltava_proto::v1::{self, AclResult, CreateAclsRequest, CreateAclsResponse};

use super::access_rules::{check_level, check_names, invalid, malformed, too_many};
use super::{Decision, Refusal, View};

/// How many ACLs a cluster may have: each node keeps all of them, sorted for authorisation.
const ACLS_MAX: usize = vltava_metadata::AccessImage::ENTRIES_MAX;

/// Adds ACLs; each succeeds or fails by itself. An existing one is no error.
///
/// # Errors
/// UNSUPPORTED_VERSION while the cluster's feature level is too low.
pub fn decide(view: &View, request: &CreateAclsRequest) -> Result<Decision<CreateAclsResponse>, Refusal> {
    check_level(view)?;
    let known = view.image.access();
    let mut new = BTreeSet::new();
    let mut add = |acl: &v1::Acl| {
        let acl = check(view, acl)?;
        if known.contains(&acl) || new.contains(&acl) {
            return Ok(());
        }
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
fn check(view: &View, acl: &v1::Acl) -> Result<Acl, Refusal> {
    check_names([&*acl.name, &*acl.principal, &*acl.host])?;
    let acl = acl_from_proto(acl).map_err(malformed)?;
    if canonical_host(&acl.host).is_none() && view.image.level() < Level::ACL_HOST_NAMES {
        let what = format!(
            "{} is not an IP address: other hosts are accepted only after `vltava upgrade finalize`, and \
             never match a client",
            acl.host
        );
        return Err(invalid(what));
    }
    Ok(acl)
}
