//! Gives each partition of a topic with `deliver.to` a task while this broker leads it.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::task::JoinSet;
use vltava_broker_core::state::Configs;
use vltava_model::TopicId;

use super::Schedules;
use super::delivery::Leadership;

/// Runs for as long as the broker does. A task ends by itself, and only then does its partition get the next one: they
/// would share the files of the index.
pub async fn run(schedules: Arc<Schedules>) {
    let state = &schedules.state;
    let mut published = state.metadata_published();
    let (mut tasks, mut running) = (JoinSet::new(), BTreeSet::new());
    let mut scheduled: (Arc<Configs>, Vec<TopicId>) = Default::default();
    loop {
        published.borrow_and_update();
        let (image, configs) = (state.image(), state.configs.load_full());
        if !configs.ptr_eq(&scheduled.0) {
            let topics = configs.iter().filter(|(_, config)| config.delivery.is_some()).map(|(id, _)| *id);
            scheduled = (configs.clone(), topics.collect());
        }
        for topic in scheduled.1.iter().filter_map(|id| image.topic(*id)) {
            for (index, led) in topic.partitions().filter(|(_, it)| it.leader == Some(state.node_id)) {
                let partition = topic.topic_partition(index);
                if let Some(handle) = state.partition(partition).filter(|_| !running.contains(&partition)) {
                    running.insert(partition);
                    let leadership =
                        Leadership { schedules: schedules.clone(), handle, epoch: led.leader_epoch };
                    tasks.spawn(async move {
                        leadership.run().await;
                        partition
                    });
                }
            }
        }
        tokio::select! {
            biased;
            Some(ended) = tasks.join_next(), if !tasks.is_empty() => {
                for ended in std::iter::once(ended).chain(std::iter::from_fn(|| tasks.try_join_next())) {
                    running.remove(&ended.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic())));
                }
            }
            changed = published.changed() => if changed.is_err() {
                return;
            },
        }
    }
}
