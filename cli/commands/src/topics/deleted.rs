//! `vltava topics list --deleted`, and what the commands for deleted topics share.

use serde::Serialize;
use vltava_model::TopicId;
use vltava_proto::v1::DeletedTopic;

use super::topic_id;
use crate::context::Context;
use crate::exit::CliResult;
use crate::output::{self, Rows};
use crate::{client, times};

#[derive(Serialize)]
struct Topics {
    topics: Vec<Topic>,
}

#[derive(Serialize)]
struct Topic {
    name: String,
    topic_id: String,
    partition_count: u32,
    replication_factor: u32,
    deleted_at_ms: Option<i64>,
    time_left_ms: u64,
    name_taken: bool,
    leaderless_partitions: u32,
}

impl From<DeletedTopic> for Topic {
    fn from(topic: DeletedTopic) -> Self {
        Self {
            topic_id: topic_id(&topic.topic_id),
            name: topic.name,
            partition_count: topic.partition_count,
            replication_factor: topic.replication_factor,
            deleted_at_ms: topic.deleted_at_ms,
            time_left_ms: topic.time_left_ms,
            name_taken: topic.is_name_taken,
            leaderless_partitions: topic.leaderless_partitions,
        }
    }
}

impl Topic {
    /// What stands in the way of a complete restore.
    fn note(&self) -> String {
        let taken = self.name_taken.then(|| "name is taken".to_owned());
        let offline = (self.leaderless_partitions > 0)
            .then(|| format!("{} without leader", self.leaderless_partitions));
        taken.into_iter().chain(offline).collect::<Vec<_>>().join(", ")
    }
}

pub async fn list(context: &Context) -> CliResult {
    let deleted = client::admin(context)?.list_deleted_topics().await?;
    output::print(
        context.format,
        &Topics { topics: deleted.into_iter().map(Topic::from).collect() },
        |view| {
            let mut rows = Rows::new(&["name", "id", "partitions", "deleted", "time left", "note"]);
            for topic in &view.topics {
                let deleted_at = topic.deleted_at_ms.map(|ms| times::time_text(ms - ms.rem_euclid(1000)));
                rows.add([
                    &topic.name,
                    &topic.topic_id,
                    &topic.partition_count.to_string(),
                    &output::or_dash(deleted_at),
                    &time_left(topic.time_left_ms),
                    &topic.note(),
                ]);
            }
            rows.render()
        },
    )
}

/// In its two largest units, rounded down: `23 h 59 min`.
pub fn time_left(ms: u64) -> String {
    let seconds = ms / 1000;
    let (large, small) = match seconds {
        0..60 => return format!("{seconds} s"),
        60..3_600 => ((seconds / 60, "min"), (seconds % 60, "s")),
        3_600..172_800 => ((seconds / 3_600, "h"), (seconds / 60 % 60, "min")),
        _ => ((seconds / 86_400, "d"), (seconds / 3_600 % 24, "h")),
    };
    match small {
        (0, _) => format!("{} {}", large.0, large.1),
        _ => format!("{} {} {} {}", large.0, large.1, small.0, small.1),
    }
}

pub fn parse_id(text: &str) -> Result<TopicId, String> {
    text.parse()
        .map_err(|_| "a topic id is 32 hexadecimal digits: see `vltava topics list --deleted`".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_left_is_never_overstated() {
        let texts = [999, 59_999, 61_000, 86_399_999, 86_400_000, 266_400_000].map(time_left);
        assert_eq!(texts, ["0 s", "59 s", "1 min 1 s", "23 h 59 min", "24 h", "3 d 2 h"]);
    }
}
