//! Changes a mirror or its topics. The controller never contacts a source: brokers report what they found there.

mod new_topics;
mod replacement;
mod settings;
mod transitions;
mod truncations;

use vltava_model::ErrorCode;
use vltava_proto::v1::change_mirror_request::Change;
use vltava_proto::v1::{ChangeMirrorRequest, ChangeMirrorResponse};

use super::{Decision, Refusal, View, offset_after};

/// How many earlier ids of a topic are recorded.
const FORMER_IDS_MAX: usize = 16;

/// # Errors
/// RESOURCE_NOT_FOUND for an unknown mirror; INVALID_UPDATE_VERSION after a concurrent change; POLICY_VIOLATION
/// for a change that the current state forbids.
pub fn decide(view: &View, request: &ChangeMirrorRequest) -> Result<Decision<ChangeMirrorResponse>, Refusal> {
    let name = request.name.as_str();
    let mirror = view.image.mirrors().get(name).ok_or_else(|| {
        let what = format!("there is no mirror named {name:?}: see `vltava mirror list`");
        Refusal::new(ErrorCode::ResourceNotFound, what)
    });
    let mut topics = Vec::new();
    let mut records = match request.change.as_ref().ok_or_else(|| invalid("the request has no change"))? {
        Change::Put(record) => settings::put(view, name, record)?,
        Change::Delete(_) => settings::delete(view, name)?,
        Change::CreateTopics(new) => {
            let decision = new_topics::create(view, mirror?, &new.topics);
            topics = decision.response;
            decision.records
        }
        Change::ReplaceTopic(replacement) => {
            let decision = replacement::decide(view, mirror?, replacement)?;
            topics = decision.response;
            decision.records
        }
        Change::Transitions(changes) => transitions::apply(view, mirror?, &changes.topics)?,
        Change::Missed(report) => transitions::record_missed(view, mirror?, report)?,
        Change::MissedTombstones(id) => transitions::record_missed_tombstones(view, mirror?, id)?,
        Change::LateWrites(report) => transitions::record_late_writes(view, mirror?, report)?,
    };
    if request.validate_only {
        records.clear();
    }
    let metadata_offset = offset_after(view, records.len()).get();
    Ok(Decision { records, response: ChangeMirrorResponse { metadata_offset, topics } })
}

fn invalid(what: impl ToString) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, what.to_string())
}

fn forbidden(what: String) -> Refusal {
    Refusal::new(ErrorCode::PolicyViolation, what)
}
