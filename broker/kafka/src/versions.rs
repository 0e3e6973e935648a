//! ApiVersions: the supported APIs with their versions, and the equivalent feature levels of Kafka.

use vltava_kafka::messages::api_versions_request::ApiVersionsRequest;
use vltava_kafka::messages::api_versions_response::{
    ApiVersion, ApiVersionsResponse, FinalizedFeatureKey, SupportedFeatureKey,
};
use vltava_kafka::{ApiKey, frame_response};
use vltava_model::{ClusterId, ErrorCode, Level, NodeId};

use super::apis::with_apis;
use super::context::{Context, PendingReply, Reply};
use super::errors::NONE;
use super::{fields, mirror_export};

/// Kafka's features, at the levels of a new Kafka 4.4 cluster; unrelated to our feature levels.
const FEATURES: &[(&str, i16, i16)] = &[
    ("eligible.leader.replicas.version", 0, 1),
    ("group.version", 0, 1),
    ("kraft.version", 0, 1),
    ("metadata.version", 7, 33),
    // Level 1 has share groups, level 2 their dead letters.
    ("share.version", 0, 2),
    ("streams.version", 0, 1),
    // Level 2 tells clients that each commit or abort bumps the epoch, and that partitions need not be added to a
    // transaction (KIP-890).
    ("transaction.version", 0, 2),
];

/// Advertised only while a subscription exists, so that the clients of other clusters send no extra requests.
const TELEMETRY_APIS: [ApiKey; 2] = [ApiKey::GetTelemetrySubscriptions, ApiKey::PushTelemetry];

/// Clients from this version on can read a supported feature whose lowest level is 0.
const KNOWS_LEVEL_0: i16 = 4;

/// The first version in which clients name the cluster and node that they expect, and the id that means any
/// node.
const NAMES_NODE: i16 = 5;
const ANY_NODE: i32 = -1;

macro_rules! served {
    ($($api:ident => $handler:path,)*) => {
        /// The APIs that are advertised.
        pub const SERVED: &[ApiKey] = &[ApiKey::Produce, $(ApiKey::$api,)*];
    };
}

with_apis!(served);

pub fn serves(key: ApiKey, version: i16) -> bool {
    SERVED.contains(&key) && key.versions().contains(&version)
}

fn advertised(key: ApiKey) -> ApiVersion {
    let (first, last) = key.versions().into_inner();
    // Older librdkafka silently disables compression unless it sees the versions that Kafka itself has
    // dropped.
    let min_version = if key == ApiKey::Produce { 0 } else { first };
    ApiVersion { api_key: key.number(), min_version, max_version: last }
}

/// The level of one of Kafka's features, if it is known.
pub fn finalized_level(feature: &str) -> Option<i16> {
    FEATURES.iter().find(|(name, ..)| *name == feature).map(|(.., max)| *max)
}

pub async fn handle(context: &Context, request: ApiVersionsRequest) -> ApiVersionsResponse {
    let state = &context.state;
    if let Err(code) = check(&request, context.version, state.cluster_id(), state.node_id) {
        return ApiVersionsResponse { error_code: code.number(), ..ApiVersionsResponse::default() };
    }
    if let Some(connection) = &context.caller.open_connection
        && !request.client_software_name.is_empty()
    {
        connection.set_software(&request.client_software_name, &request.client_software_version);
    }
    let image = context.state.image();
    let has_subscriptions = image.configs().subscriptions().next().is_some();
    let supported = FEATURES.iter().filter(|(_, min, _)| *min > 0 || context.version >= KNOWS_LEVEL_0);
    ApiVersionsResponse {
        error_code: NONE,
        api_keys: SERVED
            .iter()
            .copied()
            .filter(|key| *key != ApiKey::VltavaExport || mirror_export::is_advertised_to(&context.caller))
            .filter(|key| has_subscriptions || !TELEMETRY_APIS.contains(key))
            .map(advertised)
            .collect(),
        supported_features: supported
            .map(|(name, min, max)| SupportedFeatureKey {
                name: (*name).to_owned(),
                min_version: *min,
                max_version: *max,
            })
            .collect(),
        finalized_features_epoch: i64::try_from(image.offset().get()).unwrap_or(i64::MAX),
        finalized_features: FEATURES
            .iter()
            .map(|(name, _, max)| FinalizedFeatureKey {
                name: (*name).to_owned(),
                max_version_level: *max,
                min_version_level: *max,
            })
            .chain(mirror_export::is_advertised_to(&context.caller).then(|| own_level(image.level())))
            .collect(),
        ..ApiVersionsResponse::default()
    }
}

/// Tells the commands of a mirror which ACLs this cluster enforces.
fn own_level(level: Level) -> FinalizedFeatureKey {
    let level = i16::try_from(level.get()).unwrap_or(i16::MAX);
    FinalizedFeatureKey {
        name: "vltava.version".to_owned(),
        max_version_level: level,
        min_version_level: level,
    }
}

/// Checks the client's software name and version (KIP-511), and the cluster and node that it expects
/// (KIP-1242). An address may belong to another broker by now, or to another cluster, which would accept the
/// client's records.
fn check(
    request: &ApiVersionsRequest,
    version: i16,
    cluster: ClusterId,
    node: NodeId,
) -> Result<(), ErrorCode> {
    if version >= 3
        && !(is_valid_name(&request.client_software_name) && is_valid_name(&request.client_software_version))
    {
        return Err(ErrorCode::InvalidRequest);
    }
    // Some clients name a node by mistake, without a cluster: ignore that.
    let Some(expected) = request.cluster_id.as_ref().filter(|_| version >= NAMES_NODE) else { return Ok(()) };
    match ClusterId::of_text(expected) == cluster
        && [ANY_NODE, fields::node_id(node)].contains(&request.node_id)
    {
        true => Ok(()),
        false => Err(ErrorCode::RebootstrapRequired),
    }
}

/// Letters and digits, with dots and dashes between them.
fn is_valid_name(text: &str) -> bool {
    is_valid_edge(text.chars().next())
        && is_valid_edge(text.chars().last())
        && text.chars().all(is_valid_inner)
}

fn is_valid_inner(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '.' | '-')
}

fn is_valid_edge(c: Option<char>) -> bool {
    c.is_some_and(|c| c.is_ascii_alphanumeric())
}

/// The response to an unknown version: encoded in version 0, with the supported range.
pub fn unsupported(context: &Context) -> PendingReply {
    let body = ApiVersionsResponse {
        error_code: ErrorCode::UnsupportedVersion.number(),
        api_keys: vec![advertised(ApiKey::ApiVersions)],
        ..ApiVersionsResponse::default()
    };
    let pieces = frame_response(ApiKey::ApiVersions, 0, context.correlation_id, &body);
    Box::pin(std::future::ready(Reply::Send(pieces, None)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advertised_versions_match_the_expected_list() {
        let all: Vec<String> = SERVED
            .iter()
            .map(|key| {
                let ApiVersion { api_key, min_version, max_version } = advertised(*key);
                format!("{api_key} {} {min_version}-{max_version}", key.name())
            })
            .collect();
        let expected = "\
0 Produce 0-13
1 Fetch 4-18
2 ListOffsets 1-11
3 Metadata 0-13
8 OffsetCommit 1-10
9 OffsetFetch 1-10
10 FindCoordinator 0-6
11 JoinGroup 0-9
12 Heartbeat 0-4
13 LeaveGroup 0-5
14 SyncGroup 0-5
15 DescribeGroups 0-6
16 ListGroups 0-5
17 SaslHandshake 0-1
18 ApiVersions 0-5
19 CreateTopics 0-7
20 DeleteTopics 0-6
21 DeleteRecords 0-2
22 InitProducerId 0-5
23 OffsetForLeaderEpoch 2-4
24 AddPartitionsToTxn 0-5
25 AddOffsetsToTxn 0-4
26 EndTxn 0-5
27 WriteTxnMarkers 1-2
28 TxnOffsetCommit 0-6
29 DescribeAcls 0-3
30 CreateAcls 0-3
31 DeleteAcls 0-3
32 DescribeConfigs 0-4
33 AlterConfigs 0-2
34 AlterReplicaLogDirs 1-2
35 DescribeLogDirs 0-5
36 SaslAuthenticate 0-2
37 CreatePartitions 0-3
38 CreateDelegationToken 1-3
39 RenewDelegationToken 1-2
40 ExpireDelegationToken 1-2
41 DescribeDelegationToken 1-3
42 DeleteGroups 0-3
43 ElectLeaders 0-2
44 IncrementalAlterConfigs 0-1
45 AlterPartitionReassignments 0-1
46 ListPartitionReassignments 0-0
47 OffsetDelete 0-0
48 DescribeClientQuotas 0-1
49 AlterClientQuotas 0-1
50 DescribeUserScramCredentials 0-0
51 AlterUserScramCredentials 0-0
55 DescribeQuorum 0-2
57 UpdateFeatures 0-2
60 DescribeCluster 0-2
61 DescribeProducers 0-0
64 UnregisterBroker 0-0
65 DescribeTransactions 0-0
66 ListTransactions 0-2
68 ConsumerGroupHeartbeat 0-1
69 ConsumerGroupDescribe 0-1
71 GetTelemetrySubscriptions 0-0
72 PushTelemetry 0-0
74 ListConfigResources 0-1
75 DescribeTopicPartitions 0-0
76 ShareGroupHeartbeat 1-1
77 ShareGroupDescribe 1-1
78 ShareFetch 1-2
79 ShareAcknowledge 1-2
88 StreamsGroupHeartbeat 0-1
89 StreamsGroupDescribe 0-1
90 DescribeShareGroupOffsets 0-1
91 AlterShareGroupOffsets 0-0
92 DeleteShareGroupOffsets 0-0
22000 VltavaExport 0-0";
        assert_eq!(all.join("\n"), expected);
    }

    #[test]
    fn a_client_that_expects_another_cluster_or_node_must_rebootstrap() {
        let ours = ClusterId::new(5);
        let node = NodeId::new(2);
        let check_with = |version, cluster: Option<ClusterId>, node_id| {
            let request = ApiVersionsRequest {
                client_software_name: "tests".to_owned(),
                client_software_version: "1".to_owned(),
                cluster_id: cluster.map(|id| id.to_string()),
                node_id,
            };
            check(&request, version, ours, node)
        };
        let misrouted = Err(ErrorCode::RebootstrapRequired);
        assert_eq!(
            [check_with(5, Some(ours), 2), check_with(5, Some(ours), -1), check_with(5, None, -1)],
            [Ok(()); 3]
        );
        assert_eq!([check_with(5, None, 0), check_with(4, Some(ClusterId::new(6)), 7)], [Ok(()); 2]);
        assert_eq!([check_with(5, Some(ClusterId::new(6)), 2), check_with(5, Some(ours), 3)], [misrouted; 2]);
    }

    #[test]
    fn software_names_follow_kafkas_rules() {
        assert!(is_valid_name("apache-kafka-java") && is_valid_name("4.2.0") && is_valid_name("x"));
        assert!(
            !is_valid_name("") && !is_valid_name("-x") && !is_valid_name("x.") && !is_valid_name("my client")
        );
    }
}
