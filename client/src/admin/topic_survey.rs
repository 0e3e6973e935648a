//! All topics of a cluster, for callers that ask again and again.

use std::sync::{Arc, Mutex};

use vltava_model::locking::MutexExt;
use vltava_proto::v1::admin_client::AdminClient;
use vltava_proto::v1::{DescribeTopicsRequest, TopicDescription};

use super::Admin;
use super::retry::{CallKind, call};
use crate::channel::MAX_MESSAGE_BYTES;
use crate::error::ClientError;

/// The last result of [`Admin::survey_topics`], which is sent again only when the metadata has changed. Use it
/// with one [`Admin`]: what it holds depends on that user's permissions.
#[derive(Default, Debug)]
pub struct TopicSurvey {
    /// With the offset of their metadata.
    known: Mutex<Option<(u64, Arc<Vec<TopicDescription>>)>>,
}

impl TopicSurvey {
    /// The topics as they are now.
    ///
    /// # Errors
    /// When no server responds.
    pub async fn refresh(&self, admin: &Admin) -> Result<Arc<Vec<TopicDescription>>, ClientError> {
        let known = self.known.locked().clone();
        let request = DescribeTopicsRequest {
            names: Vec::new(),
            without_offsets: true,
            known_metadata_offset: known.as_ref().map(|(offset, _)| *offset),
        };
        let response = call!(admin, describe_topics, request.clone(), CallKind::ReadOnly)?;
        if let Some((_, topics)) = known.filter(|(offset, _)| response.metadata_offset == Some(*offset)) {
            return Ok(topics);
        }
        let topics = Arc::new(response.topics);
        let known = response.metadata_offset.map(|offset| (offset, topics.clone()));
        *self.known.locked() = known;
        Ok(topics)
    }
}
