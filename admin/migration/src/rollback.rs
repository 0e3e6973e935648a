//! Plans the way back to Kafka: a MirrorMaker connector that starts at the offsets of the promotion.

use serde::Serialize;
use serde_json::{Value, json};
use vltava_proto::v1::{MirrorState, MirrorTopicStatus};

const SOURCE_ALIAS: &str = "vltava";
const CONVERTER: &str = "org.apache.kafka.connect.converters.ByteArrayConverter";

#[derive(Default)]
pub struct ConnectorOptions {
    pub name: String,
    pub vltava_bootstrap: String,
    pub kafka_bootstrap: String,
}

#[derive(Serialize, Default)]
pub struct Plan {
    pub unpromoted_topics: Vec<String>,
    pub promoted_topics: Vec<String>,
    /// The promoted topics of which Kafka may have records that this cluster lacks.
    pub failed_over_topics: Vec<String>,
    /// The body of `POST /connectors`.
    pub connector: Option<Value>,
    /// The body of `PATCH /connectors/NAME/offsets`, which refuses an empty list.
    pub offsets: Option<Value>,
}

pub fn plan(options: &ConnectorOptions, topics: Vec<MirrorTopicStatus>) -> Plan {
    let mut plan = Plan::default();
    let mut offsets = Vec::new();
    for topic in topics {
        let Some(record) = topic.record.filter(|record| record.state() == MirrorState::Promoted) else {
            plan.unpromoted_topics.push(topic.name);
            continue;
        };
        // MirrorMaker stores the last offset that it copied, and starts at the beginning without one.
        for (partition, end) in record.ends.iter().enumerate().filter(|(_, end)| **end > 0) {
            offsets.push(json!({
                "partition": { "cluster": SOURCE_ALIAS, "topic": topic.name, "partition": partition },
                "offset": { "offset": end - 1 },
            }));
        }
        if record.failover {
            plan.failed_over_topics.push(topic.name.clone());
        }
        plan.promoted_topics.push(topic.name);
    }
    plan.offsets = (!offsets.is_empty()).then(|| json!({ "offsets": offsets }));
    plan.connector = (!plan.promoted_topics.is_empty()).then(|| connector(options, &plan.promoted_topics));
    plan
}

fn connector(options: &ConnectorOptions, topics: &[String]) -> Value {
    json!({
        "name": options.name,
        "initial_state": "STOPPED",
        "config": {
            "connector.class": "org.apache.kafka.connect.mirror.MirrorSourceConnector",
            "source.cluster.alias": SOURCE_ALIAS,
            "source.cluster.bootstrap.servers": options.vltava_bootstrap,
            "source.consumer.isolation.level": "read_committed",
            "target.cluster.alias": "kafka",
            "target.cluster.bootstrap.servers": options.kafka_bootstrap,
            "topics": topics.join(",").replace('.', "[.]"),
            "topics.exclude": "",
            "replication.policy.class": "org.apache.kafka.connect.mirror.IdentityReplicationPolicy",
            "key.converter": CONVERTER,
            "value.converter": CONVERTER,
            "header.converter": CONVERTER,
            "offset-syncs.topic.location": "target",
            "offset-syncs.topic.replication.factor": "-1",
            "replication.factor": "-1",
            "sync.topic.acls.enabled": "false",
            "sync.topic.configs.enabled": "false",
            "tasks.max": "4",
        },
    })
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::MirroredTopicRecord;

    use super::*;

    fn topic(name: &str, state: MirrorState) -> MirrorTopicStatus {
        let record = MirroredTopicRecord { state: state.into(), ends: vec![0, 8], ..Default::default() };
        MirrorTopicStatus { name: name.to_owned(), record: Some(record), ..Default::default() }
    }

    #[test]
    fn only_records_after_the_promotion_are_copied_back() {
        let topics = vec![topic("a.b", MirrorState::Promoted), topic("c", MirrorState::Following)];
        let plan = plan(&ConnectorOptions::default(), topics);
        assert_eq!(plan.unpromoted_topics, ["c"]);
        assert_eq!(plan.connector.unwrap()["config"]["topics"], "a[.]b");
        let partition = json!({ "cluster": "vltava", "topic": "a.b", "partition": 1 });
        assert_eq!(
            plan.offsets.unwrap()["offsets"],
            json!([{ "partition": partition, "offset": { "offset": 7 } }])
        );
    }
}
