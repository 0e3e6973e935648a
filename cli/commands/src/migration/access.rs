//! Reads a source's ACLs, quotas and users. `None` means that the source cannot list them, which differs from
//! having none.

use std::collections::BTreeSet;

use vltava_client::{Admin, ClientError};
use vltava_kafka::messages::describe_acls_request::DescribeAclsRequest;
use vltava_kafka::messages::describe_client_quotas_request::DescribeClientQuotasRequest;
use vltava_kafka::messages::describe_client_quotas_response::EntityData;
use vltava_kafka::messages::describe_user_scram_credentials_request::DescribeUserScramCredentialsRequest;
use vltava_kafka_client::{Cluster, Error};
use vltava_metadata::access::{acl_from_proto, quota_from_proto};
use vltava_migration::access::{SourceAcls, SourceQuotas};
use vltava_model::ErrorCode;
use vltava_model::access::{Acl, QuotaEntity, QuotaKey};
use vltava_proto::v1::mirror_export_request::Subject;
use vltava_proto::v1::{self, ExportCatalogRequest, QuotaName, QuotaRecord, ScramRecord};

use super::enforcement::source_features;
use super::source::{export, if_supported};
use crate::exit::{CliError, CliResult};

/// The wildcard of every enum in an ACL filter.
const ANY: i8 = 1;

/// `None` if the source has no authorizer. The caller adds the groups claim, which needs another permission.
pub async fn acls(cluster: &Cluster) -> Result<Option<SourceAcls>, Error> {
    let request = DescribeAclsRequest {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    };
    let Some(response) = if_supported(cluster.call_any(&request).await)? else { return Ok(None) };
    if response.error_code == ErrorCode::SecurityDisabled.number() {
        return Ok(None);
    }
    Error::check(response.error_code, "its ACLs, which need Describe on the cluster")?;
    let mut listing = SourceAcls::default();
    listing.enforcement.has_subnets = source_features(cluster).await?.has_subnets;
    for resource in response.resources {
        for entry in resource.acls {
            let acl = v1::Acl {
                resource: resource.resource_type.into(),
                pattern: resource.pattern_type.into(),
                name: resource.resource_name.clone(),
                principal: entry.principal,
                host: entry.host,
                operation: entry.operation.into(),
                permission: entry.permission_type.into(),
            };
            listing.insert(acl);
        }
    }
    Ok(Some(listing))
}

pub async fn local_acls(admin: &Admin) -> CliResult<BTreeSet<Acl>> {
    let acls = admin.describe_acls(v1::AclFilter::default()).await?;
    acls.iter().map(acl_from_proto).collect::<Result<_, _>>().map_err(CliError::failed)
}

/// `None` before Kafka 2.6.
pub async fn quotas(cluster: &Cluster) -> Result<Option<SourceQuotas>, Error> {
    let response = cluster.call_any(&DescribeClientQuotasRequest::default()).await;
    let Some(response) = if_supported(response)? else { return Ok(None) };
    Error::check(response.error_code, "its quotas, which need DescribeConfigs on the cluster")?;
    let Some(entries) = response.entries else { return Ok(None) };
    let mut listing = SourceQuotas::default();
    for entry in entries {
        for quota in entry.values {
            match quota_subject(&entry.entity, &quota.key, quota.value) {
                Some(subject) => _ = listing.supported.insert(subject, quota.value),
                None => {
                    let parts = entry.entity.iter().map(|part| {
                        format!("{}={}", part.entity_type, part.entity_name.as_deref().unwrap_or("<default>"))
                    });
                    let entity = parts.collect::<Vec<_>>().join(",");
                    listing.unsupported.push(format!("quota {}={} of {entity}", quota.key, quota.value));
                }
            }
        }
    }
    Ok(Some(listing))
}

fn quota_subject(entity: &[EntityData], key: &str, value: f64) -> Option<(QuotaEntity, QuotaKey)> {
    let mut record = QuotaRecord { key: key.to_owned(), value: Some(value), ..QuotaRecord::default() };
    for part in entity {
        let name = Some(QuotaName { name: part.entity_name.clone() });
        match part.entity_type.as_str() {
            "user" => record.user = name,
            "client-id" => record.client_id = name,
            "ip" => record.ip = name,
            _ => return None,
        }
    }
    quota_from_proto(&record).ok().map(|(entity, key, _)| (entity, key))
}

/// The SCRAM users; `None` before Kafka 2.7.
pub async fn users(cluster: &Cluster) -> Result<Option<BTreeSet<String>>, Error> {
    let response = cluster.call_any(&DescribeUserScramCredentialsRequest { users: None }).await;
    let Some(response) = if_supported(response)? else { return Ok(None) };
    Error::check(response.error_code, "its users, which need Describe on the cluster")?;
    Ok(Some(response.results.into_iter().map(|result| result.user).collect()))
}

/// The password hashes of a Vltava source.
pub async fn credentials(cluster: &Cluster) -> Result<Option<Vec<ScramRecord>>, Error> {
    let response = if_supported(export(cluster, None, Subject::Catalog(passwords_request())).await)?;
    Ok(response.and_then(|response| response.catalog).map(|catalog| catalog.credentials))
}

pub async fn local_credentials(admin: &Admin) -> Result<Vec<ScramRecord>, ClientError> {
    Ok(admin.export_catalog(passwords_request()).await?.catalog.unwrap_or_default().credentials)
}

fn passwords_request() -> ExportCatalogRequest {
    ExportCatalogRequest { topics: Vec::new(), with_passwords: true }
}
