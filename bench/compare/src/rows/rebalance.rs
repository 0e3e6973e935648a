//! How long a rebalance takes until each partition has one owner again: with librdkafka on both of Kafka's
//! group protocols, and with Vltava's own client.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rdkafka::ClientContext;
use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer as _, ConsumerContext, Rebalance};
use vltava_client::{Client, Consumer, ConsumerOptions, Rebalance as Change, Subscription};

use super::Load;
use crate::Fallible;
use crate::topics::Topic;

const PARTITIONS: usize = 100;
/// Not counting the member that joins and leaves.
const MEMBERS: usize = 9;
const TIMEOUT: Duration = Duration::from_secs(90);
/// The poll timeout, after which a member checks whether it should leave.
const POLL: Duration = Duration::from_millis(10);

/// A group and each member's partitions.
struct Group {
    id: String,
    topic: String,
    owned: Mutex<BTreeMap<usize, BTreeSet<i32>>>,
    changed: Condvar,
}

impl Group {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<usize, BTreeSet<i32>>> {
        self.owned.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn update(&self, member: usize, change: impl FnOnce(&mut BTreeSet<i32>)) {
        change(self.lock().entry(member).or_default());
        self.changed.notify_all();
    }

    /// Waits until `members` members own all partitions, each partition exactly once, evenly spread.
    fn wait_settled(&self, members: usize) -> Fallible<()> {
        let is_settled = |owned: &BTreeMap<usize, BTreeSet<i32>>| {
            let counts: Vec<usize> = owned.values().map(BTreeSet::len).filter(|count| *count > 0).collect();
            let distinct: BTreeSet<i32> = owned.values().flatten().copied().collect();
            let is_even = counts.iter().all(|count| count.abs_diff(PARTITIONS / members) <= 1);
            counts.len() == members
                && distinct.len() == PARTITIONS
                && counts.iter().sum::<usize>() == PARTITIONS
                && is_even
        };
        let waited = self.changed.wait_timeout_while(self.lock(), TIMEOUT, |owned| !is_settled(owned));
        match waited.unwrap_or_else(PoisonError::into_inner) {
            (_, timeout) if !timeout.timed_out() => Ok(()),
            (owned, _) => {
                let counts: Vec<usize> = owned.values().map(BTreeSet::len).collect();
                Err(format!(
                    "{members} members don't share {PARTITIONS} partitions after {TIMEOUT:?}: {counts:?}"
                )
                .into())
            }
        }
    }
}

/// A consumer on a thread of its own; leaves its group when dropped.
struct Member {
    leaves: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Member {
    /// Runs `poll_loop`, which must return when its flag is set.
    fn start(poll_loop: impl FnOnce(&AtomicBool) -> Fallible<()> + Send + 'static) -> Self {
        let leaves = Arc::new(AtomicBool::new(false));
        let should_leave = leaves.clone();
        let thread = std::thread::spawn(move || {
            if let Err(error) = poll_loop(&should_leave) {
                println!("a member of a group failed: {error}");
            }
        });
        Self { leaves, thread: Some(thread) }
    }

    fn leave(&self) {
        self.leaves.store(true, Ordering::Relaxed);
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.leave();
        if let Some(thread) = self.thread.take() {
            thread.join().expect("a member does not panic");
        }
    }
}

/// Records the assignment of one librdkafka member.
struct AssignmentContext {
    member: usize,
    group: Arc<Group>,
}

impl ClientContext for AssignmentContext {}

impl ConsumerContext for AssignmentContext {
    fn pre_rebalance(&self, _: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) {
        if let Rebalance::Revoke(partitions) = rebalance {
            let gone: Vec<i32> = partitions.elements().iter().map(|one| one.partition()).collect();
            self.group.update(self.member, |mine| mine.retain(|one| !gone.contains(one)));
        }
    }

    fn post_rebalance(&self, _: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) {
        if let Rebalance::Assign(partitions) = rebalance {
            let new = partitions.elements();
            self.group.update(self.member, |mine| mine.extend(new.iter().map(|one| one.partition())));
        }
    }
}

/// A librdkafka consumer, whose group protocol the given config selects.
fn librdkafka(
    bootstrap: &str,
    (name, value): (&str, &str),
    member: usize,
    group: &Arc<Group>,
) -> Fallible<Member> {
    let consumer: BaseConsumer<AssignmentContext> = ClientConfig::new()
        .set("bootstrap.servers", bootstrap)
        .set("group.id", &group.id)
        .set("enable.auto.commit", "false")
        .set(name, value)
        .create_with_context(AssignmentContext { member, group: group.clone() })?;
    consumer.subscribe(&[&group.topic])?;
    Ok(Member::start(move |leaves| {
        while !leaves.load(Ordering::Relaxed) {
            // There is nothing to read; polling drives the rebalances.
            let _ = consumer.poll(POLL);
        }
        Ok(())
    }))
}

/// A consumer of Vltava's own client.
fn vltava_member(servers: &str, member: usize, group: &Arc<Group>) -> Fallible<Member> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let servers = servers.to_owned();
    let group = group.clone();
    Ok(Member::start(move |leaves| {
        runtime.block_on(async {
            let subscription = Subscription::new(&group.id, [&group.topic]).manual_commits();
            let observed_group = group.clone();
            let subscription = subscription.on_rebalance(move |change| match change {
                Change::Assigned(new) => {
                    observed_group
                        .update(member, |mine| mine.extend(new.keys().map(|one| one.partition as i32)));
                }
                Change::Revoked(gone) => observed_group.update(member, |mine| {
                    gone.keys().for_each(|one| _ = mine.remove(&(one.partition as i32)));
                }),
                Change::Lost(gone) => observed_group.update(member, |mine| {
                    gone.iter().for_each(|one| _ = mine.remove(&(one.partition as i32)));
                }),
            });
            let mut consumer = Consumer::new(Client::connect(&servers)?, ConsumerOptions::default());
            consumer.subscribe(subscription)?;
            while !leaves.load(Ordering::Relaxed) {
                consumer.poll(POLL).await?;
            }
            Ok(consumer.close().await?)
        })
    }))
}

/// Seconds until the group has settled after a member joined, and after it left.
///
/// Members learn of a rebalance by periodic heartbeats, so each change comes in the middle of an interval.
/// With a random moment and few repetitions, chance would decide which system wins.
fn join_and_leave(
    load: &Load<'_, '_>,
    interval_ms: u64,
    join: impl Fn(usize, &Arc<Group>) -> Fallible<Member>,
) -> Fallible<Vec<f64>> {
    let topic = Topic::create(load.cluster, "shared", PARTITIONS, load.is_synced)?;
    let began = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH)?.as_millis();
    let interval = Duration::from_millis(interval_ms);
    let group = Arc::new(Group {
        id: format!("sharing-{began}"),
        topic: topic.name.clone(),
        owned: Mutex::default(),
        changed: Condvar::new(),
    });
    let members = (0..MEMBERS).map(|member| join(member, &group)).collect::<Fallible<Vec<_>>>()?;
    group.wait_settled(MEMBERS)?;
    std::thread::sleep(interval * 3 / 2);
    let joins = Instant::now();
    let last = join(MEMBERS, &group)?;
    group.wait_settled(MEMBERS + 1)?;
    let joined = joins.elapsed().as_secs_f64();
    // Counted from the join, because the group may have settled on the new member's heartbeat, which is
    // out of phase with the others.
    let intervals = (joined / interval.as_secs_f64()).ceil() + 1.0;
    std::thread::sleep(interval.mul_f64(intervals).saturating_sub(joins.elapsed()));
    let leaves = Instant::now();
    last.leave();
    group.wait_settled(MEMBERS)?;
    let left = leaves.elapsed().as_secs_f64();
    members.iter().for_each(Member::leave);
    drop((last, members));
    topic.delete(load.cluster)?;
    Ok(vec![joined, left])
}

/// With the classic protocol, Kafka's default: heartbeats every 3 s.
pub fn classic(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let servers = load.cluster.bootstrap();
    let protocol = ("partition.assignment.strategy", "cooperative-sticky");
    join_and_leave(load, 3000, |member, group| librdkafka(&servers, protocol, member, group))
}

/// With the protocol of KIP-848: heartbeats every 5 s, unless the coordinator asks for a shorter interval.
pub fn consumer(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let servers = load.cluster.bootstrap();
    join_and_leave(load, 5000, |member, group| {
        librdkafka(&servers, ("group.protocol", "consumer"), member, group)
    })
}

/// With Vltava's protocol, which notifies members at once.
pub fn grpc(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let servers = load.cluster.grpc();
    join_and_leave(load, 1000, |member, group| vltava_member(&servers, member, group))
}
