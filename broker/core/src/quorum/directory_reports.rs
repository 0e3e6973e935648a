//! Tells the controller which log directory holds each replica.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use vltava_model::{MetadataOffset, TopicPartition};
use vltava_proto::v1::{AssignDirectoriesRequest, DirectoryAssignment};

use crate::state::BrokerState;

const RETRY_DELAY: Duration = Duration::from_millis(500);
const ASSIGNMENTS_PER_REQUEST: usize = 5_000;

/// Reports the directory of each replica to the controller, and retries until it succeeds.
pub async fn run(state: Arc<BrokerState>, mut moves: mpsc::UnboundedReceiver<Vec<TopicPartition>>) {
    let mut pending: BTreeSet<TopicPartition> = BTreeSet::new();
    loop {
        if pending.is_empty() {
            match moves.recv().await {
                Some(moved) => pending.extend(moved),
                None => return,
            }
        }
        while let Ok(moved) = moves.try_recv() {
            pending.extend(moved);
        }
        // A redundant report that arrived after a move would mark the replica as empty.
        pending.retain(|partition| {
            state
                .image()
                .partition(*partition)
                .is_some_and(|it| it.directory_of(state.node_id) != state.directories.of(*partition))
        });
        if pending.is_empty() {
            continue;
        }
        let batch: Vec<_> = pending.iter().copied().take(ASSIGNMENTS_PER_REQUEST).collect();
        let assignments = batch.iter().filter_map(|partition| {
            let directory = state.directories.of(*partition)?;
            Some(DirectoryAssignment {
                topic_id: partition.topic.to_wire(),
                partition: partition.partition.get(),
                directory_id: directory.to_wire(),
            })
        });
        let request = AssignDirectoriesRequest {
            broker_id: state.node_id.get(),
            broker_epoch: state.broker_epoch().get(),
            assignments: assignments.collect(),
        };
        let reported = match state.controller.controller().await {
            Ok(mut controller) => controller.assign_directories(request).await,
            Err(status) => Err(status),
        };
        match reported {
            Ok(response) => {
                state.wait_for_metadata(MetadataOffset::new(response.into_inner().metadata_offset)).await;
                for partition in batch {
                    pending.remove(&partition);
                }
            }
            Err(status) => {
                tracing::debug!(%status, "cannot report the replicas' directories to the controller yet");
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
}
