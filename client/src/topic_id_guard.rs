//! Binds an operation to a topic's id, to detect that the topic was deleted or recreated.
//!
//! Records accepted for a deleted topic must not go into a new one of the same name, and the old offsets mean
//! nothing in it. So long-running operations hold the topic's id and send it with each request.

use std::sync::Arc;

use vltava_model::{ErrorCode, TopicId};
use vltava_proto::status;
use vltava_proto::v1::TopicMetadata;

use crate::error::ClientError;

/// A topic by its name and the id that it had.
#[derive(Debug, Clone)]
pub(crate) struct TopicIdGuard {
    name: Arc<str>,
    id: TopicId,
    /// The newest metadata offset at which the topic existed.
    seen_at: u64,
}

impl TopicIdGuard {
    pub(crate) fn new(name: &str, id: TopicId, seen_at: u64) -> Self {
        Self { name: name.into(), id, seen_at }
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn id(&self) -> TopicId {
        self.id
    }

    /// The id as requests carry it.
    pub(crate) fn wire_id(&self) -> bytes::Bytes {
        self.id.to_wire()
    }

    pub(crate) fn matches(&self, topic: &TopicMetadata) -> bool {
        topic.error.is_none() && topic.topic_id[..] == self.id.to_bytes()[..]
    }

    /// Checks the topic against metadata of `metadata_offset`, if they mention its name.
    ///
    /// # Errors
    /// When the topic was certainly deleted: metadata at least as new as `seen_at` lack its id. Ids are never
    /// reused, so this is permanent.
    pub(crate) fn check(
        &mut self,
        metadata_offset: u64,
        topic: Option<&TopicMetadata>,
    ) -> Result<(), ClientError> {
        let Some(topic) = topic else { return Ok(()) };
        if self.matches(topic) {
            self.seen_at = self.seen_at.max(metadata_offset);
            return Ok(());
        }
        if metadata_offset < self.seen_at {
            return Ok(());
        }
        match &topic.error {
            None => Err(self.recreated_error()),
            Some(error) if status::code_of(error) == ErrorCode::UnknownTopicOrPartition => {
                let message = format!("topic '{}' was deleted", self.name);
                Err(ClientError::new(ErrorCode::UnknownTopicOrPartition, message))
            }
            Some(_) => Ok(()),
        }
    }

    /// The error for a caller that expects another topic id.
    pub(crate) fn id_mismatch(&self, expected: TopicId) -> ClientError {
        let message = format!("topic '{}' has id {} as far as is known, not {expected}", self.name, self.id);
        ClientError::new(ErrorCode::UnknownTopicId, message)
    }

    fn recreated_error(&self) -> ClientError {
        let message = format!(
            "topic '{}' was deleted and re-created: the topic of this name no longer has id {}",
            self.name, self.id
        );
        ClientError::new(ErrorCode::UnknownTopicId, message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(id: u8) -> TopicMetadata {
        TopicMetadata { name: "t".into(), topic_id: vec![id; 16].into(), ..TopicMetadata::default() }
    }

    fn refused(code: ErrorCode) -> TopicMetadata {
        let error = Some(status::detail(code, "none"));
        TopicMetadata { name: "t".into(), error, ..TopicMetadata::default() }
    }

    #[test]
    fn only_metadata_that_are_not_older_tell_that_a_topic_is_gone() {
        let gone = || refused(ErrorCode::UnknownTopicOrPartition);
        let mut guard = TopicIdGuard::new("t", TopicId::from_slice(&[1; 16]).unwrap(), 7);
        let mut code = |offset, topic| guard.check(offset, Some(&topic)).err().map(|error| error.code());
        assert_eq!(code(6, gone()), None);
        assert_eq!(code(6, named(2)), None);
        assert_eq!(code(7, refused(ErrorCode::LeaderNotAvailable)), None);
        assert_eq!(code(7, gone()), Some(ErrorCode::UnknownTopicOrPartition));
        assert_eq!(code(7, named(2)), Some(ErrorCode::UnknownTopicId));
        // Once newer metadata have the topic, older ones can't report its deletion.
        assert_eq!(code(9, named(1)), None);
        assert_eq!(code(8, gone()), None);
        assert_eq!(code(8, named(2)), None);
    }
}
