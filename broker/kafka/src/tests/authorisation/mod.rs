//! Each API succeeds with the permissions that it needs. Without them it returns an error or hides the
//! resource, and changes nothing.

mod rules;

use vltava_broker_core::requests::Operation;
use vltava_kafka::ApiKey;
use vltava_proto::v1::CreatedTopic;

use self::rules::{Denial, REFUSALS, Requirement, Rule, rules};
use super::broker::{self, Broker, Grant, ORDERS};
use crate::throttle::Mute;
use crate::versions::SERVED;
use crate::{request, topics};

/// The response to alice, with these permissions allowed and denied.
async fn respond(broker: &Broker, rule: &Rule, allowed: &[Grant], denied: &[Grant]) -> String {
    let alice = broker.alice(allowed, denied, Vec::new());
    (rule.show)(rule.version, broker.handle(&alice, rule.key, rule.frame.clone()).await)
}

/// APIs whose test requests name several resources, each of which is changed independently.
const PER_RESOURCE: [ApiKey; 2] = [ApiKey::AlterConfigs, ApiKey::IncrementalAlterConfigs];

impl Rule {
    /// The first permission of every requirement except one.
    fn others(&self, index: usize) -> Vec<Grant> {
        let others = self.requirements.iter().enumerate().filter(|(other, _)| *other != index);
        others.map(|(_, Requirement(grants, _))| grants[0]).collect()
    }
}

/// Checks that an API has no effect for a caller that meets all requirements but one.
async fn assert_refused(broker: &Broker, rule: &Rule, index: usize) {
    let name = rule.key.name();
    let Requirement(grants, denial) = &rule.requirements[index];
    let others = rule.others(index);
    let every: Vec<Grant> =
        rule.requirements.iter().flat_map(|Requirement(grants, _)| *grants).copied().collect();
    let weaker = grants.iter().filter(|(operation, _)| *operation != Operation::Describe);
    let weaker = weaker.map(|(_, resource)| (Operation::Describe, *resource));
    let describes: Vec<Grant> = others.iter().copied().chain(weaker).collect();
    for (allowed, denied) in [(&others, &[][..]), (&describes, &[]), (&every, *grants)] {
        let before = broker.effects().await;
        let response = respond(broker, rule, allowed, denied).await;
        assert!(
            denial.matches(&response),
            "{name} is allowed with {allowed:?} without {grants:?}: {response}"
        );
        if !PER_RESOURCE.contains(&rule.key) {
            assert_eq!(
                broker.effects().await,
                before,
                "{name} is refused with {allowed:?}, and has an effect"
            );
        }
    }
}

#[test]
fn each_api_that_is_served_has_a_rule() {
    let rules = rules();
    for key in SERVED {
        assert!(rules.iter().any(|rule| rule.key == *key), "add what {} needs", key.name());
    }
}

#[tokio::test]
async fn no_caller_gets_more_than_its_permissions_allow() {
    let broker = Broker::start().await;
    let rules = rules();
    // Refusals first: accepted requests keep having effects for a while.
    for rule in &rules {
        for index in 0..rule.requirements.len() {
            assert_refused(&broker, rule, index).await;
        }
    }
    for rule in &rules {
        let name = rule.key.name();
        for (index, Requirement(grants, denial)) in rule.requirements.iter().enumerate() {
            for grant in *grants {
                let allowed = [&rule.others(index)[..], &[*grant]].concat();
                let response = respond(&broker, rule, &allowed, &[]).await;
                assert!(!denial.matches(&response), "{name} is refused with {allowed:?}: {response}");
            }
        }
        if rule.requirements.is_empty() {
            let response = respond(&broker, rule, &[], &[]).await;
            let is_refused = REFUSALS.into_iter().any(|code| Denial::Refused(code).matches(&response));
            assert!(!is_refused, "{name} is for everybody: {response}");
        }
    }
    broker.close().await;
}

#[tokio::test]
async fn a_new_topics_configs_are_shown_to_those_who_may_see_them() {
    let broker = Broker::start().await;
    let describe_configs: Grant = (Operation::DescribeConfigs, ORDERS);
    for (grants, error_code) in [(&[describe_configs][..], 0), (&[], 29)] {
        let rule = rules().into_iter().find(|rule| rule.key == ApiKey::CreateTopics).expect("there is one");
        let mut alice = broker.alice(grants, &[], Vec::new());
        let mute = Mute::default();
        let decoded = request::decode(&broker.server, &mut alice, &mute, rule.key, rule.frame);
        let (context, _) = decoded.expect("it is a request");
        let created =
            CreatedTopic { name: ORDERS.name().to_owned(), partition_count: 1, ..Default::default() };
        let shown = topics::created(&context, created);
        assert_eq!((shown.error_code, shown.topic_config_error_code), (0, error_code));
        assert_eq!(shown.configs.is_some_and(|configs| !configs.is_empty()), error_code == 0);
    }
    broker.close().await;
}
