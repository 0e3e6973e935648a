//! Mirrors a [`ModelSource`] that compacts, aborts, expires, truncates and re-creates, and checks that:
//! - each copy has the source's committed records at their offsets, all from one history;
//! - no mirrored group offset is ahead of its log;
//! - nothing is appended after a promotion or a failover;
//! - in the end every topic has caught up, or has failed because its source was truncated or re-created.

mod failback;

use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use vltava_client::{Admin, ClientError};
use vltava_model::ErrorCode;
use vltava_model::batch::TransactionResult;
use vltava_proto::v1::{
    KeptConfig, MirrorRecord, MirrorState, MirrorTopicEnds, MirrorTopicsRequest, MirroredTopicRecord,
    PutMirrorRequest,
};

pub use self::failback::FAILBACK_PREFIX;
use crate::Run;
use crate::model_source::{GROUP, ModelLog, ModelSource, read_copy};

const MIRROR: &str = "model";
const PROMOTED: &str = "mirrored-promoted";
const FAILED_OVER: &str = "mirrored-failed-over";
const COMPACTED: &str = "mirrored-compacted";
const EXPIRING: &str = "mirrored-expiring";
const TRUNCATED: &str = "mirrored-truncated";
const RECREATED: &str = "mirrored-recreated";
const TOPICS: [&str; 6] = [PROMOTED, FAILED_OVER, COMPACTED, EXPIRING, TRUNCATED, RECREATED];

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Short, so that a later election is not taken for one that preceded a read.
const SURVEY_TIMEOUT: Duration = Duration::from_millis(300);
const SETTLE_TIMEOUT: Duration = Duration::from_secs(120);

struct MirrorWorkload {
    run: Run,
    admin: Admin,
    source: Arc<ModelSource>,
    settings: MirrorRecord,
}

/// Runs until the run is stopped and the final state is checked. Returns a summary.
pub async fn run(run: Run, source: Arc<ModelSource>) -> String {
    for topic in TOPICS {
        let policy = if topic == COMPACTED { "compact" } else { "delete" };
        source.state().create(
            topic,
            1,
            &[("cleanup.policy", policy), ("segment.bytes", "16384"), ("segment.ms", "3000")],
        );
    }
    let settings = MirrorRecord {
        name: MIRROR.to_owned(),
        source: MIRROR.to_owned(),
        topics: vec!["mirrored-.*".to_owned()],
        groups: vec![GROUP.to_owned()],
        configs: vec![KeptConfig { name: "min.insync.replicas".to_owned(), value: "2".to_owned() }],
        // A low rate makes responses small, and so cuts them within batches and transactions.
        rate_bytes_per_second: run.random("mirror rate").random_bool(0.5).then_some(12_000),
        ..MirrorRecord::default()
    };
    let workload = MirrorWorkload {
        admin: Admin::with_timeout(run.grpc_client(), REQUEST_TIMEOUT),
        run,
        source,
        settings,
    };
    let operate = workload.run.until_stopped(Box::pin(workload.operate()));
    let (_, _, cuts) = tokio::join!(workload.change_source(), operate, Box::pin(workload.fail_back()));
    format!("{}, {cuts} truncated", Box::pin(workload.finish()).await)
}

fn not_yet(what: String) -> ClientError {
    ClientError::new(ErrorCode::RequestTimedOut, what)
}

fn request(topic: &str, ends: Vec<u64>) -> MirrorTopicsRequest {
    MirrorTopicsRequest {
        name: MIRROR.to_owned(),
        topics: vec![MirrorTopicEnds { name: topic.to_owned(), ends, ..MirrorTopicEnds::default() }],
        // The model's retention and compaction overtake the copy on purpose.
        accept_loss: true,
        ..Default::default()
    }
}

fn write_transactions(log: &mut ModelLog, random: &mut StdRng) {
    match random.random_range(0..4) {
        0 => log.end_transaction(TransactionResult::Commit),
        1 => log.end_transaction(TransactionResult::Abort),
        _ => log.produce_in_transaction(random.random_range(1..4)),
    }
}

impl MirrorWorkload {
    async fn change_source(&self) {
        let mut random = self.run.random("model source");
        while self.run.sleep(Duration::from_millis(random.random_range(10..150))).await {
            let topic = TOPICS[random.random_range(0..TOPICS.len())];
            let mut state = self.source.state();
            state.is_down = random.random_bool(if state.is_down { 0.9 } else { 0.005 });
            let log = state.log(topic, 0);
            log.epoch += u32::from(random.random_bool(0.05));
            match topic {
                TRUNCATED if random.random_bool(0.04) => {
                    log.truncate(log.end.saturating_sub(random.random_range(1..10)));
                    log.produce(random.random_range(1..20));
                }
                RECREATED if random.random_bool(0.02) => state.recreate(topic),
                COMPACTED if random.random_bool(0.2) => log.compact(),
                EXPIRING if random.random_bool(0.2) => {
                    log.start = random.random_range(log.start..=log.last_stable())
                }
                PROMOTED | FAILED_OVER | COMPACTED | EXPIRING if random.random() => {
                    write_transactions(log, &mut random)
                }
                _ => log.produce(random.random_range(1..6)),
            }
        }
        let mut state = self.source.state();
        state.is_down = false;
        for topic in [PROMOTED, FAILED_OVER, COMPACTED, EXPIRING] {
            state.log(topic, 0).end_transaction(TransactionResult::Abort);
        }
    }

    async fn operate(&self) {
        let mut random = self.run.random("mirror operator");
        loop {
            let topic = TOPICS[random.random_range(0..TOPICS.len())];
            let step = async {
                let change = request(topic, Vec::new());
                match self.state_of(topic).await?.state() {
                    MirrorState::Paused => self.admin.resume_mirror(change).await.map(drop),
                    _ if random.random_bool(0.6) => self.check_topic(topic, false).await,
                    _ if topic == FAILED_OVER => self.admin.fail_over_mirror(change).await.map(drop),
                    _ => self.admin.pause_mirror(change).await.map(drop),
                }
            };
            if let Ok(Err(error)) = timeout(REQUEST_TIMEOUT, Box::pin(step)).await {
                self.run.log(&format!("mirror operator, {topic}: {error}"));
            }
            sleep(RETRY_PAUSE.mul_f64(random.random())).await;
        }
    }

    async fn create_mirror(&self) -> Result<(), ClientError> {
        let request = PutMirrorRequest { settings: Some(self.settings.clone()), ..Default::default() };
        self.admin.put_mirror(request).await.map(drop)
    }

    /// Creates the mirror if it does not exist.
    async fn state_of(&self, topic: &str) -> Result<MirroredTopicRecord, ClientError> {
        let mirror = self.admin.list_mirrors().await?.pop();
        if mirror.is_none() {
            self.create_mirror().await?;
        }
        let status = mirror.and_then(|mirror| mirror.topics.into_iter().find(|status| status.name == topic));
        status.and_then(|status| status.record).ok_or_else(|| not_yet(format!("{topic} is not mirrored")))
    }

    /// Whether any broker already knows a later leader. One that is cut off reports its old log end until it notices that.
    async fn is_replaced(&self, topic: &str, leader_epoch: u32) -> bool {
        let mut surveys = JoinSet::new();
        for client in self.run.grpc_client_of_each_server() {
            surveys.spawn(async move { Admin::with_timeout(client, SURVEY_TIMEOUT).survey_topics().await });
        }
        let topics = surveys.join_all().await.into_iter().flatten().flatten();
        let partitions = topics.filter(|it| it.name == topic).flat_map(|it| it.partitions);
        partitions.filter_map(|it| it.metadata).any(|it| it.leader_epoch > leader_epoch)
    }

    /// Reports violations. Fails if the copy cannot be read, or has yet to catch up.
    async fn check_topic(&self, topic: &str, must_be_complete: bool) -> Result<(), ClientError> {
        let record = self.state_of(topic).await?;
        let group = self.admin.describe_group(GROUP).await.unwrap_or_default();
        let committed = group
            .partitions
            .iter()
            .find(|partition| partition.topic == topic)
            .and_then(|partition| partition.committed_offset);
        let copy = match Box::pin(read_copy(&self.admin, topic, 0)).await {
            // The copy's log start may follow the source's between its lookup and the fetch.
            Err(error) if topic == EXPIRING && error.code() == ErrorCode::OffsetOutOfRange => {
                return Err(not_yet(error.to_string()));
            }
            read => read?,
        };
        let end = copy.offsets.end;
        if committed > Some(end) {
            if self.is_replaced(topic, copy.leader_epoch).await {
                return Err(not_yet(format!("a replaced leader has reported the stale end {end}")));
            }
            self.run.report(format!("{topic} ends at {end}, and its mirrored group is at {committed:?}"));
        }
        if record.state() == MirrorState::Promoted && record.ends != [end] {
            self.run.report(format!("{topic} was promoted at {:?}, and ends at {end}", record.ends));
        }
        let mut state = self.source.state();
        let log = state.log(topic, 0);
        if let Err(problem) = log.check_copy(&copy, topic == COMPACTED) {
            self.run.report(format!("{topic}: {problem}"));
        }
        if !must_be_complete {
            return Ok(());
        }
        log.check_complete(&copy, topic == COMPACTED).map_err(not_yet)?;
        if committed == Some(end) {
            Ok(())
        } else {
            Err(not_yet(format!("the group is at {committed:?} of {end}")))
        }
    }

    async fn finish(&self) -> String {
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        let mut failed = 0;
        for topic in TOPICS {
            loop {
                match Box::pin(self.settle(topic)).await {
                    Ok(state) => failed += u32::from(state == MirrorState::Failed),
                    Err(error) if Instant::now() >= deadline || !error.is_retriable() => {
                        self.run.report(format!("{topic} does not settle: {error}"))
                    }
                    Err(_) => {
                        sleep(RETRY_PAUSE).await;
                        continue;
                    }
                }
                break;
            }
        }
        let offsets: u64 = self.source.state().topics.values().map(|topic| topic.partitions[0].end).sum();
        format!("{offsets} offsets at the mirror's source, {failed} mirrored topics failed")
    }

    /// Takes the topic one step towards its final state, and succeeds once it is there.
    async fn settle(&self, topic: &str) -> Result<MirrorState, ClientError> {
        let record = self.state_of(topic).await?;
        let state = record.state();
        let source_end = self.source.state().log(topic, 0).end;
        let change = match (state, topic) {
            (MirrorState::Failed, TRUNCATED | RECREATED) | (MirrorState::Promoted, FAILED_OVER) => {
                return self.check_topic(topic, false).await.map(|()| state);
            }
            (MirrorState::Failed, _) => return Err(not_yet(record.reason)),
            (MirrorState::Paused, _) => self.admin.resume_mirror(request(topic, Vec::new())).await?,
            (_, FAILED_OVER) => self.admin.fail_over_mirror(request(topic, Vec::new())).await?,
            (MirrorState::Following | MirrorState::Stopped, PROMOTED) => {
                match self.admin.promote_mirror(request(topic, vec![source_end])).await {
                    // The operator's last request can take effect after the operator has stopped.
                    Err(_) if self.state_of(topic).await?.state() == MirrorState::Paused => {
                        return Err(not_yet("it was paused meanwhile".to_owned()));
                    }
                    promoted => promoted?,
                }
            }
            _ => return self.check_topic(topic, true).await.map(|()| state),
        };
        Err(not_yet(format!("it is {state:?}: {:?}", change.blockers)))
    }
}
