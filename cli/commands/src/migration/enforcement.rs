//! Reads the settings that decide which ACLs each cluster enforces.

use vltava_client::Admin;
use vltava_kafka::ApiKey;
use vltava_kafka::messages::api_versions_request::ApiVersionsRequest;
use vltava_kafka::messages::api_versions_response::ApiVersionsResponse;
use vltava_kafka::messages::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use vltava_kafka_client::{Cluster, Error};
use vltava_model::Level;
use vltava_model::configs::table::GROUPS_CLAIM;
use vltava_proto::v1::{ConfigResource, ConfigTarget};

use crate::client;
use crate::exit::CliResult;

/// Kafka's `metadata.version` 4.4-IV1 (KIP-1276).
const KAFKA_SUBNETS_LEVEL: u32 = 32;

/// Without a name, this resource type stands for the whole cluster.
const BROKER: i8 = 4;

pub struct SourceFeatures {
    pub is_vltava: bool,
    pub has_subnets: bool,
}

pub async fn source_features(cluster: &Cluster) -> Result<SourceFeatures, Error> {
    let request = ApiVersionsRequest {
        client_software_name: "vltava".to_owned(),
        client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
        ..ApiVersionsRequest::default()
    };
    let response = cluster.call_any(&request).await?;
    Error::check(response.error_code, "its features")?;
    Ok(features_of(&response))
}

fn features_of(response: &ApiVersionsResponse) -> SourceFeatures {
    let is_vltava = response.api_keys.iter().any(|api| api.api_key == ApiKey::VltavaExport.number());
    // Vltava reports the same `metadata.version` at all of its own levels.
    let (name, needed) = match is_vltava {
        true => ("vltava.version", Level::ACL_SUBNETS.get()),
        false => ("metadata.version", KAFKA_SUBNETS_LEVEL),
    };
    let feature = response.finalized_features.iter().find(|feature| feature.name == name);
    let has_subnets = feature.is_some_and(|it| i64::from(it.max_version_level) >= needed.into());
    SourceFeatures { is_vltava, has_subnets }
}

/// `None` for Kafka, which has no such config.
pub async fn source_claim(cluster: &Cluster) -> Result<Option<String>, Error> {
    if !source_features(cluster).await?.is_vltava {
        return Ok(None);
    }
    let resource = DescribeConfigsResource {
        resource_type: BROKER,
        resource_name: String::new(),
        configuration_keys: None,
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let result = cluster.call_any(&request).await?.results.pop().ok_or_else(|| Error::Malformed {
        address: "of bootstrap.servers".to_owned(),
        reason: "DescribeConfigs omits the cluster".to_owned(),
    })?;
    Error::check(result.error_code, "its groups claim, which needs DescribeConfigs on the cluster")?;
    let claim = result.configs.into_iter().find(|config| config.name == GROUPS_CLAIM.name());
    Ok(Some(claim.and_then(|config| config.value).unwrap_or_default().trim().to_owned()))
}

/// Empty if it is not set.
pub async fn local_claim(admin: &Admin) -> CliResult<String> {
    let target = ConfigTarget { resource: ConfigResource::Cluster.into(), name: String::new() };
    let description = admin.describe_configs(vec![target]).await?.pop().unwrap_or_default();
    if let Some(error) = &description.error {
        return Err(client::resource_error(error));
    }
    let claim = description.entries.iter().find(|entry| entry.name == GROUPS_CLAIM.name());
    Ok(claim.map(|entry| entry.value.trim().to_owned()).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use vltava_kafka::messages::api_versions_response::{ApiVersion, FinalizedFeatureKey};

    use super::*;

    #[test]
    fn a_source_enforces_subnets_only_from_its_own_level() {
        let has_subnets = |api: ApiKey, levels: &[(&str, i16)]| {
            let features = levels.iter().map(|&(name, max_version_level)| FinalizedFeatureKey {
                name: name.to_owned(),
                max_version_level,
                ..Default::default()
            });
            let api_keys = vec![ApiVersion { api_key: api.number(), ..Default::default() }];
            features_of(&ApiVersionsResponse {
                api_keys,
                finalized_features: features.collect(),
                ..Default::default()
            })
            .has_subnets
        };
        assert!(has_subnets(ApiKey::Fetch, &[("metadata.version", 32)]));
        assert!(!has_subnets(ApiKey::Fetch, &[("metadata.version", 30)]) && !has_subnets(ApiKey::Fetch, &[]));
        assert!(has_subnets(ApiKey::VltavaExport, &[("vltava.version", 7)]));
        assert!(!has_subnets(ApiKey::VltavaExport, &[("metadata.version", 33), ("vltava.version", 6)]));
    }
}
