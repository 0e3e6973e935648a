//! A redrive is a retry for one group, but a write for every reader of its destination. These rules refuse
//! the records that would harm those readers.

use std::sync::Arc;

use vltava_broker_core::cluster_time::HoldReason;
use vltava_broker_core::configs;
use vltava_broker_core::requests::schema_ids::SchemaIdCheck;
use vltava_broker_core::requests::target::delivery_chain;
use vltava_broker_core::state::BrokerState;
use vltava_coordinator::GroupId;
use vltava_metadata::TopicImage;
use vltava_model::batch::{BatchBuilder, Compression, Record};
use vltava_model::seeded::{SeededBug, seeded};
use vltava_model::{ErrorCode, Refusal, TopicId};

use super::encoder::BatchEncoder;
use super::headers::{Letter, TransactionState};
use super::originals::Originals;
use super::topic::is_dead_letter_topic_of;

/// A redriven record gets this broker's time. With a clock that is behind, its time to live would be over at once.
pub fn check_clock(state: &BrokerState, group: &GroupId) -> Result<(), Refusal> {
    if let Err(why @ (HoldReason::Unconfirmed | HoldReason::Disagreement)) = state.clock.certain_ms()
        && configs::share_group(&state.image(), &state.options, group.as_str()).record_ttl_ms.is_some()
    {
        let message = format!("a group with share.record.ttl.ms cannot redrive records now: {why}");
        return Err(Refusal::new(ErrorCode::LeaderNotAvailable, message));
    }
    Ok(())
}

/// `record` does not have the header `redriven-for` yet.
pub async fn check_destination(
    state: &Arc<BrokerState>,
    topic: &TopicImage,
    record: &Record,
) -> Result<(), Refusal> {
    let name = &topic.name;
    if topic.is_internal {
        return Err(Refusal::internal_topic(name));
    }
    check_not_mirrored(state, topic.id)?;
    check_not_compacted(state, topic)?;
    let config = state.topic_config(topic.id);
    if config.delivery.is_some()
        && !config.allows_unsafe_redrive
        && vltava_schedule::is_replacement(&record.headers)
    {
        let message = format!(
            "the record has the header deliver-replace, so it would replace newer records that wait in topic \
             '{name}': send it to another topic with --to, or set unsafe.redrive.enable=true on this one"
        );
        return Err(Refusal::new(ErrorCode::PolicyViolation, message));
    }
    let encoder = BatchEncoder::for_topic(state, topic.id);
    if !encoder.fits(record).await {
        let message = format!(
            "the record exceeds the {} bytes that topic '{name}' accepts: raise its max.message.bytes, or send the \
             record to another topic with --to",
            encoder.bytes_max
        );
        return Err(Refusal::new(ErrorCode::MessageTooLarge, message));
    }
    let Some(mut check) = SchemaIdCheck::for_topic(state, topic.id, &config) else { return Ok(()) };
    let mut builder = BatchBuilder::new(Compression::None);
    builder.append(0, record.key.as_deref(), record.value.as_deref(), &record.headers)?;
    let batch = builder.build_batch();
    batch.visit(|record| check.visit(&record))?;
    check.finish(state, &batch, tokio::time::Instant::now()).await.map_err(|invalid| invalid.refusal)
}

/// A step whose append is refused stays saved, and would be carried out after the promotion. For a dead-letter topic,
/// the mirror would also overwrite which dead letters are done.
pub fn check_not_mirrored(state: &BrokerState, id: TopicId) -> Result<(), Refusal> {
    let image = state.image();
    let Some(topic) = image.topic(id).filter(|_| image.mirrors().is_read_only(id)) else { return Ok(()) };
    let message = format!(
        "topic '{}' is a read-only copy in a mirror: run this command at the source, or promote the topic first",
        topic.name
    );
    Err(Refusal::new(ErrorCode::PolicyViolation, message))
}

/// Looking for a newer record with the key would not be enough, because one can arrive before the append.
pub fn check_not_compacted(state: &BrokerState, topic: &TopicImage) -> Result<(), Refusal> {
    let image = state.image();
    for topic in delivery_chain(state, &image, topic) {
        let config = state.topic_config(topic.id);
        if config.cleanup.compact
            && !config.allows_unsafe_redrive
            && !seeded(SeededBug::RedrivesOverNewerValues)
        {
            let message = format!(
                "topic '{}' is compacted, so a redrive could overwrite a newer value or revive a deleted key: use \
                 --to with a topic that has cleanup.policy=delete, and let the group read that. If no key has a \
                 newer record, set unsafe.redrive.enable=true on the compacted topic",
                topic.name
            );
            return Err(Refusal::new(ErrorCode::PolicyViolation, message));
        }
    }
    Ok(())
}

/// In the group's own dead-letter topic, a record would be neither a job nor an open dead letter.
pub fn check_not_dead_letter_topic(
    state: &BrokerState,
    group: &GroupId,
    topic: &TopicImage,
) -> Result<(), Refusal> {
    let image = state.image();
    let own = delivery_chain(state, &image, topic)
        .find(|it| is_dead_letter_topic_of(state, group.as_str(), &it.name));
    let Some(own) = own else { return Ok(()) };
    let message = format!(
        "'{}' is the dead-letter topic of group '{group}', where the record would be neither retried nor listed: \
         choose another topic with --to, or omit that flag",
        own.name
    );
    Err(Refusal::new(ErrorCode::PolicyViolation, message))
}

/// Why `read_committed` consumers must not see the record, if they must not.
///
/// # Errors
/// When the original's partition can't be read now.
pub async fn transaction_refusal(
    originals: &mut Originals<'_>,
    letter: &Letter,
) -> Result<Option<Refusal>, Refusal> {
    if seeded(SeededBug::RedrivesAborted) {
        return Ok(None);
    }
    let current = match letter.transaction {
        Some(TransactionState::Open) | None => originals.transaction_of(letter).await?,
        ended => ended,
    };
    let message = match (current, letter.transaction) {
        (Some(TransactionState::Committed), _) | (None, None) => return Ok(None),
        (Some(TransactionState::Aborted), _) => {
            "the record's transaction was aborted, and a redrive would show it to read_committed consumers: discard \
             it, and set share.isolation.level=read_committed on the group"
        }
        (Some(TransactionState::Open), _) => {
            "the record's transaction, or an earlier one in its partition, is still open: retry when it has ended"
        }
        (None, Some(_)) => {
            "the record was dead-lettered during its transaction, whose outcome is unknown because the original was \
             deleted: inspect it with `vltava dead-letters show`, and produce it again if it is valid"
        }
    };
    Ok(Some(Refusal::new(ErrorCode::PolicyViolation, message)))
}

#[cfg(test)]
mod tests {
    use vltava_broker_testing as testing;
    use vltava_metadata::{ConfigTarget, Image, record};
    use vltava_model::{ClusterId, Level, MetadataOffset};
    use vltava_storage::MemoryStorage;

    use super::*;

    #[tokio::test]
    async fn only_a_group_with_a_time_to_live_needs_a_confirmed_clock() {
        let state = testing::state(&MemoryStorage::new());
        let ttl =
            record::config(&ConfigTarget::Group("expiring".into()), "share.record.ttl.ms", Some("60000"));
        let records = [record::cluster(ClusterId::new(5)), record::level(Level::HIGHEST), ttl];
        state.image.store(Arc::new(Image::empty().replayed(MetadataOffset::ZERO, &records).unwrap()));
        let may_redrive = || ["plain", "expiring"].map(|group| check_clock(&state, &group.into()).is_ok());
        assert_eq!(may_redrive(), [true, false]);
        state.clock.update(state.node_id, &[], 1);
        assert_eq!(may_redrive(), [true, true]);
    }
}
