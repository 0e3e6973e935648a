//! Encryption, logins and ACLs: what users may do, what unauthenticated clients are told, and how a running
//! cluster is secured.

use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use vltava_tests::fixtures::security::{Kafka, PASSWORD, TOPIC, admin, ask, closed, fails, logs};
use vltava_tests::fixtures::support::{RECOVERY, conclude, create, progress, wait_in_sync};
use vltava_tests::load::{Load, LoadOptions};
use vltava_tests::{Cluster, ClusterOptions, Role, machine, wait};

use crate::inputs::refuses_to_start;

#[test]
fn unauthenticated_clients_get_a_reason_and_block_nobody() {
    let mut cluster = closed("");
    let dir = cluster.scratch().display().to_string();
    // Nodes reload their certificates periodically; the other checks run meanwhile.
    cluster.cli(&["security", "renew", "127.0.0.1", "--days", "30", "--dir", &dir]).ok();

    // The responses do not reveal whether a user exists.
    let refused = |user: &str| {
        let ran = ask(&cluster, 1, Some(&cluster.login(user, "wrong")), &["topics", "list"]);
        fails(&cluster, &ran, &["SASL_AUTHENTICATION_FAILED", user]);
        let kafka = Kafka::open(cluster.node(1).kafka[0], &cluster.kafka_security(user, "wrong")).err();
        (ran.err.replace(user, "USER"), kafka.expect("a wrong password is refused").to_string())
    };
    let (known, unknown) = (refused("alice"), refused("mallory"));
    assert_eq!(known, unknown);
    assert!(known.1.contains("invalid credentials"), "{}", known.1);
    logs(&cluster, 1, &["login refused", "wrong password", "alice"]);
    logs(&cluster, 1, &["login refused", "unknown user", "mallory"]);

    certificates_are_checked(&cluster);
    silence_harms_nobody(&cluster);

    for id in cluster.ids() {
        logs(&cluster, id, &["reloaded the TLS certificates for"]);
    }
    // A restart renews all its connections.
    cluster.restart(2);
    cluster.wait_ready();
    wait_in_sync(&cluster, TOPIC, 1, 3);
    cluster.assert_healthy();
}

/// Checks client and node certificates, each case at another node, because warnings about one address are
/// rate-limited.
fn certificates_are_checked(cluster: &Cluster) {
    let foreign = cluster.scratch().join("foreign");
    cluster.cli(&["security", "init", "--hosts", "127.0.0.1", "--dir", &foreign.display().to_string()]).ok();
    let of_others = foreign.join("admin.properties");
    fails(cluster, &ask(cluster, 3, Some(&of_others), &["topics", "list"]), &["certificate"]);
    logs(cluster, 3, &["refused a connection", "another authority of the same name"]);

    let text = fs::read_to_string(&of_others).expect("it was made");
    let stranger = foreign.join("stranger.properties");
    fs::write(&stranger, text.replace("=ca.pem", "=../ca.pem")).expect("it can be written");
    fails(
        cluster,
        &ask(cluster, 2, Some(&stranger), &["topics", "list"]),
        &["refuses this client's certificate"],
    );
    logs(cluster, 2, &["refused a connection", "another authority with the same name as its issuer"]);

    let expired = cluster.expired().join("admin.properties");
    fails(cluster, &ask(cluster, 1, Some(&expired), &["topics", "list"]), &["admin.pem", "expired"]);

    fails(cluster, &ask(cluster, 1, None, &["topics", "list"]), &["speaks TLS, and this client does not"]);
    logs(cluster, 1, &["refused a connection", "without TLS, which this listener requires"]);
}

/// Connections that send nothing, or only the start of a handshake.
fn silence_harms_nobody(cluster: &Cluster) {
    const EACH: usize = 150;
    let security = cluster.kafka_security("alice", PASSWORD);
    let (kafka, grpc) = (cluster.node(1).kafka[0], cluster.node(1).grpc);
    let inside = Kafka::open(kafka, &security).unwrap_or_else(|trouble| panic!("{trouble}"));
    let crowd: Vec<TcpStream> = [kafka, grpc]
        .into_iter()
        .flat_map(|port| std::iter::repeat_n(port, EACH))
        .enumerate()
        .map(|(number, port)| {
            let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("the system takes it");
            if number % 2 == 0 {
                stream.write_all(b"\x16\x03\x01\x02\x00\x01").expect("the system takes it");
            }
            stream
        })
        .collect();
    let began = Instant::now();
    for _ in 0..20 {
        inside.topics();
    }
    // While too many handshakes are pending, a login may be refused: retry, as Kafka's clients do.
    let entered = wait::until("another login", RECOVERY, || {
        Kafka::open(kafka, &security).map(drop).map_err(|trouble| trouble.to_string())
    });
    entered.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    ask(cluster, 1, Some(&cluster.login("alice", PASSWORD)), &["topics", "list"]).ok();
    let took = began.elapsed();
    eprintln!("{} silent connections; others were served within {took:?}", crowd.len());
    assert!(
        took < machine::allow_for_load(Duration::from_secs(8)),
        "it took {took:?}, as long as handshakes may\n{}",
        cluster.logs()
    );
}

/// The config block of docs/operating/security.md that contains this property.
fn documented_config(property: &str) -> String {
    let page = include_str!("../../../docs/operating/security.md").replace("10.0.0.1", "127.0.0.1");
    let blocks = page.split("```toml\n").skip(1).filter_map(|rest| Some(rest.split_once("```")?.0));
    let mut found = blocks.filter(|block| block.contains(property));
    let (Some(lines), None) = (found.next(), found.next()) else { panic!("{property} is not in one block") };
    lines.to_owned()
}

/// A rolling restart under load, with new lines in each config file.
fn roll(cluster: &mut Cluster, step: &str, lines: &str, loads: &[(&str, &Load)]) {
    for id in cluster.ids() {
        assert_eq!(cluster.terminate(id), Some(0), "{step}: node {id}\n{}", cluster.logs());
        cluster.configure(id, lines);
        cluster.spawn(id);
        cluster.wait_ready();
        for (topic, load) in loads {
            wait_in_sync(cluster, topic, 1, 3);
            progress(cluster, load, 20);
        }
    }
    eprintln!("{step}: done");
}

#[test]
fn a_running_cluster_is_secured_by_three_rolling_restarts() {
    let options = ClusterOptions { kafka: &["KAFKA", "SECURE"], ..ClusterOptions::default() };
    let mut cluster = Cluster::with(options);
    let closed = cluster.certify();
    let options = |topic| LoadOptions { pace: Duration::from_millis(2), ..LoadOptions::new(topic, 1) };
    for topic in ["before", "after"] {
        create(&cluster, topic, 1, 3, &[]);
    }
    let before = Load::start(&cluster.servers(), &options("before"));
    progress(&cluster, &before, 20);
    fails(&cluster, &ask(&cluster, 1, Some(&admin(&cluster)), &["topics", "list"]), &["TLS"]);
    logs(&cluster, 1, &["refused a connection", "it speaks TLS, which this listener does not"]);

    const PLAIN: &str = "security.inter.broker.protocol";
    let first = documented_config(PLAIN);
    roll(&mut cluster, "listeners take both", &first, &[("before", &before)]);
    cluster.command_as(Some("admin.properties"));
    let encrypted = LoadOptions { security: cluster.security(), ..options("after") };
    let after = Load::start(&cluster.servers(), &encrypted);

    let kept = first.lines().filter(|line| !line.starts_with(PLAIN)).collect::<Vec<_>>().join("\n");
    let second = format!("{kept}\n{}", documented_config("allow.everyone.if.no.acl.found"));
    roll(&mut cluster, "nodes use TLS", &second, &[("before", &before), ("after", &after)]);
    conclude(&mut cluster, before, "without TLS", "before", 1);
    // Users are created before logins are required.
    cluster.cli_with(&["users", "create", "alice"], PASSWORD.as_bytes()).ok();
    let login = cluster.kafka_security("alice", PASSWORD);
    let entered = wait::until("a login", RECOVERY, || {
        let kafka = Kafka::open(cluster.node(2).kafka[1], &login).map_err(|trouble| trouble.to_string())?;
        Ok(kafka.topics())
    });
    let seen = entered.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    assert!(seen.iter().any(|topic| topic == "after"), "{seen:?}");
    let warned =
        cluster.cli(&["acls", "add", "--allow", "alice", "--operation", "read", "--topic", "before"]);
    assert!(warned.err.contains("no entry named topic before until now"), "{warned:?}");
    warned.ok();
    let again = cluster.cli(&["acls", "add", "--allow", "bob", "--operation", "read", "--topic", "before"]);
    assert!(!again.err.contains("until now"), "others have lost it before: {again:?}");
    again.ok();

    let third = closed.replacen("[\"", "[\"SECURE:SASL_SSL\", \"", 1);
    roll(&mut cluster, "listeners are closed", &third, &[("after", &after)]);
    conclude(&mut cluster, after, "with TLS", "after", 1);
    fails(&cluster, &ask(&cluster, 1, None, &["topics", "list"]), &["speaks TLS, and this client does not"]);
}

#[test]
fn an_unusable_certificate_stops_startup_and_is_named() {
    let options = ClusterOptions { nodes: vec![Role::Both], closed: true, ..ClusterOptions::default() };
    let cluster = Cluster::prepare(options);
    let misspelt = cluster.scratch().join("nod-127.0.0.1.pem");
    let expired = cluster.expired().join("node-127.0.0.1.pem");
    for (file, why) in [(misspelt, "there is no such file"), (expired, "expired")] {
        let file = file.display().to_string();
        refuses_to_start(&cluster, 1, &[format!("ssl.keystore.location={file}")], &[&file, why]);
    }
}
