//! Leaders of `_schemas` that are killed, cut off, or elected with an incomplete log.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use serde_json::{Value, json};
use vltava_model::ErrorCode;
use vltava_model::schema_registry::TOPIC;
use vltava_tests::cluster::rest_call;
use vltava_tests::fixtures::registry_cluster::{
    VALIDATED, assert_produce, framed, get, metric, options, register, run, schema,
};
use vltava_tests::fixtures::support::number;
use vltava_tests::{Cluster, ClusterOptions, Network, Role};

const CLIENTS: usize = 6;
const SUBJECTS: usize = 4;
const RETRY_PAUSE: Duration = Duration::from_millis(20);

#[derive(Default)]
struct Workload {
    ports: Vec<u16>,
    acknowledged: AtomicUsize,
    is_stopped: AtomicBool,
}

/// Lets the clients end when an assertion fails.
struct StopOnDrop<'a>(&'a Workload);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.is_stopped.store(true, Ordering::SeqCst);
    }
}

impl Workload {
    /// Returns the acknowledged schemas by id. After an error, the same request goes to the next node.
    fn run_client(&self, client: usize) -> BTreeMap<u64, String> {
        let mut registered = BTreeMap::new();
        let ports = self.ports.iter().cycle().skip(client);
        for port in ports.take_while(|_| !self.is_stopped.load(Ordering::SeqCst)) {
            let text = schema(&format!("c{client}_{}", registered.len()));
            let path = format!("/subjects/s{}/versions", registered.len() % SUBJECTS);
            let response = rest_call(*port, "POST", &path, &json!({"schema": text}));
            let Some(response) = response.ok().filter(|response| response.status != 503) else {
                std::thread::sleep(RETRY_PAUSE);
                continue;
            };
            let id = response.body["id"].as_u64().unwrap_or_else(|| panic!("{response:?}"));
            assert!(registered.keys().all(|earlier| *earlier < id), "id {id} is not above the earlier ones");
            for port in &self.ports {
                if let Ok(read) = rest_call(*port, "GET", &format!("/schemas/ids/{id}"), &Value::Null) {
                    assert!(read.status == 503 || read.body["schema"] == text, "id {id}: {read:?}");
                }
            }
            registered.insert(id, text);
            self.acknowledged.fetch_add(1, Ordering::SeqCst);
        }
        registered
    }

    fn wait_for_progress(&self, cluster: &Cluster) {
        let goal = self.acknowledged.load(Ordering::SeqCst) + 20;
        cluster.eventually("more schemas are registered", || {
            match self.acknowledged.load(Ordering::SeqCst) {
                count if count >= goal => Ok(()),
                count => Err(format!("{count} of {goal}")),
            }
        });
    }
}

#[test]
fn no_schema_is_lost_and_no_id_reused_while_leaders_are_killed() {
    let mut cluster = Cluster::with(options(&[Role::Both; 3]));
    let workload =
        Workload { ports: cluster.nodes.iter().map(|node| node.registry).collect(), ..Workload::default() };
    let acknowledged: Vec<_> = std::thread::scope(|scope| {
        let workload = &workload;
        let stop = StopOnDrop(workload);
        let clients: Vec<_> =
            (0..CLIENTS).map(|client| scope.spawn(move || workload.run_client(client))).collect();
        for _ in 0..number("VLTAVA_ROUNDS", 3) {
            workload.wait_for_progress(&cluster);
            cluster.wait_isr(TOPIC, 0, 3);
            let leader = cluster.leader(TOPIC, 0);
            cluster.kill(leader);
            workload.wait_for_progress(&cluster);
            cluster.spawn(leader);
            cluster.wait_ready_node(leader);
        }
        drop(stop);
        clients.into_iter().flat_map(|client| client.join().unwrap()).collect()
    });
    for node in cluster.ids() {
        let mut stored = BTreeMap::new();
        loop {
            let page = get(&cluster, node, &format!("/schemas?offset={}&limit=1000", stored.len()));
            let versions = page.as_array().unwrap();
            for version in versions {
                let earlier = stored
                    .insert(version["schema"].as_str().unwrap().to_owned(), version["id"].as_u64().unwrap());
                assert_eq!(earlier, None, "a retry has added a second version: {version}");
            }
            if versions.len() < 1000 {
                break;
            }
        }
        for (id, text) in &acknowledged {
            assert_eq!(stored.get(text), Some(id), "node {node}: {text}");
        }
    }
    assert_eq!(BTreeMap::from_iter(acknowledged.clone()).len(), acknowledged.len(), "an id was given twice");
    println!("{} schemas acknowledged", acknowledged.len());
    cluster.assert_healthy();
}

#[test]
fn a_deposed_leader_neither_assigns_nor_denies_ids() {
    let mut cluster = Cluster::with(ClusterOptions { network: Network::Wires, ..options(&[Role::Both; 3]) });
    let known = register(&cluster, 1, "s", "known");
    cluster.wait_isr(TOPIC, 0, 3);
    let deposed = cluster.leader(TOPIC, 0);
    get(&cluster, deposed, "/subjects");
    let others: Vec<u32> = cluster.ids().into_iter().filter(|node| *node != deposed).collect();
    cluster.wires().separate(&[deposed], &others);
    let port = cluster.node(deposed).registry;
    let stale_write = std::thread::spawn(move || {
        rest_call(port, "POST", "/subjects/s/versions", &json!({"schema": schema("stale")}))
    });
    let new = register(&cluster, others[0], "s", "new");
    let status =
        |id| cluster.rest(deposed, "GET", &format!("/schemas/ids/{id}"), &Value::Null).unwrap().status;
    assert_eq!([status(known), status(new)], [200, 503]);
    assert_eq!(stale_write.join().unwrap().unwrap().status, 503);
    cluster.wires().heal();
    assert_eq!(get(&cluster, deposed, &format!("/schemas/ids/{new}"))["schema"], schema("new"));
    assert_eq!(register(&cluster, deposed, "s", "stale"), new + 1);
    cluster.assert_healthy();
}

#[test]
fn an_outage_is_retriable_and_an_unclean_election_reloads_every_copy() {
    let mut cluster = Cluster::with(options(&[Role::Both, Role::Broker, Role::Broker]));
    run(&cluster, "topics create _schemas --replica-assignment 2:3 --config min.insync.replicas=1");
    run(&cluster, &format!("topics create orders --replica-assignment 1 --config {VALIDATED}"));
    // Otherwise node 1 would become a third replica.
    run(&cluster, "configs alter --broker 1 --add-config cordoned.log.dirs=*");
    let kept = register(&cluster, 1, "orders-value", "kept");
    cluster.wait_isr(TOPIC, 0, 2);
    cluster.terminate(3);
    cluster.wait_isr(TOPIC, 0, 1);
    let lost = register(&cluster, 1, "lost", "lost");
    assert_eq!(get(&cluster, 1, "/subjects"), json!(["lost", "orders-value"]));
    cluster.kill(2);

    assert_produce(&cluster, "orders", &framed(kept), None);
    assert_produce(&cluster, "orders", &framed(99), Some(ErrorCode::NotEnoughReplicas));
    assert_produce(&cluster, "orders", b"plain", Some(ErrorCode::InvalidRecord));
    assert_eq!(cluster.rest(1, "GET", "/schemas/ids/99", &Value::Null).unwrap().status, 503);
    cluster.eventually("health warns", || {
        let report = cluster.cli(&["cluster", "health"]).out;
        report.contains("can't read the schema registry").then_some(()).ok_or(report)
    });
    assert!(metric(&cluster, 1, "vltava_schema_registry_stale_seconds") > 0.0);

    cluster.spawn(3);
    cluster.wait_ready_node(3);
    run(&cluster, "topics elect-leaders _schemas --partition 0 --election-type unclean");
    let next = register(&cluster, 1, "next", "next");
    assert!(next > lost, "id {next} was assigned again");
    assert_eq!(register(&cluster, 1, "next", "later"), next + 1);
    for node in [1, 3] {
        assert_eq!(get(&cluster, node, "/subjects"), json!(["next", "orders-value"]));
        assert_eq!(get(&cluster, node, &format!("/schemas/ids/{next}"))["schema"], schema("next"));
    }
    assert!(metric(&cluster, 1, "vltava_schema_registry_stale_seconds") <= 0.0);

    // This time a follower rejoins, which ends the leader's recovery, before anything is registered.
    cluster.spawn(2);
    cluster.wait_isr(TOPIC, 0, 2);
    cluster.terminate(2);
    cluster.wait_isr(TOPIC, 0, 1);
    let lost = register(&cluster, 1, "lost", "lost");
    cluster.kill(3);
    cluster.spawn(2);
    cluster.wait_ready_node(2);
    cluster.eventually("node 2 is elected", || {
        let election = cluster.cli(&[
            "topics",
            "elect-leaders",
            TOPIC,
            "--partition",
            "0",
            "--election-type",
            "unclean",
        ]);
        let subjects = cluster.rest(1, "GET", "/subjects", &Value::Null)?;
        if subjects.status == 200 { Ok(()) } else { Err(format!("{election:?}")) }
    });
    cluster.spawn(3);
    cluster.wait_isr(TOPIC, 0, 2);
    assert_eq!(get(&cluster, 1, "/subjects"), json!(["next", "orders-value"]));
    assert!(register(&cluster, 1, "next", "last") > lost);
}
