//! The reads of a share fetch that need the remote store. They never delay the records of other partitions.

use std::sync::Arc;

use futures_util::future::select_all;
use vltava_broker_core::requests::read::{self, DOWNLOADS_MAX, Position, Slice};
use vltava_broker_core::state::BrokerState;
use vltava_model::{ErrorCode, Refusal, TopicPartition};

/// The positions whose batches are being downloaded.
#[derive(Default)]
pub struct Downloads(Vec<Position>);

pub struct DownloadError {
    pub partition: TopicPartition,
    pub refusal: Box<Refusal>,
}

impl Downloads {
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// `None` if the batches have to be downloaded first.
    pub async fn read(
        &mut self,
        state: &Arc<BrokerState>,
        position: Position,
    ) -> Option<Result<Slice, Refusal>> {
        if position.is_remote() && self.0.len() >= DOWNLOADS_MAX {
            return None;
        }
        let result = read::read_unless_downloading(state, &position).await;
        if result.is_none() {
            self.0.push(position);
        }
        result
    }

    /// Completes when one download has ended; never if there is none.
    pub async fn wait_for_one(&self, state: &Arc<BrokerState>) -> Result<(), DownloadError> {
        if self.is_empty() {
            return std::future::pending().await;
        }
        let reads: Vec<_> =
            self.0.iter().map(|position| Box::pin(read::read_uncounted(state, position))).collect();
        match select_all(reads).await {
            // An offset is out of range after retention has deleted it, and the queue then moves on by itself.
            (Err(refusal), index, _) if refusal.code != ErrorCode::OffsetOutOfRange => {
                Err(DownloadError { partition: self.0[index].handle.partition(), refusal: Box::new(refusal) })
            }
            _ => Ok(()),
        }
    }
}
