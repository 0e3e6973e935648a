//! Measurements of share groups for `docs/reference/feature-costs.md`. With `VLTAVA_BIN` set to a release binary:
//! `cargo test --workspace --test scenarios -- --ignored --nocapture share_figures`.

use std::time::Duration;

use vltava_kafka::client::{decode_response, frame_request};
use vltava_kafka::messages::share_fetch_request::ShareFetchRequest;
use vltava_tests::fixtures::scheduled_delivery::eventually;
use vltava_tests::fixtures::share_groups::{CONFIG, JOBS, WORKERS, configure, single};
use vltava_tests::fixtures::share_member::{ACCEPT, ShareMember, delivered};
use vltava_tests::fixtures::support::{create, three};
use vltava_tests::fixtures::workers::{Pool, lines};
use vltava_tests::kafka::Connection;

use crate::share_races::{acknowledging_fetch, produce};

#[test]
#[ignore = "a measurement"]
fn wait_of_short_jobs_during_a_long_one() {
    let cluster = three(CONFIG);
    create(&cluster, JOBS, 3, 3, &[]);
    let script = "echo $(($(date +%s%N) / 1000000 - VLTAVA_RECORD_TIMESTAMP)) >> waits; sleep $(cat)";
    let _pools = [(); 3].map(|()| Pool::start(&cluster, &[], script));
    eventually(&cluster, "three members", || {
        let described = cluster.cli(&["groups", "describe", WORKERS]).out;
        described.contains("Members: 3").then_some(()).ok_or(described)
    });
    // The steady state begins when each member has sent another heartbeat.
    std::thread::sleep(Duration::from_secs(5));
    cluster.cli_with(&["produce", JOBS], b"60\n").ok();
    lines(&cluster, "waits", 1);
    for partition in ["0", "1", "2"] {
        cluster.cli_with(&["produce", JOBS, "--partition", partition], "0\n".repeat(5).as_bytes()).ok();
    }
    let mut waits: Vec<i64> =
        lines(&cluster, "waits", 16)[1..].iter().map(|it| it.parse().unwrap()).collect();
    waits.sort_unstable();
    eprintln!("wait of 15 short jobs: median {} ms, maximum {} ms", waits[7], waits[14]);
}

#[test]
#[ignore = "a measurement"]
fn bytes_fetched_for_single_jobs_of_a_large_batch() {
    const FETCHES: usize = 100;
    let cluster = single("");
    configure(&cluster, WORKERS, &[]);
    produce(&cluster, JOBS, vec!["x".repeat(100); 9_000]);
    let member = ShareMember::join(&cluster, WORKERS, "a", JOBS);
    let mut connection = Connection::open(cluster.node(1).kafka[0]).unwrap();
    let mut held = Vec::new();
    let mut bytes = 0;
    for epoch in 0..FETCHES as i32 {
        let request = ShareFetchRequest { max_records: 1, ..acknowledging_fetch(&member, epoch, &held) };
        connection.send(&frame_request(2, 0, None, &request).into_vec().concat()).unwrap();
        let frame = connection.receive().unwrap();
        bytes += frame.len();
        let (_, response) = decode_response::<ShareFetchRequest>(2, frame).unwrap();
        held = vec![(delivered(&response).unwrap()[0].offset, ACCEPT)];
    }
    eprintln!("response size per job of 100 bytes: {} bytes", bytes / FETCHES);
}
