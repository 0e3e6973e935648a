//! UpdateFeatures. Kafka's feature levels are fixed, so a request can only confirm them.

use vltava_broker_core::requests::{Operation, Resource, authorise};
use vltava_kafka::messages::update_features_request::{FeatureUpdateKey, UpdateFeaturesRequest};
use vltava_kafka::messages::update_features_response::{UpdatableFeatureResult, UpdateFeaturesResponse};
use vltava_model::{ErrorCode, Refusal};

use super::context::Context;
use super::{errors, versions};

/// As in Kafka, one refused update fails the whole request.
pub async fn handle(context: &Context, request: UpdateFeaturesRequest) -> UpdateFeaturesResponse {
    let result = authorise(&context.caller, Operation::Alter, &Resource::Cluster)
        .and_then(|()| request.feature_updates.iter().try_for_each(check));
    let (error_code, error_message) = errors::code_and_message(&result);
    let results = request.feature_updates.into_iter().map(|update| UpdatableFeatureResult {
        feature: update.feature,
        error_code,
        error_message: None,
    });
    UpdateFeaturesResponse { error_code, error_message, results: results.collect(), ..Default::default() }
}

fn check(FeatureUpdateKey { feature, max_version_level, .. }: &FeatureUpdateKey) -> Result<(), Refusal> {
    let current = versions::finalized_level(feature);
    if *max_version_level == current.unwrap_or(0) {
        return Ok(());
    }
    let message = match current {
        None => format!("there is no feature {feature:.100}: `kafka-features.sh describe` lists them"),
        Some(current) => format!(
            "{feature} is at level {current} and cannot be changed: Kafka's features are always enabled, and \
             `vltava upgrade finalize` enables Vltava's own"
        ),
    };
    Err(Refusal::new(ErrorCode::InvalidUpdateVersion, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_current_level_of_a_feature_is_accepted() {
        let update = |max_version_level| {
            let update = FeatureUpdateKey {
                feature: "streams.version".to_owned(),
                max_version_level,
                ..Default::default()
            };
            check(&update).map_err(|refusal| refusal.code)
        };
        assert_eq!(update(1), Ok(()));
        assert_eq!(update(0), Err(ErrorCode::InvalidUpdateVersion));
    }

    #[test]
    fn a_misspelt_feature_is_not_blamed_on_an_upgrade() {
        let update = FeatureUpdateKey {
            feature: "stream.version".to_owned(),
            max_version_level: 1,
            ..Default::default()
        };
        assert!(check(&update).unwrap_err().message.starts_with("there is no feature"));
    }
}
