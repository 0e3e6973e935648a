//! The console of a secured cluster: users see what their ACLs allow, and nothing is shown without a login.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use vltava_load::Security;
use vltava_tests::{Cluster, ClusterOptions, Role, wait};

use crate::support::{RECOVERY, create};

pub const PASSWORD: &str = "Moldau-430";

/// Longer than the console waits for the cluster.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

/// User and password, as browsers send them: `alice:Moldau-430`.
pub const ALICE: &str = "authorization: Basic YWxpY2U6TW9sZGF1LTQzMA==\r\n";
/// `alice:wrong`.
const WRONG: &str = "authorization: Basic YWxpY2U6d3Jvbmc=\r\n";
/// `mallory:wrong`.
const MALLORY: &str = "authorization: Basic bWFsbG9yeTp3cm9uZw==\r\n";

/// The whole HTTP response, including the status line.
fn get(cluster: &Cluster, path: &str, headers: &str) -> String {
    request(cluster, "GET", path, headers, "")
}

fn request(cluster: &Cluster, method: &str, path: &str, headers: &str, body: &str) -> String {
    let security = Security::ssl(&cluster.scratch().join("ca.pem")).expect("there is an authority");
    let address = format!("127.0.0.1:{}", cluster.node(1).http);
    let ask = async {
        let mut stream = security.dial(&address).await?;
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\nContent-Length: {}\r\n{headers}\r\n{body}",
            body.len()
        );
        stream.write_all(request.as_bytes()).await?;
        stream.flush().await?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await?;
        std::io::Result::Ok(answer)
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("it starts");
    let answer = runtime.block_on(async { tokio::time::timeout(RESPONSE_TIMEOUT, ask).await });
    answer.expect("in time").unwrap_or_else(|error| panic!("{path}: {error}\n{}", cluster.logs()))
}

#[track_caller]
pub fn assert_response(
    cluster: &Cluster,
    path: &str,
    headers: &str,
    status: u16,
    words: &[&str],
    not: &[&str],
) {
    let answer = get(cluster, path, headers);
    let has = |word: &&str| answer.contains(*word);
    let is_right = answer.starts_with(&format!("HTTP/1.1 {status} "));
    assert!(
        is_right && words.iter().all(has) && !not.iter().any(has),
        "{path}: {answer}\n{}",
        cluster.logs()
    );
}

#[test]
fn the_console_requires_a_login_and_shows_only_what_acls_allow() {
    let options = ClusterOptions { nodes: vec![Role::Both], closed: true, ..ClusterOptions::default() };
    let mut cluster = Cluster::with(options);
    for topic in ["orders", "secrets"] {
        create(&cluster, topic, 1, 1, &[]);
        cluster.cli_with(&["produce", topic], format!("a record of {topic}\n").as_bytes()).ok();
    }
    cluster.cli_with(&["users", "create", "alice"], PASSWORD.as_bytes()).ok();

    const HIDDEN: &[&str] = &["orders", "secrets", "main.js", "127.0.0.1", "alice", "mallory"];
    let data = [
        "/api/topics",
        "/api/cluster",
        "/api/overview",
        "/api/brokers",
        "/api/records?topic=orders",
        "/api/moves",
        "/api/mirrored-topics",
        "/api/mirrored-groups",
    ];
    for path in ["/"].into_iter().chain(data) {
        assert_response(&cluster, path, "", 401, &["www-authenticate: Basic "], HIDDEN);
    }
    // The responses do not reveal whether a user exists.
    for login in [WRONG, MALLORY] {
        let words = ["www-authenticate: Basic ", "log in with a user's name and password"];
        assert_response(&cluster, "/", login, 401, &words, HIDDEN);
        assert_response(&cluster, "/api/topics", login, 401, &words, HIDDEN);
    }
    assert_response(&cluster, "/health/ready", "", 200, &[r#""ready":true"#], &[]);

    // A user without rights gets the page, and nothing on it.
    let known = wait::until("the user to be known", RECOVERY, || {
        let answer = get(&cluster, "/", ALICE);
        if answer.starts_with("HTTP/1.1 200 ") { Ok(()) } else { Err(answer) }
    });
    known.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    assert_response(
        &cluster,
        "/api/topics",
        ALICE,
        200,
        &[r#""total":0"#, "no topics that alice may see"],
        &["orders", "secrets"],
    );
    assert_response(
        &cluster,
        "/api/cluster",
        ALICE,
        200,
        &[r#""user":"alice""#, r#""health":null"#],
        &["controller"],
    );
    for path in ["/api/overview", "/api/brokers", "/api/controllers", "/api/moves"] {
        assert_response(&cluster, path, ALICE, 403, &["CLUSTER_AUTHORIZATION_FAILED"], &["127.0.0.1"]);
    }
    assert_response(
        &cluster,
        "/api/records?topic=orders",
        ALICE,
        403,
        &["TOPIC_AUTHORIZATION_FAILED"],
        &["a record"],
    );

    // With rights on a topic, the user sees it.
    cluster.cli(&["acls", "add", "--allow", "alice", "--consumer", "--topic", "orders", "--group", "g"]).ok();
    let seen = wait::until("the topic to be seen", RECOVERY, || {
        let answer = get(&cluster, "/api/topics", ALICE);
        if answer.contains(r#""name":"orders""#) { Ok(answer) } else { Err(answer) }
    });
    let seen = seen.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    assert!(!seen.contains("secrets"), "{seen}");
    assert_response(&cluster, "/api/records?topic=orders", ALICE, 200, &["a record of orders"], &[]);
    assert_response(&cluster, "/api/records?topic=secrets", ALICE, 403, &[], &["a record"]);
    assert_response(&cluster, "/api/topics", "", 401, &[], &["orders"]);
    assert_eq!(refusals(&cluster), Vec::<String>::new(), "looking is no offence");
    changes_need_the_token_and_the_permission(&cluster);
    cluster.assert_healthy();
}

/// The audit log's lines about requests of alice that were refused.
pub fn refusals(cluster: &Cluster) -> Vec<String> {
    let is_refusal = |line: &&str| line.contains("refused") && line.contains("User:alice");
    cluster.log(1).lines().filter(is_refusal).map(str::to_owned).collect()
}

fn changes_need_the_token_and_the_permission(cluster: &Cluster) {
    let token = wait::until("a token", RECOVERY, || {
        let answer = get(cluster, "/api/node", ALICE);
        let token = answer.split(r#""token":""#).nth(1).and_then(|rest| rest.split('"').next());
        token.map(str::to_owned).ok_or(answer)
    });
    let with_token =
        format!("{ALICE}x-vltava-token: {}\r\n", token.unwrap_or_else(|error| panic!("{error}")));
    let expect = |query: &str, headers: &str, words: &str| {
        let path = format!("/api/changes/create-topic{query}");
        let answer = request(cluster, "POST", &path, headers, r#"{"name":"drafts","replication_factor":1}"#);
        assert!(answer.contains(words), "{answer}");
    };
    expect("", &with_token, "vltava acls add --allow alice --operation Create --topic drafts");
    expect("?apply=true", &with_token, "TOPIC_AUTHORIZATION_FAILED");
    let logged = wait::until("the attempt in the audit log", RECOVERY, || {
        refusals(cluster).iter().any(|line| line.contains("topic drafts")).then_some(()).ok_or(cluster.log(1))
    });
    logged.unwrap_or_else(|error| panic!("{error}"));
    cluster.cli(&["acls", "add", "--allow", "alice", "--operation", "Create", "--topic", "drafts"]).ok();
    expect("?apply=true", ALICE, "lacks this console's token");
    expect("", &with_token, "Creates topic drafts");
    // Neither of the two has created it.
    expect("?apply=true", &with_token, "Created topic drafts");
}
