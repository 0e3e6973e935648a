//! What `remote.storage.enable` needs of a topic's other configs. The rules are Kafka's, but for `deliver.to`.

use vltava_metadata::ConfigTarget;
use vltava_model::ErrorCode;
use vltava_model::configs::ConfigKey;
use vltava_model::configs::table::{
    CLEANUP_POLICY, DELIVER_TO, LOCAL_RETENTION_BYTES, LOCAL_RETENTION_MS, REMOTE_LOG_COPY_DISABLE,
    REMOTE_LOG_DELETE_ON_DISABLE, REMOTE_STORAGE_ENABLE, RETENTION_BYTES, RETENTION_MS,
};

use super::{Refusal, View};

/// `own` looks up the configs that the topic is to have. Their values are valid.
pub(super) fn check<'a>(
    view: &View,
    topic: &str,
    own: impl Fn(&str) -> Option<&'a str>,
) -> Result<(), Refusal> {
    let invalid = |what: String| Err(Refusal::new(ErrorCode::InvalidConfig, what));
    let known = view.image.configs();
    let value = |key: &ConfigKey| {
        let default = known
            .value(&ConfigTarget::Cluster, key.cluster_name)
            .or_else(|| view.settings.in_file(key.cluster_name));
        own(key.name()).map_or_else(|| default.unwrap_or(key.default).to_owned(), str::to_owned)
    };
    let name = REMOTE_STORAGE_ENABLE.name();
    if !is_true(&value(&REMOTE_STORAGE_ENABLE)) {
        let was_enabled = known.value(&ConfigTarget::Topic(topic.into()), name).is_some_and(is_true);
        if was_enabled && !is_true(&value(&REMOTE_LOG_DELETE_ON_DISABLE)) {
            return invalid(format!(
                "turning {name} off deletes the records that only the store has: set remote.log.delete.on.disable=true \
                 with it, or keep them and stop copying by remote.log.copy.disable=true"
            ));
        }
        return Ok(());
    }
    if value(&CLEANUP_POLICY).contains("compact") {
        return invalid(format!(
            "{name} needs cleanup.policy=delete: records in the store are not compacted"
        ));
    }
    if !value(&DELIVER_TO).trim().is_empty() {
        return invalid(format!("{name} and deliver.to exclude each other: enable it on the target instead"));
    }
    for (local_key, total_key) in
        [(&LOCAL_RETENTION_MS, &RETENTION_MS), (&LOCAL_RETENTION_BYTES, &RETENTION_BYTES)]
    {
        let (local_name, total_name) = (local_key.name(), total_key.name());
        let [local, total] = [local_key, total_key].map(|key| value(key).trim().parse::<i64>().unwrap_or(-1));
        if local == -2 || local == total {
            continue;
        }
        if total >= 0 && (local == -1 || local > total) {
            return invalid(format!(
                "{local_name} ({local}) keeps more than {total_name} ({total}): lower it, or set it to -2"
            ));
        }
        if is_true(&value(&REMOTE_LOG_COPY_DISABLE)) {
            return invalid(format!(
                "with remote.log.copy.disable new records stay on the brokers' disks as long as {total_name} says: set \
                 {local_name} to -2, and make sure that the disks have enough space"
            ));
        }
    }
    Ok(())
}

/// Refuses a default cleanup policy that a tiered topic would inherit but can't have.
pub(super) fn check_default_policy(view: &View, policy: &str) -> Result<(), Refusal> {
    if !policy.contains("compact") {
        return Ok(());
    }
    let heir = view.image.stored_topics().find(|topic| {
        let own = |key: &ConfigKey| view.image.own_config(topic, key.name());
        own(&REMOTE_STORAGE_ENABLE).is_some_and(is_true) && own(&CLEANUP_POLICY).is_none()
    });
    let Some(topic) = heir else { return Ok(()) };
    let what = format!(
        "the tiered topic {} would inherit cleanup.policy={policy}, but records in the store are not compacted: set \
         cleanup.policy=delete on each tiered topic first, and purge deleted ones",
        topic.name
    );
    Err(Refusal::new(ErrorCode::InvalidConfig, what))
}

fn is_true(text: &str) -> bool {
    text.trim().eq_ignore_ascii_case("true")
}
