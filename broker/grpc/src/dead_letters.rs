//! The `DeadLetters` service, at a share group's coordinator.

use std::sync::Arc;

use tonic::{Request, Response, Status};
use vltava_broker_core::configs;
use vltava_broker_core::requests::backlog::{self, Query};
use vltava_broker_core::requests::visibility::authorise_unnamed;
use vltava_broker_core::requests::{Caller, Operation, Resource};
use vltava_broker_groups::groups::GroupCoordinators;
use vltava_broker_queues::queues::dead_letters::headers::Letter;
use vltava_broker_queues::queues::dead_letters::list::{self, LETTERS_MAX, LetterQuery};
use vltava_broker_queues::queues::dead_letters::originals::RecordOrLoss;
use vltava_broker_queues::queues::dead_letters::partition::DeadLetterPartition;
use vltava_broker_queues::queues::dead_letters::redrive::{self, Results};
use vltava_coordinator::GroupId;
use vltava_model::{ErrorCode, Offset, PartitionIndex, Refusal, TopicPartition};
use vltava_proto::v1::dead_letters_server::DeadLetters;
use vltava_proto::v1::{
    self, DeadLetter, DeadLetterRange, DeadLetterResult, DeadLetterResults, DescribeDeadLettersRequest,
    DescribeDeadLettersResponse, DiscardDeadLettersRequest, ListDeadLettersRequest, ListDeadLettersResponse,
    RedriveDeadLettersRequest,
};

use super::groups::query_existing;
use super::{partition_with_id, plain};

#[derive(Clone)]
pub struct DeadLetterService {
    groups: Arc<GroupCoordinators>,
}

impl DeadLetterService {
    pub fn new(groups: Arc<GroupCoordinators>) -> Self {
        Self { groups }
    }
}

#[tonic::async_trait]
impl DeadLetters for DeadLetterService {
    async fn describe_dead_letters(
        &self,
        request: Request<DescribeDeadLettersRequest>,
    ) -> Result<Response<DescribeDeadLettersResponse>, Status> {
        unary!(&self.groups, request, describe)
    }

    async fn list_dead_letters(
        &self,
        request: Request<ListDeadLettersRequest>,
    ) -> Result<Response<ListDeadLettersResponse>, Status> {
        unary!(&self.groups, request, list)
    }

    async fn redrive_dead_letters(
        &self,
        request: Request<RedriveDeadLettersRequest>,
    ) -> Result<Response<DeadLetterResults>, Status> {
        unary!(&self.groups, request, redrive)
    }

    async fn discard_dead_letters(
        &self,
        request: Request<DiscardDeadLettersRequest>,
    ) -> Result<Response<DeadLetterResults>, Status> {
        unary!(&self.groups, request, discard)
    }
}

async fn describe(
    groups: &Arc<GroupCoordinators>,
    caller: &Caller,
    request: DescribeDeadLettersRequest,
) -> Result<DescribeDeadLettersResponse, Refusal> {
    let state = &groups.state;
    let group = GroupId::from(request.group_id);
    let id = group.clone();
    if !query_existing(groups, caller, Operation::Describe, &group, move |turn| {
        turn.groups.is_share_group(&id)
    })
    .await?
    {
        return Err(Refusal::new(ErrorCode::GroupIdNotFound, format!("there is no share group '{group}'")));
    }
    let image = state.image();
    let Some(name) = configs::share_group(&image, &state.options, group.as_str()).dead_letter_topic else {
        return Ok(DescribeDeadLettersResponse::default());
    };
    authorise_unnamed(caller, Operation::Read, &Resource::Topic(&name), "the group's dead-letter topic")?;
    let partitions = image.topic_named(&name).into_iter().flat_map(|topic| {
        (0..topic.partition_count()).map(|index| topic.topic_partition(PartitionIndex::new(index)))
    });
    let queries: Vec<_> =
        partitions.map(|partition| Query { partition, from: None, client_id: None }).collect();
    let mut backlogs = backlog::measure(state, &queries).await.into_iter();
    let range = |Query { partition: TopicPartition { topic, partition }, .. }: Query| {
        let backlog = backlogs.next().flatten().ok_or_else(|| {
            Refusal::new(ErrorCode::OffsetNotAvailable, format!("no leader of {name}-{partition} responds"))
        })?;
        let topic_id = topic.to_wire();
        Ok(DeadLetterRange {
            partition: Some(v1::DeadLetterPartition {
                group_id: group.to_string(),
                topic_id,
                partition: partition.get(),
            }),
            start_offset: backlog.log_start.get(),
            end_offset: backlog.end.get(),
        })
    };
    let ranges = queries.into_iter().map(range).collect::<Result<_, Refusal>>()?;
    Ok(DescribeDeadLettersResponse { topic: name.to_string(), ranges })
}

async fn list(
    groups: &Arc<GroupCoordinators>,
    caller: &Caller,
    request: ListDeadLettersRequest,
) -> Result<ListDeadLettersResponse, Refusal> {
    let (range, filter) = (request.range.unwrap_or_default(), request.filter.unwrap_or_default());
    let partition = open(groups, (caller, Operation::Describe), range.partition)?;
    let query = LetterQuery {
        offsets: offset(range.start_offset)?..offset(range.end_offset)?,
        key: filter.key,
        reason: filter.reason.to_lowercase(),
        topic: Some(filter.topic).filter(|topic| !topic.is_empty()),
        times: filter.since_ms.unwrap_or(i64::MIN)..filter.until_ms.unwrap_or(i64::MAX),
        limit: Some(request.limit as usize)
            .filter(|limit| (1..LETTERS_MAX).contains(limit))
            .unwrap_or(LETTERS_MAX),
        with_records: request.with_records,
    };
    let (letters, next) = list::list(&partition, caller, &query).await.map_err(for_client)?;
    Ok(ListDeadLettersResponse {
        dead_letters: letters.into_iter().map(dead_letter).collect(),
        next_offset: next.get(),
    })
}

fn dead_letter((letter, record): (Letter, Option<RecordOrLoss>)) -> DeadLetter {
    let (record, record_error) = match record {
        Some(Ok(record)) => {
            (Some(v1::Record { offset: letter.source.offset.get(), ..plain::plain(record) }), None)
        }
        Some(Err(refusal)) => (None, Some(refusal.into())),
        None => (None, None),
    };
    DeadLetter {
        offset: letter.offset.get(),
        timestamp_ms: letter.timestamp_ms,
        source_topic: letter.source.topic,
        source_partition: letter.source.partition.get(),
        source_offset: letter.source.offset.get(),
        delivery_count: letter.deliveries,
        reason: letter.reason,
        record,
        record_error,
        lacks_copy: letter.copy.is_none(),
    }
}

async fn redrive(
    groups: &Arc<GroupCoordinators>,
    caller: &Caller,
    request: RedriveDeadLettersRequest,
) -> Result<DeadLetterResults, Refusal> {
    let partition = open(groups, (caller, Operation::Read), request.partition)?;
    let offsets = offsets(&request.offsets)?;
    let caller = caller.clone();
    // In its own task, so that a step ends also when the client disconnects.
    let task = tokio::spawn(async move {
        let to = Some(&*request.target_topic).filter(|name| !name.is_empty());
        let results = redrive::redrive(&partition, &caller, &offsets, to).await;
        respond(&caller, "redrive_dead_letters", &partition.group, results)
    });
    task.await.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}

async fn discard(
    groups: &Arc<GroupCoordinators>,
    caller: &Caller,
    request: DiscardDeadLettersRequest,
) -> Result<DeadLetterResults, Refusal> {
    let partition = open(groups, (caller, Operation::Read), request.partition)?;
    let results = redrive::discard(&partition, &offsets(&request.offsets)?).await;
    respond(caller, "discard_dead_letters", &partition.group, results)
}

/// Also writes the audit log.
fn respond(
    caller: &Caller,
    change: &'static str,
    group: &GroupId,
    results: Result<Results, Refusal>,
) -> Result<DeadLetterResults, Refusal> {
    let results = results.map_err(for_client)?;
    let done = results.values().filter(|result| result.is_ok()).count();
    if done > 0 {
        caller.log_change(
            change,
            &Resource::Group(group.as_str()).to_string(),
            &format!("{done} dead letters"),
        );
    }
    let result = |(offset, result): (Offset, Result<(), Refusal>)| DeadLetterResult {
        offset: offset.get(),
        error: result.err().map(Into::into),
    };
    Ok(DeadLetterResults { results: results.into_iter().map(result).collect() })
}

/// With the codes of a partition's leader, clients would look for another coordinator.
fn for_client(refusal: Refusal) -> Refusal {
    match refusal.code {
        ErrorCode::NotLeaderOrFollower | ErrorCode::LeaderNotAvailable | ErrorCode::BrokerNotAvailable => {
            Refusal::new(ErrorCode::OffsetNotAvailable, refusal.message)
        }
        _ => refusal,
    }
}

fn open(
    groups: &Arc<GroupCoordinators>,
    access: (&Caller, Operation),
    named: Option<v1::DeadLetterPartition>,
) -> Result<DeadLetterPartition, Refusal> {
    let named = named.unwrap_or_default();
    let partition = partition_with_id(&named.topic_id, named.partition)?;
    DeadLetterPartition::open(groups, access, named.group_id.into(), partition)
}

fn offset(number: u64) -> Result<Offset, Refusal> {
    let offset = Some(Offset::new(number)).filter(|offset| *offset < Offset::MAX);
    offset.ok_or_else(|| {
        Refusal::new(ErrorCode::InvalidRequest, format!("{number} is too large for an offset"))
    })
}

fn offsets(numbers: &[u64]) -> Result<Vec<Offset>, Refusal> {
    if !(1..=LETTERS_MAX).contains(&numbers.len()) || !numbers.is_sorted_by(|a, b| a < b) {
        let message = format!("a request must list 1 to {LETTERS_MAX} offsets in ascending order");
        return Err(Refusal::new(ErrorCode::InvalidRequest, message));
    }
    numbers.iter().copied().map(offset).collect()
}
