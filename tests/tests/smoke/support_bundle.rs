//! `vltava support-bundle` on a secured cluster: no secret gets in, and it has what can be had without
//! permissions, without a broker, and without a quorum.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use vltava_tests::fixtures::support::{RECOVERY, create};
use vltava_tests::{Cluster, ClusterOptions, Role, wait};

const FIRST_PASSWORD: &str = "first-Moldau-430";
const PASSWORD: &str = "alices-Elbe-1094";
const RECORD: &str = "a-record-of-a-customer";

struct Bundle {
    report: Value,
    archive: PathBuf,
}

impl Bundle {
    fn has(&self, path: &str) -> bool {
        self.report["files"].as_array().is_some_and(|files| files.iter().any(|file| file == path))
    }

    fn why_missing(&self, what: &str) -> &str {
        let mut missing = self.report["missing"].as_array().into_iter().flatten();
        missing.find(|it| it["what"] == what).and_then(|it| it["why"].as_str()).unwrap_or_default()
    }

    /// The contents of the files that match, by `tar`.
    fn read(&self, pattern: &str) -> String {
        let mut tar = Command::new("tar");
        tar.args(["--wildcards", "-xzOf"]).arg(&self.archive).arg(format!("*/{pattern}"));
        let output = tar.output().expect("tar runs");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }
}

/// Makes bundles until one is as expected: on a busy machine any part may be late.
fn bundle(cluster: &Cluster, login: &Path, is_expected: impl Fn(&Bundle) -> bool) -> Bundle {
    let archive = cluster.scratch().join("bundle.tar.gz");
    let file = archive.display().to_string();
    let made = wait::until("a bundle", RECOVERY, || {
        let _ = fs::remove_file(&archive);
        let args = ["support-bundle", "--file", &file, "--timeout", "5s", "--output", "json"];
        let ran = cluster.cli_as(Some(login), &args, b"");
        if ran.code != Some(0) {
            return Err(ran.err);
        }
        let bundle = Bundle { report: ran.json(), archive: archive.clone() };
        if is_expected(&bundle) { Ok(bundle) } else { Err(bundle.report.to_string()) }
    });
    made.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()))
}

/// The lines of all private keys and passwords, the latter also as logins send them.
fn secrets(cluster: &Cluster) -> Vec<String> {
    let mut secrets = [FIRST_PASSWORD, PASSWORD, RECORD, "PRIVATE KEY"].map(str::to_owned).to_vec();
    secrets.push(STANDARD.encode(format!("alice:{PASSWORD}")));
    for file in ["ca-key.pem", "admin.pem", "node-127.0.0.1.pem"] {
        let text = fs::read_to_string(cluster.scratch().join(file)).expect("it was made");
        let key = text.split("PRIVATE KEY-----").nth(1).expect("it has a key");
        secrets.extend(key.lines().filter(|line| line.len() == 64).map(str::to_owned));
    }
    secrets
}

#[test]
fn a_bundle_has_what_can_be_had_and_no_secret() {
    let nodes = vec![Role::Controller, Role::Broker, Role::Broker];
    let mut cluster = Cluster::prepare(ClusterOptions { nodes, ..ClusterOptions::default() });
    let lines = cluster.certify();
    let key = fs::read_to_string(cluster.scratch().join("node-127.0.0.1.pem")).expect("it was made");
    let lines: Vec<&str> = lines.lines().filter(|line| !line.starts_with("ssl.keystore.location")).collect();
    let lines = format!(
        "{}\nssl.keystore.key = '''{key}'''\nssl.keystore.certificate.chain = '''{key}'''\n\
         first.user.name = \"first\"\nfirst.user.password = \"{FIRST_PASSWORD}\"",
        lines.join("\n")
    );
    for id in cluster.ids() {
        cluster.configure(id, &lines);
        cluster.spawn(id);
    }
    cluster.command_as(Some("admin.properties"));
    cluster.wait_ready();
    create(&cluster, "orders", 2, 2, &[]);
    cluster.cli_with(&["produce", "orders"], RECORD.as_bytes()).ok();
    cluster.cli_with(&["users", "create", "alice"], PASSWORD.as_bytes()).ok();
    cluster.cli(&["acls", "add", "--allow", "alice", "--operation", "describe", "--cluster"]).ok();
    let admin = &cluster.scratch().join("admin.properties");
    let alice = &cluster.login("alice", PASSWORD);

    // She may not log in on the controller, so a broker asks it for her, and for no more than she may see.
    let limited = bundle(&cluster, alice, |it| {
        (1..=3).all(|id| {
            it.has(&format!("nodes/{id}/metrics.txt"))
                && it.why_missing(&format!("nodes/{id}/log.txt")).contains("may not Alter")
        })
    });
    assert!(!limited.has("nodes/1/configs.properties") && !limited.has("nodes/3/configs.properties"));
    assert!(limited.read("README.txt").contains("User:alice may not Alter on the cluster"));

    let whole = bundle(&cluster, admin, |it| it.report["missing"] == Value::Array(Vec::new()));
    for (file, expected) in [
        ("nodes/1/log.txt", "the controller has started"),
        ("nodes/1/metrics.txt", "vltava_controller_active 1"),
        ("nodes/2/configs.properties", "\nfirst.user.password=(secret)\n"),
        ("nodes/2/configs.properties", "\nssl.keystore.key=(secret)\n"),
        ("nodes/3/configs.properties", "\nnode.id=3\n"),
        ("nodes/3/status.json", env!("CARGO_PKG_VERSION")),
        ("topics.json", "\"name\": \"orders\""),
        ("healing.json", "\"repairs\""),
        ("acls.json", "\"principal\""),
        ("quorum.json", "\"leader_id\": 1"),
    ] {
        assert!(whole.read(file).contains(expected), "{file} lacks {expected}");
    }
    let everything = whole.read("*");
    for secret in secrets(&cluster) {
        assert!(!everything.contains(&secret), "the bundle has {secret}");
    }

    cluster.kill(1);
    cluster.kill(3);
    let rest = bundle(&cluster, admin, |it| {
        it.has("nodes/2/log.txt") && it.has("topic-list.json") && !it.why_missing("nodes/3").is_empty()
    });
    assert!(!rest.why_missing("quorum.json").is_empty(), "{}", rest.report);
    cluster.assert_healthy();
}
