//! Records who sets `deliver.to`: leaders deliver only while that user may write to the target.

use std::collections::HashMap;

use vltava_access::Caller;
use vltava_model::configs::table::{DELIVER_SET_BY, DELIVER_TO};
use vltava_proto::v1::{AlterConfigsRequest, CreateTopicsRequest};

/// Drops what the request itself says of the author: tools copy all configs of a topic.
fn sign(caller: &Caller, configs: &mut HashMap<String, String>) {
    configs.remove(DELIVER_SET_BY.name());
    if configs.get(DELIVER_TO.name()).is_some_and(|target| !target.trim().is_empty()) {
        configs.insert(DELIVER_SET_BY.name().to_owned(), format!("{}@{}", caller.principal, caller.host));
    }
}

pub(super) fn of_new_topics(caller: &Caller, request: &mut CreateTopicsRequest) {
    request.topics.iter_mut().for_each(|topic| sign(caller, &mut topic.configs));
}

pub(super) fn of_changed_configs(caller: &Caller, request: &mut AlterConfigsRequest) {
    let (to, set_by) = (DELIVER_TO.name(), DELIVER_SET_BY.name());
    sign(caller, &mut request.set);
    request.clear.retain(|name| name != set_by);
    let is_changed = request.set.contains_key(to) || request.clear.iter().any(|name| name == to);
    if is_changed && !request.set.contains_key(set_by) {
        request.clear.push(set_by.to_owned());
    }
}
