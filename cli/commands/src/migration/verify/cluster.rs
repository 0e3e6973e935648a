//! Reads the ACLs, passwords and schemas of both clusters. A mirror does not need the permissions for this, so all
//! findings are warnings.

use bytes::Bytes;
use vltava_kafka_client::TopicPartition;
use vltava_migration::access::different_passwords;
use vltava_migration::verify::schemas::{self, Schemas};
use vltava_migration::verify::{Findings, Report};
use vltava_model::ErrorCode;
use vltava_model::schema_registry::TOPIC;

use super::reader::{Clusters, Logs, ReadError, Side};
use crate::migration::access;

pub async fn compare(clusters: &Clusters, report: &mut Report) {
    let acls = compare_acls(clusters).await.unwrap_or_else(|error| error.findings("ACLs"));
    report.cluster.add("acls", acls.into_warnings());
    let passwords =
        compare_passwords(clusters).await.unwrap_or_else(|error| error.findings("passwords")).into_warnings();
    if !passwords.warnings.is_empty() {
        report.cluster.add("passwords", passwords);
    }
    let schemas = compare_schemas(clusters).await.unwrap_or_else(|error| error.findings("schemas"));
    report.cluster.add("schemas", schemas.into_warnings());
}

async fn compare_acls(clusters: &Clusters) -> Result<Findings, ReadError> {
    let source = &clusters.source;
    let Some(acls) = source.retry(async || access::acls(&source.cluster).await).await? else {
        return Ok(Findings::default());
    };
    Ok(acls.compare(&access::local_acls(&clusters.admin).await.map_err(ReadError::fatal)?))
}

/// Only a Vltava source exports hashes, and only to its administrators. Other users can still pass a strict comparison.
async fn compare_passwords(clusters: &Clusters) -> Result<Findings, ReadError> {
    let compare = async || {
        let original = access::credentials(&clusters.source.cluster).await?.unwrap_or_default();
        if original.is_empty() {
            return Ok(Vec::new());
        }
        Ok(different_passwords(&original, &access::local_credentials(&clusters.admin).await?))
    };
    let users = match clusters.retry(compare).await {
        Err(error) if error.is_denied => {
            eprintln!(
                "note: passwords are not compared, because that needs the permission Alter on both clusters"
            );
            Vec::new()
        }
        users => users?,
    };
    let warnings = users.iter().map(|user| {
        format!(
            "user {user} has another password hash than at the source: copy it with `vltava mirror sync-access \
             --with-passwords --replace-password`"
        )
    });
    Ok(Findings { warnings: warnings.collect(), ..Findings::default() })
}

async fn compare_schemas(clusters: &Clusters) -> Result<Findings, ReadError> {
    let Clusters { source, admin, .. } = clusters;
    let mut findings = Findings::default();
    let names = [TOPIC.to_owned()];
    if clusters.mirrored_topics.contains(TOPIC) {
        // Its records are compared like those of any topic.
        let configs =
            source.retry(async || source.cluster.topic_configs(&names).await?[TOPIC].clone()).await?;
        let is_built_in = configs.get("schema.registry.owner").is_some_and(|owner| !owner.value.is_empty());
        if is_built_in && !admin.has_schema_registry().await? {
            findings.warnings.push(
                "the source has a schema registry, but no broker here has a listener for one".to_owned(),
            );
        }
        return Ok(findings);
    }
    // Unlike the list of all topics, this tells a hidden topic from an absent one.
    match source.retry(async || source.cluster.metadata(Some(&names)).await).await?.topic(TOPIC) {
        Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => return Ok(findings),
        result => _ = result?,
    }
    let partition = TopicPartition { topic: TOPIC.to_owned(), partition: 0 };
    let logs = Logs { clusters, partition, local_topic_id: Bytes::new() };
    let mut reader = logs.read(Side::Source, logs.range(Side::Source).await?);
    let mut original = Schemas::default();
    while let Some(record) = reader.next().await? {
        original
            .apply(record.offset.get(), &record.key.unwrap_or_default(), record.value.as_deref())
            .map_err(ReadError::fatal)?;
    }
    let mut local = Schemas::default();
    for (offset, record) in (0..).zip(admin.export_schemas().await?) {
        local.apply(offset, &record.key, Some(&record.value)).map_err(ReadError::fatal)?;
    }
    Ok(schemas::compare(&original, &local))
}
