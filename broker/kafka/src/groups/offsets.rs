//! OffsetFetch and OffsetDelete.

use std::sync::Arc;

use vltava_broker_core::requests::{Operation, Resource, TopicRef, authorise, may, target};
use vltava_broker_groups::groups::requests as groups;
use vltava_broker_groups::groups::{deleted_topics, offset_changes};
use vltava_coordinator::{Coordinator, GroupId, MemberId, OffsetAndMetadata, OffsetKey};
use vltava_kafka::messages::offset_delete_request::{
    OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use vltava_kafka::messages::offset_delete_response::{
    OffsetDeleteResponse, OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use vltava_kafka::messages::offset_fetch_request::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use vltava_kafka::messages::offset_fetch_response::{
    OffsetFetchResponse, OffsetFetchResponseGroup, OffsetFetchResponsePartition,
    OffsetFetchResponsePartitions, OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use vltava_metadata::Image;
use vltava_model::{ErrorCode, PartitionIndex, Refusal, TopicId};

use super::topic;
use crate::context::Context;
use crate::errors::{self, NONE};

/// The first version that names topics by id.
const BY_ID: i16 = 10;
/// The first version with several groups.
const BATCHED: i16 = 8;

/// Returns committed offsets. An unknown group has none, which is no error.
pub async fn fetch(context: &Context, request: OffsetFetchRequest) -> OffsetFetchResponse {
    let require_stable = request.require_stable;
    if context.version >= BATCHED {
        let mut groups = Vec::with_capacity(request.groups.len());
        for group in request.groups {
            groups.push(fetch_group(context, group, require_stable).await);
        }
        return OffsetFetchResponse { groups, ..OffsetFetchResponse::default() };
    }
    let topics = request.topics.map(|topics| topics.into_iter().map(batched_topic).collect());
    let group =
        OffsetFetchRequestGroup { group_id: request.group_id, topics, ..OffsetFetchRequestGroup::default() };
    let group = fetch_group(context, group, require_stable).await;
    let topics = group.topics.into_iter().map(|topic| OffsetFetchResponseTopic {
        name: topic.name,
        partitions: topic
            .partitions
            .into_iter()
            .map(|at| OffsetFetchResponsePartition {
                partition_index: at.partition_index,
                committed_offset: at.committed_offset,
                committed_leader_epoch: at.committed_leader_epoch,
                metadata: at.metadata,
                error_code: at.error_code,
            })
            .collect(),
    });
    OffsetFetchResponse {
        topics: topics.collect(),
        error_code: group.error_code,
        ..OffsetFetchResponse::default()
    }
}

fn batched_topic(
    topic: vltava_kafka::messages::offset_fetch_request::OffsetFetchRequestTopic,
) -> OffsetFetchRequestTopics {
    let name = topic.name;
    let partition_indexes = topic.partition_indexes;
    OffsetFetchRequestTopics { name, partition_indexes, ..OffsetFetchRequestTopics::default() }
}

async fn fetch_group(
    context: &Context,
    requested: OffsetFetchRequestGroup,
    require_stable: bool,
) -> OffsetFetchResponseGroup {
    let group = GroupId::from(&*requested.group_id);
    // Some clients outside the group send an empty id and epoch 0 instead of null and -1.
    let member =
        requested.member_id.filter(|id| !id.is_empty() || requested.member_epoch > 0).map(MemberId::from);
    let reader = OffsetReader { member, epoch: requested.member_epoch, require_stable };
    let topics = match requested.topics {
        None => fetch_all(context, &group, reader).await,
        Some(topics) => fetch_some(context, &group, reader, topics).await,
    };
    match topics {
        Ok(topics) => OffsetFetchResponseGroup {
            group_id: requested.group_id,
            topics,
            ..OffsetFetchResponseGroup::default()
        },
        Err((refusal, topics)) => {
            let error_code = errors::code(&refusal);
            // Unlike in Kafka, the partitions repeat the error after version 1 too, because aiokafka and older
            // releases of Sarama read only theirs. aiokafka takes a missing partition for one without an offset,
            // and skips to its end.
            let topics = if context.version < BATCHED { refuse(topics, error_code) } else { Vec::new() };
            OffsetFetchResponseGroup { group_id: requested.group_id, topics, error_code }
        }
    }
}

/// The client that fetches offsets.
struct OffsetReader {
    /// Set if a member fetches its own offsets; other clients need no membership.
    member: Option<MemberId>,
    epoch: i32,
    /// Whether the client would rather retry than get an offset that an open transaction may replace.
    require_stable: bool,
}

impl OffsetReader {
    fn check(&self, groups: &Coordinator, group: &GroupId) -> Result<(), ErrorCode> {
        self.member.as_ref().map_or(Ok(()), |member| groups.check_fetch(group, member, self.epoch))
    }

    /// Fails if the client requires stable offsets and this partition has a pending one.
    fn check_stable(&self, groups: &Coordinator, group: &GroupId, key: &OffsetKey) -> Result<(), ErrorCode> {
        match self.require_stable && groups.is_pending(group, key) {
            true => Err(ErrorCode::UnstableOffsetCommit),
            false => Ok(()),
        }
    }
}

/// Adds a message to a group-level error.
fn refused(group: &GroupId, code: ErrorCode) -> Refusal {
    Refusal::new(
        code,
        format!("offsets of group '{group}' are fetched by a client that is not a member in this epoch"),
    )
}

type FetchResult = Result<Vec<OffsetFetchResponseTopics>, (Refusal, Vec<OffsetFetchRequestTopics>)>;

fn refuse(topics: Vec<OffsetFetchRequestTopics>, error_code: i16) -> Vec<OffsetFetchResponseTopics> {
    let refused = |topic: OffsetFetchRequestTopics| OffsetFetchResponseTopics {
        name: topic.name,
        topic_id: topic.topic_id,
        partitions: topic.partition_indexes.into_iter().map(|index| no_offset(index, error_code)).collect(),
    };
    topics.into_iter().map(refused).collect()
}

fn no_offset(partition_index: i32, error_code: i16) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions {
        partition_index,
        committed_offset: -1,
        committed_leader_epoch: -1,
        metadata: Some(String::new()),
        error_code,
    }
}

fn committed_offset(partition_index: i32, committed: &OffsetAndMetadata) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions {
        partition_index,
        committed_offset: committed.offset.get() as i64,
        committed_leader_epoch: committed.leader_epoch.map_or(-1, |epoch| epoch.get() as i32),
        metadata: Some(committed.metadata.to_string()),
        error_code: NONE,
    }
}

/// All committed offsets of a group, by topic.
async fn fetch_all(context: &Context, group: &GroupId, reader: OffsetReader) -> FetchResult {
    let id = group.clone();
    let all = groups::ask_any(context.groups(), &context.caller, Operation::Describe, group, move |turn| {
        reader.check(turn.groups, &id)?;
        let stable = |key: &OffsetKey| reader.check_stable(turn.groups, &id, key);
        let all = turn.groups.all_committed(&id);
        Ok(all.map(|(key, committed)| (key.clone(), committed.clone(), stable(key))).collect::<Vec<_>>())
    });
    let all = all.await.and_then(|all| all.map_err(|code| refused(group, code)));
    let all = all.map_err(|refusal| (refusal, Vec::new()))?;
    let image = context.state.image();
    let mut topics: Vec<OffsetFetchResponseTopics> = Vec::new();
    let is_visible = |(key, committed, _): &(OffsetKey, OffsetAndMetadata, _)| {
        is_of_current_topic(&image, key, committed)
            && !deleted_topics::is_dormant(&image, key)
            && may(&context.caller, Operation::Describe, &Resource::Topic(&key.topic))
    };
    for (key, committed, stable) in all.into_iter().filter(is_visible) {
        if topics.last().is_none_or(|last| *last.name != *key.topic) {
            // A deleted topic has no id to report.
            let id = image.topic_named(&key.topic).map(|topic| topic.id);
            if id.is_none() && context.version >= BY_ID {
                continue;
            }
            let topic_id = id.map(TopicId::to_bytes).unwrap_or_default();
            topics.push(OffsetFetchResponseTopics {
                name: key.topic.to_string(),
                topic_id,
                partitions: Vec::new(),
            });
        }
        if let Some(topic) = topics.last_mut() {
            let index = key.partition.get() as i32;
            topic.partitions.push(match stable {
                Ok(()) => committed_offset(index, &committed),
                Err(code) => no_offset(index, code.number()),
            });
        }
    }
    Ok(topics)
}

/// Whether an offset belongs to the topic that now has its name, or to a deleted one; not to one that was
/// deleted and recreated.
fn is_of_current_topic(image: &Image, key: &OffsetKey, committed: &OffsetAndMetadata) -> bool {
    image.topic_named(&key.topic).is_none_or(|topic| committed.topic_id.is_none_or(|id| id == topic.id))
}

async fn fetch_some(
    context: &Context,
    group: &GroupId,
    reader: OffsetReader,
    requested: Vec<OffsetFetchRequestTopics>,
) -> FetchResult {
    // A deleted topic may still have offsets, which only a request by name can get.
    let name = |requested: &OffsetFetchRequestTopics| {
        if context.version >= BY_ID {
            let requested = TopicRef { id: TopicId::from_slice(&requested.topic_id), name: "" };
            topic(context, Operation::Describe, requested).map(|topic| topic.name)
        } else {
            authorise(&context.caller, Operation::Describe, &Resource::Topic(&requested.name))?;
            Ok(Arc::from(&*requested.name))
        }
    };
    let names: Vec<Result<Arc<str>, Refusal>> = requested.iter().map(name).collect();
    let keys = requested.iter().zip(&names).flat_map(|(requested, name)| {
        requested.partition_indexes.iter().map(move |index| {
            let topic = name.as_ref().ok()?.clone();
            Some(OffsetKey { topic, partition: PartitionIndex::new(u32::try_from(*index).ok()?) })
        })
    });
    let keys: Vec<Option<OffsetKey>> = keys.collect();
    let id = group.clone();
    let mut image = context.state.image();
    let mut is_caught_up = false;
    if image.has_lost_names() && names.iter().flatten().any(|name| image.topic_named(name).is_none()) {
        // The client may know that a topic was restored. Without its offsets it would start anew.
        is_caught_up = context.state.read_index.catch_up_once().await;
        image = context.state.image();
    }
    let committed =
        groups::ask_any(context.groups(), &context.caller, Operation::Describe, group, move |turn| {
            let committed = |key: &Option<OffsetKey>| -> Result<Option<OffsetAndMetadata>, ErrorCode> {
                let is_hidden = |key: &&OffsetKey| is_caught_up && deleted_topics::is_dormant(&image, key);
                let Some(key) = key.as_ref().filter(|key| !is_hidden(key)) else { return Ok(None) };
                reader.check_stable(turn.groups, &id, key)?;
                let committed = turn.groups.committed(&id, key);
                Ok(committed.filter(|committed| is_of_current_topic(&image, key, committed)).cloned())
            };
            reader.check(turn.groups, &id)?;
            Ok(keys.iter().map(committed).collect::<Vec<_>>())
        });
    let committed = committed.await.and_then(|results| results.map_err(|code| refused(group, code)));
    let mut committed = match committed {
        Ok(committed) => committed.into_iter(),
        Err(refusal) => return Err((refusal, requested)),
    };
    let topics = requested.into_iter().zip(names).map(|(requested, name)| {
        let error_code = name.as_ref().map_or_else(errors::code, |_| NONE);
        let partitions = requested.partition_indexes.into_iter().map(|index| match committed.next() {
            Some(Ok(Some(committed))) => committed_offset(index, &committed),
            Some(Err(code)) => no_offset(index, code.number()),
            Some(Ok(None)) | None => no_offset(index, error_code),
        });
        let partitions = partitions.collect();
        OffsetFetchResponseTopics { name: requested.name, topic_id: requested.topic_id, partitions }
    });
    Ok(topics.collect())
}

/// Deletes offsets of a group, except those of topics that its members subscribe to.
pub async fn delete(context: &Context, request: OffsetDeleteRequest) -> OffsetDeleteResponse {
    let read = |topic: &OffsetDeleteRequestTopic| {
        authorise(&context.caller, Operation::Read, &Resource::Topic(&topic.name))
    };
    let readable: Vec<Result<(), Refusal>> = request.topics.iter().map(read).collect();
    let topics = request.topics.iter().zip(&readable).filter(|(_, readable)| readable.is_ok());
    let keys = topics.flat_map(|(topic, _)| {
        let name: Arc<str> = (&*topic.name).into();
        topic.partitions.iter().map(move |requested| OffsetKey {
            topic: name.clone(),
            partition: PartitionIndex::new(u32::try_from(requested.partition_index).unwrap_or(u32::MAX)),
        })
    });
    let keys = keys.collect::<Vec<_>>();
    let group = GroupId::from(request.group_id);
    let names: Vec<_> = keys.iter().map(|key| format!("{}-{}", key.topic, key.partition)).collect();
    let id = group.clone();
    let image = context.state.image();
    let deleted = groups::ask(context.groups(), &context.caller, Operation::Delete, &group, move |turn| {
        // The offsets that a deleted topic has left behind can still be deleted.
        let is_known = |key: &OffsetKey| {
            target::is_known(&image, TopicRef::named(&key.topic), Some(key.partition))
                || turn.groups.committed(&id, key).is_some()
        };
        let known: Vec<_> = keys.iter().map(is_known).collect();
        let results = turn.groups.delete_offsets(&id, keys, turn.output)?.into_iter().zip(known);
        let results = results.map(
            |(result, is_known)| if is_known { result } else { Err(ErrorCode::UnknownTopicOrPartition) },
        );
        Ok::<Vec<_>, ErrorCode>(results.collect())
    });
    let mut results = match deleted.await {
        Ok(Ok(results)) => {
            let deleted = names.iter().zip(&results).filter(|(_, deleted)| deleted.is_ok());
            let changes: Vec<_> = deleted.map(|(name, _)| format!("offset of {name} deleted")).collect();
            offset_changes::log(&context.caller, "offset_delete", &group, &changes);
            results.into_iter()
        }
        Ok(Err(code)) => return OffsetDeleteResponse { error_code: code.number(), ..Default::default() },
        Err(refusal) => {
            return OffsetDeleteResponse { error_code: errors::code(&refusal), ..Default::default() };
        }
    };
    let mut code = |readable: &Result<(), Refusal>| match readable {
        Ok(()) => results.next().map_or(NONE, |one| one.map_or_else(ErrorCode::number, |()| NONE)),
        Err(refusal) => errors::code(refusal),
    };
    let topics = request.topics.into_iter().zip(&readable).map(|(topic, readable)| {
        let partition = |requested: OffsetDeleteRequestPartition| OffsetDeleteResponsePartition {
            partition_index: requested.partition_index,
            error_code: code(readable),
        };
        let partitions = topic.partitions.into_iter().map(partition).collect();
        OffsetDeleteResponseTopic { name: topic.name, partitions }
    });
    OffsetDeleteResponse { topics: topics.collect(), ..OffsetDeleteResponse::default() }
}

#[cfg(test)]
mod tests {
    use vltava_coordinator::Record;
    use vltava_coordinator::transactions::Producer;
    use vltava_model::{Offset, ProducerEpoch, ProducerId};

    use super::*;

    #[test]
    fn a_pending_offset_is_withheld_from_clients_that_require_stable_ones() {
        let group = GroupId::from("g");
        let producer = ProducerId::new(1);
        let key = |index| OffsetKey { topic: "t".into(), partition: PartitionIndex::new(index) };
        let value = OffsetAndMetadata {
            offset: Offset::new(5),
            leader_epoch: None,
            metadata: "".into(),
            at_ms: 0,
            expires_ms: None,
            topic_id: None,
            is_mirrored: false,
            source: None,
        };
        let mut groups = Coordinator::new(Arc::default());
        groups.replay(Record::PendingOffset {
            group: group.clone(),
            key: key(0),
            producer: Producer { id: producer, epoch: ProducerEpoch::ZERO },
            value,
        });
        let check = |groups: &Coordinator, require_stable, index| {
            let reader = OffsetReader { member: None, epoch: -1, require_stable };
            reader.check_stable(groups, &group, &key(index))
        };
        assert_eq!(check(&groups, true, 0), Err(ErrorCode::UnstableOffsetCommit));
        assert_eq!((check(&groups, false, 0), check(&groups, true, 1)), (Ok(()), Ok(())));
        groups.end_transaction(producer, true);
        assert_eq!(check(&groups, true, 0), Ok(()));
    }
}
