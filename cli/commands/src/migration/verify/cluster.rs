//! Reads the ACLs, passwords and schemas of both clusters. A mirror does not need the permissions for this, so all
//! findings are warnings.

use bytes::Bytes;
use vltava_kafka_client::TopicPartition;
use vltava_migration::access::{Enforcement, Passwords, SourceAcls};
use vltava_migration::verify::schemas::{self, Schemas};
use vltava_migration::verify::{Findings, Report};
use vltava_model::access::acl::GROUP_PREFIX;
use vltava_model::configs::table::GROUPS_CLAIM;
use vltava_model::schema_registry::TOPIC;
use vltava_model::{ErrorCode, Level};

use super::reader::{Clusters, Logs, ReadError, Side};
use crate::client;
use crate::migration::{access, enforcement};
use crate::times;

pub async fn compare(clusters: &Clusters, report: &mut Report) {
    let acls = compare_acls(clusters).await.unwrap_or_else(|error| error.findings("ACLs"));
    report.cluster.add("acls", acls.into_warnings());
    let passwords = compare_passwords(clusters).await.unwrap_or_else(|error| error.findings("passwords"));
    report.cluster.add("passwords", passwords.into_warnings());
    let schemas = compare_schemas(clusters).await.unwrap_or_else(|error| error.findings("schemas"));
    report.cluster.add("schemas", schemas.into_warnings());
}

async fn compare_acls(clusters: &Clusters) -> Result<Findings, ReadError> {
    let Clusters { source, admin, .. } = clusters;
    let Some(mut acls) = source.retry(async || access::acls(&source.cluster).await).await? else {
        return Ok(Findings::default());
    };
    let has_subnets = client::has_level(admin, Level::ACL_SUBNETS).await?;
    let mut local = Enforcement { has_subnets, groups_claim: None };
    let mut findings = Findings::default();
    match claims(clusters, &acls).await {
        Ok(claims) => [acls.enforcement.groups_claim, local.groups_claim] = claims,
        Err(error) => {
            findings = error.findings(GROUPS_CLAIM.name());
            // The entries can still be compared, as if the claims were equal.
            acls.enforcement.groups_claim = Some(String::new());
        }
    }
    findings.merge(acls.compare(&access::local_acls(admin).await.map_err(ReadError::fatal)?, &local));
    Ok(findings)
}

/// The source's groups claim and this cluster's, which is read only if it matters.
async fn claims(clusters: &Clusters, acls: &SourceAcls) -> Result<[Option<String>; 2], ReadError> {
    let Clusters { source, admin, .. } = clusters;
    let claim = source.retry(async || enforcement::source_claim(&source.cluster).await).await?;
    if claim.is_none() && !acls.supported.iter().any(|acl| acl.principal.starts_with(GROUP_PREFIX)) {
        return Ok([None, None]);
    }
    Ok([claim, Some(enforcement::local_claim(admin).await.map_err(ReadError::fatal)?)])
}

/// Only a Vltava source exports hashes, and only to its administrators.
async fn compare_passwords(clusters: &Clusters) -> Result<Findings, ReadError> {
    let compare = async || {
        let Some(original) = access::credentials(&clusters.source.cluster).await? else {
            return Ok(Findings::default());
        };
        let local = access::local_credentials(&clusters.admin).await?;
        let now_ms = times::now_ms();
        Ok(Passwords::new(original, now_ms).compare(&Passwords::new(local, now_ms)))
    };
    clusters.retry(compare).await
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
