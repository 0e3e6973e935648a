//! What `deliver.to` needs of a topic's other configs, and of other topics.

use std::collections::BTreeMap;

use vltava_metadata::ConfigTarget;
use vltava_model::ErrorCode;
use vltava_model::configs::table::{CLEANUP_POLICY, DELIVER_TO};

use super::{Refusal, View};

/// A longer chain counts as a loop, so that each check takes little time.
const HOPS_MAX: usize = 100;

/// `own` looks up the configs that the topic is to have. `created` has the targets of the topics that the same request
/// creates.
pub(super) fn check<'a>(
    view: &View,
    topic: &str,
    own: impl Fn(&str) -> Option<&'a str>,
    created: &BTreeMap<String, String>,
) -> Result<(), Refusal> {
    let invalid = |what| Err(Refusal::new(ErrorCode::InvalidConfig, what));
    let name = DELIVER_TO.name();
    let Some(target) = own(name).filter(|target| !target.is_empty()) else { return Ok(()) };
    if own(CLEANUP_POLICY.name()).is_some_and(|policy| policy.contains("compact")) {
        return invalid(format!(
            "{name} and cleanup.policy=compact exclude each other: all records of a key are delivered, unless a later one \
             has the header deliver-replace"
        ));
    }
    let mut chain = vec![topic, target];
    while let Some(last) = chain.last().copied().filter(|last| *last != topic) {
        let known = || view.image.configs().value(&ConfigTarget::Topic(last.into()), name);
        match created.get(last).map(String::as_str).or_else(known).filter(|next| !next.is_empty()) {
            None => return Ok(()),
            Some(_) if chain.len() > HOPS_MAX => {
                return invalid(format!("{name} would send records through more than {HOPS_MAX} topics"));
            }
            Some(next) => chain.push(next),
        }
    }
    invalid(format!("{name} would send records in a loop: {}", chain.join(" -> ")))
}
