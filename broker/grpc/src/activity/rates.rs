//! `Activity.DescribeRates`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use vltava_broker_core::metrics::history::{History, STEP_MS, Step, end_ms, step_ended_by};
use vltava_broker_core::metrics::rates::{ClientKey, Rates, TrafficSeries, lag_growth};
use vltava_broker_core::peers::Route;
use vltava_broker_core::requests::{Caller, Operation, Resource, may};
use vltava_broker_core::state::BrokerState;
use vltava_broker_services::services::Services;
use vltava_metadata::BrokerState as RegistrationState;
use vltava_model::{ErrorCode, NodeId, Refusal};
use vltava_proto::v1::{
    BrokerRates, ClientName, ClientRates, DescribeRatesRequest, DescribeRatesResponse, GroupRates,
    TopicRates, Traffic,
};

/// Histories in one request.
const NAMES_MAX: usize = 1_000;

/// Somebody watches these figures: a broker that takes longer is reported as missing.
const PEER_TIMEOUT: Duration = Duration::from_secs(1);

/// A step is shown this long after its end, when every broker has recorded it.
const SETTLE_MS: i64 = 250;

/// A current rate is the mean of so many steps.
const CURRENT_STEPS: u32 = 2;

/// Refuses nobody, but leaves out what the caller may not describe.
pub async fn describe(
    services: &Services,
    caller: &Caller,
    mut request: DescribeRatesRequest,
) -> Result<DescribeRatesResponse, Refusal> {
    let names = request.topics.len() + request.clients.len() + request.groups.len();
    if names > NAMES_MAX {
        let message = format!("{names} histories were requested: request at most {NAMES_MAX} at a time");
        return Err(Refusal::new(ErrorCode::InvalidRequest, message));
    }
    let state = &services.state;
    if request.until_ms == 0 {
        request.until_ms = end_ms(step_ended_by(state.clock.now_ms() - SETTLE_MS));
    }
    let mut tasks = JoinSet::new();
    for broker in state.image().brokers().filter(|broker| !request.here && broker.node_id != state.node_id) {
        let request = DescribeRatesRequest { here: true, ..request.clone() };
        let is_fenced = broker.state == RegistrationState::Fenced;
        tasks.spawn(describe_remote(state.clone(), broker.node_id, is_fenced, request));
    }
    let mut brokers = vec![describe_local(services, &request)];
    brokers.extend(tasks.join_all().await);
    brokers.sort_by_key(|broker| broker.broker_id);
    brokers.iter_mut().for_each(|broker| hide_forbidden(caller, broker));
    Ok(DescribeRatesResponse { brokers, step_ms: STEP_MS as u32, until_ms: request.until_ms })
}

fn hide_forbidden(caller: &Caller, broker: &mut BrokerRates) {
    let may_describe = |resource: Resource<'_>| may(caller, Operation::Describe, &resource);
    broker.topics.retain(|it| may_describe(Resource::Topic(&it.topic)));
    broker.groups.retain(|it| may_describe(Resource::Group(&it.group_id)));
    if !may_describe(Resource::Cluster) {
        broker.total = None;
        broker.clients.clear();
    }
}

async fn describe_remote(
    state: Arc<BrokerState>,
    node: NodeId,
    is_fenced: bool,
    request: DescribeRatesRequest,
) -> BrokerRates {
    let unavailable = |why: &str| Refusal::new(ErrorCode::BrokerNotAvailable, format!("broker {node} {why}"));
    let call = async |route: Route| route.activity().describe_rates(request).await;
    let response = match is_fenced {
        true => Err(unavailable("is fenced")),
        false => state.peers.request(node, PEER_TIMEOUT, call).await,
    };
    let found = response.and_then(|response| {
        let found = response.brokers.into_iter().find(|found| found.broker_id == node.get());
        found.ok_or_else(|| unavailable("does not answer: another broker has its address"))
    });
    found.unwrap_or_else(|refusal| BrokerRates {
        broker_id: node.get(),
        error: Some(refusal.into()),
        ..BrokerRates::default()
    })
}

fn describe_local(services: &Services, request: &DescribeRatesRequest) -> BrokerRates {
    let state = &services.state;
    let lags = services.groups.lags.load();
    let active_groups = lags.active_groups(state.clock.now_ms());
    let rates = state.metrics.rates();
    // A step that is not recorded yet would look like a pause.
    let until = step_ended_by(request.until_ms).min(rates.newest);
    let named_topics = request.topics.iter().map(|topic| topic.as_str().into()).collect();
    let named_clients = request.clients.iter().filter_map(client_key).collect();
    let topics = select(&rates.topics, &named_topics, request.all, until)
        .map(|(topic, traffic)| TopicRates { topic: topic.to_string(), traffic: Some(traffic) });
    let clients = select(&rates.clients, &named_clients, request.all, until)
        .map(|(client, traffic)| ClientRates { client: Some(client_name(client)), traffic: Some(traffic) });
    BrokerRates {
        broker_id: state.node_id.get(),
        error: None,
        total: Some(traffic(&rates.total, until, true)),
        topics: topics.collect(),
        clients: clients.collect(),
        groups: groups(&rates, active_groups, request, until),
        is_partial: rates.is_partial() || lags.is_partial(),
    }
}

/// The named keys with their history and, if `all`, the others that have traffic now.
fn select<'a, K: Ord>(
    history: &'a History<K, 4>,
    named: &'a BTreeSet<K>,
    all: bool,
    until: Step,
) -> impl Iterator<Item = (&'a K, Traffic)> {
    let with_history =
        named.iter().filter_map(move |key| Some((key, traffic(history.get(key)?, until, true))));
    let others = all.then(|| history.iter()).into_iter().flatten().filter(|(key, _)| !named.contains(key));
    let others = others.map(move |(key, series)| (key, traffic(series, until, false)));
    with_history.chain(others.filter(|(_, traffic)| traffic.written_bytes + traffic.read_bytes > 0.0))
}

fn traffic(series: &TrafficSeries, until: Step, with_history: bool) -> Traffic {
    let [written_bytes, read_bytes, written_records, read_records] = series.mean(until, CURRENT_STEPS);
    let history = |figure| if with_history { series.values(figure, until) } else { Vec::new() };
    Traffic {
        written_bytes,
        read_bytes,
        written_records,
        read_records,
        written_history: history(0),
        read_history: history(1),
    }
}

fn groups(
    rates: &Rates,
    mut groups: Vec<GroupRates>,
    request: &DescribeRatesRequest,
    until: Step,
) -> Vec<GroupRates> {
    let named: BTreeSet<&String> = request.groups.iter().collect();
    groups.retain(|group| request.all || named.contains(&group.group_id));
    for group in &mut groups {
        let Some(series) = rates.groups.get(group.group_id.as_str()) else { continue };
        group.lag_growth = lag_growth(series, until);
        if named.contains(&group.group_id) {
            group.lag_history = series.values(0, until);
        }
    }
    groups
}

/// `None` for a name that no client can have.
fn client_key(name: &ClientName) -> Option<ClientKey> {
    Some(ClientKey {
        principal: name.principal.as_str().into(),
        client_id: name.client_id.as_str().into(),
        host: name.host.parse().ok()?,
    })
}

fn client_name(key: &ClientKey) -> ClientName {
    ClientName {
        principal: key.principal.to_string(),
        client_id: key.client_id.to_string(),
        host: key.host.to_string(),
    }
}
