//! Reads the progress of scheduled delivery from both clusters.

use vltava_migration::verify::schedules::{self, Deliveries};
use vltava_migration::verify::{Findings, Readings, Section};
use vltava_proto::v1::ExportCatalogRequest;
use vltava_proto::v1::mirror_export_request::Subject;

use super::reader::{Clusters, ReadError, Side};
use super::topic::TopicPlan;
use crate::migration::source::export;

pub async fn compare(clusters: &Clusters, plans: &[TopicPlan]) -> Section {
    let mut section = Section::default();
    for plan in plans.iter().filter(|plan| !plan.delivered.is_empty()) {
        let result = compare_topic(clusters, plan).await;
        section.add(
            &plan.name,
            result.unwrap_or_else(|error| error.findings(&format!("schedule {}", plan.name))),
        );
    }
    section
}

async fn compare_topic(clusters: &Clusters, plan: &TopicPlan) -> Result<Findings, ReadError> {
    let local = &read(clusters, Side::Local, &plan.name).await?;
    let after = &read(clusters, Side::Source, &plan.name).await?;
    Ok(schedules::compare(&plan.name, &Readings { before: &plan.delivered, local, after }))
}

/// By partition index.
pub async fn read(clusters: &Clusters, side: Side, topic: &str) -> Result<Vec<Deliveries>, ReadError> {
    let catalog = clusters.retry(async || {
        let request = ExportCatalogRequest { topics: vec![topic.to_owned()], with_passwords: false };
        Ok(match side {
            Side::Source => export(&clusters.source.cluster, None, Subject::Catalog(request)).await?.catalog,
            Side::Local => clusters.admin.export_catalog(request).await?.catalog,
        })
    });
    let topic = catalog.await?.and_then(|mut catalog| catalog.topics.pop());
    topic
        .and_then(|topic| topic.partitions.iter().map(Deliveries::decode).collect())
        .ok_or_else(|| ReadError::fatal("its state is malformed"))
}
