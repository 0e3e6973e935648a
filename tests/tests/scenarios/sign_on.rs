//! Single sign-on: outages of the identity provider, groups, a second issuer and the console.

use std::path::Path;
use std::sync::atomic::Ordering;

use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tonic::codegen::{Service, http};
use tonic::transport::Endpoint;
use tonic::{Code, Status};
use vltava_tests::cli::CommandOutput;
use vltava_tests::fixtures::console::{assert_response, get, request};
use vltava_tests::fixtures::identity_provider::IdentityProvider;
use vltava_tests::fixtures::mirror_cutover::run;
use vltava_tests::fixtures::security::{fails, logs};
use vltava_tests::messages::Grammar;
use vltava_tests::{Cluster, ClusterOptions, Role};
use vltava_transport::{ClientTls, ClientTlsOptions, Dialer, Pem};

const CLAIM: &str = "sasl.oauthbearer.groups.claim.name";

/// One node, whose Kafka listener has the issuer `workloads`.
struct SignOn {
    cluster: Cluster,
    people: IdentityProvider,
    workloads: IdentityProvider,
}

fn start() -> SignOn {
    let options = ClusterOptions {
        nodes: vec![Role::Both],
        closed: true,
        has_registry: true,
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::with(options);
    let people = IdentityProvider::start(&cluster, "people");
    let workloads = IdentityProvider::start(&cluster, "workloads");
    let config = format!(
        "{}\nsasl.enabled.mechanisms = 'OAUTHBEARER'\n{}{}listener.name.kafka.sasl.oauthbearer.principal.prefix = 'k8s:'",
        cluster.certify().replace("User:CN=admin", "User:CN=admin;User:root"),
        people.node_config(""),
        workloads.node_config("listener.name.kafka.")
    );
    cluster.configure(1, &config);
    cluster.restart(1);
    cluster.wait_ready();
    SignOn { cluster, people, workloads }
}

fn run_as(cluster: &Cluster, login: &Path, command: &str) -> CommandOutput {
    let command = format!("--server 127.0.0.1:{} {command}", cluster.node(1).grpc);
    cluster.cli_as(Some(login), &Vec::from_iter(command.split(' ')), b"record\n")
}

fn bearer(token: &str) -> String {
    format!("authorization: Bearer {token}\r\n")
}

#[test]
fn acls_of_groups_apply_only_with_a_claim_and_also_at_the_controller() {
    let SignOn { cluster, people, workloads } = &start();
    let allow = "acls add --allow Group:staff --operation all --topic *";
    fails(cluster, &run(cluster, allow), &["no effect", CLAIM]);
    let enable = format!("configs alter --cluster --add-config {CLAIM}=realm.roles");
    run(cluster, &enable).ok();
    run(cluster, allow).ok();
    let alice = people.login(cluster, "alice", &format!("staff{}", ",g".repeat(3000)));
    let bob = people.login(cluster, "bob", "staff,billing");
    let carol = people.login(cluster, "carol", "unknown");
    run_as(cluster, &alice, "topics create orders").ok();
    run_as(cluster, &bob, "produce orders").ok();
    run_as(cluster, &carol, "topics list").ok();

    run(cluster, "acls add --deny Group:billing --operation write --topic orders").ok();
    run_as(cluster, &alice, "produce orders").ok();
    fails(cluster, &run_as(cluster, &bob, "produce orders"), &["User:bob may not"]);
    fails(cluster, &run_as(cluster, &carol, "topics list"), &["not accepted"]);
    run(cluster, "acls add --allow Group:staff --operation all --cluster").ok();
    run_as(cluster, &alice, "users list").ok();

    // The other issuer's super user and staff are not ours. A mirror's client uses the Kafka listener.
    let source = workloads.login(cluster, "root", "staff");
    let check = || run(cluster, &format!("mirror check {} --output json", source.display())).out;
    assert!(check().contains("no_topics"), "{}", check());
    logs(cluster, 1, &["k8s:root"]);
    run(cluster, "acls add --allow Group:k8s:staff --operation all --topic *").ok();
    assert!(!check().contains("no_topics"), "{}", check());

    run(cluster, &format!("configs alter --cluster --delete-config {CLAIM}")).ok();
    fails(cluster, &run_as(cluster, &alice, "produce orders"), &["User:alice may not"]);
    assert!(run(cluster, "cluster health").out.contains("name a group have no effect"));
    assert!(run(cluster, &enable).err.contains("Group:billing"));
}

#[test]
fn an_outage_of_the_provider_is_never_the_clients_mistake() {
    let SignOn { cluster, people, .. } = &mut start();
    let admin = || bearer(&people.realm.token(json!({ "sub": "root" })));
    let old = admin();
    let stored = cluster.eventually("the keys to be stored", || {
        let files = std::fs::read_dir(&cluster.log_dirs(1)[0]).unwrap().map(|entry| entry.unwrap().path());
        let files =
            Vec::from_iter(files.filter(|path| path.file_stem().is_some_and(|it| it == "signing-keys")));
        if files.len() == 2 { Ok(files) } else { Err(format!("{files:?}")) }
    });
    people.realm.is_down.store(true, Ordering::SeqCst);
    cluster.restart(1);
    cluster.wait_ready();
    assert_response(cluster, "/metrics", &old, 200, &["vltava_signing_keys_age_seconds{"], &[]);
    people.realm.key_id.store(2, Ordering::SeqCst);
    assert_response(cluster, "/metrics", &admin(), 503, &[], &[]);
    assert!(run(cluster, "cluster health --wait").ok().contains("expire in 6 days"));

    cluster.kill(1);
    stored.iter().for_each(|file| std::fs::write(file, "damaged").unwrap());
    cluster.spawn(1);
    cluster.eventually("the problem", || {
        let health = run(cluster, "cluster health");
        (health.code != Some(0) && health.out.contains("cannot verify any token"))
            .then_some(())
            .ok_or(health.out)
    });
    assert_response(cluster, "/metrics", &old, 503, &[], &[]);
    assert_response(cluster, "/health/ready", "", 503, &[], &[]);
    people.realm.is_down.store(false, Ordering::SeqCst);
    cluster.wait_ready();
    assert_response(cluster, "/metrics", &admin(), 200, &[], &[]);
    assert_response(cluster, "/metrics", &old, 401, &[], &[]);
}

#[test]
fn the_console_protects_changes_across_a_refresh_of_the_token() {
    let SignOn { cluster, people, .. } = &start();
    let login = |user: &str, padding: usize| {
        bearer(&people.realm.token(json!({ "sub": user, "padding": "x".repeat(padding) })))
    };
    let secret_of = |user| {
        cluster.eventually("the page's secret", || {
            let page = get(cluster, "/api/node", &login(user, 0));
            page.split(r#""token":""#)
                .nth(1)
                .and_then(|rest| rest.split('"').next())
                .map(str::to_owned)
                .ok_or(page)
        })
    };
    let change = |user: &str, secret: &str, site: &str| {
        let headers =
            format!("{}x-vltava-token: {secret}\r\nsec-fetch-site: {site}\r\n", login(user, 30_000));
        request(
            cluster,
            "POST",
            "/api/changes/create-topic?apply=true",
            &headers,
            r#"{"name":"orders","replication_factor":1}"#,
        )
    };
    let own = secret_of("root");
    let other = secret_of("bob");
    for response in [
        change("root", "", "same-origin"),
        change("root", &other, "same-origin"),
        change("root", &own, "cross-site"),
        change("bob", &other, "same-origin"),
    ] {
        assert!(response.starts_with("HTTP/1.1 403"), "{response}");
    }
    let response = change("root", &own, "same-origin");
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    assert_response(cluster, "/api/topics", &login("bob", 0), 200, &[], &["orders"]);
}

#[test]
fn no_method_or_route_accepts_missing_expired_or_foreign_credentials() {
    let SignOn { cluster, people, workloads } = &start();
    let visitor = |token: Option<String>, keystore: Option<&Path>| {
        let truststore = Some(Pem::File(cluster.scratch().join("ca.pem")));
        let keystore = keystore.map(|directory| Pem::File(directory.join("admin.pem")));
        Visitor {
            dialer: Dialer::tls(
                ClientTls::new(ClientTlsOptions { keystore, truststore, check_name: true }).unwrap(),
            ),
            token,
        }
    };
    let node = cluster.node(1);
    let console =
        include_str!("../../../console/src/lib.rs").split('"').filter(|text| text.starts_with("/api/"));
    let mut routes = Vec::from_iter(console.chain(["/metrics"]).map(|path| (node.http, path)));
    routes.extend(
        ["/subjects", "/schemas/ids/1", "/config", "/mode", "/contexts"].map(|path| (node.registry, path)),
    );
    let grammar = Grammar::new(vltava_proto::DESCRIPTORS);
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let valid = visitor(Some(people.realm.token(json!({ "sub": "root" }))), None);
        assert_eq!(valid.http(node.http, "/api/topics").await, Some(200));
        assert!(
            valid
                .grpc(node.grpc, "/vltava.v1.Log/Fetch")
                .await
                .is_some_and(|code| code != Code::Unauthenticated)
        );
        for (name, visitor) in [
            ("missing", visitor(None, None)),
            ("expired", visitor(Some(people.realm.token(json!({ "sub": "root", "exp": 1 }))), None)),
            ("audience", visitor(Some(people.realm.token(json!({ "sub": "root", "aud": "other" }))), None)),
            ("issuer", visitor(Some(workloads.realm.token(json!({ "sub": "root" }))), None)),
            (
                "tenant",
                visitor(Some(people.realm.token(json!({ "sub": "root", "iss": "https://other" }))), None),
            ),
            ("subject", visitor(Some(people.realm.token(json!({ "sub": "CN=admin" }))), None)),
            ("certificate", visitor(None, Some(&people.directory))),
        ] {
            let connects = name != "certificate";
            for path in grammar.all_methods().iter().map(|method| &method.path) {
                assert_eq!(
                    visitor.grpc(node.grpc, path).await,
                    connects.then_some(Code::Unauthenticated),
                    "{name}: {path}"
                );
            }
            assert_eq!(
                visitor.grpc(node.controller, "/vltava.v1.Admin/DescribeCluster").await,
                None,
                "{name}"
            );
            for (port, path) in &routes {
                let status = visitor.http(*port, path).await;
                assert!(status == Some(401) || (!connects && status.is_none()), "{name}: {path}: {status:?}");
            }
        }
    });
}

/// Its requests return `None` if the connection is refused.
struct Visitor {
    dialer: Dialer,
    token: Option<String>,
}

impl Visitor {
    async fn grpc(&self, port: u16, path: &str) -> Option<Code> {
        let mut channel = self.dialer.connect_lazy_from(
            &Endpoint::from_shared(format!("http://127.0.0.1:{port}")).expect("it is a URL"),
            "",
        );
        let mut request = http::Request::post(path).header("content-type", "application/grpc");
        if let Some(token) = &self.token {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        std::future::poll_fn(|context| channel.poll_ready(context)).await.ok()?;
        let response = channel
            .call(request.body(tonic::body::Body::empty()).expect("the request is valid"))
            .await
            .ok()?;
        Some(Status::from_header_map(response.headers()).map_or(Code::Ok, |status| status.code()))
    }

    async fn http(&self, port: u16, path: &str) -> Option<u16> {
        let method = if path.contains("changes") { "POST" } else { "GET" };
        let login = self.token.as_deref().map(bearer).unwrap_or_default();
        let request = format!(
            "{method} {path} HTTP/1.1\r\nhost: localhost\r\nx-forwarded-user: CN=admin\r\n{login}\r\n"
        );
        let mut stream = self.dialer.dial(&format!("127.0.0.1:{port}")).await.ok()?;
        stream.write_all(request.as_bytes()).await.ok()?;
        stream.flush().await.ok()?;
        let mut start = [0; 12];
        stream.read_exact(&mut start).await.ok()?;
        Some(String::from_utf8_lossy(&start[9..]).parse().expect("it is a status"))
    }
}
