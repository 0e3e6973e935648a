//! A dead-letter topic must not be compacted: it would keep only the last failure of each key, and reject dead
//! letters without one. Topics that earlier releases allowed keep working, with a health warning.

use vltava_metadata::ConfigTarget;
use vltava_model::ErrorCode;
use vltava_model::configs::table::{CLEANUP_POLICY, DEAD_LETTER_GROUP_ENABLE, RESTORE_IN_PROGRESS};

use super::{Refusal, View};

/// `own` looks up the configs that the topic is to have.
pub(super) fn check<'a>(
    view: &View,
    topic: &str,
    own: impl Fn(&str) -> Option<&'a str>,
) -> Result<(), Refusal> {
    let target = ConfigTarget::Topic(topic.into());
    let current = |name: &str| view.image.configs().value(&target, name);
    let restoring = RESTORE_IN_PROGRESS.name();
    // A backup must be restorable with the configs that it has.
    let is_exempt = is_true(own(restoring)) || is_true(current(restoring)) || is_conflict(view, current);
    if !is_exempt && is_conflict(view, own) { Err(refusal(topic)) } else { Ok(()) }
}

/// Refuses a new default cleanup policy that would make a dead-letter topic compacted.
pub(super) fn check_default_policy(view: &View, policy: &str) -> Result<(), Refusal> {
    if !policy.contains("compact") || is_default_compacted(view) {
        return Ok(());
    }
    let heir = view.image.topics().find(|topic| {
        is_true(view.image.own_config(topic, DEAD_LETTER_GROUP_ENABLE.name()))
            && view.image.own_config(topic, CLEANUP_POLICY.name()).is_none()
    });
    heir.map_or(Ok(()), |topic| Err(refusal(&topic.name)))
}

fn is_conflict<'a>(view: &View, own: impl Fn(&str) -> Option<&'a str>) -> bool {
    is_true(own(DEAD_LETTER_GROUP_ENABLE.name()))
        && own(CLEANUP_POLICY.name())
            .map_or_else(|| is_default_compacted(view), |policy| policy.contains("compact"))
}

fn is_default_compacted(view: &View) -> bool {
    let name = CLEANUP_POLICY.cluster_name;
    let policy =
        view.image.configs().value(&ConfigTarget::Cluster, name).or_else(|| view.settings.in_file(name));
    policy.is_some_and(|policy| policy.contains("compact"))
}

fn is_true(value: Option<&str>) -> bool {
    value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

fn refusal(topic: &str) -> Refusal {
    let message = format!(
        "a dead-letter topic can't be compacted, because that would delete open dead letters: set \
         cleanup.policy=delete on topic {topic}, with retention.ms=-1 to keep its records indefinitely"
    );
    Refusal::new(ErrorCode::InvalidConfig, message)
}
