//! Deletes ACLs.

use std::collections::BTreeMap;

use vltava_metadata::access::{acl_to_proto, filter_from_proto};
use vltava_metadata::record;
use vltava_model::access::{Acl, AclFilter, PatternFilter};
use vltava_proto::v1::{AclResult, DeleteAclsRequest, DeleteAclsResponse};

use super::access_rules::{invalid, malformed};
use super::{Decision, Refusal, View};

/// How many filters of a request may need a scan of all ACLs. With the most ACLs that a cluster may have,
/// this takes a good part of a second, in which nothing else is decided.
const SCANS_MAX: usize = 1_000;

/// Deletes the ACLs that the filters match; each filter succeeds or fails by itself. An ACL that several
/// filters match is reported for the first.
///
/// # Errors
/// INVALID_REQUEST for too many filters that do not name one ACL each.
pub fn decide(view: &View, request: &DeleteAclsRequest) -> Result<Decision<DeleteAclsResponse>, Refusal> {
    let known = view.image.access();
    let mut results = Vec::with_capacity(request.filters.len());
    let mut scans = Vec::new();
    // Each ACL with the index of the filter that deletes it.
    let mut matched: BTreeMap<Acl, usize> = BTreeMap::new();
    for (at, filter) in request.filters.iter().enumerate() {
        let filter = filter_from_proto(filter).map_err(malformed);
        results.push(AclResult { error: filter.as_ref().err().map(Into::into), deleted: Vec::new() });
        let Ok(filter) = filter else { continue };
        match exact_acl(&filter) {
            Some(acl) if known.contains(&acl) => drop(matched.entry(acl).or_insert(at)),
            Some(_) => {}
            None => scans.push((at, filter)),
        }
    }
    if scans.len() > SCANS_MAX {
        return Err(invalid(format!(
            "a request can have at most {SCANS_MAX} filters that do not specify every field of an ACL: \
             send several requests"
        )));
    }
    if !scans.is_empty() {
        for acl in known.acls() {
            let Some((at, _)) = scans.iter().find(|(_, filter)| filter.matches(acl)) else { continue };
            let first = matched.entry(acl.clone()).or_insert(*at);
            *first = (*first).min(*at);
        }
    }
    for (acl, at) in &matched {
        results[*at].deleted.push(acl_to_proto(acl));
    }
    let records = match request.validate_only {
        true => Vec::new(),
        false => matched.keys().map(record::acl_removed).collect(),
    };
    let mut decision = Decision { records, response: DeleteAclsResponse { results, metadata_offset: 0 } };
    decision.response.metadata_offset = decision.offset_after(view).get();
    Ok(decision)
}

/// The only ACL that a filter can match, if it specifies every field.
fn exact_acl(filter: &AclFilter) -> Option<Acl> {
    let PatternFilter::Exactly(pattern) = filter.pattern else { return None };
    Some(Acl {
        resource: filter.resource?,
        pattern,
        name: filter.name.clone()?,
        principal: filter.principal.clone()?,
        host: filter.host.clone()?,
        operation: filter.operation?,
        permission: filter.permission?,
    })
}
