//! A table of all gRPC methods with the permissions that each needs. A method is refused without any ACL,
//! when one permission is missing or denied, and with Describe in its place; it succeeds with all of them. A
//! refused call has no effect.

use std::collections::BTreeSet;

use prost::Message;
use vltava_broker_core::metrics::history::step_ended_by;
use vltava_broker_core::metrics::rates::{ClientKey, RateSample};
use vltava_model::access::acl::{ANY, CLUSTER};
use vltava_model::access::{Acl, PatternType, Permission, ResourceType};
use vltava_proto::plain::PlainRecords;
use vltava_proto::v1::consumer_group_client::ConsumerGroupClient;
use vltava_proto::v1::subscribe_request::Action;
use vltava_proto::v1::subscribe_response::Event;
use vltava_proto::v1::*;
use vltava_security::acls;
use vltava_security::principal::Principal;
use vltava_transport::RecordBytes;

use super::*;

/// Services that only controllers have.
const CONTROLLER_SERVICES: [&str; 2] = ["Controller", "Raft"];

/// A group with a [`Member`].
const READERS: &str = "readers";

/// The id of a client that has traffic.
const SHOP: &str = "shop";

pub(super) type Grant = (Operation, ResourceType, &'static str);

/// A request and the permissions that it needs. A method that may be allowed in several ways has a row for
/// each.
struct Row {
    method: &'static str,
    grants: Vec<Grant>,
    request: Bytes,
    /// Text that the response omits without the permissions, for methods that filter instead of refusing.
    shows: Option<&'static str>,
}

fn row(method: &'static str, grants: impl Into<Vec<Grant>>, request: impl Message) -> Row {
    Row { method, grants: grants.into(), request: request.encode_to_vec().into(), shows: None }
}

impl Row {
    fn shows(self, text: &'static str) -> Self {
        Self { shows: Some(text), ..self }
    }
}

const fn cluster(operation: Operation) -> Grant {
    (operation, ResourceType::Cluster, CLUSTER)
}

const fn orders(operation: Operation) -> Grant {
    (operation, ResourceType::Topic, ORDERS)
}

const fn workers(operation: Operation) -> Grant {
    (operation, ResourceType::Group, WORKERS)
}

const fn payer(operation: Operation) -> Grant {
    (operation, ResourceType::TransactionalId, PAYER)
}

fn partition() -> NamedPartition {
    NamedPartition { topic: ORDERS.into(), partition: 0 }
}

fn access_rows() -> Vec<Row> {
    use Operation::{Alter, AlterConfigs, Describe, DescribeConfigs};
    let check = CheckAccessRequest {
        principal: "User:alice".into(),
        operation: AclOperation::Read.into(),
        resource: AclResource::Topic.into(),
        name: ORDERS.into(),
        ..Default::default()
    };
    vec![
        row("Access/DescribeAcls", [cluster(Describe)], DescribeAclsRequest::default()),
        row("Access/CreateAcls", [cluster(Alter)], CreateAclsRequest::default()),
        row("Access/DeleteAcls", [cluster(Alter)], DeleteAclsRequest::default()),
        row("Access/CheckAccess", [cluster(Describe)], check),
        row("Access/DescribeUsers", [cluster(Describe)], DescribeUsersRequest::default()),
        row("Access/AlterUsers", [cluster(Alter)], AlterUsersRequest::default()),
        row("Access/DescribeQuotas", [cluster(DescribeConfigs)], DescribeQuotasRequest {}),
        row("Access/AlterQuotas", [cluster(AlterConfigs)], AlterQuotasRequest::default()),
    ]
}

fn pubsub_rows() -> Vec<Row> {
    use Operation::{Read, Write};
    use vltava_proto::pubsub::{self, PublishRequest};
    let publish = PublishRequest::new(ORDERS, [Record::default()]);
    let join = pubsub::Join { group: WORKERS.into(), topics: vec![ORDERS.into()], ..Default::default() };
    let subscribe = pubsub::SubscribeRequest { action: Some(pubsub::subscribe_request::Action::Join(join)) };
    vec![
        row("PubSub/Publish", [orders(Write)], publish.clone()),
        row("PubSub/PublishStream", [orders(Write)], publish),
        row("PubSub/Subscribe", [workers(Read), orders(Read)], subscribe),
    ]
}

fn topic_rows() -> Vec<Row> {
    use Operation::{Alter, Create, Delete, Describe, Read};
    let topics = vec![NewTopic { name: "new".into(), ..Default::default() }];
    let create = CreateTopicsRequest { topics, ..Default::default() };
    let delete = DeleteTopicsRequest { names: vec![ORDERS.into()], ..Default::default() };
    let by_id = DeleteTopicsRequest { topic_ids: vec![TopicId::new(3).to_wire()], ..Default::default() };
    let undelete = |new_name: &str| UndeleteTopicRequest {
        name: ORDERS.into(),
        new_name: new_name.into(),
        ..Default::default()
    };
    let more = CreatePartitionsRequest { topic: ORDERS.into(), total_count: 2, ..Default::default() };
    let describe = DescribeTopicsRequest { names: vec![ORDERS.into()], ..Default::default() };
    let records = DeleteRecordsRequest { topic: ORDERS.into(), ..Default::default() };
    vec![
        row("Admin/CreateTopics", [cluster(Create)], create.clone()),
        row("Admin/CreateTopics", [(Create, ResourceType::Topic, "new")], create),
        row("Admin/DeleteTopics", [orders(Delete)], delete),
        row("Admin/DeleteTopics", [orders(Delete)], by_id),
        row("Admin/ListDeletedTopics", [(Describe, ResourceType::Topic, GONE)], ListDeletedTopicsRequest {})
            .shows(GONE),
        row("Admin/UndeleteTopic", [orders(Delete)], undelete("")),
        row(
            "Admin/UndeleteTopic",
            [orders(Delete), orders(Read), (Create, ResourceType::Topic, "new")],
            undelete("new"),
        ),
        row(
            "Admin/PurgeTopic",
            [orders(Delete)],
            PurgeTopicRequest { name: ORDERS.into(), ..Default::default() },
        ),
        row("Admin/CreatePartitions", [orders(Alter)], more),
        row("Admin/DescribeTopics", [orders(Describe)], describe),
        row("Admin/DescribeTopics", [orders(Describe)], DescribeTopicsRequest::default()).shows(ORDERS),
        row("Admin/DeleteRecords", [orders(Delete)], records),
    ]
}

fn cluster_rows() -> Vec<Row> {
    use Operation::{Alter, AlterConfigs, Describe, DescribeConfigs};
    let target =
        |resource: ConfigResource, name: &str| ConfigTarget { resource: resource.into(), name: name.into() };
    let describe = |target| DescribeConfigsRequest { targets: vec![target] };
    let alter = |target| AlterConfigsRequest { target: Some(target), ..Default::default() };
    let topic = || target(ConfigResource::Topic, ORDERS);
    let group = || target(ConfigResource::Group, WORKERS);
    let broker = || target(ConfigResource::Broker, "1");
    let log_dirs = DescribeLogDirsRequest { broker_ids: vec![1], ..Default::default() };
    let diagnostics = |part: DiagnosticsPart| ReadDiagnosticsRequest { part: part.into(), node: None };
    let rates = DescribeRatesRequest { all: true, here: true, ..Default::default() };
    let filter = Some(ConnectionFilter { client_id: Some("app".into()), ..Default::default() });
    vec![
        row("Activity/DescribeRates", [orders(Describe)], rates.clone()).shows(ORDERS),
        row("Activity/DescribeRates", [cluster(Describe)], rates).shows(SHOP),
        row("Activity/ListConnections", [cluster(Describe)], ListConnectionsRequest::default()),
        row("Activity/CloseConnections", [cluster(Alter)], CloseConnectionsRequest { here: true, filter }),
        row("Condition/DescribeClients", [cluster(Describe)], DescribeClientsRequest::default()),
        row("Condition/DescribeBrokers", [cluster(Describe)], DescribeBrokersRequest::default()),
        row("Condition/RepairBroker", [cluster(Alter)], RepairBrokerRequest::default()),
        row("Condition/IdentifyProcess", [cluster(Operation::ClusterAction)], BrokerProcess::default()),
        row("Admin/ElectLeaders", [cluster(Alter)], ElectLeadersRequest::default()),
        row("Admin/ReassignPartitions", [cluster(Alter)], ReassignPartitionsRequest::default()),
        row("Admin/DescribeHealing", [cluster(Describe)], DescribeHealingRequest::default()),
        row("Admin/ApproveHealing", [cluster(Alter)], ApproveHealingRequest::default()),
        row(
            "Admin/AlterReplicaLogDirs",
            [cluster(Alter)],
            AlterReplicaLogDirsRequest { broker_id: 1, moves: Vec::new() },
        ),
        row("Admin/ListReassignments", [cluster(Describe)], ListReassignmentsRequest::default()),
        row("Admin/DescribeConfigs", [orders(DescribeConfigs)], describe(topic())),
        row("Admin/DescribeConfigs", [workers(DescribeConfigs)], describe(group())),
        row("Admin/DescribeConfigs", [cluster(DescribeConfigs)], describe(broker())),
        row("Admin/AlterConfigs", [orders(AlterConfigs)], alter(topic())),
        row("Admin/AlterConfigs", [workers(AlterConfigs)], alter(group())),
        row("Admin/AlterConfigs", [cluster(AlterConfigs)], alter(broker())),
        row("Diagnostics/ReadDiagnostics", [cluster(Describe)], diagnostics(DiagnosticsPart::Status)),
        row("Diagnostics/ReadDiagnostics", [cluster(Describe)], diagnostics(DiagnosticsPart::Metrics)),
        row("Diagnostics/ReadDiagnostics", [cluster(DescribeConfigs)], diagnostics(DiagnosticsPart::Configs)),
        row("Diagnostics/ReadDiagnostics", [cluster(Alter)], diagnostics(DiagnosticsPart::Log)),
        row("Admin/DescribeCluster", [cluster(Describe)], DescribeClusterRequest {}),
        row("Admin/UnregisterBroker", [cluster(Alter)], UnregisterBrokerRequest::default()),
        row("Admin/DescribeQuorum", [cluster(Describe)], DescribeQuorumRequest {}),
        row("Admin/AddVoter", [cluster(Alter)], AddVoterRequest::default()),
        row("Admin/RemoveVoter", [cluster(Alter)], RemoveVoterRequest::default()),
        row("Admin/FinalizeUpgrade", [cluster(Alter)], FinalizeUpgradeRequest::default()),
        row("Admin/DescribeLogDirs", [cluster(Describe), orders(Describe)], log_dirs).shows(ORDERS),
    ]
}

fn log_rows(producer: &ProducerIdentity) -> Vec<Row> {
    use Operation::{Describe, IdempotentWrite, Read, Write};
    let mut records: PlainRecords = [Record::default()].into_iter().collect();
    let produce = |records: &PlainRecords, transactional_id: &str| ProduceRequest {
        topic: ORDERS.into(),
        payload: Some(produce_request::Payload::Records(records.clone())),
        transactional_id: transactional_id.into(),
        ..Default::default()
    };
    let plain = produce(&records, "");
    records.producer_id = Some(producer.producer_id);
    records.producer_epoch = producer.producer_epoch;
    let in_transaction = produce(&records, PAYER);
    let fetch = FetchRequest { topic: ORDERS.into(), ..Default::default() };
    let consume = ConsumeRequest { start: Some(fetch.clone()), grant_bytes: 1 };
    let partitions = vec![OffsetQuery::default()];
    let offsets = ListOffsetsRequest { topic: ORDERS.into(), partitions, ..Default::default() };
    let metadata = MetadataRequest { topics: vec![ORDERS.into()], ..Default::default() };
    vec![
        row("Log/Produce", [orders(Write)], plain.clone()),
        row("Log/Append", [orders(Write)], plain),
        row("Log/Append", [orders(Write), payer(Write)], in_transaction),
        row("Log/Fetch", [orders(Read)], fetch),
        row("Log/Consume", [orders(Read)], consume),
        row(
            "Log/Search",
            [orders(Read)],
            SearchRequest { topic: ORDERS.to_owned(), ..SearchRequest::default() },
        ),
        row("Log/ListOffsets", [orders(Describe)], offsets),
        row("Log/Metadata", [orders(Describe)], metadata.clone()),
        row("Log/Metadata", [orders(Describe)], MetadataRequest::default()).shows(ORDERS),
        row("Log/WatchMetadata", [orders(Describe)], metadata),
        row("Log/InitProducer", [cluster(IdempotentWrite)], InitProducerRequest::default()),
        row("Log/InitProducer", [orders(Write)], InitProducerRequest::default()),
    ]
}

fn group_rows() -> Vec<Row> {
    use Operation::{Delete, Describe, Read};
    let group_id = || WORKERS.to_owned();
    let describe = DescribeGroupRequest { group_id: group_id() };
    let partitions = vec![NewGroupOffset { topic: ORDERS.into(), partition: 0, to: None }];
    let alter = AlterGroupOffsetsRequest {
        group_id: group_id(),
        partitions,
        validate_only: true,
        share_states: Vec::new(),
    };
    let delete = DeleteGroupOffsetsRequest { group_id: group_id(), partitions: vec![partition()] };
    let join = |group: &str, member: &str| {
        let group_id = group.to_owned();
        let member_id = member.to_owned();
        let join = JoinGroup { group_id, member_id, topics: vec![ORDERS.into()], ..Default::default() };
        SubscribeRequest { action: Some(Action::Join(join)) }
    };
    let readers = (Read, ResourceType::Group, READERS);
    vec![
        row("GroupAdmin/ListGroups", [workers(Describe)], ListGroupsRequest::default()).shows(WORKERS),
        row("GroupAdmin/ListGroups", [cluster(Operation::Alter)], ListGroupsRequest::default())
            .shows(WORKERS),
        row("GroupAdmin/DescribeGroup", [workers(Describe), orders(Describe)], describe).shows(ORDERS),
        row("GroupAdmin/AlterGroupOffsets", [workers(Read), orders(Read)], alter),
        row("ConsumerGroup/Subscribe", [workers(Read), orders(Describe)], join(WORKERS, "")),
        row("ConsumerGroup/Subscribe", [readers, orders(Describe)], join(READERS, Member::ID)),
        row("GroupAdmin/DeleteGroupOffsets", [workers(Delete), orders(Read)], delete),
        row("GroupAdmin/DeleteGroup", [workers(Delete)], DeleteGroupRequest { group_id: group_id() }),
    ]
}

fn backup_rows() -> Vec<Row> {
    use Operation::{Alter, Describe, DescribeConfigs, Read, Write};
    let topic_id = || Bytes::from(TopicId::new(3).to_bytes().to_vec());
    let whole = |with_passwords| ExportCatalogRequest { topics: Vec::new(), with_passwords };
    let of_cluster = [cluster(Describe), cluster(DescribeConfigs), orders(DescribeConfigs)];
    let positions = vec![GroupPosition { topic_id: topic_id(), ..Default::default() }];
    vec![
        row(
            "Backup/ExportCatalog",
            [orders(DescribeConfigs)],
            ExportCatalogRequest { topics: vec![ORDERS.into()], with_passwords: true },
        ),
        row("MirrorAdmin/ListMirrors", [cluster(Describe)], ListMirrorsRequest {}),
        row("MirrorAdmin/DescribeMirror", [cluster(Describe)], DescribeMirrorRequest::default()),
        row("MirrorAdmin/PutMirror", [cluster(Alter)], PutMirrorRequest::default()),
        row("MirrorAdmin/DeleteMirror", [cluster(Alter)], DeleteMirrorRequest::default()),
        row("MirrorAdmin/PauseMirror", [cluster(Alter)], MirrorTopicsRequest::default()),
        row("MirrorAdmin/ResumeMirror", [cluster(Alter)], MirrorTopicsRequest::default()),
        row("MirrorAdmin/PromoteMirror", [cluster(Alter)], MirrorTopicsRequest::default()),
        row("MirrorAdmin/FailOverMirror", [cluster(Alter)], MirrorTopicsRequest::default()),
        row("MirrorAdmin/RevokeDemotion", [cluster(Alter)], MirrorTopicsRequest::default()),
        row("MirrorAdmin/CancelPromotion", [cluster(Alter)], MirrorTopicsRequest::default()),
        row("MirrorAdmin/ReopenTopics", [cluster(Alter)], MirrorTopicsRequest::default()),
        row("MirrorAdmin/DemoteTopics", [cluster(Alter)], MirrorTopicsRequest::default()),
        row("MirrorAdmin/TruncateMirror", [cluster(Alter)], MirrorTopicsRequest::default()),
        row("MirrorAdmin/ResyncMirror", [cluster(Alter)], MirrorTopicsRequest::default()),
        row("StoreAdmin/CheckStore", [cluster(Describe)], CheckStoreRequest {}),
        row("StoreAdmin/AdoptStore", [cluster(Alter)], AdoptStoreRequest::default()),
        row("StoreAdmin/RecoverPartitions", [cluster(Alter)], RecoverPartitionsRequest::default()),
        row("Backup/ExportCatalog", of_cluster, whole(false)),
        row(
            "Backup/ExportCatalog",
            [cluster(Alter), cluster(DescribeConfigs), orders(DescribeConfigs)],
            whole(true),
        ),
        row(
            "Backup/ExportGroups",
            [
                cluster(Describe),
                workers(Describe),
                (Describe, ResourceType::Group, READERS),
                orders(Describe),
            ],
            ExportGroupsRequest::default(),
        ),
        row(
            "Backup/ExportBatches",
            [orders(Read)],
            ExportBatchesRequest { topic_id: topic_id(), ..Default::default() },
        ),
        row(
            "Backup/ImportBatches",
            [orders(Write)],
            ImportBatchesRequest { topic_id: topic_id(), ..Default::default() },
        ),
        // Their permissions depend on the registry's contents: the scenario `registry_cluster` checks them.
        row("SchemaRegistry/CallSchemaRegistry", [], CallSchemaRegistryRequest::default()),
        row("SchemaRegistry/ExportSchemas", [], ExportSchemasRequest {}),
        row(
            "SchemaRegistry/ImportSchemas",
            [cluster(Operation::Alter), (Write, ResourceType::Topic, "_schemas")],
            ImportSchemasRequest { is_last: true, ..Default::default() },
        ),
        row(
            "Backup/ImportSchedule",
            [orders(Write)],
            ImportScheduleRequest { topic_id: topic_id(), ..Default::default() },
        ),
        row(
            "Backup/ImportGroup",
            [workers(Read), orders(Read)],
            CatalogGroup { group_id: WORKERS.into(), is_share_group: false, positions },
        ),
    ]
}

fn share_rows() -> Vec<Row> {
    use Operation::{Describe, Read, Write};
    let group_id = || "jobs".to_owned();
    let jobs = |operation| (operation, ResourceType::Group, "jobs");
    let topics = vec![ORDERS.into()];
    let heartbeat =
        ShareHeartbeatRequest { group_id: group_id(), member_id: "m".into(), topics, ..Default::default() };
    let open =
        share_consume_request::Action::Open(OpenShareSession { group_id: group_id(), ..Default::default() });
    let join = JoinQueue { group_id: group_id(), topics: vec![ORDERS.into()], ..Default::default() };
    let schedule = DescribeScheduleRequest { topic: ORDERS.into(), here: false };
    let topic_id = TopicId::new(3).to_wire();
    let partition = Some(DeadLetterPartition { group_id: group_id(), topic_id, partition: 0 });
    let range = Some(DeadLetterRange { partition: partition.clone(), ..Default::default() });
    let redrive = RedriveDeadLettersRequest {
        partition: partition.clone(),
        offsets: vec![0],
        target_topic: "new".into(),
    };
    vec![
        row("ShareGroup/Heartbeat", [jobs(Read), orders(Describe)], heartbeat),
        row("ShareGroup/Consume", [jobs(Read)], ShareConsumeRequest { action: Some(open) }),
        row(
            "Queue/Work",
            [jobs(Read), orders(Read)],
            WorkRequest { action: Some(work_request::Action::Join(join)) },
        ),
        row("ScheduledDelivery/DescribeSchedule", [orders(Describe)], schedule),
        row(
            "DeadLetters/DescribeDeadLetters",
            [jobs(Describe)],
            DescribeDeadLettersRequest { group_id: group_id() },
        ),
        row(
            "DeadLetters/ListDeadLetters",
            [jobs(Describe), orders(Read)],
            ListDeadLettersRequest { range, ..Default::default() },
        ),
        row(
            "DeadLetters/RedriveDeadLetters",
            [jobs(Read), orders(Read), (Write, ResourceType::Topic, "new")],
            redrive,
        ),
        row(
            "DeadLetters/DiscardDeadLetters",
            [jobs(Read), orders(Read)],
            DiscardDeadLettersRequest { partition, offsets: vec![0] },
        ),
    ]
}

fn transaction_rows(producer: &ProducerIdentity) -> Vec<Row> {
    use Operation::{Alter, Describe, Read, Write};
    let transactional_id = || PAYER.to_owned();
    let describe = DescribeTransactionRequest { transactional_id: transactional_id() };
    let open = ListOpenTransactionsRequest { partitions: vec![partition()], ..Default::default() };
    let abort = AbortTransactionRequest { transactional_id: transactional_id(), ..Default::default() };
    let hanging = AbortHangingTransactionRequest { partition: Some(partition()), ..Default::default() };
    let offsets = vec![OffsetCommit { topic: ORDERS.into(), ..Default::default() }];
    let offsets = SendOffsetsRequest {
        producer: Some(producer.clone()),
        group_id: WORKERS.into(),
        partitions: offsets,
        ..Default::default()
    };
    let finish = FinishTransactionRequest { producer: Some(producer.clone()), commit: true };
    let init = InitTransactionsRequest { transactional_id: transactional_id(), ..Default::default() };
    vec![
        row("TransactionAdmin/ListTransactions", [payer(Describe)], ListTransactionsRequest::default())
            .shows(PAYER),
        row("TransactionAdmin/DescribeTransaction", [payer(Describe)], describe),
        row("TransactionAdmin/ListOpenTransactions", [orders(Read)], open),
        row("TransactionAdmin/AbortTransaction", [payer(Write)], abort),
        row("TransactionAdmin/AbortHangingTransaction", [cluster(Alter), orders(Read)], hanging),
        row("TransactionalProducer/SendOffsets", [payer(Write), workers(Read), orders(Read)], offsets),
        row("TransactionalProducer/FinishTransaction", [payer(Write)], finish),
        row("TransactionalProducer/InitTransactions", [payer(Write)], init),
    ]
}

fn peer_rows() -> Vec<Row> {
    let node = || [cluster(Operation::ClusterAction)];
    vec![
        row("StoreAdmin/DescribeLocalTiers", node(), DescribeLocalTiersRequest::default()),
        row("MirrorPeer/CheckMirrorSource", node(), CheckMirrorSourceRequest::default()),
        row("MirrorPeer/RunCutStep", node(), CutStepRequest::default()),
        row("MirrorPeer/RunMirrorTask", node(), MirrorTaskRequest::default()),
        row("Replica/Replicate", node(), FollowerMessage::default()),
        row("Replica/DescribeCompaction", node(), DescribeCompactionRequest::default()),
        row("GroupPeer/MeasureBacklogs", node(), MeasureBacklogsRequest::default()),
        row("GroupPeer/ListCommitted", node(), ListCommittedRequest::default()),
        row("GroupPeer/LoadShareState", node(), LoadShareStateRequest::default()),
        row("GroupPeer/StoreShareState", node(), StoreShareStateRequest::default()),
        row("GroupPeer/DescribeQueues", node(), DescribeQueuesRequest::default()),
        row("SchedulePeer/LoadScheduleState", node(), LoadScheduleStateRequest::default()),
        row("SchedulePeer/StoreScheduleState", node(), StoreScheduleStateRequest::default()),
        row("SchedulePeer/AppendCopies", node(), AppendCopiesRequest::default()),
        row("SchemaRegistryPeer/FetchSchemas", node(), FetchSchemasRequest::default()),
        row("SchemaRegistryPeer/WriteSchemas", node(), WriteSchemasRequest::default()),
        row("TransactionPeer/EndTransaction", node(), EndTransactionRequest::default()),
        row("TransactionPeer/AnnouncePartitions", node(), AnnouncePartitionsRequest::default()),
        row("TransactionPeer/JoinTransaction", node(), JoinTransactionRequest::default()),
        row("TransactionPeer/ForwardInit", node(), InitTransactionsRequest::default()),
        row("TransactionPeer/ForwardFinish", node(), FinishTransactionRequest::default()),
        row("TransactionPeer/ForwardOffsets", node(), SendOffsetsRequest::default()),
    ]
}

/// An ACL for the anonymous principal.
pub(super) fn entry(permission: Permission, (operation, resource, name): Grant) -> MetadataRecord {
    record::acl(&Acl {
        resource,
        pattern: PatternType::Literal,
        name: name.into(),
        principal: "User:ANONYMOUS".into(),
        host: ANY.into(),
        operation,
        permission,
    })
}

/// The only member of [`READERS`], which no refused request may disturb.
struct Member {
    requests: tokio::sync::mpsc::Sender<SubscribeRequest>,
    responses: Streaming<SubscribeResponse>,
}

impl Member {
    const ID: &str = "reader";

    async fn join(broker: &Broker) -> Self {
        broker.set_access(&[]);
        let (requests, stream) = tokio::sync::mpsc::channel(1);
        let join = JoinGroup {
            group_id: READERS.into(),
            member_id: Self::ID.into(),
            topics: vec![ORDERS.into()],
            ..Default::default()
        };
        requests.try_send(SubscribeRequest { action: Some(Action::Join(join)) }).unwrap();
        let mut request = Request::new(tokio_stream::wrappers::ReceiverStream::new(stream));
        request.metadata_mut().insert("authorization", ALICE.parse().unwrap());
        let responses = ConsumerGroupClient::new(broker.channel.clone()).subscribe(request).await;
        let mut member = Self { requests, responses: responses.unwrap().into_inner() };
        while !matches!(member.next().await, Ok(Event::Assigned(_))) {}
        member
    }

    async fn next(&mut self) -> Result<Event, Status> {
        Ok(self.responses.message().await?.and_then(|response| response.event).expect("its stream goes on"))
    }

    /// Fails if another stream has taken over its membership.
    async fn commit(&mut self) -> Result<(), Status> {
        let partitions = vec![OffsetCommit { topic: ORDERS.into(), ..Default::default() }];
        let commit = Action::Commit(CommitOffsets { partitions, ..Default::default() });
        // When the stream has ended, the next message says why.
        let _ = self.requests.send(SubscribeRequest { action: Some(commit) }).await;
        match self.next().await? {
            Event::Committed(OffsetsCommitted { partitions, .. }) if partitions[0].error.is_none() => Ok(()),
            other => panic!("the member received {other:?}"),
        }
    }
}

/// A broker with an authorizer, where alice may do everything.
pub(super) async fn start() -> Broker {
    let super_users = [Principal::user("alice")].into();
    let acls = acls::AuthorizerSettings { enabled: true, super_users, ..Default::default() };
    Broker::start(AccessSettings { acls, ..AccessSettings::default() }).await
}

/// Gives [`ORDERS`] and [`SHOP`] traffic that lasts for longer than a test.
fn record_rates(broker: &Broker) {
    let client =
        ClientKey { principal: "User:bob".into(), client_id: SHOP.into(), host: [10, 0, 0, 1].into() };
    let sample = RateSample {
        elapsed: 3 * TEST_TIMEOUT,
        topics: vec![(ORDERS.into(), [1; 6])],
        clients: vec![(client, RecordBytes { produced: 1, fetched: 0 })],
        groups: Vec::new(),
    };
    let end_ms = broker.state.clock.now_ms() + TEST_TIMEOUT.as_millis() as i64;
    broker.state.metrics.rates().record(step_ended_by(end_ms), sample);
}

/// What a client sees of a call: its first message or its error.
async fn first_response(broker: &Broker, method: &str, request: Bytes) -> String {
    let response = async {
        let mut responses = broker.call(method, Request::new(request), false).await?;
        responses.message().await
    };
    match response.await {
        Ok(message) => String::from_utf8_lossy(&message.unwrap_or_default()).into_owned(),
        Err(status) => format!("{:?}: {}", status.code(), status.message()),
    }
}

impl Row {
    fn allowed(&self) -> impl Iterator<Item = MetadataRecord> {
        self.grants.iter().map(|grant| entry(Permission::Allow, *grant))
    }
}

/// A refusal takes milliseconds. An accepted request may retry for half a minute, because there are no other nodes.
const REFUSAL_TIME_MAX: std::time::Duration = std::time::Duration::from_secs(1);

/// Whether a method is refused with these ACLs, and its response.
async fn try_with(broker: &Broker, row: &Row, entries: Vec<MetadataRecord>) -> (bool, String) {
    broker.set_access(&entries);
    let response = first_response(broker, row.method, row.request.clone()).await;
    let is_left_out = row.shows.is_some_and(|text| !response.contains(text));
    (is_left_out || response.contains("AUTHORIZATION_FAILED"), response)
}

/// Checks that a method is refused and has no effect without each of its permissions.
async fn assert_refused(broker: &Broker, row: &Row) {
    let Row { method, grants, .. } = row;
    let refused = async |entries, why: &str| {
        let before = broker.effects();
        let (is_refused, response) = try_with(broker, row, entries).await;
        assert!(is_refused, "{method} is allowed to a caller {why}: {response}");
        assert_eq!(broker.effects(), before, "{method} is refused to a caller {why}, and changes something");
    };
    refused(Vec::new(), "whom no entry names").await;
    for (at, grant) in grants.iter().enumerate() {
        let denied = row.allowed().chain([entry(Permission::Deny, *grant)]).collect();
        refused(denied, &format!("who is denied {grant:?}")).await;
        let others = row.allowed().enumerate().filter(|(index, _)| *index != at);
        let others: Vec<_> = others.map(|(_, entry)| entry).collect();
        let (_, resource, name) = *grant;
        if !grants.contains(&(Operation::Describe, resource, name)) {
            let describes = entry(Permission::Allow, (Operation::Describe, resource, name));
            let others = others.iter().cloned().chain([describes]).collect();
            refused(others, &format!("who may only describe instead of {grant:?}")).await;
        }
        refused(others, &format!("without {grant:?}")).await;
    }
}

#[tokio::test]
async fn each_method_needs_its_permissions_and_no_others() {
    with_timeout(async {
        let broker = start().await;
        record_rates(&broker);
        let rows = [
            access_rows(),
            topic_rows(),
            cluster_rows(),
            log_rows(&broker.payer),
            group_rows(),
            share_rows(),
            pubsub_rows(),
            backup_rows(),
            transaction_rows(&broker.payer),
            peer_rows(),
        ];
        let rows: Vec<Row> = rows.into_iter().flatten().collect();
        let mut member = Member::join(&broker).await;
        // Refusals first: accepted requests keep having effects for a while.
        for row in rows.iter().filter(|row| !row.grants.is_empty()) {
            assert_refused(&broker, row).await;
            let kept = member.commit().await;
            assert!(kept.is_ok(), "{} has thrown a member out of its group: {kept:?}", row.method);
        }
        for row in &rows {
            let Row { method, grants, .. } = row;
            let attempt = try_with(&broker, row, row.allowed().collect());
            if let Ok((is_refused, response)) = tokio::time::timeout(REFUSAL_TIME_MAX, attempt).await {
                assert!(!is_refused, "{method} is refused to a caller with {grants:?}: {response}");
            }
        }
        broker.close().await;

        let listed: BTreeSet<String> = rows.iter().map(|row| row.method.to_owned()).collect();
        let all = prost_types::FileDescriptorSet::decode(vltava_proto::DESCRIPTORS).unwrap();
        let services = all.file.iter().flat_map(|file| &file.service);
        let here = services.filter(|service| !CONTROLLER_SERVICES.contains(&service.name()));
        let methods = here.flat_map(|service| {
            service.method.iter().map(|method| format!("{}/{}", service.name(), method.name()))
        });
        assert_eq!(listed, methods.collect(), "each method has its row, and each row a method");
    })
    .await;
}

/// The Kafka listener's tests check that it passes its caller on to this feature.
#[tokio::test]
async fn the_export_of_a_group_to_a_mirror_needs_the_permission_to_describe_it() {
    let broker = start().await;
    let caller =
        Caller { access: broker.state.access().clone(), ..vltava_broker_grpc::caller_of(&Request::new(())) };
    let subject = Some(mirror_export_request::Subject::ShareGroup(WORKERS.to_owned()));
    let body = Bytes::from(MirrorExportRequest { subject }.encode_to_vec());
    let export = || broker.services.features.iter().find_map(|it| it.export(&caller, body.clone())).unwrap();
    broker.set_access(&[]);
    assert_eq!(export().await.unwrap_err().code, ErrorCode::GroupAuthorizationFailed);
    broker.set_access(&[entry(Permission::Allow, workers(Operation::Describe))]);
    export().await.unwrap();
    broker.close().await;
}

#[tokio::test]
async fn what_a_caller_may_not_describe_is_neither_counted_nor_named() {
    with_timeout(async {
        let broker = start().await;
        let counted = async |grants: &[Grant]| {
            let entries: Vec<_> = grants.iter().map(|grant| entry(Permission::Allow, *grant)).collect();
            broker.set_access(&entries);
            let request = Request::new(DescribeClusterRequest {}.encode_to_vec().into());
            let mut responses = broker.call("Admin/DescribeCluster", request, false).await.unwrap();
            let response = responses.message().await.unwrap().unwrap();
            let response = DescribeClusterResponse::decode(response).unwrap();
            (response.topic_count, response.partition_count)
        };
        let describe = Operation::Describe;
        assert_eq!(counted(&[cluster(describe)]).await, (0, 0));
        assert_eq!(counted(&[cluster(describe), orders(describe)]).await, (1, 1));

        broker.set_access(&[]);
        let fetch = async |topic: &str, topic_id: Option<u128>| {
            let topic_id = topic_id.map(|id| TopicId::new(id).to_wire()).unwrap_or_default();
            let request = FetchRequest { topic: topic.into(), topic_id, ..Default::default() };
            first_response(&broker, "Log/Fetch", request.encode_to_vec().into()).await
        };
        let known = fetch(ORDERS, None).await;
        let unknown = fetch("nothing", None).await;
        assert_eq!(known, unknown.replace("nothing", ORDERS), "it shows whether there is such a topic");
        let by_id = fetch("", Some(3)).await;
        assert!(by_id.contains("TOPIC_AUTHORIZATION_FAILED") && !by_id.contains(ORDERS), "{by_id}");
        broker.close().await;
    })
    .await;
}
