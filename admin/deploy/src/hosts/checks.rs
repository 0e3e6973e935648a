//! Finds the reasons not to give hosts their new configs. Each reason names its remedy.

use std::collections::BTreeMap;

use super::facts::HostFacts;
use super::inventory::Node;
use super::properties::{CONFIG_DIR, Properties};
use crate::reports::{BrokerDescription, QuorumReport};
use crate::rollout;

/// Well above the time that an SSH command takes, which the measurement includes.
const CLOCK_SKEW_MAX_SECONDS: i64 = 60;
/// The unit has private copies of these, which systemd deletes when the node stops.
const PRIVATE_DIRS: [&str; 2] = ["/tmp", "/var/tmp"];

pub struct Candidate<'a> {
    pub node: &'a Node,
    pub facts: &'a HostFacts,
    pub config: &'a Properties,
    pub is_selected: bool,
}

pub fn find_problems(hosts: &[Candidate<'_>]) -> Vec<String> {
    let mut problems = Vec::from_iter(check_cluster_ids(hosts));
    problems.extend(check_voters(hosts));
    let mut offsets: Vec<i64> = hosts.iter().map(|host| host.facts.clock_offset).collect();
    offsets.sort_unstable();
    for host in hosts.iter().filter(|host| host.is_selected) {
        let found = [
            check_node_id(host),
            check_abandoned_data(host),
            check_new_directories(host),
            check_ports(host),
            check_clock(host, offsets[offsets.len() / 2]),
            check_security_mode(host, hosts),
        ];
        problems.extend(found.into_iter().flatten().map(|problem| format!("{}: {problem}", host.node)));
    }
    problems
}

fn check_cluster_ids(hosts: &[Candidate<'_>]) -> Option<String> {
    let mut places = BTreeMap::<&str, Vec<String>>::new();
    for host in hosts {
        for dir in host.facts.directories_of(host.config) {
            if let Some(id) = &dir.cluster_id {
                places.entry(id).or_default().push(format!("{}:{}", host.node.host, dir.path.display()));
            }
        }
    }
    let clusters: Vec<_> =
        places.iter().map(|(id, places)| format!("{id} in {}", places.join(", "))).collect();
    (clusters.len() > 1).then(|| {
        format!(
            "the hosts have data of different clusters ({}): correct the inventory, or move the foreign data away",
            clusters.join("; ")
        )
    })
}

fn check_voters(hosts: &[Candidate<'_>]) -> Option<String> {
    let member =
        hosts.iter().find(|host| host.facts.directories.iter().any(|dir| dir.cluster_id.is_some()))?;
    let new_voters = hosts.iter().filter(|host| host.node.is_voter && !host.facts.has_data()).count();
    (new_voters == member.config.list("controller.quorum.voters").len()).then(|| {
        format!(
            "{} belongs to a cluster, but all voters are empty and would form another: give the word 'voter' to the \
             existing voters",
            member.node
        )
    })
}

fn check_node_id(host: &Candidate<'_>) -> Option<String> {
    let running = host.facts.config.as_ref().filter(|_| host.facts.process.is_running());
    let running_id = running.and_then(|config| config.text("node.id")?.parse().ok());
    let stored_ids = host.facts.directories_of(host.config).filter_map(|dir| dir.node_id);
    let other = stored_ids.chain(running_id).find(|id| *id != host.node.id)?;
    Some(format!(
        "the host belongs to node {other}: correct the inventory, or stop that node and move its data away"
    ))
}

fn check_abandoned_data(host: &Candidate<'_>) -> Option<String> {
    let installed = host.facts.config.as_ref()?;
    if let Some(old) = installed.metadata_dir().filter(|dir| host.facts.has_data_in(dir))
        && host.config.metadata_dir().is_some_and(|new| !host.facts.has_data_in(&new))
    {
        return Some(format!(
            "the controller would lose its metadata: keep the first of log.dirs first, or set metadata.log.dir = {old:?}"
        ));
    }
    let old = installed.log_dirs().into_iter().find(|dir| host.facts.has_data_in(dir))?;
    (!host.config.log_dirs().iter().any(|dir| host.facts.has_data_in(dir))).then(|| {
        format!(
            "the broker would lose all its replicas: keep {} in log.dirs until they have moved",
            old.display()
        )
    })
}

/// A fault of a directory that the node has already is no reason, because the node can run on its others.
fn check_new_directories(host: &Candidate<'_>) -> Option<String> {
    let installed = host.facts.config.as_ref().map(Properties::data_dirs).unwrap_or_default();
    host.facts.directories_of(host.config).filter(|dir| !installed.contains(&dir.path)).find_map(|dir| {
        let path = dir.path.display();
        if PRIVATE_DIRS.iter().any(|private| dir.real_path.starts_with(private)) {
            Some(format!("systemd would delete {path} whenever the node stops: choose another directory"))
        } else if dir.real_path.starts_with(CONFIG_DIR) {
            Some(format!("{path} is among the node's config files: name an absolute path on a data disk"))
        } else if dir.is_foreign && dir.node_id.is_none() {
            Some(format!("{path} belongs to root and has other files: name a new directory"))
        } else {
            host.facts.fault_of(dir).map(|fault| format!("{fault}: mount a working disk for {path}"))
        }
    })
}

fn check_ports(host: &Candidate<'_>) -> Option<String> {
    let busy =
        host.config.endpoints("listeners").into_iter().find(|it| host.facts.busy_ports.contains(&it.port))?;
    Some(format!("another process listens on port {}: stop it, or give the node a port-offset", busy.port))
}

fn check_clock(host: &Candidate<'_>, median_offset: i64) -> Option<String> {
    let skew = (host.facts.clock_offset - median_offset).abs();
    (skew > CLOCK_SKEW_MAX_SECONDS).then(|| {
        format!("its clock differs from the other hosts' by {skew} s: synchronize the clocks with NTP")
    })
}

/// Whether at most half of the running nodes agree with a change. A minority that disagrees is the broken part,
/// and the change repairs it.
pub fn lacks_majority(agreements: &[bool]) -> bool {
    !agreements.is_empty() && agreements.iter().filter(|agrees| **agrees).count() * 2 <= agreements.len()
}

fn check_security_mode(host: &Candidate<'_>, hosts: &[Candidate<'_>]) -> Option<String> {
    let running =
        hosts.iter().filter(|it| it.facts.process.is_running()).filter_map(|it| it.facts.config.as_ref());
    let agreements = running.map(|installed| {
        let accepts_both = [installed, host.config]
            .iter()
            .any(|it| it.text("ssl.plaintext.enable").as_deref() == Some("true"));
        accepts_both || installed.has_grpc_tls() == host.config.has_grpc_tls()
    });
    lacks_majority(&Vec::from_iter(agreements)).then(|| {
        format!(
            "it would run {} TLS, unlike the running nodes: correct `security` in the inventory, or switch with \
             downtime by `deploy/cluster down` and `up`",
            if host.config.has_grpc_tls() { "with" } else { "without" }
        )
    })
}

/// A config must not drop a role or a log directory while the cluster counts on it. `broker` is `None` if the node is
/// not registered.
pub fn check_removals(
    id: u32,
    config: &Properties,
    broker: Option<&BrokerDescription>,
    quorum: &QuorumReport,
) -> Option<String> {
    if !config.has_role("broker") && broker.is_some() {
        return Some(format!(
            "node {id} would no longer be a broker: run `vltava brokers decommission {id}` first"
        ));
    }
    let kept = config.log_dirs();
    // A partition without records counts too, because it has no leader once its only copy is gone.
    let replicas = || broker.into_iter().flat_map(|broker| &broker.partitions);
    let mut dirs = broker.into_iter().flat_map(|broker| broker.log_dirs.iter().flatten());
    if let Some(dir) = dirs.find(|dir| {
        !dir.failed
            && !kept.contains(&dir.path.clone().into())
            && replicas().any(|replica| replica.directory.as_ref() == Some(&dir.path))
    }) {
        return Some(format!(
            "node {id} has replicas in {}: keep it in log.dirs until `vltava brokers move-replica` has moved them. To abandon \
             them, run `deploy/cluster down {id}` first",
            dir.path
        ));
    }
    (!config.has_role("controller") && quorum.voters.iter().any(|voter| voter.id == id))
        .then(|| format!("node {id} would no longer be a controller: run `vltava quorum remove {id}` first"))
}

/// `version` is the output of `vltava --version`. Up to 0.6, a release's minor version is its highest level.
pub fn check_release(version: &str, feature_level: u32) -> Option<String> {
    let minor: u32 = version.split(' ').nth(1)?.strip_prefix("0.")?.split('.').next()?.parse().ok()?;
    if minor > 6 {
        return rollout::check_level(feature_level);
    }
    (minor < feature_level).then(|| {
        format!("{version} cannot join a cluster at feature level {feature_level}: name a newer release with --binary")
    })
}

/// Whether a node with this config lets the owner of a certificate act as a node. With mapping rules, only the
/// node knows the principal.
pub fn may_authorize(config: &Properties, subject: &str) -> bool {
    let users = config.text("super.users").unwrap_or_default();
    config.text("authorizer.class.name").is_none_or(|name| name.is_empty())
        || config.to_toml().contains("ssl.principal.mapping.rules")
        || users.split([';', '"']).any(|user| user.trim().strip_prefix("User:") == Some(subject))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::super::facts::DirectoryFacts;
    use super::super::inventory::Inventory;
    use super::*;
    use crate::rollout::ProcessState;

    const NODES: &str = "1 a voter\n2 b voter\n3 c voter\n4 d\nlog.dirs = '/a,/b'\n[node 1]\n";
    const TLS: &str = "listener.security.protocol.map = 'GRPC:SSL'";

    /// Checks a running cluster after `change`, with more settings for node 1.
    fn problems(settings: &str, change: fn(&mut [HostFacts])) -> String {
        let old = Inventory::parse(Path::new("old"), NODES).unwrap();
        let new = Inventory::parse(Path::new("new"), &format!("{NODES}{settings}")).unwrap();
        let mut facts = Vec::from_iter(old.nodes.iter().map(|node| HostFacts {
            process: ProcessState::Ready,
            config: Some(old.config(node, &Properties::default())),
            directories: DirectoryFacts::parse_all(&format!(
                "path=/a\nnode.id={0}\ncluster.id=x\n\npath=/a/__metadata\nnode.id={0}\n\npath=/b\nreal=/b\n\n\
                 path=/c\nreal=/c\n\npath=/link\nreal=/tmp/v\n\npath=/etc/vltava/d\nreal=/etc/vltava/d\n\n",
                node.id
            )),
            ..HostFacts::default()
        }));
        change(&mut facts);
        let configs = Vec::from_iter(new.nodes.iter().map(|node| new.config(node, &Properties::default())));
        let hosts = (0..4).map(|i| Candidate {
            node: &new.nodes[i],
            facts: &facts[i],
            config: &configs[i],
            is_selected: true,
        });
        find_problems(&Vec::from_iter(hosts)).join("\n")
    }

    #[test]
    fn each_danger_has_its_reason() {
        for (found, expected) in [
            (problems("", |hosts| hosts[0].directories[0].node_id = Some(2)), "belongs to node 2"),
            (problems("", |hosts| hosts[0].directories[0].cluster_id = Some("y".into())), "y in a:/a"),
            (problems("", |hosts| hosts[..3].fill_with(HostFacts::default)), "all voters are empty"),
            (problems("", |hosts| hosts[0].busy_ports.push(9092)), "port 9092"),
            (problems("", |hosts| hosts[1].clock_offset = -90), "node 2 (b): its clock"),
            (problems("log.dirs = '/b,/a'", |_| {}), "metadata.log.dir = \"/a/__metadata\""),
            (problems("log.dirs = '/c'\nmetadata.log.dir = '/a/__metadata'", |_| {}), "all its replicas"),
            (
                problems("log.dirs = '/a,/c'", |hosts| hosts[0].missing_mounts.push("/c".into())),
                "mounted at /c",
            ),
            (problems("log.dirs = '/a,/link'", |_| {}), "would delete /link"),
            (problems("log.dirs = '/a,d'", |_| {}), "an absolute path"),
            (
                problems("log.dirs = '/a,/c'", |hosts| hosts[0].directories[3].is_foreign = true),
                "has other files",
            ),
            (problems(TLS, |_| {}), "with TLS"),
        ] {
            assert!(found.contains(expected) && found.lines().count() == 1, "{expected}: {found}");
        }
    }

    #[test]
    fn repairs_and_remedies_are_not_refused() {
        assert_eq!(problems("", |hosts| hosts[0].missing_mounts.push("/b".into())), "");
        assert_eq!(problems("", |hosts| hosts[0] = HostFacts::default()), "");
        assert_eq!(problems("", |hosts| hosts[0].config = Properties::parse(TLS).ok()), "");
        assert_eq!(problems("", |hosts| hosts.iter_mut().for_each(|host| host.clock_offset = 900)), "");
        assert_eq!(problems("log.dirs = '/b,/a'\nmetadata.log.dir = '/a/__metadata'", |_| {}), "");
        assert_eq!(problems(&format!("{TLS}\nssl.plaintext.enable = true"), |_| {}), "");
        assert_eq!(
            problems(TLS, |hosts| hosts.iter_mut().for_each(|host| host.process = ProcessState::Stopped)),
            ""
        );
    }

    #[test]
    fn a_downgrade_is_possible_until_finalization() {
        assert_eq!(check_release("vltava 0.5.0 (8868c27)", 5), None);
        assert!(check_release("vltava 0.5.0 (8868c27)", 6).is_some());
    }

    #[test]
    fn an_upgrade_beyond_0_6_0_needs_a_finalized_cluster() {
        assert_eq!([check_release("vltava 0.6.0", 5), check_release("vltava 0.7.0", 6)], [None, None]);
        assert!(check_release("vltava 0.7.0", 5).unwrap().contains("upgrade finalize"));
    }

    #[test]
    fn a_subject_must_be_a_whole_super_user() {
        let config =
            Properties::parse("authorizer.class.name = 'x'\nsuper.users = 'User:CN=a,O=b; User:CN=c'")
                .unwrap();
        assert!(may_authorize(&config, "CN=a,O=b") && may_authorize(&config, "CN=c"));
        assert!(!may_authorize(&config, "CN=a"));
    }

    #[test]
    fn a_role_that_the_cluster_counts_on_is_kept() {
        let broker = BrokerDescription { log_dirs: None, partitions: Vec::new() };
        let quorum =
            serde_json::from_str(r#"{"voters": [{"id": 1, "directory_id": ""}], "observers": []}"#).unwrap();
        for (role, remedy) in [("controller", "decommission 1"), ("broker", "quorum remove 1")] {
            let config = Properties::parse(&format!("process.roles = '{role}'")).unwrap();
            assert!(check_removals(1, &config, Some(&broker), &quorum).unwrap().contains(remedy));
            assert_eq!(check_removals(2, &config, None, &quorum), None);
        }
    }

    #[test]
    fn only_a_directory_that_has_failed_or_has_no_replicas_is_dropped() {
        let config = Properties::parse("log.dirs = '/a'").unwrap();
        let quorum = QuorumReport { voters: Vec::new(), observers: Vec::new() };
        for (path, failed, used, is_refused) in [
            ("/b", false, "/b", true),
            ("/b", true, "/b", false),
            ("/b", false, "/a", false),
            ("/a", false, "/a", false),
        ] {
            let dir = serde_json::json!({"path": path, "failed": failed, "log_bytes": 0});
            let described = serde_json::json!({"log_dirs": [dir], "partitions": [{"directory": used}]});
            let broker = serde_json::from_value(described).unwrap();
            assert_eq!(check_removals(1, &config, Some(&broker), &quorum).is_some(), is_refused, "{dir}");
        }
    }
}
