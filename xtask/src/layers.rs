//! The allowed dependencies between crates, which point only to lower layers. A new edge is a design decision
//! and has to be added here.

use std::fs;
use std::path::Path;

/// The crates' folders, lower layers first, with the crates that each may depend on besides itself.
const GRAPH: &[(&str, &[&str])] = &[
    ("crates/foundations/model", &[]),
    ("proto", &["model"]),
    ("crates/foundations/threads", &[]),
    ("crates/foundations/transport", &["model"]),
    ("crates/foundations/client-config", &["transport", "model"]),
    ("crates/foundations/web", &["client-config", "transport", "model"]),
    ("crates/foundations/storage", &[]),
    ("raft-store", &["storage", "threads", "model"]),
    ("crates/metadata/metadata", &["proto", "model"]),
    ("crates/logs/partition", &["model"]),
    ("crates/logs/commitlog", &["storage", "threads", "model"]),
    ("crates/nodes/node", &["client-config", "security", "transport", "model"]),
    ("crates/foundations/kafka", &["model"]),
    ("crates/groups/coordinator", &["model"]),
    ("crates/mirroring/mirror", &["coordinator", "proto", "model"]),
    ("crates/groups/schedule", &["storage", "model"]),
    ("crates/logs/remote-log", &["commitlog", "storage", "threads", "model"]),
    ("crates/records/filter", &["proto", "model"]),
    ("crates/records/schemas", &["web", "transport", "model"]),
    ("crates/records/registry", &[]),
    ("crates/security/security", &["model"]),
    ("crates/security/kerberos", &["security", "threads"]),
    (
        "crates/mirroring/kafka-client",
        &["web", "client-config", "kafka", "kerberos", "security", "threads", "transport", "model"],
    ),
    ("crates/nodes/telemetry", &["proto", "model"]),
    ("crates/metadata/planner", &["model"]),
    ("crates/metadata/healing", &["planner", "metadata", "proto", "model"]),
    (
        "crates/security/access",
        &["web", "storage", "kerberos", "security", "metadata", "threads", "transport", "model"],
    ),
    (
        "controller",
        &[
            "telemetry",
            "healing",
            "access",
            "security",
            "raft-store",
            "storage",
            "metadata",
            "node",
            "threads",
            "transport",
            "proto",
            "model",
        ],
    ),
    (
        "crates/records/registry-api",
        &["registry", "schemas", "access", "security", "metadata", "node", "threads", "model"],
    ),
    ("broker/core", &[]),
    ("broker/testing", &["broker-core"]),
    ("broker/groups", &["broker-core", "broker-testing"]),
    ("broker/queues", &["broker-groups", "broker-core", "broker-testing"]),
    ("broker/services", &["broker-queues", "broker-groups", "broker-core", "broker-testing"]),
    ("broker/kafka", BELOW_LISTENERS),
    ("broker/grpc", BELOW_LISTENERS),
    ("broker/gateway", &["broker-grpc"]),
    ("broker/registry", &["broker-grpc"]),
    ("broker/tiering", &["broker-registry", "broker-grpc", "mirror"]),
    ("broker/mirroring", &["broker-tiering", "broker-registry", "broker-grpc", "mirror", "kafka-client"]),
    (
        "broker",
        &[
            "broker-mirroring",
            "broker-tiering",
            "broker-registry",
            "broker-gateway",
            "broker-grpc",
            "broker-kafka",
        ],
    ),
    ("client", &["web", "client-config", "transport", "proto", "model"]),
    ("admin/backup", &["client", "mirror", "registry", "remote-log", "commitlog", "proto", "model"]),
    ("admin/migration", &["kafka-client", "mirror", "registry", "schedule", "metadata", "proto", "model"]),
    ("admin/deploy", &["transport", "model"]),
    ("admin/search", &["client", "schemas", "filter", "proto", "model"]),
    ("admin/query", &["filter", "proto", "model"]),
    ("admin/health", &["client", "proto", "model"]),
    ("console", &["health", "search", "kafka", "schemas", "filter", "client", "threads", "proto", "model"]),
    (
        "cli/commands",
        &[
            "web",
            "health",
            "backup",
            "query",
            "search",
            "schedule",
            "schemas",
            "filter",
            "planner",
            "deploy",
            "migration",
            "mirror",
            "kafka",
            "kafka-client",
            "remote-log",
            "client",
            "client-config",
            "controller",
            "access",
            "security",
            "node",
            "metadata",
            "commitlog",
            "storage",
            "raft-store",
            "threads",
            "transport",
            "proto",
            "model",
        ],
    ),
    (
        "server",
        &[
            "registry-api",
            "console",
            "kerberos",
            "schemas",
            "client",
            "broker",
            "broker-registry",
            "broker-core",
            "controller",
            "access",
            "security",
            "remote-log",
            "node",
            "metadata",
            "commitlog",
            "storage",
            "raft-store",
            "threads",
            "transport",
            "proto",
            "model",
        ],
    ),
    ("cli", &["commands", "server", "schemas", "node", "threads"]),
    ("crates/build/features", &["kafka", "threads"]),
    ("tests/cluster", &[]),
    ("tests/history", &["model"]),
    (
        "tests/load",
        &["history", "client", "kafka", "kerberos", "telemetry", "security", "transport", "proto", "model"],
    ),
    (
        "tests/fuzz",
        &[
            "telemetry",
            "history",
            "broker-grpc",
            "broker-groups",
            "broker-queues",
            "coordinator",
            "registry",
            "schedule",
            "schemas",
            "security",
            "controller",
            "node",
            "kafka",
            "commitlog",
            "metadata",
            "raft-store",
            "storage",
            "proto",
            "model",
        ],
    ),
    (
        "tests",
        &[
            "telemetry",
            "kafka-client",
            "transport",
            "cluster",
            "load",
            "history",
            "kafka",
            "storage",
            "threads",
            "client",
            "metadata",
            "node",
            "partition",
            "remote-log",
            "commitlog",
            "raft-store",
            "proto",
            "model",
        ],
    ),
    ("bench", &["partition", "commitlog", "proto", "storage", "model"]),
    ("tests/chaos", &["tests", "cluster", "load", "history", "client", "proto", "model"]),
    ("tests/chaos/clock", &[]),
    (
        "tests/sim",
        &[
            "kafka-client",
            "load",
            "history",
            "client",
            "broker",
            "broker-core",
            "controller",
            "access",
            "node",
            "remote-log",
            "metadata",
            "commitlog",
            "storage",
            "threads",
            "transport",
            "proto",
            "model",
        ],
    ),
    ("tests/interleavings", &["storage", "model"]),
    ("tests/crash", &["raft-store", "broker-core", "commitlog", "storage", "threads", "model"]),
    ("xtask", &["node"]),
];

/// What the listeners may depend on. So may every crate that may depend on the gRPC listener.
const BELOW_LISTENERS: &[&str] =
    &["broker-services", "broker-queues", "broker-groups", "broker-core", "broker-testing"];

/// What every crate of the broker may depend on, in addition to its entry in the graph.
const BELOW_BROKER: &[&str] = &[
    "telemetry",
    "access",
    "registry",
    "kafka",
    "coordinator",
    "schedule",
    "filter",
    "remote-log",
    "security",
    "partition",
    "commitlog",
    "storage",
    "metadata",
    "node",
    "threads",
    "transport",
    "proto",
    "model",
];

/// These need no `vltava-features`: itself, and the crates whose tests enable other features of the common dependencies. Their
/// builds would compile all of those again.
const WITHOUT_SHARED_BUILD: [&str; 3] = ["features", "chaos", "interleavings"];

/// Compares every manifest with the graph.
pub fn check(root: &Path) -> Vec<String> {
    GRAPH.iter().flat_map(|(folder, allowed)| check_crate(root, folder, allowed)).collect()
}

fn check_crate(root: &Path, folder: &str, allowed: &[&str]) -> Vec<String> {
    let path = root.join(folder).join("Cargo.toml");
    let name = folder.rsplit('/').next().unwrap_or(folder);
    match fs::read_to_string(&path) {
        Ok(manifest)
            if !WITHOUT_SHARED_BUILD.contains(&name) && !edges(&manifest).any(|edge| edge == "features") =>
        {
            vec![format!(
                "{}: add the dev-dependency vltava-features, so that its tests share the workspace's build",
                path.display()
            )]
        }
        Ok(manifest) => edges(&manifest)
            // A crate's tests may depend on the crate itself to enable a feature.
            .filter(|edge| edge != name && edge != "features" && !allowed.contains(&edge.as_str()))
            .filter(|edge| !(folder.starts_with("broker") && BELOW_BROKER.contains(&edge.as_str())))
            .filter(|edge| {
                !(folder.starts_with("broker")
                    && allowed.contains(&"broker-grpc")
                    && BELOW_LISTENERS.contains(&edge.as_str()))
            })
            .map(|edge| format!("{}: this crate may not depend on vltava-{edge}", path.display()))
            .collect(),
        Err(error) => vec![format!("{}: {error}", path.display())],
    }
}

/// The crates of this workspace that a manifest names as dependencies of any kind.
fn edges(manifest: &str) -> impl Iterator<Item = String> + '_ {
    manifest.lines().filter_map(|line| {
        let rest = line.trim().strip_prefix("vltava-")?;
        let name: String = rest.chars().take_while(|c| c.is_ascii_alphanumeric() || *c == '-').collect();
        Some(name)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manifests_keep_the_layers() {
        assert_eq!(check(&crate::root()), Vec::<String>::new());
    }

    #[test]
    fn a_sideways_edge_is_found() {
        let found: Vec<String> =
            edges("[dependencies]\nvltava-broker.workspace = true\nbytes = \"1\"\n").collect();
        assert_eq!(found, ["broker"]);
    }
}
