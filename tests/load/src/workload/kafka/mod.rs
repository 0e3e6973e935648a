//! Workloads of the Kafka protocol, through this crate's own clients.
//!
//! | module | workload |
//! |---|---|
//! | `produce` | writes bursts to random partitions, or to one as librdkafka does |
//! | `follow` | reads one topic after the other |
//! | `group_member` | reads a topic as a member of a group, leaves and rejoins |
//! | `transact` | writes payments to several partitions in each transaction |
//! | `process` | reads payments and writes receipts, exactly once |
//! | `final_read` | reads records and committed offsets in the end |

mod final_read;
mod follow;
mod group_member;
mod process;
mod produce;
mod transact;

use std::time::Duration;

use vltava_history::event::{self, ClientRef, Event, FetchedCommit, Role};
use vltava_model::Offset;

use crate::consumer::{Consumer, Start};
use crate::member::{Member, Protocol};
use crate::{RequestError, Run, Topic};

pub use final_read::{read_to_end, read_transactions_to_end};
pub use follow::follow;
pub use group_member::consume_in_group;
pub use process::process;
pub(super) use produce::produce_to;
pub use produce::{produce, produce_pipelined, produce_with_leader_acks};
pub use transact::transact;

/// The topics of [`transact`] and [`process`]. No other workload writes to them.
pub const TRANSACTION_TOPICS: [&str; 2] = [PAYMENTS, RECEIPTS];
const PAYMENTS: &str = "payments";
const RECEIPTS: &str = "receipts";
/// The group of [`process`].
pub const PROCESSORS: Group = Group { id: "cashiers", topic: PAYMENTS, protocol: Protocol::Consumer };

/// `fetch.max.wait.ms`, and the backoff after a failed fetch.
const FETCH_WAIT: Duration = Duration::from_millis(300);
/// `heartbeat.interval.ms`.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);
/// The longest pause before a member rejoins after an error.
const REJOIN_BACKOFF_MAX: Duration = Duration::from_millis(500);

/// A consumer group. Neither its topic nor any of that topic's records may be deleted.
#[derive(Clone, Copy, Debug)]
pub struct Group {
    pub id: &'static str,
    pub topic: &'static str,
    pub protocol: Protocol,
}

impl Group {
    /// Declares a client in the history as a member of this group.
    fn declare_member(&self, run: &Run, name: &str, role: Role) -> ClientRef {
        let client = run.recorder().client(name, role);
        run.recorder().record(Event::Member(event::Member { client, group: self.id.to_owned() }));
        client
    }
}

/// Joins the group and assigns the member's partitions at their committed offsets. Those are added to
/// `positions` one by one, so that it matches the consumer even after an error.
async fn join_and_assign(
    run: &Run,
    client: ClientRef,
    member: &mut Member,
    consumer: &mut Consumer,
    topic: &Topic,
    positions: &mut impl Extend<(usize, Offset)>,
) -> Result<(), RequestError> {
    consumer.clear();
    let mut indexes = member.join(topic).await?;
    // Other members may know of more partitions.
    indexes.retain(|index| *index < topic.partitions.len());
    let offsets = fetch_committed(run, client, member, topic, &indexes).await?;
    for (index, offset) in indexes.into_iter().zip(offsets) {
        let start = offset.map_or(Start::Earliest, Start::At);
        let position = assign(run, client, consumer, topic, index, start).await?;
        positions.extend([(index, position)]);
    }
    Ok(())
}

/// Fetches and records the group's committed offsets.
async fn fetch_committed(
    run: &Run,
    consumer: ClientRef,
    member: &mut Member,
    topic: &Topic,
    indexes: &[usize],
) -> Result<Vec<Option<Offset>>, RequestError> {
    let invoked = run.now();
    let offsets = member.committed(topic, indexes).await?;
    let completed = run.now();
    for (&index, &offset) in indexes.iter().zip(&offsets) {
        let fetched =
            FetchedCommit { consumer, partition: topic.partitions[index], offset, invoked, completed };
        run.recorder().record(Event::FetchedCommit(fetched));
    }
    Ok(offsets)
}

/// Assigns a partition and records that. Returns the position.
async fn assign(
    run: &Run,
    client: ClientRef,
    consumer: &mut Consumer,
    topic: &Topic,
    index: usize,
    start: Start,
) -> Result<Offset, RequestError> {
    let position = consumer.assign(topic, index, start).await?;
    run.record_assign(client, topic.partitions[index], position);
    Ok(position)
}
