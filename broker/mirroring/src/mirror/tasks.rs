//! Gives each partition of a following topic a task while this broker leads it.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use vltava_broker_core::supervisor::partitions::{LedPartition, led_partitions};
use vltava_broker_core::supervisor::{self, Handover, Service};
use vltava_metadata::{Image, Mirror, MirroredTopic};
use vltava_model::{MirrorState, TopicPartition};

use super::link::Link;
use super::mirrors::Mirrors;
use super::partition::PartitionTask;

/// Runs for as long as the broker does.
pub async fn run(mirrors: Arc<Mirrors>) {
    supervisor::run(mirrors.state.metadata_published(), MirrorService(mirrors)).await;
}

struct MirrorService(Arc<Mirrors>);

struct CopyDuty {
    led: LedPartition,
    link: Arc<Link>,
    topic: Arc<MirroredTopic>,
}

impl PartialEq for CopyDuty {
    fn eq(&self, other: &Self) -> bool {
        self.led == other.led
            && Arc::ptr_eq(&self.link, &other.link)
            && self.topic.version == other.topic.version
    }
}

impl Service for MirrorService {
    type Duty = CopyDuty;

    /// The log is the only checkpoint, and the shard refuses the appends of an earlier epoch.
    const HANDOVER: Handover = Handover::Abort;

    fn duties(&mut self) -> BTreeMap<TopicPartition, CopyDuty> {
        let state = &self.0.state;
        let image = state.image();
        self.0.forget_obsolete(&image);
        let mut duties = BTreeMap::new();
        for mirror in image.mirrors().iter() {
            let link = self.0.link(mirror);
            link.throttle.set_rate(rate_per_broker(&image, mirror));
            for topic in following_topics(&image, mirror) {
                for (partition, led) in led_partitions(state, [topic.id]) {
                    duties.insert(partition, CopyDuty { led, link: link.clone(), topic: topic.clone() });
                }
            }
        }
        duties
    }

    fn start(&mut self, duty: &CopyDuty) -> BoxFuture<'static, ()> {
        Box::pin(PartitionTask::new(&self.0, duty.link.clone(), duty.topic.clone(), &duty.led).run())
    }
}

fn following_topics<'a>(
    image: &'a Image,
    mirror: &'a Mirror,
) -> impl Iterator<Item = &'a Arc<MirroredTopic>> {
    image.mirrors().topics_of(&mirror.name).filter(|topic| topic.state == MirrorState::Following)
}

/// The brokers that lead the mirror's partitions get equal shares of its rate.
fn rate_per_broker(image: &Image, mirror: &Mirror) -> Option<NonZeroU64> {
    let rate = mirror.rate_bytes_per_second?;
    let topics = following_topics(image, mirror).filter_map(|topic| image.topic(topic.id));
    let leaders: BTreeSet<_> =
        topics.flat_map(|topic| topic.partitions()).filter_map(|(_, partition)| partition.leader).collect();
    NonZeroU64::new(rate.div_ceil(leaders.len().max(1) as u64))
}
