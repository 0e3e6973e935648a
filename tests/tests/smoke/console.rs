//! The console of a secured cluster: users see what their ACLs allow, and nothing is shown without a login.

use vltava_tests::fixtures::console::{ALICE, PASSWORD, assert_response, get, refusals, request};
use vltava_tests::fixtures::support::{RECOVERY, create};
use vltava_tests::{Cluster, ClusterOptions, Role, wait};

/// `alice:wrong`.
const WRONG: &str = "authorization: Basic YWxpY2U6d3Jvbmc=\r\n";
/// `mallory:wrong`.
const MALLORY: &str = "authorization: Basic bWFsbG9yeTp3cm9uZw==\r\n";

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
