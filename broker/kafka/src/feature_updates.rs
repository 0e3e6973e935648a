//! UpdateFeatures. Kafka's feature levels follow from the cluster's own, so a request can only confirm them.

use vltava_broker_core::requests::{Operation, Resource, authorise};
use vltava_kafka::messages::update_features_request::{FeatureUpdateKey, UpdateFeaturesRequest};
use vltava_kafka::messages::update_features_response::{UpdatableFeatureResult, UpdateFeaturesResponse};
use vltava_model::{ErrorCode, Level, Refusal};

use super::context::Context;
use super::{errors, versions};

/// As in Kafka, one refused update fails the whole request.
pub async fn handle(context: &Context, request: UpdateFeaturesRequest) -> UpdateFeaturesResponse {
    let level = context.state.image().level();
    let result = authorise(&context.caller, Operation::Alter, &Resource::Cluster)
        .and_then(|()| request.feature_updates.iter().try_for_each(|update| check(level, update)));
    let (error_code, error_message) = errors::code_and_message(&result);
    let results = request.feature_updates.into_iter().map(|update| UpdatableFeatureResult {
        feature: update.feature,
        error_code,
        error_message: None,
    });
    UpdateFeaturesResponse { error_code, error_message, results: results.collect(), ..Default::default() }
}

fn check(level: Level, update: &FeatureUpdateKey) -> Result<(), Refusal> {
    let current = versions::finalized_level(level, &update.feature).unwrap_or(0);
    if update.max_version_level == current {
        return Ok(());
    }
    let feature = &update.feature;
    let message = match versions::finalized_level(Level::HIGHEST, feature) {
        None => format!("there is no feature {feature:.100}: `kafka-features.sh describe` lists them"),
        Some(_) => format!(
            "{feature} is at level {current} and cannot be changed by itself: features are never disabled, and \
             `vltava upgrade finalize` enables all that the nodes support"
        ),
    };
    Err(Refusal::new(ErrorCode::InvalidUpdateVersion, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_current_level_of_a_feature_is_accepted() {
        let update = |level, max_version_level| {
            let update = FeatureUpdateKey {
                feature: "streams.version".to_owned(),
                max_version_level,
                ..Default::default()
            };
            check(level, &update).map_err(|refusal| refusal.code)
        };
        assert_eq!(update(Level::STREAMS_GROUPS, 1), Ok(()));
        assert_eq!(update(Level::STREAMS_GROUPS, 0), Err(ErrorCode::InvalidUpdateVersion));
        assert_eq!(update(Level::TRANSACTIONS, 1), Err(ErrorCode::InvalidUpdateVersion));
    }

    #[test]
    fn a_misspelt_feature_is_not_blamed_on_an_upgrade() {
        let update = FeatureUpdateKey {
            feature: "stream.version".to_owned(),
            max_version_level: 1,
            ..Default::default()
        };
        assert!(check(Level::HIGHEST, &update).unwrap_err().message.starts_with("there is no feature"));
    }
}
