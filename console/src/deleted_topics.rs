//! Deleted topics that can be restored.

use serde::Serialize;
use vltava_health::permissions::Resource;
use vltava_model::TopicId;
use vltava_model::access::acl::ANY;
use vltava_proto::v1;

use crate::list::{Cell, Columns, Page, page};
use crate::response::{ApiError, Json};
use crate::sessions::ApiRequest;

#[derive(Serialize)]
pub struct DeletedTopic {
    name: String,
    topic_id: String,
    partition_count: u32,
    deleted_at_ms: Option<u64>,
    time_left_ms: u64,
    is_name_taken: bool,
}

const DELETED: Columns<DeletedTopic> = &[
    ("name", |topic| Cell::Topic(&topic.name)),
    ("partition_count", |topic| Cell::Number(Some(topic.partition_count.into()))),
    ("deleted_at_ms", |topic| Cell::Number(topic.deleted_at_ms)),
    ("time_left_ms", |topic| Cell::Number(Some(topic.time_left_ms))),
];

/// `/api/deleted-topics`, the most recently deleted first.
pub async fn list(ApiRequest { session, query }: ApiRequest) -> Result<Json<Page<DeletedTopic>>, ApiError> {
    session.outline().await?.check_controller()?;
    let rows = session.admin.list_deleted_topics().await?.into_iter().map(DeletedTopic::from).collect();
    Ok(Json(page(rows, DELETED, &query)?.with_hidden(&session, Resource::Topic(ANY)).await?))
}

impl From<v1::DeletedTopic> for DeletedTopic {
    fn from(topic: v1::DeletedTopic) -> Self {
        Self {
            name: topic.name,
            topic_id: TopicId::from_slice(&topic.topic_id).map(|id| id.to_string()).unwrap_or_default(),
            partition_count: topic.partition_count,
            deleted_at_ms: topic.deleted_at_ms.and_then(|ms| u64::try_from(ms).ok()),
            time_left_ms: topic.time_left_ms,
            is_name_taken: topic.is_name_taken,
        }
    }
}
