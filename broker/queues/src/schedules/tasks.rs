//! Gives each partition of a topic with `deliver.to` a task while this broker leads it.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use vltava_broker_core::supervisor::partitions::{LedPartition, TopicSelection, led_partitions};
use vltava_broker_core::supervisor::{self, Handover, Service};
use vltava_model::TopicPartition;

use super::Schedules;
use super::delivery::{Leadership, owns_progress};

/// Runs for as long as the broker does.
pub async fn run(schedules: Arc<Schedules>) {
    let topics = TopicSelection::new(|config| config.delivery.is_some());
    supervisor::run(schedules.state.metadata_published(), DeliveryService { schedules, topics }).await;
}

struct DeliveryService {
    schedules: Arc<Schedules>,
    topics: TopicSelection,
}

impl Service for DeliveryService {
    type Duty = LedPartition;

    /// Two tasks would share the index files, and aborting one would not stop its blocking I/O.
    const HANDOVER: Handover = Handover::Wait;

    fn duties(&mut self) -> BTreeMap<TopicPartition, LedPartition> {
        let state = &self.schedules.state;
        let image = state.image();
        led_partitions(
            state,
            self.topics.current(state).keys().copied().filter(|topic| owns_progress(&image, *topic)),
        )
    }

    fn start(&mut self, led: &LedPartition) -> BoxFuture<'static, ()> {
        let schedules = self.schedules.clone();
        Box::pin(Leadership { schedules, handle: led.handle.clone(), epoch: led.epoch }.run())
    }
}
