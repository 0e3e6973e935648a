//! Reads the progress of scheduled delivery from both clusters.

use std::collections::BTreeMap;

use vltava_migration::verify::schedules::{self, Deliveries};
use vltava_migration::verify::{Readings, Section};
use vltava_proto::v1::ExportCatalogRequest;
use vltava_proto::v1::mirror_export_request::Subject;

use super::reader::{Clusters, ReadError, Side};
use crate::migration::source::export;

/// Takes each topic's name with what the source had delivered at the start.
pub async fn compare(clusters: &Clusters, topics: &BTreeMap<&str, &Vec<Deliveries>>) -> Section {
    let mut section = Section::default();
    for (&topic, &before) in topics {
        let local = read(clusters, Side::Local, topic).await;
        let after = read(clusters, Side::Source, topic).await;
        let findings = match (&local, &after) {
            (Ok(local), Ok(after)) => schedules::compare(topic, &Readings { before, local, after }),
            (Err(error), _) | (_, Err(error)) => error.findings(&format!("schedule {topic}")),
        };
        section.add(topic, findings);
    }
    section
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
