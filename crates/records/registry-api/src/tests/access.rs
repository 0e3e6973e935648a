//! Authentication, ACLs and the audit log.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use vltava_access::{Access, AccessSettings, Operation};
use vltava_metadata::{Image, record as metadata};
use vltava_model::access::{Acl, PatternType, Permission, ResourceType, ScramMechanism, acl};
use vltava_model::{ClusterId, Level};
use vltava_security::acls::AuthorizerSettings;
use vltava_security::principal::Principal;
use vltava_security::sasl::{Mechanism, scram};

use super::*;

/// Each user has one permission on the topic `orders`.
const USERS: [(&str, Operation); 7] = [
    ("ci", Operation::Alter),
    ("viewer", Operation::Describe),
    ("reader", Operation::Read),
    ("writer", Operation::Write),
    ("deleter", Operation::Delete),
    ("auditor", Operation::DescribeConfigs),
    ("owner", Operation::AlterConfigs),
];

fn listener() -> ListenerAccess {
    let acls = AuthorizerSettings {
        enabled: true,
        super_users: [Principal::user("admin")].into(),
        allow_if_no_acl: false,
    };
    let access = Access::new(AccessSettings { acls, ..AccessSettings::default() });
    ListenerAccess { mechanisms: vec![Mechanism::Plain], access, ..ListenerAccess::open("SCHEMA_REGISTRY") }
}

/// A registry in which `orders-value` has the id 1 and `salaries-value` the id 2.
async fn secured() -> Client {
    let credential =
        scram::credential(ScramMechanism::Sha256, "secret", Bytes::from_static(b"salt"), scram::ITERATIONS)
            .unwrap();
    let mut records = vec![
        metadata::cluster(ClusterId::new(1)),
        metadata::level(Level::HIGHEST),
        metadata::scram("admin", &credential),
    ];
    for (user, operation) in USERS {
        records.push(metadata::scram(user, &credential));
        records.push(metadata::acl(&Acl {
            resource: ResourceType::Topic,
            pattern: PatternType::Literal,
            name: "orders".into(),
            principal: format!("User:{user}").as_str().into(),
            host: acl::ANY.into(),
            operation,
            permission: Permission::Allow,
        }));
    }
    let listener = listener();
    let empty = Image::empty();
    listener.access.apply_metadata(empty.replayed(empty.offset(), &records).unwrap().access());
    let client = Client::with_access(listener);
    client.user("admin").register("orders-value", record(&[])).await.ok();
    client.user("admin").register("salaries-value", record(&["amount"])).await.ok();
    client
}

impl Client {
    fn user(&self, name: &str) -> Self {
        self.with_header("authorization", &format!("Basic {}", BASE64.encode(format!("{name}:secret"))))
    }
}

#[tokio::test]
async fn a_login_is_required() {
    let client = secured().await;
    for stranger in [client.clone(), client.user("unknown"), client.with_header("authorization", "Bearer x")]
    {
        let reply = stranger.get("/schemas/ids/1").await;
        assert!(reply.headers["www-authenticate"].to_str().unwrap().starts_with("Basic"));
        reply.fails(401);
    }
    for url in [
        "/",
        "/schemas/types",
        "/associations/resources/-/salaries",
        "/v1/metadata/id",
        "/v1/metadata/version",
    ] {
        client.get(url).await.fails(401);
        client.user("viewer").get(url).await.ok();
    }
    let starting = Client::with_access(listener());
    starting.user("admin").get("/").await.fails(503);
}

#[tokio::test]
async fn each_call_needs_its_permission() {
    let client = secured().await;
    let schema = client.user("admin").extended().get("/schemas/ids/1").await.ok();
    let calls = [
        ("GET /schemas/ids/1", "reader writer"),
        ("GET /schemas/ids/1/schema", "reader writer"),
        ("GET /schemas/ids/1/subjects", "reader writer"),
        ("GET /schemas/ids/1/versions", "reader writer"),
        ("GET /schemas/guids/GUID", "reader writer"),
        ("GET /schemas/guids/GUID/ids", "reader writer"),
        ("GET /schemas/ids/2?subject=orders-value", ""),
        ("GET /subjects/orders-value/versions", "reader writer"),
        ("GET /subjects/orders-value/versions/1", "reader writer"),
        ("GET /subjects/orders-value/versions/1/referencedby", "reader writer"),
        ("GET /subjects/orders-value/metadata", "reader writer"),
        ("GET /subjects/missing/versions/1", ""),
        ("POST /subjects/orders-value", "reader writer"),
        ("POST /compatibility/subjects/orders-value/versions", "reader writer"),
        ("POST /subjects/orders-value/versions", "writer"),
        ("POST /subjects/:.c:orders-key/versions", "writer"),
        ("POST /subjects/orders/versions", "writer"),
        ("DELETE /subjects/orders/versions/1", "deleter"),
        ("DELETE /subjects/orders-value", "deleter"),
        ("DELETE /contexts/.c", ""),
        ("GET /SETTING/orders-value", "auditor owner"),
        ("PUT /SETTING/orders-value", "owner"),
        ("DELETE /SETTING/orders-value", "owner"),
        ("GET /SETTING", ""),
        ("PUT /SETTING/:.orders:", ""),
        ("DELETE /SETTING", ""),
    ];
    let body = with(record(&[]), json!({ "compatibility": "NONE", "mode": "READWRITE" })).to_string();
    for (call, allowed) in calls {
        for setting in ["config", "mode"] {
            let call = call.replace("SETTING", setting).replace("GUID", schema["guid"].as_str().unwrap());
            let (method, url) = call.split_once(' ').unwrap();
            for (user, _) in USERS {
                let status = client.user(user).send(method, url, body.clone()).await.status;
                let expected: &[u16] = if allowed.contains(user) { &[200, 404] } else { &[403] };
                assert!(expected.contains(&status), "{call} as {user}: {status}");
            }
        }
    }
}

#[tokio::test]
async fn other_subjects_are_not_revealed_or_affected() {
    let client = secured().await;
    let admin = client.user("admin");
    let writer = client.user("writer");
    admin.register("accounts-value", record(&[])).await.ok();
    admin.register(":.hidden:s", record(&[])).await.ok();
    for url in ["/subjects", "/schemas/ids/1/subjects"] {
        assert_eq!(writer.get(url).await.ok(), json!(["orders-value"]));
    }
    assert_eq!(writer.get("/schemas").await.ok().as_array().unwrap().len(), 1);
    assert_eq!(writer.get("/contexts").await.ok(), json!(["."]));
    assert_eq!(writer.extended().get("/schemas/ids/1").await.ok()["subject"], "orders-value");
    assert!(!writer.get("/schemas/ids/2").await.fails(40301).contains("salaries"));

    writer.register("orders-key", referrer("salaries-value", 1)).await.fails(40301);
    admin.register("orders-key", referrer("salaries-value", 1)).await.ok();
    writer.get("/subjects/orders-key/versions/1?format=resolved").await.fails(40301);

    let alias = json!({ "alias": "salaries-value" });
    client.user("owner").put("/config/orders", alias.clone()).await.fails(40301);
    admin.put("/config/orders", alias).await.ok();
    assert_eq!(admin.get("/subjects/orders/versions/1").await.ok()["id"], 2);
    writer.get("/subjects/orders/versions/1").await.fails(40301);
    writer.register("orders", record(&[])).await.fails(40301);
    client.user("owner").put("/mode/orders?force=true", json!({ "mode": "IMPORT" })).await.fails(40301);
}

#[tokio::test]
async fn a_producer_cannot_avoid_its_compatibility_level_in_another_context() {
    let client = secured().await;
    let writer = client.user("writer");
    let message = writer.register(":.c:orders-value", record(&["a"])).await.fails(40301);
    assert!(message.contains("another context"), "{message}");
    client.user("admin").register(":.c:orders-value", record(&["a"])).await.ok();
    writer.register(":.c:orders-value", record(&["a", "b?"])).await.ok();
    writer.register(":.c:orders-key", record(&[])).await.ok();
    writer.register("orders-key", record(&["a"])).await.fails(40301);
}

#[tokio::test]
async fn changes_and_refusals_are_audited() {
    // With a single subscriber, a test without one could disable a log statement for all threads.
    let _second = tracing::Dispatch::new(tracing_subscriber::registry());
    let file = tempfile::NamedTempFile::new().unwrap();
    let subscriber = tracing_subscriber::fmt().with_ansi(false).with_writer(file.reopen().unwrap()).finish();
    let _guard = tracing::subscriber::set_default(subscriber);

    let client = secured().await;
    client.user("writer").register("orders-value", record(&[])).await.ok();
    client.user("reader").get("/schemas/ids/2").await.fails(40301);
    client.user("deleter").delete("/subjects/orders-value").await.ok();
    let log = std::fs::read_to_string(file.path()).unwrap();
    let expected = [
        ["User:admin", "subject orders-value", "id 1"],
        ["User:admin", "subject salaries-value", "id 2"],
        ["User:reader", "topic salaries", "refused"],
        ["User:deleter", "subject orders-value", "soft-deleted"],
    ];
    assert_eq!(log.lines().count(), expected.len(), "{log}");
    for (line, parts) in log.lines().zip(expected) {
        assert!(parts.iter().all(|part| line.contains(part)), "{line}");
    }
}

#[tokio::test]
async fn registering_can_be_a_separate_permission() {
    let client = secured().await;
    let [ci, writer] = ["ci", "writer"].map(|name| client.user(name));
    ci.register("orders-value", record(&["a?"])).await.fails(40301);
    client.store.is_alter_required.store(true, Ordering::Relaxed);
    for body in [record(&["a?"]), json!({ "metadata": { "properties": { "k": "v" } } })] {
        assert!(writer.register("orders-value", body).await.fails(40301).contains("requires.alter"));
    }
    let registered = ci.register("orders-value", record(&["a?"])).await.ok();
    assert_eq!(writer.register("orders-value", record(&["a?"])).await.ok(), registered);
    assert_eq!(ci.get("/subjects").await.ok(), json!(["orders-value"]));
    ci.register("salaries-value", record(&["amount"])).await.fails(40301);
}

#[tokio::test]
async fn forcing_needs_the_permission_to_change_the_level() {
    let client = secured().await;
    let url = "/subjects/orders-value/versions?force=true";
    client.user("writer").post(url, record(&["a"])).await.fails(40301);
    client.user("admin").register("orders-value", record(&["a"])).await.fails(409);
    client.user("admin").post(url, record(&["a"])).await.ok();
}

#[tokio::test]
async fn a_request_for_another_sites_name_is_refused() {
    let client = Client::new();
    client.with_header("host", "rebound.example:8081").get("/subjects").await.fails(40301);
    for host in ["localhost:8081", "127.0.0.1:8081", "[::1]:8081"] {
        client.with_header("host", host).get("/subjects").await.ok();
    }
}
