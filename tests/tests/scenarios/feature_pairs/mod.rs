//! Every pair of features works on one topic, or is refused.
//!
//! The check of a working pair is the simulator's workload on a real node: it runs until both features have had
//! an observable effect, and its history must then satisfy all rules of `vltava_history::combined`.
//! `VLTAVA_PAIR='compaction + key order'` runs only the pairs whose names contain that text.

mod follower;
mod healing;
mod manual;
mod standby;
mod streams_group;
mod table;

use std::sync::Arc;
use std::time::Duration;

use healing::{PairRebuild, SharedLoss};
use rand::RngExt;
use standby::{PairMirror, Standby};
use streams_group::PairStreamsGroup;
use table::{Attempt, REFUSALS, working_pairs};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::Instant;
use vltava_history::combined::{Feature, Features, Pair, Setup};
use vltava_load::workload::combined::CombinedTopic;
use vltava_load::{Endpoints, RealTimeHarness, Run};
use vltava_tests::fixtures::registry_cluster::register;
use vltava_tests::fixtures::support::rng;
use vltava_tests::fixtures::tiered_storage::directory;
use vltava_tests::{Cluster, ClusterOptions, Role};

/// A pair mostly waits for segments to roll and for records to become due.
const CONCURRENT_PAIRS: usize = 8;
/// Of each phase of a pair. Generous, because machines that run tests are slow.
const TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const OPERATION_PAUSE_MAX: Duration = Duration::from_secs(1);
/// How long the workload continues once both features are in effect.
const OVERLAP: Duration = Duration::from_secs(1);

#[test]
fn every_pair_is_listed() {
    let mut listed = working_pairs();
    listed.extend(REFUSALS.iter().map(|refusal| refusal.pair()));
    let missing: Vec<_> = Pair::all().difference(&listed).map(Pair::to_string).collect();
    assert!(missing.is_empty(), "add these to WORKING or REFUSALS: {missing:?}");
}

#[test]
fn every_pair_works_or_is_refused() {
    check_pairs(single, |pair| !has_follower_reads(pair) && pair.second != Feature::SelfHealing);
}

#[test]
fn every_feature_works_with_follower_reads() {
    check_pairs(follower::start_cluster, |pair| {
        has_follower_reads(pair) && pair.second != Feature::SelfHealing
    });
}

#[test]
fn every_feature_works_with_self_healing() {
    // The pairs of a cluster wait for each other. One with follower reads needs the leaders to stay for longer.
    let pairs = Pair::all().into_iter().filter(|pair| pair.second == Feature::SelfHealing);
    let (alone, together): (Vec<_>, Vec<_>) = pairs.partition(|pair| has_follower_reads(*pair));
    for pairs in together.chunks(CONCURRENT_PAIRS).chain([&alone[..]]) {
        check_pairs(healing::start_cluster, |pair| pairs.contains(&pair));
    }
}

fn single(config: &str) -> Cluster {
    let extra = format!("offsets.topic.num.partitions = 1\n{config}");
    Cluster::with(ClusterOptions {
        nodes: vec![Role::Both],
        extra,
        has_registry: true,
        ..ClusterOptions::default()
    })
}

fn topic_name(pair: Pair) -> String {
    format!("{:?}-{:?}", pair.first, pair.second)
}

fn has_follower_reads(pair: Pair) -> bool {
    [pair.first, pair.second].contains(&Feature::FollowerReads)
}

fn check_pairs(start_cluster: fn(&str) -> Cluster, is_selected: impl Fn(Pair) -> bool) {
    let (_store, config) = directory();
    let mut cluster = start_cluster(&format!(
        "{config}\nlog.cleaner.backoff.ms = 200\ntransaction.state.log.num.partitions = 1"
    ));
    let mut standby = Standby::start(start_cluster);
    let filter = std::env::var("VLTAVA_PAIR").unwrap_or_default();
    let mut pairs = Pair::all();
    pairs.retain(|pair| pair.to_string().contains(&filter));
    assert!(!pairs.is_empty(), "no pair matches VLTAVA_PAIR");
    pairs.retain(|pair| is_selected(*pair));
    let mut problems = Vec::new();
    for (index, refusal) in REFUSALS.iter().enumerate().filter(|(_, it)| pairs.contains(&it.pair())) {
        if let Attempt::Commands(commands) = refusal.attempt {
            let error = last_error(&cluster, &format!("refused-{index}"), commands);
            if !error.as_ref().is_some_and(|error| error.contains(refusal.error)) {
                problems.push(format!("{}: expected {:?}, got {error:?}", refusal.case, refusal.error));
            }
        }
    }
    let seed: u64 = rng("feature_pairs").random();
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime can be built");
    let permits = Arc::new(Semaphore::new(CONCURRENT_PAIRS));
    let mut checks = JoinSet::new();
    let loss = SharedLoss::new();
    for pair in pairs {
        if [pair.first, pair.second].contains(&Feature::SchemaValidation) {
            assert_eq!(register(&cluster, 1, &format!("{}-value", topic_name(pair)), "job"), 1);
        }
        let permits = permits.clone();
        let servers = match pair.second {
            // The publishers treat a broken connection as a violation, so they avoid the broker that is killed.
            Feature::SelfHealing => format!("127.0.0.1:{}", cluster.node(1).grpc),
            _ => cluster.servers(),
        };
        let follower_http = has_follower_reads(pair).then(|| cluster.node(follower::NODE).http);
        let mirror = standby.mirror_for(&cluster, pair);
        let rebuild = loss.rebuild_for(&mut cluster, pair);
        let streams = PairStreamsGroup::for_pair(&cluster, pair);
        let check = async move {
            let _permit = permits.acquire().await;
            Box::pin(check_workload(servers, follower_http, mirror, rebuild, streams, seed, pair)).await
        };
        checks.spawn_on(check, runtime.handle());
    }
    runtime.block_on(loss.inject(&mut cluster));
    problems.extend(runtime.block_on(checks.join_all()).concat());
    assert!(problems.is_empty(), "{}", problems.join("\n\n"));
    cluster.assert_healthy();
    standby.cluster.assert_healthy();
}

/// Runs commands, and returns the last one's error if it fails.
fn last_error(cluster: &Cluster, name: &str, commands: &[&str]) -> Option<String> {
    let run = |command: &str| {
        let command = command.replace("NAME", name);
        cluster.cli_with(&command.split(' ').collect::<Vec<_>>(), b"one\ntwo\n")
    };
    let (last, preparation) = commands.split_last()?;
    for command in preparation {
        run(command).ok();
    }
    let output = run(last);
    (output.code != Some(0)).then_some(output.err)
}

/// Returns the problems.
async fn check_workload(
    servers: String,
    follower_http: Option<u16>,
    mirror: Option<PairMirror>,
    rebuild: Option<PairRebuild>,
    streams: Option<PairStreamsGroup>,
    seed: u64,
    pair: Pair,
) -> Vec<String> {
    let refusal = REFUSALS.iter().find(|it| it.pair() == pair && matches!(it.attempt, Attempt::Workload));
    let is_working = working_pairs().contains(&pair);
    if !is_working && refusal.is_none() {
        return Vec::new();
    }
    let features = Features::from([pair.first, pair.second]);
    let setup = Setup {
        features: features.clone(),
        partitions: 2,
        // Only then can an aborted record become a dead letter.
        is_read_uncommitted: features.contains(&Feature::Redrive),
        is_retained_until_consumed: true,
        // Without copies, a redrive has to read the store.
        has_record_copies: !features.contains(&Feature::Tiering),
        has_faults: rebuild.is_some(),
        ..Setup::default()
    };
    let name = topic_name(pair);
    let harness = RealTimeHarness::new(&name);
    let run = Run::new(harness.clone(), Endpoints { grpc: servers, ..Endpoints::default() }, seed);
    let topic = CombinedTopic::new(run.in_rack(follower_http.map(|_| follower::RACK)), name.clone(), setup);
    let replicas = if follower_http.is_some() || rebuild.is_some() { 2 } else { 1 };
    match tokio::time::timeout(TIMEOUT, Box::pin(topic.create(replicas))).await {
        Ok(Ok(())) => {}
        failed => return vec![format!("{pair} cannot be set up: {failed:?}")],
    }
    let supervise = async {
        if let Some(mirror) = &mirror
            && let Err(problem) = Box::pin(mirror.follow(&topic)).await
        {
            run.report(problem);
            return run.stop();
        }
        // The group starts late, so that it reads compacted or remote segments.
        let storage = &features & &Features::from([Feature::Compaction, Feature::Tiering]);
        let hold = topic.hold_members();
        let mut is_done = wait_until(|| topic.exercised().is_superset(&storage)).await;
        drop(hold);
        if let Some(port) = follower_http
            && follower::wait_for_reads(port, &name).await
        {
            topic.note_follower_reads();
        }
        if let Some(rebuild) = rebuild {
            is_done &= wait_until(|| topic.exercised().contains(&pair.first)).await;
            match Box::pin(rebuild.complete(&run.grpc_client())).await {
                Ok(()) => topic.note_rebuild(),
                Err(problem) => run.report(problem),
            }
        }
        is_done &= wait_until(|| !is_working || topic.exercised().is_superset(&features)).await;
        is_done &= wait_until(|| refusal.is_none_or(|it| topic.last_errors().contains(it.error))).await;
        if !is_done {
            run.report(format!(
                "{pair} lacks an effect or error: {}; {}",
                topic.summary(),
                topic.last_errors()
            ));
        }
        run.sleep(OVERLAP).await;
        run.stop();
    };
    let administer = Box::pin(topic.administer(OPERATION_PAUSE_MAX));
    let process = async {
        if let Some(streams) = &streams {
            streams.work(&run, &topic).await;
        }
    };
    let workload =
        async { tokio::join!(supervise, topic.run_clients(1), topic.run_clients(2), administer, process) };
    if tokio::time::timeout(4 * TIMEOUT, Box::pin(workload)).await.is_err() {
        return vec![format!("the clients of {pair} do not end: {}", topic.last_errors())];
    }
    topic.finish(Instant::now() + TIMEOUT).await;
    if !topic.is_fully_checked() {
        run.report(format!("{pair} has no final state"));
    }
    if let Some(mirror) = &mirror
        && let Err(problem) = Box::pin(mirror.promote_and_check(&topic)).await
    {
        run.report(problem);
    }
    if let Some((streams, mirror)) = streams.zip(mirror)
        && let Err(problem) = streams.check_standby(mirror.servers).await
    {
        run.report(problem);
    }
    println!("{} in {}", topic.summary(), run.now());
    harness.history.reported()
}

/// Returns `false` after the timeout.
async fn wait_until(condition: impl Fn() -> bool) -> bool {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        if Instant::now() >= deadline {
            return false;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    true
}
