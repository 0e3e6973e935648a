//! Reassignments: the old and new replicas of each partition, what is left to copy, and what blocks it.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use vltava_health::moves::{obstacle, partition_of, repair_name, without};
use vltava_proto::v1::{AwaitedReplica, Reassignment};

use crate::disks::Disks;
use crate::list::{Cell, Columns, Page, page};
use crate::response::{ApiError, Json};
use crate::sessions::ApiRequest;

#[derive(Serialize, PartialEq, Debug)]
pub struct Move {
    topic: String,
    partition: u32,
    /// The replicas before the move.
    from: Vec<u32>,
    /// The replicas after the move.
    to: Vec<u32>,
    awaited: Vec<PendingReplica>,
    /// What the move waits for, other than copying.
    obstacles: String,
    size_bytes: Option<u64>,
    /// The bytes that the new replicas have yet to copy.
    left_bytes: Option<u64>,
    /// Why self-healing started it; `None` for a manual move.
    repair: Option<&'static str>,
}

/// A replica that the move waits for, since it is not in sync yet.
#[derive(Serialize, PartialEq, Debug)]
struct PendingReplica {
    broker: u32,
    copied_bytes: Option<u64>,
}

const MOVES: Columns<Move> = &[
    ("topic", |it| Cell::Topic(&it.topic)),
    ("partition", |it| Cell::Number(Some(it.partition.into()))),
    ("obstacles", |it| Cell::Text(&it.obstacles)),
    ("size_bytes", |it| Cell::Number(it.size_bytes)),
    ("left_bytes", |it| Cell::Number(it.left_bytes)),
];

#[derive(Serialize, PartialEq, Debug)]
pub struct MovesSummary {
    left_bytes: u64,
    /// The moves that wait for something other than copying.
    held_up: usize,
}

/// `/api/moves`.
pub async fn list(
    ApiRequest { session, query }: ApiRequest,
) -> Result<Json<Page<Move, MovesSummary>>, ApiError> {
    session.require_cluster().await?.check_controller()?;
    let (reassignments, disks) = tokio::join!(session.admin.list_reassignments(Vec::new()), session.disks());
    let moves = rows(&reassignments?, &disks);
    let about = MovesSummary {
        left_bytes: moves.iter().filter_map(|it| it.left_bytes).sum(),
        held_up: moves.iter().filter(|it| !it.obstacles.is_empty()).count(),
    };
    Ok(Json(page(moves, MOVES, &query)?.with_about(about)))
}

fn rows(reassignments: &[Reassignment], disks: &Disks) -> Vec<Move> {
    let brokers: BTreeSet<u32> =
        reassignments.iter().flat_map(|it| &it.awaited_replicas).map(|awaited| awaited.broker_id).collect();
    let copied: BTreeMap<_, _> = brokers.into_iter().map(|broker| (broker, disks.replicas(broker))).collect();
    let row = |it: &Reassignment| {
        let (topic, partition) = partition_of(it);
        let size_bytes = disks.partition(topic, partition);
        let awaited = |awaited: &AwaitedReplica| {
            let broker = awaited.broker_id;
            let copied_bytes =
                copied.get(&broker).and_then(|copied| copied.get(&(topic, partition)).copied());
            PendingReplica { broker, copied_bytes }
        };
        let awaited: Vec<PendingReplica> = it.awaited_replicas.iter().map(awaited).collect();
        let left = |size: u64| {
            awaited.iter().map(|awaited| size.saturating_sub(awaited.copied_bytes.unwrap_or(0))).sum()
        };
        let obstacles: BTreeSet<String> = it.awaited_replicas.iter().filter_map(obstacle).collect();
        Move {
            topic: topic.to_owned(),
            partition,
            from: without(&it.replicas, &it.adding_replicas),
            to: without(&it.replicas, &it.removing_replicas),
            obstacles: obstacles.into_iter().collect::<Vec<_>>().join(", "),
            left_bytes: size_bytes.map(left),
            repair: repair_name(it),
            size_bytes,
            awaited,
        }
    };
    let mut rows: Vec<Move> = reassignments.iter().map(row).collect();
    rows.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
    rows
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::{BrokerLogDirs, LogDir, LogDirReplica, NamedPartition, ReplicaObstacle};

    use super::*;

    /// From brokers 1 and 2 to 2 and 3.
    fn reassignment(obstacle: ReplicaObstacle) -> Reassignment {
        Reassignment {
            partition: Some(NamedPartition { topic: "t".into(), partition: 4 }),
            replicas: vec![2, 3, 1],
            adding_replicas: vec![3],
            removing_replicas: vec![1],
            awaited_replicas: vec![AwaitedReplica { broker_id: 3, obstacle: obstacle.into() }],
            ..Reassignment::default()
        }
    }

    #[test]
    fn a_move_tells_where_to_and_what_is_left() {
        let disk = |broker_id, size_bytes| {
            let replica =
                LogDirReplica { topic: "t".into(), partition: 4, size_bytes, ..LogDirReplica::default() };
            BrokerLogDirs {
                broker_id,
                log_dirs: vec![LogDir { replicas: vec![replica], ..LogDir::default() }],
                error: None,
            }
        };
        let disks = Disks::from(vec![disk(1, Some(100)), disk(2, Some(99)), disk(3, Some(30))]);
        let [it] = &rows(&[reassignment(ReplicaObstacle::Copying)], &disks)[..] else { panic!("one") };
        assert_eq!((&*it.from, &*it.to), (&[2, 1][..], &[2, 3][..]));
        assert_eq!((it.size_bytes, it.left_bytes, &*it.obstacles), (Some(100), Some(70), ""));
        assert_eq!(it.awaited, [PendingReplica { broker: 3, copied_bytes: Some(30) }]);
        let [it] = &rows(&[reassignment(ReplicaObstacle::BrokerDown)], &Disks::default())[..] else {
            panic!()
        };
        assert_eq!((it.left_bytes, &*it.obstacles), (None, "broker 3 is down"));
    }
}
