//! Passwords, bearer tokens and client certificates over HTTPS.

use std::process::Command;

use serde_json::json;
use vltava_tests::fixtures::registry_cluster::{options, run, schema};
use vltava_tests::{Cluster, ClusterOptions, Role};

/// The public key that verifies [`SIGNATURE`].
const KEYS: &str = r#"{"keys":[{"kty":"EC","crv":"P-256","kid":"1",
    "x":"pmPogysXbRZ9HesLrlyKikFgzsomTWKY76YrkgvUejE","y":"V1OBL4vAkChfITmo8sd5fdvLj4zJ3Li-5G1-5yTBsp8"}]}"#;
/// The header and claims of a token from `test` for `alice`, with the audience `vltava`. It expires in 2100.
const UNSIGNED_TOKEN: &str = "eyJhbGciOiJFUzI1NiIsImtpZCI6IjEifQ.eyJzdWIiOiJhbGljZSIsImlzcyI6InRlc3QiLCJhdWQiOiJ2bHRhdmEiLCJleHAiOjQxMDI0NDQ4MDB9";
const SIGNATURE: &str =
    "tryYvsvDZmg7zPpIHoZrMo5EbL-sfmLKBR41CebrIWRAmqiZBjQQwgTX1Z5mLI8fJkc1se5gKLsKWz2xb5lQiw";

const HTTPS_CLIENT: &str = r#"
import base64, http.client, ssl, sys
port, subject, body, scheme, secret = sys.argv[1:]
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
tls.load_verify_locations("ca.pem")
headers = {"Content-Type": "application/json"}
if scheme == "certificate":
    tls.load_cert_chain(secret)
elif scheme == "Basic":
    headers["Authorization"] = "Basic " + base64.b64encode(secret.encode()).decode()
elif scheme == "Bearer":
    headers["Authorization"] = "Bearer " + secret
connection = http.client.HTTPSConnection("127.0.0.1", int(port), context=tls, timeout=60)
try:
    connection.request("POST", f"/subjects/{subject}/versions", body, headers)
    response = connection.getresponse()
    print(response.read().decode(), response.status, end="")
except OSError as error:
    print("no response:", error)
"#;

/// Registers a schema, and returns the response's body followed by its status.
fn register_with(cluster: &Cluster, subject: &str, credentials: &[&str]) -> String {
    cluster.eventually("the registry responds", || {
        let output = Command::new("python3")
            .current_dir(cluster.scratch())
            .args(["-c", HTTPS_CLIENT, &cluster.node(1).registry.to_string(), subject])
            .arg(json!({"schema": schema("a")}).to_string())
            .args(credentials)
            .output()
            .expect("Python is installed");
        assert!(output.status.success(), "{output:?}");
        let response = String::from_utf8_lossy(&output.stdout).into_owned();
        if response.ends_with("503") { Err(response) } else { Ok(response) }
    })
}

#[track_caller]
fn assert_producer_of_orders(cluster: &Cluster, credentials: &[&str], principal: &str) {
    assert_eq!(register_with(cluster, "orders-value", credentials), r#"{"id":1} 200"#);
    let refusal = register_with(cluster, "payments-value", credentials);
    assert!(refusal.ends_with("403") && refusal.contains(principal), "{refusal}");
}

#[test]
fn passwords_tokens_and_certificates_identify_their_principals() {
    let mut cluster = Cluster::with(ClusterOptions { closed: true, ..options(&[Role::Both]) });
    cluster.cli_with(&["users", "create", "bob"], b"a-long-password").ok();
    for user in ["alice", "bob", "carol"] {
        run(&cluster, &format!("acls add --allow {user} --producer --topic orders"));
    }
    assert_producer_of_orders(&cluster, &["Basic", "bob:a-long-password"], "User:bob");
    assert!(register_with(&cluster, "orders-value", &["Basic", "bob:wrong"]).ends_with("401"));

    let secured = cluster.certify();
    let keys = cluster.scratch().join("keys.json");
    std::fs::write(&keys, KEYS).unwrap();
    let with_tokens = format!(
        r#"{secured}
listener.name.schema_registry.sasl.enabled.mechanisms = "OAUTHBEARER"
sasl.oauthbearer.jwks.endpoint.url = "file://{}"
sasl.oauthbearer.expected.issuer = "test"
sasl.oauthbearer.expected.audience = ["vltava"]"#,
        keys.display()
    );
    restart_with(&mut cluster, &with_tokens);
    let token = format!("{UNSIGNED_TOKEN}.{SIGNATURE}");
    assert_producer_of_orders(&cluster, &["Bearer", &token], "User:alice");
    let wrongly_signed = format!("{UNSIGNED_TOKEN}.AAAA{}", &SIGNATURE[4..]);
    assert!(register_with(&cluster, "orders-value", &["Bearer", &wrongly_signed]).ends_with("401"));

    // On this listener, the administrator's certificate stands for an ordinary user.
    let mapping = r#"listener.name.schema_registry.ssl.principal.mapping.rules = "RULE:^CN=.*admin$/carol/""#;
    let with_certificates = secured.replace("SCHEMA_REGISTRY:SASL_SSL", "SCHEMA_REGISTRY:SSL");
    restart_with(&mut cluster, &format!("{with_certificates}\n{mapping}"));
    assert_producer_of_orders(&cluster, &["certificate", "admin.pem"], "User:carol");
    assert!(register_with(&cluster, "orders-value", &["none", ""]).starts_with("no response"));
}

fn restart_with(cluster: &mut Cluster, lines: &str) {
    cluster.configure(1, lines);
    cluster.restart(1);
    cluster.wait_ready();
}
