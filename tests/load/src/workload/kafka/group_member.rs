//! A consumer in a group. After a while it leaves or is killed, and comes back as a new member.

use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use tokio::time::Instant;
use vltava_history::event::{ClientRef, Commit, Event, Outcome, Reading, Role};
use vltava_model::{ErrorCode, Offset};

use super::{FETCH_WAIT, Group, HEARTBEAT_INTERVAL, REJOIN_BACKOFF_MAX, join_and_assign};
use crate::consumer::Consumer;
use crate::member::{Member, Protocol};
use crate::workload::pause;
use crate::{RequestError, Run, Topic};

/// The longest pause between two incarnations.
const DOWNTIME_MAX: Duration = Duration::from_secs(5);

/// Runs one member after the other until the run is stopped.
pub async fn consume_in_group(run: Run, name: String, group: Group) {
    run.expect_commits(group.id);
    let mut random = run.random(&name);
    let instance_id = random.random_bool(0.3).then(|| name.clone());
    let mut incarnation = 0;
    while !run.is_stopped() {
        pause(&mut random, DOWNTIME_MAX).await;
        // Looked up each time, since partitions may be added.
        let Some(topic) = run.topic(group.topic) else { continue };
        if group.protocol == Protocol::Streams {
            // Commits of the other tasks would hide one that is never assigned again.
            (0..topic.partitions.len()).for_each(|index| run.expect_commits(&task_name(group.id, index)));
        }
        incarnation += 1;
        let mut consumer = GroupConsumer {
            run: &run,
            client: group.declare_member(&run, &format!("{name}.{incarnation}"), Role::Consumer),
            member: Member::new(run.kafka_cluster(&name), group.protocol, group.id, instance_id.clone()),
            consumer: Consumer::new(run.kafka_cluster(&name)),
            topic,
            committed: Vec::new(),
            ends_at: Instant::now() + Duration::from_millis(random.random_range(5_000..40_000)),
        };
        while !consumer.has_ended() {
            if let Err(error) = consumer.join_and_consume(&mut random).await {
                consumer.report_invalid(&error);
                pause(&mut random, REJOIN_BACKOFF_MAX).await;
            }
        }
        // The other half act as if killed: the group waits for their sessions to expire.
        if random.random_bool(0.5) && consumer.commit().await.is_ok() {
            // If the coordinator can't be reached, the session expires later.
            let _ = consumer.member.leave().await;
        }
    }
}

/// One incarnation of the member.
struct GroupConsumer<'a> {
    run: &'a Run,
    client: ClientRef,
    member: Member,
    consumer: Consumer,
    topic: Topic,
    /// The last committed offset of each assigned partition.
    committed: Vec<(usize, Offset)>,
    ends_at: Instant,
}

impl GroupConsumer<'_> {
    fn has_ended(&self) -> bool {
        self.run.is_stopped() || Instant::now() >= self.ends_at
    }

    fn report_invalid(&self, error: &RequestError) {
        if let RequestError::InvalidResponse(reason) = error {
            self.run.report(format!("a group member: {reason}"));
        }
    }

    /// Joins, and reads the assigned partitions until the next rebalance.
    async fn join_and_consume(&mut self, random: &mut StdRng) -> Result<(), RequestError> {
        self.committed.clear();
        let Self { run, client, member, consumer, topic, committed, .. } = self;
        join_and_assign(run, *client, member, consumer, topic, committed).await?;
        let mut heartbeat_at = Instant::now() + HEARTBEAT_INTERVAL;
        let mut commit_at = Instant::now();
        while !self.has_ended() {
            self.poll().await;
            let now = Instant::now();
            if now >= commit_at {
                self.commit().await?;
                commit_at = now + Duration::from_millis(random.random_range(100..3_000));
            }
            if now >= heartbeat_at {
                if let Err(error) = self.member.heartbeat().await {
                    if error == RequestError::Refused(ErrorCode::RebalanceInProgress) {
                        // So that the next owner need not read the same records again.
                        self.commit().await?;
                    }
                    return Err(error);
                }
                heartbeat_at = now + HEARTBEAT_INTERVAL;
            }
        }
        Ok(())
    }

    /// Never fails: a partition without a leader is no reason to leave the group.
    async fn poll(&mut self) {
        let invoked = self.run.now();
        let partitions = match self.consumer.poll(FETCH_WAIT).await {
            Ok(partitions) => partitions,
            Err(error) => {
                self.report_invalid(&error);
                return tokio::time::sleep(FETCH_WAIT).await;
            }
        };
        for fetched in &partitions {
            fetched.record(self.run, self.client, Reading::DuringLoad, invoked);
            if let Err(error) = &fetched.records {
                self.report_invalid(error);
                if *error == RequestError::Refused(ErrorCode::OffsetOutOfRange) {
                    let partition = fetched.partition;
                    self.run.report(format!("a group's offset of partition {partition} is out of range"));
                }
            }
        }
        // Errors return at once: without a backoff it would spin until there is a new leader.
        if partitions.iter().any(|fetched| fetched.records.is_err()) {
            tokio::time::sleep(FETCH_WAIT).await;
        }
    }

    /// Commits the positions that have changed since the last commit.
    async fn commit(&mut self) -> Result<(), RequestError> {
        let positions = self.consumer.positions().map(|(_, index, next)| (index, next));
        let offsets: Vec<_> = positions.filter(|position| !self.committed.contains(position)).collect();
        if offsets.is_empty() || !self.member.is_member() {
            return Ok(());
        }
        let invoked = self.run.now();
        let response = self.member.commit(&self.topic, &offsets).await;
        let completed = self.run.now();
        for (at, (index, offset)) in offsets.iter().copied().enumerate() {
            let outcome = match &response {
                Ok(results) => commit_outcome(&results[at]),
                Err(error) => commit_outcome(&Err(error.clone())),
            };
            if outcome == Outcome::Ok(()) {
                self.committed.retain(|(known, _)| *known != index);
                self.committed.push((index, offset));
                self.run.note_commit(self.member.group());
                self.run.note_commit(&task_name(self.member.group(), index));
            }
            let partition = self.topic.partitions[index];
            let commit = Commit { consumer: self.client, partition, offset, invoked, completed, outcome };
            self.run.recorder().record(Event::Commit(commit));
        }
        response.map(drop)
    }
}

fn task_name(group: &str, index: usize) -> String {
    format!("task {index} of {group}")
}

fn commit_outcome(result: &Result<(), RequestError>) -> Outcome<()> {
    match result {
        Ok(()) => Outcome::Ok(()),
        // The coordinator has fenced this member, and stored nothing.
        Err(RequestError::Refused(
            code @ (ErrorCode::IllegalGeneration
            | ErrorCode::UnknownMemberId
            | ErrorCode::FencedInstanceId
            | ErrorCode::StaleMemberEpoch
            | ErrorCode::FencedMemberEpoch
            | ErrorCode::RebalanceInProgress),
        )) => Outcome::Failed(code.to_string()),
        Err(error) => Outcome::Unknown(error.to_string()),
    }
}
