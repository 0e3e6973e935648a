//! The `Condition` service: early warnings for operators, from this broker and collected from the others.

use std::path::Path;
use std::time::{Duration, Instant, UNIX_EPOCH};

use tokio::task::JoinSet;
use tonic::{Request, Response, Status};
use vltava_access::ThrottledClient;
use vltava_broker_core::cluster_time::HoldReason;
use vltava_broker_core::configs;
use vltava_broker_core::peers::Route;
use vltava_broker_core::requests::{Caller, Operation, Resource, authorise, disks, may, visibility};
use vltava_broker_core::state::BrokerState;
use vltava_broker_queues::queues::dead_letters::rounds;
use vltava_broker_queues::queues::status;
use vltava_broker_queues::schedules;
use vltava_broker_services::limit_usage;
use vltava_broker_services::services::Services;
use vltava_metadata::BrokerState as RegistrationState;
use vltava_model::{ErrorCode, LevelRange, NodeId, Refusal, TopicPartition};
use vltava_proto::v1;
use vltava_proto::v1::condition_server::Condition;
use vltava_proto::v1::{
    BrokerCondition, BrokerProcess, BrokerReplica, CertificateExpiry, DescribeBrokersRequest,
    DescribeBrokersResponse, DescribeClientsRequest, DescribeClientsResponse, FillingDirectory,
    RepairBrokerRequest, RepairBrokerResponse,
};

use super::{broker_repairs, clients};

/// How long to wait for one broker; the response is sent without its part.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

/// A fenced broker is mostly gone. It is asked since the error may give the cause: an expired certificate.
const FENCED_TIMEOUT: Duration = Duration::from_millis(500);

/// The most replicas in one list.
const REPLICAS_MAX: usize = 100;

/// How long after its start a broker reports that its disk was reverted.
const REVERT_REPORT_PERIOD: Duration = Duration::from_secs(24 * 60 * 60);

#[derive(Clone)]
pub struct HealthReportService {
    services: Services,
}

impl HealthReportService {
    pub fn new(services: Services) -> Self {
        Self { services }
    }
}

#[tonic::async_trait]
impl Condition for HealthReportService {
    async fn describe_brokers(
        &self,
        request: Request<DescribeBrokersRequest>,
    ) -> Result<Response<DescribeBrokersResponse>, Status> {
        unary!(&self.services, request, describe)
    }

    async fn describe_clients(
        &self,
        request: Request<DescribeClientsRequest>,
    ) -> Result<Response<DescribeClientsResponse>, Status> {
        unary!(&self.services.state, request, clients::describe)
    }

    async fn repair_broker(
        &self,
        request: Request<RepairBrokerRequest>,
    ) -> Result<Response<RepairBrokerResponse>, Status> {
        let caller = crate::caller_of(&request);
        let response = broker_repairs::repair(&self.services.state, &caller, request).await;
        response.map(Response::new).map_err(vltava_proto::status::from_refusal)
    }

    async fn identify_process(
        &self,
        request: Request<BrokerProcess>,
    ) -> Result<Response<BrokerProcess>, Status> {
        unary!(&self.services.state, request, identify_process)
    }
}

async fn identify_process(
    state: &BrokerState,
    caller: &Caller,
    other: BrokerProcess,
) -> Result<BrokerProcess, Refusal> {
    authorise(caller, Operation::ClusterAction, &Resource::Cluster)?;
    if state.registration.is_duplicate(&other) {
        state.registration.record_duplicate();
    }
    Ok(state.registration.to_process())
}

/// Omits the topics, groups and transactional ids that the caller may not describe.
async fn describe(
    services: &Services,
    caller: &Caller,
    request: DescribeBrokersRequest,
) -> Result<DescribeBrokersResponse, Refusal> {
    authorise(caller, Operation::Describe, &Resource::Cluster)?;
    let mut brokers = match request.here {
        true => vec![describe_local(services)],
        false => describe_all(services).await,
    };
    let may_describe = |resource: Resource<'_>| may(caller, Operation::Describe, &resource);
    let image = services.state.image();
    let hidden_topics =
        image.topics().filter(|it| !it.is_internal && !may_describe(Resource::Topic(&it.name))).count();
    for broker in &mut brokers {
        broker.hidden_topics = u32::try_from(hidden_topics).unwrap_or(u32::MAX);
        broker.abandoned_groups.retain(|it| may_describe(Resource::Group(&it.group_id)));
        broker.delivery_problems.retain(|it| may_describe(Resource::Topic(&it.topic)));
        broker.mirror_problems.retain(|it| may_see_mirror_problem(caller, it));
        broker.halted_replicas.retain(|it| may_describe(Resource::Topic(&it.topic)));
        broker.reverted_last_copies.retain(|it| may_describe(Resource::Topic(&it.topic)));
        broker.tiering_problems.retain(|it| may_describe(Resource::Topic(&it.topic)));
        broker.expiring_dead_letters.retain(|it| {
            may_describe(Resource::Group(&it.group_id)) && may_describe(Resource::Topic(&it.topic))
        });
        if let Some(backlog) = &mut broker.compaction_backlog
            && !may_describe(Resource::Topic(&backlog.topic))
        {
            backlog.topic.clear();
        }
        broker.unlimited_retry_groups.retain(|group| may_describe(Resource::Group(group)));
        broker.unwritten_dead_letters.retain(|it| may_describe(Resource::Group(&it.group_id)));
        broker
            .overdue_transactions
            .retain(|it| may_describe(Resource::TransactionalId(&it.transactional_id)));
        hide_causes(&services.state, caller, broker);
    }
    Ok(DescribeBrokersResponse { brokers })
}

/// The problem of a visible topic or group may be about a hidden topic that it writes to.
fn hide_causes(state: &BrokerState, caller: &Caller, broker: &mut BrokerCondition) {
    let image = state.image();
    for problem in &mut broker.delivery_problems {
        if let Some((topic, schedule)) = image.topic_named(&problem.topic).zip(problem.schedule.as_mut()) {
            visibility::hide_schedule_causes(state, caller, topic.id, schedule);
        }
    }
    for unwritten in &mut broker.unwritten_dead_letters {
        if let Some(topic) =
            configs::share_group(&image, &state.options, &unwritten.group_id).dead_letter_topic
        {
            visibility::hide_cause(caller, &topic, &mut unwritten.cause);
        }
    }
}

pub fn may_see_mirror_problem(caller: &Caller, problem: &v1::MirrorProblem) -> bool {
    (problem.topic.is_empty() || may(caller, Operation::Describe, &Resource::Topic(&problem.topic)))
        && (problem.group_id.is_empty()
            || may(caller, Operation::Describe, &Resource::Group(&problem.group_id)))
}

async fn describe_all(services: &Services) -> Vec<BrokerCondition> {
    let mut tasks = JoinSet::new();
    for broker in services.state.image().brokers() {
        let services = services.clone();
        let node = broker.node_id;
        let timeout = if broker.state == RegistrationState::Fenced { FENCED_TIMEOUT } else { PEER_TIMEOUT };
        tasks.spawn(async move {
            let found = match node == services.state.node_id {
                true => Ok(describe_local(&services)),
                false => describe_remote(&services.state, node, timeout).await,
            };
            found.unwrap_or_else(|refusal| BrokerCondition {
                broker_id: node.get(),
                error: Some(refusal.into()),
                ..BrokerCondition::default()
            })
        });
    }
    let mut brokers = tasks.join_all().await;
    brokers.sort_by_key(|broker| broker.broker_id);
    brokers
}

async fn describe_remote(
    state: &BrokerState,
    node: NodeId,
    timeout: Duration,
) -> Result<BrokerCondition, Refusal> {
    let call =
        async |route: Route| route.condition().describe_brokers(DescribeBrokersRequest { here: true }).await;
    // This also tests the link: a broker that leads nothing has no followers that would notice it.
    let response = state.peers.request_directly(node, timeout, call).await?;
    let found = response.brokers.into_iter().find(|found| found.broker_id == node.get());
    found.ok_or_else(|| {
        let message = format!("another broker responds at the address of broker {node}");
        Refusal::new(ErrorCode::BrokerNotAvailable, message)
    })
}

fn describe_local(services: &Services) -> BrokerCondition {
    let state = &services.state;
    let now_ms = state.clock.now_ms();
    let hold = state.clock.certain_ms().err();
    let reverted = state.lost_replicas.reverted().filter(|it| it.found_at.elapsed() < REVERT_REPORT_PERIOD);
    let reverted_directories =
        reverted.iter().flat_map(|it| &it.directories).map(|id| state.directories.path(*id));
    let mut condition = BrokerCondition {
        halted_replicas: named(state, &state.halted.current(&state.image())),
        unknown_replicas: texts(state.directories.unknown().iter().take(REPLICAS_MAX)),
        duplicate_seen_ms_ago: (state.registration.duplicate_seen_at.borrow()).map(|at| millis(at.elapsed())),
        reverted_directories: texts(reverted_directories),
        reverted_last_copies: reverted.as_ref().map(|it| named(state, &it.last_copies)).unwrap_or_default(),
        registration_refusal: state.controller.refusal().map(|why| why.to_string()),
        unmounted_directories: texts(&state.options.unmounted_dirs),
        broker_id: state.node_id.get(),
        error: None,
        levels: Some(LevelRange::SUPPORTED.into()),
        clock_error_ms: state.clock.error_ms(),
        retention_hold: hold.map(|hold| hold.to_string()),
        clock_hold: hold.map_or(v1::ClockHold::Unspecified, clock_hold).into(),
        limits: limit_usage::collect(services),
        signing_keys: state.access().issuers().iter().map(|issuer| signing_keys(issuer)).collect(),
        inactive_group_acls: state.access().inactive_group_acls() as u32,
        unmatchable_acls: state.access().unmatchable_acls() as u32,
        certificates: (state.options.certificates)().into_iter().map(certificate_expiry).collect(),
        filling_directories: disks::filling(state).into_iter().map(filling_directory).collect(),
        abandoned_groups: services.groups.lags.load().abandoned(now_ms, state.image().mirrors()),
        overdue_transactions: services.transactions.open.load().overdue(now_ms),
        throttled_clients: state.access().throttled_clients().into_iter().map(throttled_client).collect(),
        unwritten_dead_letters: status::unwritten_dead_letters(&services.queues),
        expiring_dead_letters: services.groups.open_dead_letters.load().expiring(state),
        unlimited_retry_groups: rounds::unlimited_groups(state),
        delivery_problems: schedules::status::problems(&services.schedules),
        unreachable_brokers: state.links.unreachable().into_iter().map(NodeId::get).collect(),
        follower_latencies: state
            .links
            .ack_latencies(Instant::now())
            .into_iter()
            .map(follower_latency)
            .collect(),
        slow_directories: slow_directories(state),
        exhausted_pools: (state.memory.usage().into_iter().filter(|it| !it.wait.is_zero()))
            .map(|it| v1::ExhaustedPool { name: it.pool.name.to_owned(), wait_ms: millis(it.wait) })
            .collect(),
        admission_wait_ms: millis(state.produce_window.usage().longest_wait),
        acknowledgement_wait_ms: millis(state.slow_writes.wait(Instant::now())),
        is_leaving_isr: state.image().broker_config(state.node_id).is_leaving_isr,
        compaction_backlog: state.metrics.compaction_backlogs.total().map(|backlog| v1::CompactionBacklog {
            bytes: backlog.bytes,
            delay_seconds: backlog.delay().as_secs(),
            topic: backlog.topic.to_string(),
            is_throttled: state.limits().cleaner_rate.is_some(),
        }),
        producer_ids: state.metrics.producer_ids.get(),
        producer_id_warning_threshold: state.limits().producer_warning_threshold,
        reached_connection_limit: state
            .connection_limits
            .is_subset_max_reached()
            .then(|| state.limits().connections),
        ..BrokerCondition::default()
    };
    for feature in services.features.iter() {
        feature.report(&mut condition);
    }
    condition
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

fn slow_directories(state: &BrokerState) -> Vec<v1::SlowDirectory> {
    let slow = state.journal_latencies().into_iter().filter(|(_, latency)| latency.disk.has_delays());
    slow.map(|(id, latency)| v1::SlowDirectory {
        path: state.directories.path(id).display().to_string(),
        commit_ms: millis(latency.disk.shortest),
        wait_ms: latency.waiting.map_or(0, millis),
    })
    .collect()
}

fn clock_hold(reason: HoldReason) -> v1::ClockHold {
    match reason {
        HoldReason::Unconfirmed => v1::ClockHold::NoMajority,
        HoldReason::Disagreement => v1::ClockHold::Disagreement,
        HoldReason::Jumped => v1::ClockHold::Jumped,
    }
}

fn named(state: &BrokerState, partitions: &[TopicPartition]) -> Vec<BrokerReplica> {
    let image = state.image();
    let replica = |of: &TopicPartition| {
        Some(BrokerReplica { topic: image.topic(of.topic)?.name.to_string(), partition: of.partition.get() })
    };
    partitions.iter().filter_map(replica).take(REPLICAS_MAX).collect()
}

fn texts(paths: impl IntoIterator<Item = impl AsRef<Path>>) -> Vec<String> {
    paths.into_iter().map(|path| path.as_ref().display().to_string()).collect()
}

fn follower_latency((follower, median): (NodeId, Duration)) -> v1::FollowerLatency {
    v1::FollowerLatency { broker_id: follower.get(), median_ms: millis(median) }
}

fn throttled_client(client: ThrottledClient) -> v1::ThrottledClient {
    v1::ThrottledClient { user: client.user, client_id: client.client_id, wait_ms: millis(client.wait) }
}

fn filling_directory((path, full_in): (std::path::PathBuf, Duration)) -> FillingDirectory {
    FillingDirectory { path: path.display().to_string(), full_in_seconds: full_in.as_secs() }
}

fn signing_keys(issuer: &vltava_access::Issuer) -> v1::SigningKeys {
    let status = issuer.status();
    v1::SigningKeys {
        source: issuer.settings.source.to_string(),
        age_ms: status.age.map(|age| age.as_millis() as u64),
        max_age_ms: issuer.settings.max_age.as_millis() as u64,
        error: status.error.unwrap_or_default(),
        is_required: issuer.settings.is_required,
    }
}

fn certificate_expiry((listener, end): (String, std::time::SystemTime)) -> CertificateExpiry {
    let since = end.duration_since(UNIX_EPOCH).unwrap_or_default();
    CertificateExpiry { listener, expires_ms: i64::try_from(since.as_millis()).unwrap_or(i64::MAX) }
}
