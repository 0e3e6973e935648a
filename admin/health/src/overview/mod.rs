//! What is busy, what falls behind and what runs out: for the console's first page and `vltava top`.
//!
//! | module | answers |
//! |---|---|
//! | `rates` | how much is written and read, by broker, topic and client |
//! | `progress` | how far a group is behind, why, and for how long still |
//! | `machines` | which disks fill, and which certificates expire |

mod machines;
mod progress;
mod rates;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

pub use machines::{Certificate, Disk};
pub use progress::{GroupProgress, Trend, reason_text};
pub use rates::{Client, HistoryNames, Rates, Traffic};
use serde::Serialize;
use vltava_client::{Admin, ClientError};
use vltava_proto::v1::DescribeLogDirsRequest;

/// The most rows of each list.
pub const ROWS_MAX: usize = 300;

/// Disks and certificates may take seconds while a node or the quorum is away; rates do not wait for them.
const MACHINES_TIMEOUT: Duration = Duration::from_millis(1_500);

/// What the user may see of it; the lists of what it may not are empty.
#[derive(Serialize, Debug)]
pub struct Overview {
    /// The time between two values of a history, in milliseconds.
    pub step_ms: u32,
    /// When the histories end, in milliseconds since 1970.
    pub until_ms: i64,
    /// `None` without the permission to describe the cluster.
    pub total: Option<Traffic>,
    pub brokers: Vec<BrokerRow>,
    pub topics: Vec<TopicRow>,
    pub clients: Vec<ClientRow>,
    /// Those that are furthest behind in time first, and those that keep up last.
    pub groups: Vec<GroupRow>,
    /// How many there are, with those beyond the rows.
    pub active_topics: usize,
    pub active_clients: usize,
    pub active_groups: usize,
    /// The one that needs attention first. `None` if they are not known.
    pub disks: Option<Vec<Disk>>,
    /// Those that expire within 30 days.
    pub certificates: Vec<Certificate>,
    /// Brokers that did not respond: their traffic and groups are missing.
    pub missing_brokers: Vec<u32>,
    /// Whether a broker has more that is active than it keeps figures for.
    pub is_partial: bool,
}

#[derive(Serialize, Debug)]
pub struct BrokerRow {
    pub broker: u32,
    #[serde(flatten)]
    pub traffic: Traffic,
}

#[derive(Serialize, Debug)]
pub struct TopicRow {
    pub topic: String,
    #[serde(flatten)]
    pub traffic: Traffic,
}

#[derive(Serialize, Debug)]
pub struct ClientRow {
    #[serde(flatten)]
    pub client: Client,
    #[serde(flatten)]
    pub traffic: Traffic,
}

#[derive(Serialize, Debug)]
pub struct GroupRow {
    pub group: String,
    #[serde(flatten)]
    pub progress: GroupProgress,
}

/// What comes first in the lists of brokers, topics and clients.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Order {
    /// The most bytes written and read together.
    #[default]
    Busiest,
    Written,
    Read,
    /// Also sorts groups.
    Name,
}

impl Overview {
    /// With the first `rows` topics, clients and groups, at most [`ROWS_MAX`], each with its history. Asks
    /// for nothing that the user may not see.
    pub async fn ask(admin: &Admin, rows: usize, order: Order) -> Result<Self, ClientError> {
        Self::ask_about(admin, Rates::ask(admin).await?, rows, order).await
    }

    /// As [`Self::ask`], for rates that the caller has filtered.
    pub async fn ask_about(
        admin: &Admin,
        rates: Rates,
        rows: usize,
        order: Order,
    ) -> Result<Self, ClientError> {
        let mut overview = Self::of(rates, rows.min(ROWS_MAX), order);
        let names = HistoryNames {
            topics: overview.topics.iter().map(|row| row.topic.clone()).collect(),
            clients: overview.clients.iter().map(|row| row.client.clone()).collect(),
            groups: overview.groups.iter().map(|row| row.group.clone()).collect(),
        };
        let (histories, ()) = tokio::join!(Rates::ask_histories(admin, names), overview.ask_machines(admin));
        overview.add_histories(histories?);
        Ok(overview)
    }

    /// Without histories of rows, disks and certificates.
    pub fn of(rates: Rates, rows: usize, order: Order) -> Self {
        let mut groups: Vec<_> = rates.groups.into_iter().collect();
        if order != Order::Name {
            groups.sort_by_key(|(_, it)| (it.trend == Trend::KeepsUp, Reverse((it.lag_ms, it.lag))));
        }
        Self {
            step_ms: rates.step_ms,
            until_ms: rates.until_ms,
            total: rates.total,
            active_topics: rates.topics.len(),
            active_clients: rates.clients.len(),
            active_groups: groups.len(),
            brokers: first(rates.brokers, usize::MAX, order)
                .map(|(broker, traffic)| BrokerRow { broker, traffic })
                .collect(),
            topics: first(rates.topics, rows, order)
                .map(|(topic, traffic)| TopicRow { topic, traffic })
                .collect(),
            clients: first(rates.clients, rows, order)
                .map(|(client, traffic)| ClientRow { client, traffic })
                .collect(),
            groups: groups
                .into_iter()
                .take(rows)
                .map(|(group, progress)| GroupRow { group, progress })
                .collect(),
            disks: None,
            certificates: Vec::new(),
            missing_brokers: rates.missing_brokers,
            is_partial: rates.is_partial,
        }
    }

    /// Keeps the current figures, by which the rows are sorted.
    fn add_histories(&mut self, mut histories: Rates) {
        let take = |row: &mut Traffic, found: Option<Traffic>| {
            let found = found.unwrap_or_default();
            (row.written_history, row.read_history) = (found.written_history, found.read_history);
        };
        self.topics.iter_mut().for_each(|row| take(&mut row.traffic, histories.topics.remove(&row.topic)));
        self.clients.iter_mut().for_each(|row| take(&mut row.traffic, histories.clients.remove(&row.client)));
        for row in &mut self.groups {
            row.progress.lag_history =
                histories.groups.remove(&row.group).map(|it| it.lag_history).unwrap_or_default();
        }
    }

    /// A request that fails leaves its part unknown; health says why.
    async fn ask_machines(&mut self, admin: &Admin) {
        if self.total.is_none() {
            return;
        }
        let request = DescribeLogDirsRequest { without_replicas: true, ..DescribeLogDirsRequest::default() };
        let (directories, conditions, quorum) = tokio::join!(
            briefly(admin.describe_log_dirs(request)),
            briefly(admin.describe_conditions()),
            briefly(admin.describe_quorum()),
        );
        let conditions = conditions.unwrap_or_default();
        self.disks = directories.map(|directories| machines::disks(&directories, &conditions));
        self.certificates =
            machines::expiring_certificates(&conditions, &quorum.unwrap_or_default(), self.until_ms);
    }
}

async fn briefly<T>(request: impl Future<Output = Result<T, ClientError>>) -> Option<T> {
    tokio::time::timeout(MACHINES_TIMEOUT, request).await.ok()?.ok()
}

fn first<K>(all: BTreeMap<K, Traffic>, rows: usize, order: Order) -> impl Iterator<Item = (K, Traffic)> {
    let mut all: Vec<_> = all.into_iter().collect();
    // The sort is stable, so equal ones stay in the order of their names.
    all.sort_by_key(|(_, traffic)| {
        Reverse(match order {
            Order::Busiest => traffic.bytes(),
            Order::Written => traffic.written_bytes,
            Order::Read => traffic.read_bytes,
            Order::Name => 0,
        })
    });
    all.into_iter().take(rows)
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::{DescribeRatesResponse, GroupRates, LagReason};

    use super::rates::tests::broker;
    use super::*;

    fn overview(rows: usize, order: Order) -> Overview {
        let group = |id: &str, lag, lag_ms, reason: LagReason| GroupRates {
            group_id: id.into(),
            lag,
            lag_ms,
            reason: reason.into(),
            ..GroupRates::default()
        };
        let mut first = broker(1, &[("spread", 6.0, 0.0), ("read", 0.0, 10.0), ("quiet", 1.0, 1.0)]);
        first.groups = vec![
            group("busy", 90_000, 4_000, LagReason::None),
            group("gone", 3, 2_000, LagReason::NoMembers),
            group("slow", 50, 600_000, LagReason::None),
        ];
        let brokers = vec![first, broker(2, &[("spread", 6.0, 0.0), ("written", 11.0, 0.0)])];
        Overview::of(DescribeRatesResponse { brokers, ..Default::default() }.into(), rows, order)
    }

    #[test]
    fn topics_are_ranked_by_their_sum_over_all_brokers() {
        let topics = |order| overview(2, order).topics.into_iter().map(|row| row.topic).collect::<Vec<_>>();
        assert_eq!(topics(Order::Busiest), ["spread", "written"]);
        assert_eq!(topics(Order::Read), ["read", "quiet"]);
        assert_eq!(topics(Order::Name), ["quiet", "read"]);
        assert_eq!(overview(2, Order::Busiest).active_topics, 4);
    }

    #[test]
    fn a_group_that_keeps_up_comes_last_however_much_it_reads() {
        let groups: Vec<_> = overview(9, Order::Busiest).groups.into_iter().map(|row| row.group).collect();
        assert_eq!(groups, ["slow", "gone", "busy"]);
    }
}
