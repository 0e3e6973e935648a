//! Reassignments: the old and new replicas of each partition, what is left to copy, and what blocks it.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use vltava_proto::v1::{AwaitedReplica, PartitionMetadata, Reassignment, ReplicaObstacle};

use crate::disks::Disks;
use crate::list::{Cell, Columns, Page, page};
use crate::response::{ApiError, Json};
use crate::sessions::ApiRequest;

/// Reassignments by topic and partition.
#[derive(Debug, Default)]
pub struct Moves(BTreeMap<String, BTreeMap<u32, Reassignment>>);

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
            size_bytes,
            awaited,
        }
    };
    let mut rows: Vec<Move> = reassignments.iter().map(row).collect();
    rows.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
    rows
}

/// What keeps a replica from copying, if anything does.
pub fn obstacle(awaited: &AwaitedReplica) -> Option<String> {
    let broker = awaited.broker_id;
    match awaited.obstacle() {
        ReplicaObstacle::Unspecified | ReplicaObstacle::Copying => None,
        ReplicaObstacle::BrokerDown => Some(format!("broker {broker} is down")),
        ReplicaObstacle::BrokerUnknown => Some(format!("broker {broker} was unregistered")),
        ReplicaObstacle::DirectoryFailed => Some(format!("a log directory of broker {broker} failed")),
        ReplicaObstacle::NoLeader => Some("there is no leader".to_owned()),
    }
}

fn without(replicas: &[u32], others: &[u32]) -> Vec<u32> {
    replicas.iter().copied().filter(|replica| !others.contains(replica)).collect()
}

fn partition_of(reassignment: &Reassignment) -> (&str, u32) {
    reassignment.partition.as_ref().map(|it| (&*it.topic, it.partition)).unwrap_or_default()
}

impl From<Vec<Reassignment>> for Moves {
    fn from(reassignments: Vec<Reassignment>) -> Self {
        let mut moves = Self::default();
        for it in reassignments {
            let (topic, partition) = partition_of(&it);
            moves.0.entry(topic.to_owned()).or_default().insert(partition, it);
        }
        moves
    }
}

impl Moves {
    fn of(&self, topic: &str, partition: u32) -> Option<&Reassignment> {
        self.0.get(topic)?.get(&partition)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Reassignment> {
        self.0.values().flat_map(BTreeMap::values)
    }

    /// New replicas that are not in sync yet: they copy the partition.
    pub fn arriving(&self, topic: &str, at: &PartitionMetadata) -> Vec<u32> {
        let adding = self.of(topic, at.partition).map_or(&[][..], |it| &it.adding_replicas);
        let is_arriving = |replica: &u32| adding.contains(replica) && !at.isr.contains(replica);
        at.replicas.iter().copied().filter(is_arriving).collect()
    }

    /// Replicas that are not in sync, without new ones that still copy the partition.
    pub fn behind(&self, topic: &str, at: &PartitionMetadata) -> Vec<u32> {
        let arriving = self.arriving(topic, at);
        let is_behind = |replica: &u32| !at.isr.contains(replica) && !arriving.contains(replica);
        at.replicas.iter().copied().filter(is_behind).collect()
    }

    /// The number of replicas before and after the reassignment.
    fn counts(&self, topic: &str, at: &PartitionMetadata) -> (usize, usize) {
        let left = |others: &[u32]| without(&at.replicas, others).len();
        let all = at.replicas.len();
        self.of(topic, at.partition)
            .map_or((all, all), |it| (left(&it.adding_replicas), left(&it.removing_replicas)))
    }

    /// How many in-sync replicas make a partition healthy. During a reassignment this is the smaller of the
    /// old and the new number of replicas.
    pub fn expected_in_sync(&self, topic: &str, at: &PartitionMetadata) -> usize {
        let (before, after) = self.counts(topic, at);
        before.min(after)
    }

    /// How many replicas can count for `min.insync.replicas`: not those that still copy the partition.
    pub fn countable_replicas(&self, topic: &str, at: &PartitionMetadata) -> usize {
        let (before, after) = self.counts(topic, at);
        (at.replicas.len() - self.arriving(topic, at).len()).min(before.max(after))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_proto::v1::{BrokerLogDirs, LogDir, LogDirReplica, NamedPartition};

    /// From brokers 1 and 2 to 2 and 3.
    fn reassignment(obstacle: ReplicaObstacle) -> Reassignment {
        Reassignment {
            partition: Some(NamedPartition { topic: "t".into(), partition: 4 }),
            replicas: vec![2, 3, 1],
            adding_replicas: vec![3],
            removing_replicas: vec![1],
            awaited_replicas: vec![AwaitedReplica { broker_id: 3, obstacle: obstacle.into() }],
        }
    }

    fn at(replicas: &[u32], isr: &[u32]) -> PartitionMetadata {
        let (replicas, isr) = (replicas.to_vec(), isr.to_vec());
        PartitionMetadata { partition: 4, replicas, isr, ..PartitionMetadata::default() }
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

    #[test]
    fn new_replicas_are_not_behind() {
        let moves = Moves::from(vec![reassignment(ReplicaObstacle::Copying)]);
        let copying = at(&[2, 3, 1], &[1, 2]);
        assert_eq!((moves.arriving("t", &copying), moves.behind("t", &copying)), (vec![3], vec![]));
        assert_eq!((moves.expected_in_sync("t", &copying), moves.countable_replicas("t", &copying)), (2, 2));
        let nearly = at(&[2, 3, 1], &[1, 2, 3]);
        assert_eq!((moves.expected_in_sync("t", &nearly), moves.countable_replicas("t", &nearly)), (2, 2));
        let lost = at(&[2, 3, 1], &[2]);
        assert_eq!((moves.arriving("t", &lost), moves.behind("t", &lost)), (vec![3], vec![1]));
        assert_eq!((moves.behind("u", &copying), moves.expected_in_sync("u", &copying)), (vec![3], 3));
    }
}
