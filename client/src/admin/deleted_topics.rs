//! Admin calls that delete topics with options, and list, restore and purge deleted topics.

use vltava_model::TopicId;
use vltava_proto::v1::admin_client::AdminClient;
use vltava_proto::v1::*;

use super::{Admin, CallKind, call};
use crate::channel::MAX_MESSAGE_BYTES;
use crate::error::ClientError;

/// How topics are deleted. By default they are kept for `deleted.topic.retention.ms`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DeleteOptions {
    is_by_hand: bool,
    is_purged: bool,
}

impl DeleteOptions {
    /// Marks the deletion as interactive. The topic is then not auto-created for an hour, so that its name
    /// stays free for [`Admin::undelete_topic`].
    #[must_use]
    pub const fn by_hand(self, is_by_hand: bool) -> Self {
        Self { is_by_hand, ..self }
    }

    /// Frees the disk space at once: the topics can't be restored.
    #[must_use]
    pub const fn purge(self, is_purged: bool) -> Self {
        Self { is_purged, ..self }
    }
}

fn id_or_empty(id: Option<TopicId>) -> bytes::Bytes {
    id.map(|id| id.to_wire()).unwrap_or_default()
}

impl Admin {
    /// Deletes topics; check each result for an error. Its `restorable_ms` says whether the topic is kept.
    ///
    /// # Errors
    /// When no server responds, or it rejects the request as a whole.
    pub async fn delete_topics_with(
        &self,
        names: Vec<String>,
        options: DeleteOptions,
    ) -> Result<DeleteTopicsResponse, ClientError> {
        let DeleteOptions { is_by_hand: by_hand, is_purged: purge } = options;
        let request = DeleteTopicsRequest { names, purge, by_hand, ..Default::default() };
        let deleted: DeleteTopicsResponse = call!(self, delete_topics, request)?;
        self.note_deletions(&deleted);
        Ok(deleted)
    }

    /// As [`Self::delete_topics_with`], for the topic with this id and never a newer one of its name.
    ///
    /// # Errors
    /// When no server responds, or it rejects the request as a whole.
    pub async fn delete_topic_by_id_with(
        &self,
        id: TopicId,
        options: DeleteOptions,
    ) -> Result<DeleteTopicsResponse, ClientError> {
        let DeleteOptions { is_by_hand: by_hand, is_purged: purge } = options;
        let request = DeleteTopicsRequest {
            topic_ids: vec![id_or_empty(Some(id))],
            purge,
            by_hand,
            ..Default::default()
        };
        let deleted: DeleteTopicsResponse = call!(self, delete_topics, request)?;
        self.note_deletions(&deleted);
        Ok(deleted)
    }

    /// Lists the deleted topics that can be restored and that the caller may describe, the most recently
    /// deleted first.
    ///
    /// # Errors
    /// When no server responds.
    pub async fn list_deleted_topics(&self) -> Result<Vec<DeletedTopic>, ClientError> {
        Ok(call!(self, list_deleted_topics, ListDeletedTopicsRequest {}, CallKind::ReadOnly)?.topics)
    }

    /// Restores a deleted topic with its id, configs and records, and the offsets of its groups. `id` chooses
    /// among deleted topics of the same name; without it the most recently deleted one is restored.
    ///
    /// # Errors
    /// `UNKNOWN_TOPIC_OR_PARTITION` when no such topic is kept; `TOPIC_ALREADY_EXISTS` when the name is taken:
    /// pass a `new_name`. When no server responds, or it rejects the request.
    pub async fn undelete_topic(
        &self,
        name: &str,
        id: Option<TopicId>,
        new_name: Option<&str>,
    ) -> Result<UndeleteTopicResponse, ClientError> {
        let request = UndeleteTopicRequest {
            name: name.to_owned(),
            topic_id: id_or_empty(id),
            new_name: new_name.unwrap_or_default().to_owned(),
        };
        let kind = if id.is_some() { CallKind::Idempotent } else { CallKind::NonIdempotent };
        let restored: UndeleteTopicResponse = call!(self, undelete_topic, request, kind)?;
        self.client.note_topic_change(&restored.name, Some(&restored.topic_id), restored.metadata_offset);
        Ok(restored)
    }

    /// Removes the deleted topics of a name permanently, or the one of them with `id`, and frees their disk
    /// space. It never touches a topic that is in use.
    ///
    /// # Errors
    /// `UNKNOWN_TOPIC_OR_PARTITION` when no such topic is kept; when no server responds, or it rejects the
    /// request.
    pub async fn purge_topic(
        &self,
        name: &str,
        id: Option<TopicId>,
    ) -> Result<PurgeTopicResponse, ClientError> {
        call!(self, purge_topic, PurgeTopicRequest { name: name.to_owned(), topic_id: id_or_empty(id) })
    }
}
