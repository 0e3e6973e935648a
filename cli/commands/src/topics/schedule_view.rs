//! What `vltava topics describe` says of the records that wait in a topic with `deliver.to`.

use serde::Serialize;
use vltava_client::TopicSchedule;
use vltava_proto::v1::PartitionSchedule;

use crate::output::{Rows, or_dash};
use crate::text::one_line;
use crate::times::time_text;

#[derive(Serialize)]
pub struct ScheduleView {
    target: String,
    waiting: u64,
    next_due_ms: Option<i64>,
    last_due_ms: Option<i64>,
    refused: u64,
    /// Whether the figures are of all partitions.
    is_complete: bool,
    partitions: Vec<PartitionView>,
}

#[derive(Serialize)]
struct PartitionView {
    partition: u32,
    waiting: u64,
    next_due_ms: Option<i64>,
    last_due_ms: Option<i64>,
    refused: u64,
    first_refused_offset: Option<u64>,
    refusal: Option<String>,
    hold: Option<String>,
}

impl From<TopicSchedule> for ScheduleView {
    fn from(schedule: TopicSchedule) -> Self {
        let partition = |it: PartitionSchedule| PartitionView {
            partition: it.partition,
            waiting: it.waiting,
            next_due_ms: it.next_due_ms,
            last_due_ms: it.last_due_ms,
            refused: it.refused,
            first_refused_offset: it.first_refused_offset,
            refusal: Some(it.refusal).filter(|why| !why.is_empty()),
            hold: it.hold,
        };
        Self {
            waiting: schedule.waiting(),
            next_due_ms: schedule.next_due_ms(),
            last_due_ms: schedule.last_due_ms(),
            refused: schedule.refused(),
            is_complete: schedule.is_complete,
            target: schedule.target,
            partitions: schedule.partitions.into_iter().map(partition).collect(),
        }
    }
}

impl ScheduleView {
    pub fn text(&self) -> String {
        let time = |ms: Option<i64>| or_dash(ms.map(time_text));
        let (next, last) = (time(self.next_due_ms), time(self.last_due_ms));
        let mut text =
            format!("Delivers to: {}  Waiting: {}  Next: {next}  Last: {last}\n", self.target, self.waiting);
        if self.waiting > 0 && self.partitions.len() > 1 {
            let mut rows = Rows::new(&["partition", "waiting", "next", "last"]);
            for it in &self.partitions {
                rows.add([
                    it.partition.to_string(),
                    it.waiting.to_string(),
                    time(it.next_due_ms),
                    time(it.last_due_ms),
                ]);
            }
            text.extend(rows.render().lines().map(|line| format!("  {line}\n")));
        }
        if !self.is_complete {
            text += "  more may wait: not every partition has a leader that has read its log\n";
        }
        let mut holds: Vec<&str> = self.partitions.iter().filter_map(|it| it.hold.as_deref()).collect();
        holds.dedup();
        text.extend(holds.into_iter().map(|why| format!("  held back: {}\n", one_line(why))));
        for it in &self.partitions {
            if let Some(offset) = it.first_refused_offset {
                let why = it
                    .refusal
                    .as_ref()
                    .map_or_else(String::new, |why| format!("; the last one because {why}"));
                text += &format!(
                    "  partition {}: {} refused, from offset {offset} on{why}\n",
                    it.partition, it.refused
                );
            }
        }
        text
    }
}
