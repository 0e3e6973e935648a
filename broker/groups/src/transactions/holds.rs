//! Delays new transactions in the topics that a reversal is about to stop: see [`vltava_coordinator::transactions::holds`].

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use vltava_broker_core::state::BrokerState;
use vltava_coordinator::transactions::TransactionRecord;
use vltava_coordinator::transactions::holds::{Holds, TopicState, awaited_topic, may_proceed};
use vltava_metadata::Image;
use vltava_model::TopicId;
use vltava_threads::lock;

use super::TransactionCoordinators;

/// The holds in one metadata image.
pub(super) struct HoldView {
    holds: Arc<Mutex<Holds>>,
    image: Arc<Image>,
    now_ms: i64,
}

impl HoldView {
    /// `None` in a cluster without mirrors, whose transactions then pay nothing for this.
    pub fn of(coordinators: &TransactionCoordinators) -> Option<Self> {
        let state = &coordinators.state;
        has_mirrors(state).then(|| Self {
            holds: coordinators.holds.clone(),
            image: state.image(),
            now_ms: state.clock.now_ms(),
        })
    }

    pub fn since_ms(&self, topic: &str) -> Option<i64> {
        let state = topic_state(&self.image, self.image.topic_named(topic)?.id);
        lock(&self.holds).since_ms(topic, state, self.now_ms)
    }

    pub fn admits(&self, transaction: &TransactionRecord, since_ms: i64) -> bool {
        may_proceed(transaction, since_ms, |topic| self.since_ms(topic).is_some())
    }
}

pub(super) fn has_mirrors(state: &BrokerState) -> bool {
    state.image().mirrors().iter().next().is_some()
}

fn topic_state(image: &Image, id: TopicId) -> TopicState {
    image.mirrors().topic(id).map_or_else(TopicState::default, |record| TopicState {
        version: record.version,
        demoted_ms: record.time_ms.filter(|_| record.is_demoted),
    })
}

/// Begins or renews a hold. Returns the topics in which locally coordinated transactions have yet to end.
pub async fn renew(coordinators: &TransactionCoordinators, ids: &BTreeSet<TopicId>) -> BTreeSet<Arc<str>> {
    let image = coordinators.state.image();
    let now_ms = coordinators.state.clock.now_ms();
    let mut names = BTreeSet::new();
    let mut since_ms = now_ms;
    lock(&coordinators.holds).expire(now_ms);
    for topic in ids.iter().filter_map(|id| image.topic(*id)) {
        since_ms =
            since_ms.min(lock(&coordinators.holds).renew(&topic.name, topic_state(&image, topic.id), now_ms));
        names.insert(topic.name.clone());
    }
    let names = Arc::new(names);
    let results = coordinators.hosts.ask_each(move |turn| {
        let records = turn.transactions.list().map(|(_, record)| record);
        BTreeSet::from_iter(
            records.filter_map(|it| awaited_topic(it, since_ms, |topic| names.contains(topic))),
        )
    });
    // A coordinator that is loading may have open transactions in any topic.
    let unknown = |_| BTreeSet::from([super::TOPIC.name.into()]);
    results.await.into_iter().flat_map(|(_, result)| result.unwrap_or_else(unknown)).collect()
}
