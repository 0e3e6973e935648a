//! Selects among several brokers' responses to one metadata request.
//!
//! Brokers lag behind one another, and one that is cut off from the controllers keeps serving stale metadata.
//! A topic in a response exists; a missing topic is only known not to exist if the metadata are current. Does
//! no I/O.

use vltava_model::ErrorCode;
use vltava_proto::v1::MetadataResponse;

use crate::error::ClientError;

#[derive(Debug)]
pub(crate) struct MetadataSelector {
    newest_seen: u64,
    /// All topics were requested, so a missing topic has no error entry.
    is_listing: bool,
    /// The newest response that may be stale.
    fallback: Option<MetadataResponse>,
    /// The error of a broker without current metadata.
    stale_error: Option<ClientError>,
    failure: Option<ClientError>,
}

impl MetadataSelector {
    /// For a request for `topics` (all, if empty) by a client that has seen the metadata offset
    /// `newest_seen`.
    pub(crate) fn new(newest_seen: u64, topics: &[String]) -> Self {
        Self { newest_seen, is_listing: topics.is_empty(), fallback: None, stale_error: None, failure: None }
    }

    /// Returns the response if it is good enough to stop asking.
    pub(crate) fn offer(
        &mut self,
        response: Result<MetadataResponse, ClientError>,
    ) -> Option<MetadataResponse> {
        match response {
            Ok(response) => return self.evaluate(response),
            Err(error) if error.code() == ErrorCode::BrokerNotAvailable => self.stale_error = Some(error),
            // A permanent error takes precedence over a retriable one.
            Err(error) if self.failure.as_ref().is_none_or(ClientError::is_retriable) => {
                self.failure = Some(error)
            }
            Err(_) => {}
        }
        None
    }

    fn evaluate(&mut self, response: MetadataResponse) -> Option<MetadataResponse> {
        let offset = response.metadata_offset;
        let is_current = offset >= self.newest_seen && response.controller_id.is_some();
        let has_topic_error = response.topics.iter().any(|topic| topic.error.is_some());
        if is_current || (offset >= self.newest_seen && !has_topic_error && !self.is_listing) {
            return Some(response);
        }
        if has_topic_error {
            let message = "no reachable broker has current metadata";
            self.stale_error.get_or_insert_with(|| ClientError::new(ErrorCode::BrokerNotAvailable, message));
        } else if self.fallback.as_ref().is_none_or(|fallback| fallback.metadata_offset < offset) {
            self.fallback = Some(response);
        }
        None
    }

    /// Whether there is a stale response to fall back on.
    pub(crate) fn has_fallback(&self) -> bool {
        self.fallback.is_some()
    }

    /// Returns the fallback, once no more responses will come.
    ///
    /// # Errors
    /// `BROKER_NOT_AVAILABLE` when no broker has current metadata; otherwise why none responded.
    pub(crate) fn finish(self) -> Result<MetadataResponse, ClientError> {
        fn no_response() -> ClientError {
            ClientError::new(ErrorCode::NetworkException, "no server responds")
        }
        // The error of a broker that responded is more informative than a connection error.
        self.fallback.ok_or_else(|| self.stale_error.or(self.failure).unwrap_or_else(no_response))
    }
}

#[cfg(test)]
mod tests {
    use vltava_proto::status;
    use vltava_proto::v1::TopicMetadata;

    use super::*;

    fn response(metadata_offset: u64, controller_id: Option<u32>, has_topic: bool) -> MetadataResponse {
        let error = (!has_topic).then(|| status::detail(ErrorCode::UnknownTopicOrPartition, "none"));
        let topics = vec![TopicMetadata { name: "t".into(), error, ..TopicMetadata::default() }];
        MetadataResponse { metadata_offset, controller_id, topics, ..MetadataResponse::default() }
    }

    fn selector_at(newest_seen: u64) -> MetadataSelector {
        MetadataSelector::new(newest_seen, &["t".to_owned()])
    }

    #[test]
    fn only_current_metadata_prove_that_a_topic_is_missing() {
        assert!(
            selector_at(7).offer(Ok(response(7, None, true))).is_some(),
            "cut off, but it knows the topic"
        );
        assert!(selector_at(7).offer(Ok(response(7, Some(1), false))).is_some(), "there is none");
        for stale_error in
            [response(7, None, false), response(6, Some(1), false), response(0, Some(1), false)]
        {
            let mut selector = selector_at(7);
            assert_eq!(selector.offer(Ok(stale_error)), None);
            assert!(!selector.has_fallback());
            assert_eq!(selector.finish().unwrap_err().code(), ErrorCode::BrokerNotAvailable);
        }
    }

    #[test]
    fn a_possibly_stale_list_is_the_last_resort() {
        let mut selector = MetadataSelector::new(0, &[]);
        assert_eq!(selector.offer(Ok(response(5, None, true))), None);
        assert_eq!(selector.offer(Ok(response(4, None, true))), None);
        assert!(selector.has_fallback());
        assert!(selector.offer(Ok(response(5, Some(1), true))).is_some());
        assert_eq!(selector.finish().unwrap().metadata_offset, 5);
    }

    #[test]
    fn a_stale_brokers_error_takes_precedence_over_a_network_error() {
        let mut selector = selector_at(0);
        let error = |code| Err(ClientError::new(code, "why"));
        selector.offer(error(ErrorCode::BrokerNotAvailable));
        selector.offer(error(ErrorCode::NetworkException));
        assert_eq!(selector.finish().unwrap_err().code(), ErrorCode::BrokerNotAvailable);
        assert_eq!(selector_at(0).finish().unwrap_err().code(), ErrorCode::NetworkException);
        let mut selector = selector_at(0);
        selector.offer(error(ErrorCode::SaslAuthenticationFailed));
        selector.offer(error(ErrorCode::NetworkException));
        assert_eq!(selector.finish().unwrap_err().code(), ErrorCode::SaslAuthenticationFailed);
    }
}
