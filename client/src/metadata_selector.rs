//! Several brokers' answers to one question for metadata: which one to believe.
//!
//! Brokers lag behind one another, and one that is cut off from the controllers goes on naming what it knows. What an answer has
//! is there; what it lacks is only known not to exist when its metadata are current. Pure: answers are arguments.

use vltava_model::ErrorCode;
use vltava_proto::v1::MetadataResponse;

use crate::error::ClientError;

/// The answers so far.
#[derive(Debug)]
pub(crate) struct Answers {
    newest_seen: u64,
    /// All topics are wanted, so that an answer can't show what it lacks.
    is_listing: bool,
    /// The best one that may be old.
    older: Option<MetadataResponse>,
    /// From a broker that can't know.
    unsure: Option<ClientError>,
    failed: Option<ClientError>,
}

impl Answers {
    /// None yet to a question for these topics (for all, when none is named), from one who has seen metadata of this offset.
    pub(crate) fn new(newest_seen: u64, topics: &[String]) -> Self {
        Self { newest_seen, is_listing: topics.is_empty(), older: None, unsure: None, failed: None }
    }

    /// Takes one; returns it when no other is needed.
    pub(crate) fn take(&mut self, answer: Result<MetadataResponse, ClientError>) -> Option<MetadataResponse> {
        match answer {
            Ok(answer) => return self.weigh(answer),
            Err(error) if error.code() == ErrorCode::BrokerNotAvailable => self.unsure = Some(error),
            // What no repetition mends is told before what may pass.
            Err(error) if self.failed.as_ref().is_none_or(ClientError::is_retriable) => {
                self.failed = Some(error)
            }
            Err(_) => {}
        }
        None
    }

    fn weigh(&mut self, answer: MetadataResponse) -> Option<MetadataResponse> {
        let offset = answer.metadata_offset;
        // Brokers of 0.1.0 answer also before they have metadata, and deny without a session.
        let is_current = offset > 0 && offset >= self.newest_seen && answer.controller_id.is_some();
        let denies = answer.topics.iter().any(|topic| topic.error.is_some());
        if is_current || (offset > 0 && offset >= self.newest_seen && !denies && !self.is_listing) {
            return Some(answer);
        }
        if denies || offset == 0 {
            let message = "no broker that answers has current metadata, so none can tell what exists";
            self.unsure.get_or_insert_with(|| ClientError::new(ErrorCode::BrokerNotAvailable, message));
        } else if self.older.as_ref().is_none_or(|older| older.metadata_offset < offset) {
            self.older = Some(answer);
        }
        None
    }

    /// Whether there is one that will do when no better one comes soon.
    pub(crate) fn has_some(&self) -> bool {
        self.older.is_some()
    }

    /// No more will come.
    ///
    /// # Errors
    /// `BROKER_NOT_AVAILABLE` when none can tell; else why no broker answered.
    pub(crate) fn end(self) -> Result<MetadataResponse, ClientError> {
        let nobody = || ClientError::new(ErrorCode::NetworkException, "no server answers");
        // One that answered says more than those that did not.
        self.older.ok_or_else(|| self.unsure.or(self.failed).unwrap_or_else(nobody))
    }
}

#[cfg(test)]
mod tests {
    use vltava_proto::status;
    use vltava_proto::v1::TopicMetadata;

    use super::*;

    fn answer(metadata_offset: u64, controller_id: Option<u32>, has_topic: bool) -> MetadataResponse {
        let error = (!has_topic).then(|| status::detail(ErrorCode::UnknownTopicOrPartition, "none"));
        let topics = vec![TopicMetadata { name: "t".into(), error, ..TopicMetadata::default() }];
        MetadataResponse { metadata_offset, controller_id, topics, ..MetadataResponse::default() }
    }

    fn asked(newest_seen: u64) -> Answers {
        Answers::new(newest_seen, &["t".to_owned()])
    }

    #[test]
    fn what_a_broker_has_is_there_and_only_current_metadata_deny() {
        assert!(asked(7).take(Ok(answer(7, None, true))).is_some(), "cut off, but it knows the topic");
        assert!(asked(7).take(Ok(answer(7, Some(1), false))).is_some(), "there is none");
        for unsure in [answer(7, None, false), answer(6, Some(1), false), answer(0, Some(1), false)] {
            let mut answers = asked(7);
            assert_eq!(answers.take(Ok(unsure)), None);
            assert!(!answers.has_some());
            assert_eq!(answers.end().unwrap_err().code(), ErrorCode::BrokerNotAvailable);
        }
    }

    #[test]
    fn a_list_that_may_be_old_is_the_last_resort() {
        let mut answers = Answers::new(0, &[]);
        assert_eq!(answers.take(Ok(MetadataResponse { controller_id: Some(1), ..Default::default() })), None);
        assert_eq!(answers.take(Ok(answer(5, None, true))), None);
        assert_eq!(answers.take(Ok(answer(4, None, true))), None);
        assert!(answers.has_some());
        assert!(answers.take(Ok(answer(5, Some(1), true))).is_some());
        assert_eq!(answers.end().unwrap().metadata_offset, 5);
    }

    #[test]
    fn a_broker_that_can_not_know_says_more_than_one_that_is_silent() {
        let mut answers = asked(0);
        let error = |code| Err(ClientError::new(code, "why"));
        answers.take(error(ErrorCode::BrokerNotAvailable));
        answers.take(error(ErrorCode::NetworkException));
        assert_eq!(answers.end().unwrap_err().code(), ErrorCode::BrokerNotAvailable);
        assert_eq!(asked(0).end().unwrap_err().code(), ErrorCode::NetworkException);
        let mut answers = asked(0);
        answers.take(error(ErrorCode::SaslAuthenticationFailed));
        answers.take(error(ErrorCode::NetworkException));
        assert_eq!(answers.end().unwrap_err().code(), ErrorCode::SaslAuthenticationFailed);
    }
}
