//! All hosts of an inventory. It checks and stages everything, and then serves as the fleet of a rollout.

use std::collections::BTreeSet;

use super::checks::{self, Candidate};
use super::facts;
use super::host::{self, Host};
use super::inventory::Inventory;
use super::options::Options;
use super::properties::Properties;
use super::security_dir::{Certificates, SecurityDir, TRUSTSTORE};
use super::ssh::in_parallel;
use crate::error::refuse_if_any;
use crate::program::ProgramOutput;
use crate::reports::BrokerList;
use crate::rollout::{Cluster, Fleet, Member, ProcessState, Rollout, Scope};
use crate::{DeployError, DeployResult};

const OBTAIN_DIRECTORY: &str = "copy the current directory from whoever last deployed the cluster. If it is lost, \
    see \"A lost or expired CA\" in docs/operating/deploy-over-ssh.md";

pub struct Site<'a> {
    pub inventory: &'a Inventory,
    pub options: &'a Options<'a>,
    /// Lacks the unselected hosts that cannot be reached.
    pub hosts: Vec<Host<'a>>,
    pub security: Option<SecurityDir>,
    /// The cluster's feature level before a binary was replaced.
    feature_level: Option<u32>,
}

impl<'a> Site<'a> {
    pub fn connect(inventory: &'a Inventory, options: &'a Options<'a>) -> DeployResult<Self> {
        let results =
            in_parallel(&inventory.nodes, |node| Host::connect(options.ssh(node), options.selects(node)));
        let mut hosts = Vec::new();
        let mut problems = Vec::new();
        for (node, result) in inventory.nodes.iter().zip(results) {
            match result {
                Ok(host) => hosts.push(host),
                Err(error @ DeployError::Unreachable { .. }) if !options.selects(node) => {
                    options.progress.note(error.to_string())
                }
                Err(error) => problems.push(error.to_string()),
            }
        }
        refuse_if_any(problems)?;
        let security = inventory.security_dir.clone().map(SecurityDir);
        Ok(Self { inventory, options, hosts, security, feature_level: None })
    }

    pub fn selected(&self) -> impl Iterator<Item = &Host<'a>> {
        self.hosts.iter().filter(|host| host.is_selected)
    }

    fn running(&self) -> impl Iterator<Item = &Host<'a>> {
        self.hosts.iter().filter(|host| host.facts.process.is_running())
    }

    fn host(&self, id: u32) -> &Host<'a> {
        self.hosts.iter().find(|host| host.node.id == id).expect("each member is a connected host")
    }

    /// Runs a preparation on all hosts, and reports all failures together.
    pub fn prepare_each(&mut self, prepare: impl Fn(&mut Host<'a>) -> DeployResult + Sync) -> DeployResult {
        let errors = in_parallel(&mut self.hosts, prepare).into_iter().filter_map(Result::err);
        refuse_if_any(errors.map(|error| error.to_string()).collect())
    }

    /// Verifies that the operator's certificates belong to this cluster, and stages them.
    pub fn prepare_certificates(&mut self) -> DeployResult {
        let Some(dir) = self.inventory.security_dir.clone().map(SecurityDir) else { return Ok(()) };
        let path = dir.0.display();
        if !dir.has(TRUSTSTORE) && self.hosts.iter().any(|host| !host.facts.truststore.is_empty()) {
            return Err(DeployError::refused(format!(
                "the cluster has a CA, but {path} has no {TRUSTSTORE}: {OBTAIN_DIRECTORY}"
            )));
        }
        dir.complete(&self.inventory.nodes, self.options.issuer)?;
        let authorities = dir.authorities()?;
        let mut agreements = Vec::new();
        for host in &mut self.hosts {
            let facts = &host.facts;
            if facts.process.is_running() && facts.config.as_ref().is_some_and(Properties::has_grpc_tls) {
                // Only the end of a rotation may take a CA away, because clients or nodes may depend on it.
                host.has_foreign_ca = !Certificates::parse(&facts.truststore).0.is_subset(&authorities.0)
                    || !dir.is_trusted_by(host.node, &facts.truststore)?;
                agreements.push(!host.has_foreign_ca);
            }
        }
        if checks::lacks_majority(&agreements) {
            let foreign: Vec<_> = self
                .hosts
                .iter()
                .filter(|host| host.has_foreign_ca)
                .map(|host| host.node.to_string())
                .collect();
            return Err(DeployError::refused(format!(
                "{path} does not match the CAs of {}. Only `deploy/cluster rotate-ca` can replace a CA. Otherwise, \
                 {OBTAIN_DIRECTORY}",
                foreign.join(", ")
            )));
        }
        refuse_if_any(self.find_unaccepted_certificates(&dir)?)?;
        self.prepare_each(|host| host.stage_certificates(&dir))
    }

    /// Finds the selected nodes whose certificates in `dir` would not let them act as nodes.
    pub fn find_unaccepted_certificates(&self, dir: &SecurityDir) -> DeployResult<Vec<String>> {
        let mut problems = Vec::new();
        for host in self.selected() {
            let subject = dir.subject(&host.node.keystore_name())?;
            let accepts = |peer: &Host<'_>| {
                peer.facts.config.as_ref().is_none_or(|it| checks::may_authorize(it, &subject))
            };
            let refusing: Vec<u32> =
                self.running().filter(|peer| !accepts(peer)).map(|peer| peer.node.id).collect();
            let is_new = !host.facts.has_binary;
            if (is_new && !refusing.is_empty())
                || checks::lacks_majority(&Vec::from_iter(self.running().map(accepts)))
            {
                problems.push(format!(
                    "{}: the running nodes lack User:{subject} in super.users. Run `deploy/cluster restart {}` first, \
                     with their present certificates. Unless `deploy/cluster check {1}` shows that this adds the user, list \
                     it with the present ones in the inventory's super.users",
                    host.node,
                    id_list(&refusing)
                ));
            }
        }
        Ok(problems)
    }

    /// Checks and stages everything that the selected hosts need. A host without a binary gets one in any case.
    pub fn prepare(&mut self, replaces_binary: bool) -> DeployResult {
        self.prepare_certificates()?;
        let options = self.options;
        for host in &mut self.hosts {
            let security = self
                .security
                .as_ref()
                .map(|dir| dir.settings(host.node, &self.inventory.nodes, options.issuer));
            host.config = self.inventory.config(host.node, &security.transpose()?.unwrap_or_default());
        }
        self.prepare_each(Host::inspect_directories)?;
        let candidates = self.hosts.iter().map(|host| Candidate {
            node: host.node,
            facts: &host.facts,
            config: &host.config,
            is_selected: host.is_selected,
        });
        refuse_if_any(checks::find_problems(&Vec::from_iter(candidates)))?;
        self.prepare_each(|host| {
            if !host.is_selected {
                return Ok(());
            }
            if replaces_binary || !host.facts.has_binary {
                host.stage_binary(&options.find_binary()?)?;
            }
            host.stage_config()?;
            let faults = host.facts.directories_of(&host.config).filter_map(|dir| host.facts.fault_of(dir));
            for fault in BTreeSet::from_iter(faults) {
                options.progress.note(format!("{}: {fault}", host.node));
            }
            host.validate()
        })?;
        self.check_removals()?;
        self.check_against_cluster()
    }

    /// A node that does not serve is exempt, because the change may be what repairs it.
    fn check_removals(&self) -> DeployResult {
        for host in self.selected().filter(|host| host.facts.process == ProcessState::Ready) {
            let Some(old) = &host.facts.config else { continue };
            let drops_role =
                ["broker", "controller"].iter().any(|role| old.has_role(role) && !host.config.has_role(role));
            if drops_role || old.log_dirs().iter().any(|dir| !host.config.log_dirs().contains(dir)) {
                let cluster = self.cluster();
                let id = host.node.id;
                let is_registered = cluster.list_brokers(&[])?.find(id).is_some();
                let broker =
                    is_registered.then(|| cluster.query(&format!("brokers describe {id}"))).transpose()?;
                let quorum = cluster.query("quorum describe")?;
                refuse_if_any(Vec::from_iter(checks::check_removals(
                    id,
                    &host.config,
                    broker.as_ref(),
                    &quorum,
                )))?;
            }
        }
        Ok(())
    }

    /// A cluster that does not answer is no reason to refuse, because the command may be what repairs it.
    fn check_against_cluster(&mut self) -> DeployResult {
        let has_newcomer = self.selected().any(|host| host.new_version.is_some() || !host.facts.has_data());
        if !has_newcomer || !self.running().any(|host| host.facts.process == ProcessState::Ready) {
            return Ok(());
        }
        self.feature_level = self.cluster().feature_level(self.options.progress);
        let Some(level) = self.feature_level else { return Ok(()) };
        let mut problems = Vec::from_iter(
            self.selected().find_map(|host| checks::check_release(host.new_version.as_ref()?, level)),
        );
        let brokers: BrokerList = self.cluster().query("brokers list")?;
        for host in self.selected().filter(|host| !host.facts.process.is_running()) {
            if let Some(broker) = brokers.find(host.node.id).filter(|broker| broker.is_active())
                && !broker.endpoints.contains(&format!("GRPC://{}", host.node.grpc_address()))
            {
                problems.push(format!(
                    "{}: a broker with this ID is active at {}: stop that one for good, or choose another ID",
                    host.node,
                    broker.endpoints.join(", ")
                ));
            }
        }
        refuse_if_any(problems)
    }

    fn members(&self) -> Vec<Member> {
        let installed = self.hosts.iter().filter(|host| host.is_selected || host.facts.has_binary);
        let members = installed.map(|host| Member {
            id: host.node.id,
            name: host.node.to_string(),
            rack: host.node.rack.clone(),
            // Its old connections can make it look healthy, although it refuses all new ones.
            process: if host.has_foreign_ca { ProcessState::NotReady } else { host.facts.process },
            is_selected: host.is_selected,
            has_changes: !host.changed_files.is_empty(),
            is_pending: self
                .hosts
                .iter()
                .any(|any| any.facts.pending_invocations.contains(&host.facts.invocation)),
            is_unconfirmed: host.facts.is_unconfirmed,
        });
        members.collect()
    }

    pub fn cluster(&self) -> Cluster<'_> {
        Cluster::new(self, &self.members())
    }

    pub fn roll_out(&self, scope: Scope) -> DeployResult {
        Rollout {
            fleet: self,
            members: &self.members(),
            scope,
            accepts_pauses: true,
            accepts_unhealthy_cluster: scope != Scope::StoppedNodes && !self.options.nodes.is_empty(),
            progress: self.options.progress,
        }
        .run()
    }
}

fn id_list(ids: &[u32]) -> String {
    ids.iter().map(u32::to_string).collect::<Vec<_>>().join(" ")
}

impl Fleet for Site<'_> {
    fn run_vltava(&self, node: u32, arguments: &[&str]) -> DeployResult<ProgramOutput> {
        let host = self.host(node);
        // While a cluster is being secured, only plaintext reaches all of its nodes.
        let is_being_secured = host.config.text("ssl.plaintext.enable").as_deref() == Some("true")
            && self
                .running()
                .any(|host| host.facts.config.as_ref().is_some_and(|config| !config.has_grpc_tls()));
        // The staged certificates have been checked, whereas the installed ones may be the fault.
        let credentials = (self.security.is_some() && !is_being_secured).then(|| host.staging_dir());
        let installed = self.running().filter_map(|host| host.facts.config.as_ref());
        host::run_vltava(host.ssh, &self.inventory.servers_during_change(installed), credentials, arguments)
    }

    fn process_state(&self, node: u32) -> DeployResult<ProcessState> {
        Ok(facts::process_state(&self.host(node).ssh.run(&["systemctl", "show", "vltava"])?))
    }

    fn record_pending(&self, nodes: &[u32]) -> DeployResult {
        let invocations: Vec<&str> =
            nodes.iter().map(|node| self.host(*node).facts.invocation.as_str()).collect();
        in_parallel(nodes, |node| self.host(*node).ssh.run_script("record-pending", &invocations).map(drop))
            .into_iter()
            .collect()
    }

    fn restart(&self, nodes: &[u32]) -> DeployResult {
        let results = in_parallel(nodes, |node| {
            let host = self.host(*node);
            // The files that it runs with have proved to work, so a failure must return to these.
            if host.facts.is_unconfirmed && host.facts.process == ProcessState::Ready {
                self.confirm(*node)?;
            }
            host.activate().map_err(|error| {
                error.with_remedy("The node may be stopped. Resolve that and repeat the command.")
            })
        });
        results.into_iter().collect()
    }

    fn confirm(&self, node: u32) -> DeployResult {
        self.host(node).ssh.run_script("confirm", &[]).map(drop)
    }

    fn recover(&self, node: u32) -> DeployResult<String> {
        let host = self.host(node);
        // An old binary cannot read the metadata of a finalized upgrade. The level must have been the same for as
        // long as the backup has existed, which this run cannot know of an earlier run's backup.
        let restores_binary = host.new_version.is_some()
            && !host.facts.is_unconfirmed
            && self.cluster().feature_level(self.options.progress) <= self.feature_level;
        let report =
            host.ssh.run_script("restore", &[if restores_binary { "all" } else { "keep-binary" }])?;
        let log: String = facts::values(&report, "log").flat_map(|line| ["  ", line, "\n"]).collect();
        let restored: Vec<&str> = facts::values(&report, "restored").collect();
        let outcome = if restored.is_empty() {
            "It had no previous files to restore.".to_owned()
        } else {
            let ready = self.options.progress.wait_until("the restored node is ready", || {
                match self.process_state(node)? {
                    ProcessState::Ready => Ok("It runs again"),
                    ProcessState::Crashed => Ok("It also fails"),
                    _ => Err(DeployError::Failed(format!("see `systemctl status vltava` on {}", host.node))),
                }
            });
            format!("{} with its previous {}.", ready.unwrap_or("It is not yet ready"), restored.join(", "))
        };
        Ok(format!("Its log ended with:\n{log}{outcome} Correct the cause and repeat the command."))
    }

    fn describe_override(&self, nodes: &[u32]) -> String {
        let ids = id_list(nodes);
        format!(
            "See `deploy/cluster status`, and repeat the command to resume. If a restart is the remedy, \
             `deploy/cluster restart {ids}` only waits until the cluster can spare the node. After `deploy/cluster down \
             {ids}`, which can interrupt clients, it does not wait at all."
        )
    }
}
