//! `vltava work` with programs that behave in every way, the service `Queue` behind it, and records that expire.

use std::collections::BTreeSet;
use std::fs::File;
use std::time::{Duration, Instant};

use serde_json::json;
use vltava_client::{Client, WorkStream};
use vltava_proto::v1::work_request::Action;
use vltava_proto::v1::work_response::Event;
use vltava_proto::v1::{CloseQueue, Job, JoinQueue, ReleaseJob};
use vltava_tests::Cluster;
use vltava_tests::fixtures::scheduled_delivery::{eventually, now_ms};
use vltava_tests::fixtures::share_groups::{
    CONFIG, JOBS, WORKERS, configure, produce, single, wait_position,
};
use vltava_tests::fixtures::support::{RECOVERY, create, three, wait_in_sync};
use vltava_tests::fixtures::workers::{Pool, dead_letters, lines};

#[test]
fn a_typo_or_an_interrupt_costs_no_attempt() {
    let mut cluster = single("");
    produce(&cluster, "one\ntwo\n");
    let missing = cluster.cli(&["work", JOBS, "--group", WORKERS, "--", "./no-such-program"]);
    assert!(missing.code == Some(1) && missing.err.contains("no such file"), "{missing:?}");
    let no_topic = cluster.cli(&["work", "jbos", "--group", WORKERS, "--", "true"]);
    assert!(no_topic.code != Some(0) && no_topic.err.contains("jbos"), "{no_topic:?}");
    assert!(!cluster.cli(&["topics", "list"]).ok().contains("dlq"), "a mistake has made a group");

    let script =
        "job=$(cat); echo $job $VLTAVA_RECORD_ATTEMPT >> begun; until [ -e $job ]; do sleep 0.05; done";
    let interrupted = |count| {
        let pool = Pool::start(&cluster, &[], script);
        lines(&cluster, "begun", count);
        pool.interrupt();
        pool.wait_for_output(&cluster, "waiting for the jobs that run");
        pool
    };
    let pool = interrupted(1);
    File::create(cluster.scratch().join("one")).expect("there is room");
    assert_eq!(pool.end(&cluster).0, Some(0));
    wait_position(&cluster, WORKERS, (1, 1));
    for count in [2, 3] {
        let pool = interrupted(count);
        pool.interrupt();
        assert_ne!(pool.end(&cluster).0, Some(0));
    }
    assert_eq!(lines(&cluster, "begun", 3), ["one 1", "two 1", "two 1"]);
    cluster.assert_healthy();
}

#[test]
fn one_worker_serves_all_leaders_in_parallel_and_outlives_each_of_them() {
    const ROUND: usize = 30;
    let mut cluster = three(CONFIG);
    create(&cluster, JOBS, 3, 3, &[]);
    let fill = |cluster: &Cluster, round: usize| {
        for partition in 0..3 {
            let jobs: String =
                (0..ROUND / 3).map(|number| format!("{round}.{partition}.{number}\n")).collect();
            cluster.cli_with(&["produce", JOBS, "--partition", &partition.to_string()], jobs.as_bytes()).ok();
        }
    };
    fill(&cluster, 0);
    // No job ends before five have begun.
    let script = "job=$(cat); echo >> begun; until [ -e go ]; do sleep 0.05; done; echo $job >> done";
    let pool = Pool::start(&cluster, &["--parallel", "5"], script);
    lines(&cluster, "begun", 5);
    assert_eq!(lines(&cluster, "begun", 5).len(), 5);
    File::create(cluster.scratch().join("go")).expect("there is room");
    for victim in cluster.ids() {
        wait_in_sync(&cluster, JOBS, 3, 3);
        wait_in_sync(&cluster, "__consumer_offsets", 2, 3);
        cluster.kill(victim);
        fill(&cluster, victim as usize);
        eventually(&cluster, "all jobs to be done", || {
            let done = lines(&cluster, "done", 1).into_iter().collect::<BTreeSet<_>>().len();
            if done == (victim as usize + 1) * ROUND { Ok(()) } else { Err(format!("{done} are")) }
        });
        cluster.spawn(victim);
        cluster.wait_ready();
    }
    pool.interrupt();
    assert_eq!(pool.end(&cluster).0, Some(0));
    cluster.assert_healthy();
}

#[test]
fn a_stream_gets_what_it_grants_and_a_released_job_after_its_delay() {
    async fn next(stream: &mut WorkStream) -> Option<Event> {
        tokio::time::timeout(RECOVERY, stream.next())
            .await
            .expect("something comes")
            .expect("the stream is sound")
    }
    /// Skips results without an error.
    async fn next_job(stream: &mut WorkStream) -> Job {
        loop {
            match next(stream).await {
                Some(Event::Job(job)) => return job,
                Some(Event::Result(result)) => assert_eq!(result.error, None),
                None => panic!("the stream has ended"),
            }
        }
    }
    let place = |job: &Job| (job.record.as_ref().map(|record| record.offset), job.attempt);
    let mut cluster = single("");
    produce(&cluster, "one\ntwo\n");
    tokio::runtime::Runtime::new().expect("threads can be started").block_on(async {
        let client = Client::connect(&cluster.servers()).expect("the addresses are well formed");
        let join = JoinQueue { group_id: WORKERS.into(), topics: vec![JOBS.into()], ..JoinQueue::default() };
        for wrong in
            [JoinQueue { grant: 1_001, ..join.clone() }, JoinQueue { topics: Vec::new(), ..join.clone() }]
        {
            assert!(WorkStream::open(&client, wrong).await.is_err_and(|error| !error.is_retriable()));
        }
        let stream = &mut WorkStream::open(&client, join).await.expect("it joins");
        let first = next_job(stream).await;
        stream.send(Action::Extend(first.id));
        assert!(matches!(next(stream).await, Some(Event::Result(it)) if it.error.is_none()), "no second job");

        let released_at = Instant::now();
        stream.send(Action::Release(ReleaseJob {
            id: first.id,
            delay_ms: Some(1_000),
            reason: String::new(),
        }));
        let mut places = BTreeSet::from([place(&first)]);
        for _ in 0..2 {
            let job = next_job(stream).await;
            assert!(job.attempt == 1 || released_at.elapsed() >= Duration::from_millis(990));
            stream.send(Action::Accept(job.id));
            places.insert(place(&job));
        }
        assert_eq!(places, [(Some(0), 1), (Some(0), 2), (Some(1), 1)].into());
        stream.send(Action::Close(CloseQueue {}));
        assert!(matches!(next(stream).await, Some(Event::Result(it)) if it.error.is_none()));
        assert_eq!(next(stream).await, None);
    });
    wait_position(&cluster, WORKERS, (2, 0));
    cluster.assert_healthy();
}

#[test]
fn records_that_are_too_old_expire_only_in_groups_that_ask_for_it() {
    let mut cluster = single("");
    let record = |value: &str, age_s: i64, ttl: &str| {
        let headers = [json!({"key": "ttl", "value": ttl})];
        format!("{}\n", json!({"value": value, "timestamp_ms": now_ms() - age_s * 1_000, "headers": headers}))
    };
    let input = [
        record("fresh", 0, "900000"),
        record("old", 7_200, "none"),
        record("old, whatever it asks for", 7_200, "999999999"),
        record("short-lived", 60, "1000"),
        record("with a header of others", 60, "1s"),
    ];
    cluster.cli_with(&["produce", JOBS, "--input", "json"], input.concat().as_bytes()).ok();
    configure(&cluster, WORKERS, &["share.record.ttl.ms=3600000"]);
    let _pool = Pool::start(&cluster, &[], "cat >> done; echo >> done");
    wait_position(&cluster, WORKERS, (5, 0));
    assert_eq!(lines(&cluster, "done", 2), ["fresh", "with a header of others"]);
    let expired = ["old", "old, whatever it asks for", "short-lived"]
        .map(|value| (value.to_owned(), "expired".to_owned()));
    assert_eq!(dead_letters(&cluster), expired);
    let metrics = cluster.page(1, "/metrics").expect("it is served");
    assert!(metrics.contains(r#"partition="0",event="expired"} 3"#), "{metrics}");

    configure(&cluster, "patient", &[]);
    let all = cluster.cli(&["consume", JOBS, "--share-group", "patient", "--max-messages", "5"]).ok();
    assert_eq!(all.lines().count(), 5);
    cluster.assert_healthy();
}
