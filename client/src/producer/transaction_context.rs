//! The state that all records of a transaction share: their producer, and the first failure.

use std::sync::OnceLock;

use vltava_model::{ErrorCode, ProducerEpoch, ProducerId};
use vltava_proto::v1::ProducerIdentity;

use crate::error::ClientError;

/// A transaction that all records of a [`Producer`](super::Producer) are part of.
pub(crate) struct TransactionContext {
    pub(super) transactional_id: String,
    pub(super) id: ProducerId,
    pub(super) epoch: ProducerEpoch,
    failure: OnceLock<ClientError>,
}

impl TransactionContext {
    /// # Errors
    /// When the server's producer epoch is out of range.
    pub(crate) fn new(identity: &ProducerIdentity) -> Result<Self, ClientError> {
        let epoch = u16::try_from(identity.producer_epoch).map_err(|_| {
            ClientError::new(ErrorCode::UnknownServerError, "a producer's epoch has more than 16 bits")
        })?;
        Ok(Self {
            transactional_id: identity.transactional_id.clone(),
            id: ProducerId::new(identity.producer_id),
            epoch: ProducerEpoch::new(epoch),
            failure: OnceLock::new(),
        })
    }

    /// Marks the transaction as failed, so that it can't be committed. The first error is kept.
    pub(crate) fn fail(&self, error: &ClientError) {
        let _ = self.failure.set(error.clone());
    }

    /// Why the transaction can't be committed, if it can't.
    pub(crate) fn failure(&self) -> Option<&ClientError> {
        self.failure.get()
    }
}
