//! Reports damaged, recreated and halted replicas to the active controller until committed metadata confirm the
//! report.

use std::sync::Arc;
use std::time::Duration;

use tonic::Status;
use vltava_metadata::Image;
use vltava_model::{MetadataOffset, TopicPartition};
use vltava_proto::v1::{ReplicaCondition, ReplicaReport, ReportReplicasRequest};

use crate::damage_tracker::DamageReport;
use crate::state::BrokerState;

/// The delay before an unconfirmed report is sent again.
const RETRY_INTERVAL: Duration = Duration::from_millis(300);

/// The most replicas in one request.
const REPORTS_MAX: usize = 2_000;

/// Runs until the task is aborted.
pub async fn run(state: Arc<BrokerState>) {
    let mut published = state.metadata_published();
    loop {
        published.borrow_and_update();
        let mut reports = state.damages.pending(state.node_id, &state.image());
        reports.extend(state.halted.reports(&state.image()));
        // A request names each partition once, and its damage comes first.
        reports.sort_by_key(|report| report.partition);
        reports.dedup_by_key(|report| report.partition);
        if reports.is_empty() {
            tokio::select! {
                () = state.halted.changed() => {}
                () = state.damages.changed() => {}
                changed = published.changed() => if changed.is_err() { return },
            }
            continue;
        }
        reports.truncate(REPORTS_MAX);
        match send_reports(&state, &reports).await {
            Ok(known_from) => {
                // Late metadata only cause a repeated report.
                let _ = tokio::time::timeout(RETRY_INTERVAL, state.wait_for_metadata(known_from)).await;
            }
            Err(status) => {
                tracing::debug!(%status, "cannot report corrupted replicas to the controller yet");
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    }
}

/// Has the controller make these replicas, which have halted according to `image`, the leaders of their partitions.
pub async fn elect_halted(
    state: &BrokerState,
    image: &Image,
    halted: &[TopicPartition],
) -> Result<(), Status> {
    for chunk in halted.chunks(REPORTS_MAX) {
        let reports = chunk.iter().filter_map(|partition| {
            let leader_epoch = image.partition(*partition)?.leader_epoch;
            Some(DamageReport {
                partition: *partition,
                leader_epoch,
                condition: ReplicaCondition::Chosen,
                what: "".into(),
            })
        });
        send_reports(state, &Vec::from_iter(reports)).await?;
        chunk.iter().for_each(|partition| state.halted.release(*partition));
    }
    Ok(())
}

/// Returns the metadata offset from which the reports are visible.
async fn send_reports(state: &BrokerState, reports: &[DamageReport]) -> Result<MetadataOffset, Status> {
    let replicas = reports.iter().map(|report| ReplicaReport {
        topic_id: report.partition.topic.to_wire(),
        partition: report.partition.partition.get(),
        leader_epoch: report.leader_epoch.get(),
        condition: report.condition.into(),
        what: report.what.to_string(),
    });
    let request = ReportReplicasRequest {
        broker_id: state.node_id.get(),
        broker_epoch: state.broker_epoch().get(),
        replicas: replicas.collect(),
    };
    let response = state.controller.controller().await?.report_replicas(request).await?.into_inner();
    match response.results.into_iter().find_map(|result| result.error) {
        Some(refused) => Err(vltava_proto::status::from_detail(refused)),
        None => Ok(MetadataOffset::new(response.metadata_offset)),
    }
}
