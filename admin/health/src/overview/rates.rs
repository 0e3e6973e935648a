//! The rates of all brokers, added up by topic and client.

use std::collections::BTreeMap;

use serde::Serialize;
use vltava_client::{Admin, ClientError};
use vltava_proto::v1::{self, ClientName, DescribeRatesRequest, DescribeRatesResponse};

use super::progress::GroupProgress;

/// What clients do, as far as the user may see it. What has no traffic has no entry.
#[derive(Debug, Default)]
pub struct Rates {
    /// The time between two values of a history, in milliseconds.
    pub step_ms: u32,
    /// When the histories end, in milliseconds since 1970.
    pub until_ms: i64,
    /// `None` without the permission to describe the cluster. Has a history.
    pub total: Option<Traffic>,
    /// The brokers that responded, with histories; empty without that permission.
    pub brokers: BTreeMap<u32, Traffic>,
    pub topics: BTreeMap<String, Traffic>,
    pub clients: BTreeMap<Client, Traffic>,
    /// Groups that have lag or commit.
    pub groups: BTreeMap<String, GroupProgress>,
    /// Brokers that did not respond: their traffic and groups are missing.
    pub missing_brokers: Vec<u32>,
    /// Whether a broker has more that is active than it keeps figures for.
    pub is_partial: bool,
}

/// Rates per second, of the last ten seconds.
#[derive(Serialize, Clone, Default, PartialEq, Debug)]
pub struct Traffic {
    pub written_bytes: u64,
    pub read_bytes: u64,
    /// 0 for a client: not known.
    pub written_records: f32,
    pub read_records: f32,
    /// Bytes per second in each step, the oldest first; empty unless requested.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub written_history: Vec<u64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub read_history: Vec<u64>,
}

/// A client, however many connections it has.
#[derive(Serialize, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Client {
    pub principal: String,
    /// The user agent of a gRPC client.
    pub client_id: String,
    pub host: String,
}

/// The topics, clients and groups whose histories are wanted: at most 1,000 together.
#[derive(Default, Debug)]
pub struct HistoryNames {
    pub topics: Vec<String>,
    pub clients: Vec<Client>,
    pub groups: Vec<String>,
}

impl Rates {
    /// The current figures of everything that is active.
    pub async fn ask(admin: &Admin) -> Result<Self, ClientError> {
        let request = DescribeRatesRequest { all: true, ..DescribeRatesRequest::default() };
        Ok(admin.describe_rates(request).await?.into())
    }

    /// Keeps the topics, clients and groups with `text` in a name, ignoring case.
    pub fn retain_matching(&mut self, text: &str) {
        let text = text.to_lowercase();
        let matches = |name: &str| name.to_lowercase().contains(&text);
        self.topics.retain(|topic, _| matches(topic));
        self.groups.retain(|group, _| matches(group));
        self.clients.retain(|it, _| matches(&it.client_id) || matches(&it.principal) || matches(&it.host));
    }

    /// The figures of those named, with their histories.
    pub async fn ask_histories(admin: &Admin, names: HistoryNames) -> Result<Self, ClientError> {
        let name = |Client { principal, client_id, host }| ClientName { principal, client_id, host };
        let request = DescribeRatesRequest {
            topics: names.topics,
            clients: names.clients.into_iter().map(name).collect(),
            groups: names.groups,
            ..DescribeRatesRequest::default()
        };
        Ok(admin.describe_rates(request).await?.into())
    }
}

impl From<DescribeRatesResponse> for Rates {
    fn from(response: DescribeRatesResponse) -> Self {
        let mut rates = Self { step_ms: response.step_ms, until_ms: response.until_ms, ..Self::default() };
        for broker in response.brokers {
            if broker.error.is_some() {
                rates.missing_brokers.push(broker.broker_id);
                continue;
            }
            rates.is_partial |= broker.is_partial;
            if let Some(total) = &broker.total {
                rates.total.get_or_insert_default().add(total);
                rates.brokers.entry(broker.broker_id).or_default().add(total);
            }
            for topic in broker.topics {
                rates.topics.entry(topic.topic).or_default().add(&topic.traffic.unwrap_or_default());
            }
            for client in broker.clients {
                let ClientName { principal, client_id, host } = client.client.unwrap_or_default();
                let traffic = rates.clients.entry(Client { principal, client_id, host }).or_default();
                traffic.add(&client.traffic.unwrap_or_default());
            }
            // A group has one coordinator, so there is nothing to add.
            rates.groups.extend(broker.groups.iter().map(|group| (group.group_id.clone(), group.into())));
        }
        rates
    }
}

impl Traffic {
    /// Written and read together.
    pub const fn bytes(&self) -> u64 {
        self.written_bytes.saturating_add(self.read_bytes)
    }

    fn add(&mut self, more: &v1::Traffic) {
        add(&mut self.written_bytes, more.written_bytes);
        add(&mut self.read_bytes, more.read_bytes);
        self.written_records += more.written_records;
        self.read_records += more.read_records;
        for (sums, more) in
            [(&mut self.written_history, &more.written_history), (&mut self.read_history, &more.read_history)]
        {
            sums.resize(sums.len().max(more.len()), 0);
            sums.iter_mut().zip(more).for_each(|(sum, more)| add(sum, *more));
        }
    }
}

/// Rounds up, so that a little is not nothing.
fn add(sum: &mut u64, more: f32) {
    *sum = sum.saturating_add(more.ceil() as u64);
}

#[cfg(test)]
pub(super) mod tests {
    use vltava_proto::v1::{BrokerRates, ErrorDetail, TopicRates};

    use super::*;

    pub fn broker(broker_id: u32, topics: &[(&str, f32, f32)]) -> BrokerRates {
        let traffic = |written_bytes, read_bytes| v1::Traffic {
            written_bytes,
            read_bytes,
            written_history: vec![1.0, written_bytes],
            ..v1::Traffic::default()
        };
        let topic = |(name, written, read): &(&str, f32, f32)| TopicRates {
            topic: (*name).to_owned(),
            traffic: Some(traffic(*written, *read)),
        };
        let total = traffic(topics.iter().map(|it| it.1).sum(), topics.iter().map(|it| it.2).sum());
        BrokerRates {
            broker_id,
            total: Some(total),
            topics: topics.iter().map(topic).collect(),
            ..Default::default()
        }
    }

    #[test]
    fn rates_and_histories_are_added_up_over_the_brokers_that_respond() {
        let away = BrokerRates { broker_id: 3, error: Some(ErrorDetail::default()), ..Default::default() };
        let brokers =
            vec![broker(1, &[("a", 10.0, 0.0), ("b", 0.2, 5.0)]), broker(2, &[("a", 30.0, 7.0)]), away];
        let rates = Rates::from(DescribeRatesResponse { brokers, ..Default::default() });
        let a = &rates.topics["a"];
        assert_eq!((a.written_bytes, a.read_bytes, &a.written_history[..]), (40, 7, &[2, 40][..]));
        assert_eq!(rates.topics["b"].written_bytes, 1);
        assert_eq!((rates.total.unwrap().bytes(), rates.brokers[&2].bytes()), (53, 37));
        assert_eq!((rates.brokers.len(), rates.missing_brokers), (2, vec![3]));
    }
}
