//! What waits and what is held up, for operators: only the leaders know.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use vltava_broker_core::peers::Route;
use vltava_broker_groups::groups::lag::MAX_SERIES;
use vltava_metadata::TopicImage;
use vltava_model::{NodeId, Offset, PartitionIndex, TopicId, TopicPartition};
use vltava_node::metrics::{MetricValue, Sample};
use vltava_proto::v1::{DeliveryProblem, DescribeScheduleRequest, PartitionSchedule};

use super::{Schedules, Status};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// A shorter hold is no problem: an election causes one.
const REPORTED_HOLD: Duration = Duration::from_secs(3);
const PROBLEMS_MAX: usize = 100;
const LABELS: &[&str] = &["topic", "partition"];

fn to_proto(schedules: &Schedules, partition: TopicPartition, status: &Status) -> PartitionSchedule {
    let Status { summary, is_loaded, .. } = status;
    let state = &schedules.state;
    PartitionSchedule {
        partition: partition.partition.get(),
        has_uncounted_records: state
            .partition(partition)
            .is_none_or(|it| it.shared().log_end() > summary.scanned_to),
        waiting: summary.waiting,
        next_due_ms: summary.next_due_ms,
        last_due_ms: summary.last_due_ms,
        refused: summary.refused,
        first_refused_offset: summary.first_refused.map(Offset::get),
        refusal: summary.refusal.filter(|_| summary.refused > 0).map(|it| it.to_string()).unwrap_or_default(),
        hold: status.hold_at(state.clock.now_ms()).map(|(_, why)| why),
        is_loading: !is_loaded,
    }
}

/// Of the partitions that this broker leads.
pub fn local(schedules: &Schedules, topic: TopicId) -> Vec<PartitionSchedule> {
    let image = schedules.state.image();
    if let Some(mirrored) = image.topic(topic).filter(|_| image.mirrors().is_read_only(topic)) {
        let led = mirrored.partitions().filter(|(_, it)| it.leader == Some(schedules.state.node_id));
        return led.map(|(index, _)| awaiting_promotion(index)).collect();
    }
    let statuses = schedules.statuses();
    let of_topic = statuses.range(TopicPartition::new(topic, PartitionIndex::new(0))..);
    of_topic
        .take_while(|(it, _)| it.topic == topic)
        .map(|(it, status)| to_proto(schedules, *it, status))
        .collect()
}

fn awaiting_promotion(partition: PartitionIndex) -> PartitionSchedule {
    PartitionSchedule {
        partition: partition.get(),
        hold: Some(
            "the topic is mirrored, so its records are counted and delivered after promotion".to_owned(),
        ),
        is_loading: true,
        has_uncounted_records: true,
        ..PartitionSchedule::default()
    }
}

/// Asks the leaders. The partitions of one that does not respond are missing.
pub async fn of_topic(schedules: &Arc<Schedules>, topic: &Arc<TopicImage>) -> Vec<PartitionSchedule> {
    let leaders: BTreeSet<NodeId> =
        topic.partitions().filter_map(|(_, partition)| partition.leader).collect();
    let mut tasks = JoinSet::new();
    for leader in leaders {
        tasks.spawn(on(schedules.clone(), leader, topic.clone()));
    }
    let mut partitions = tasks.join_all().await.concat();
    partitions.sort_by_key(|it| it.partition);
    partitions
}

async fn on(schedules: Arc<Schedules>, leader: NodeId, topic: Arc<TopicImage>) -> Vec<PartitionSchedule> {
    let call = async |route: Route| {
        route
            .scheduled_delivery()
            .describe_schedule(DescribeScheduleRequest { topic: topic.name.to_string(), here: true })
            .await
    };
    let mut partitions = match leader == schedules.state.node_id {
        true => local(&schedules, topic.id),
        false => match schedules.state.peers.request(leader, RESPONSE_TIMEOUT, call).await {
            Ok(response) => response.partitions,
            Err(refusal) => {
                tracing::debug!(%leader, %refusal, "a leader does not describe its schedules");
                Vec::new()
            }
        },
    };
    // A former leader may not have noticed yet.
    partitions.retain(|it| {
        topic.partition(PartitionIndex::new(it.partition)).is_some_and(|it| it.leader == Some(leader))
    });
    partitions
}

/// One for each topic.
pub fn problems(schedules: &Schedules) -> Vec<DeliveryProblem> {
    let mut worst: BTreeMap<TopicId, PartitionSchedule> = BTreeMap::new();
    for (partition, status) in schedules.statuses().iter() {
        let has_lasted = status
            .hold_at(schedules.state.clock.now_ms())
            .is_some_and(|(since, _)| since.elapsed() >= REPORTED_HOLD);
        let is_held = has_lasted && (status.summary.waiting > 0 || !status.is_loaded);
        if is_held || status.summary.refused > 0 {
            let mut schedule = to_proto(schedules, *partition, status);
            schedule.hold.take_if(|_| !is_held);
            let weight = |it: &PartitionSchedule| (it.hold.is_some(), it.refused, it.waiting);
            if worst.get(&partition.topic).is_none_or(|known| weight(known) < weight(&schedule)) {
                worst.insert(partition.topic, schedule);
            }
        }
    }
    let image = schedules.state.image();
    let problem = |(id, schedule)| {
        Some(DeliveryProblem { topic: image.topic(id)?.name.to_string(), schedule: Some(schedule) })
    };
    worst.into_iter().filter_map(problem).take(PROBLEMS_MAX).collect()
}

pub fn samples(schedules: &Schedules) -> Vec<Sample> {
    let (image, now_ms) = (schedules.state.image(), schedules.state.clock.now_ms());
    let statuses = schedules.statuses();
    let series = |value: &dyn Fn(&Status) -> f64| {
        let of_partition = |(it, status): (&TopicPartition, _)| {
            Some((vec![image.topic(it.topic)?.name.to_string(), it.partition.to_string()], value(status)))
        };
        statuses.iter().filter_map(of_partition).take(MAX_SERIES).collect()
    };
    let gauge =
        |name, help, values| Sample { name, help, value: MetricValue::Gauges { labels: LABELS, values } };
    let overdue_ms =
        |it: &Status| it.summary.next_due_ms.map_or(0, |due_ms| now_ms.saturating_sub(due_ms).max(0));
    vec![
        gauge(
            "vltava_schedule_waiting_records",
            "Scheduled records that are not delivered yet.",
            series(&|it| it.summary.waiting as f64),
        ),
        gauge(
            "vltava_schedule_refused_records",
            "Scheduled records that the target topic rejects.",
            series(&|it| it.summary.refused as f64),
        ),
        gauge(
            "vltava_schedule_overdue_seconds",
            "Time by which the next scheduled record is overdue.",
            series(&|it| overdue_ms(it) as f64 / 1000.0),
        ),
        Sample {
            name: "vltava_schedule_delivered_records_total",
            help: "Scheduled records that this leader has delivered.",
            value: MetricValue::Counters { labels: LABELS, values: series(&|it| it.delivered as f64) },
        },
    ]
}
