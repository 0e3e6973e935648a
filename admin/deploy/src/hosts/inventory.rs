//! Parses `cluster.conf`, and derives each node's config from it.

use std::fmt;
use std::path::{Path, PathBuf};

use super::properties::Properties;
use crate::{DeployError, DeployResult};

const KAFKA_PORT: u16 = 9092;
const GRPC_PORT: u16 = 7092;
const CONTROLLER_PORT: u16 = 7093;
const HTTP_PORT: u16 = 8092;

#[derive(Debug)]
pub struct Inventory {
    pub nodes: Vec<Node>,
    /// The lines with the word `removed`.
    pub removed: Vec<Node>,
    pub security_dir: Option<PathBuf>,
}

#[derive(Clone, Debug, Default)]
pub struct Node {
    pub id: u32,
    pub host: String,
    pub login: String,
    pub rack: Option<String>,
    pub is_voter: bool,
    is_removed: bool,
    port_offset: u16,
    /// The common settings, overridden by those of the node's sections.
    pub settings: Properties,
}

impl fmt::Display for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {} ({})", self.id, self.host)
    }
}

impl Node {
    fn parse(id: u32, host: &str, words: &[&str]) -> Result<Self, String> {
        if !is_name(host, "._-") {
            return Err(format!("{host} is not a host name or IPv4 address"));
        }
        let mut node = Self { id, host: host.to_owned(), login: host.to_owned(), ..Self::default() };
        for word in words {
            match word.split_once('=') {
                None if *word == "voter" => node.is_voter = true,
                None if *word == "removed" => node.is_removed = true,
                Some(("ssh", login)) if is_name(login, "._@-") => node.login = login.to_owned(),
                Some(("ssh", _)) => return Err(format!("{word} is not a host, or USER@HOST")),
                Some(("rack", rack)) => node.rack = Some(rack.to_owned()).filter(|rack| !rack.is_empty()),
                Some(("port-offset", offset)) => {
                    let max = u16::MAX - KAFKA_PORT;
                    let offset = offset.parse().ok().filter(|offset| *offset <= max);
                    node.port_offset = offset.ok_or_else(|| format!("{word} is not a number up to {max}"))?;
                }
                _ => return Err(format!("'{word}' is none of voter, removed, ssh=, rack= and port-offset=")),
            }
        }
        Ok(node)
    }

    pub fn is_broker(&self) -> bool {
        self.settings.has_role("broker")
    }

    pub fn grpc_address(&self) -> String {
        self.address("GRPC", GRPC_PORT)
    }

    pub fn controller_address(&self) -> String {
        self.address("CONTROLLER", CONTROLLER_PORT)
    }

    fn address(&self, listener: &str, default_port: u16) -> String {
        match self.settings.endpoints("advertised.listeners").iter().find(|it| it.listener == listener) {
            Some(endpoint) => format!("{}:{}", endpoint.host, endpoint.port),
            None => format!("{}:{}", self.host, default_port + self.port_offset),
        }
    }

    /// The names that its certificate needs, beginning with its host.
    pub fn names(&self) -> Vec<String> {
        let mut names = vec![self.host.clone()];
        for endpoint in self.settings.endpoints("advertised.listeners") {
            if !endpoint.host.is_empty() && !names.contains(&endpoint.host) {
                names.push(endpoint.host);
            }
        }
        names
    }

    pub fn keystore_name(&self) -> String {
        format!("node-{}.pem", self.host.to_lowercase())
    }

    fn listeners(&self, host: &str) -> Vec<String> {
        let mut listeners = Vec::new();
        if self.is_broker() {
            listeners.push(format!("KAFKA://{host}:{}", KAFKA_PORT + self.port_offset));
            listeners.push(format!("GRPC://{host}:{}", GRPC_PORT + self.port_offset));
        }
        if self.settings.has_role("controller") {
            listeners.push(format!("CONTROLLER://{host}:{}", CONTROLLER_PORT + self.port_offset));
        }
        listeners
    }
}

/// SSH would take a leading hyphen for an option.
fn is_name(text: &str, punctuation: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || punctuation.contains(c))
}

#[derive(Default)]
struct Section {
    /// Empty for the common settings.
    ids: Vec<u32>,
    /// All other lines are blank in it, so that TOML's errors have the inventory's line numbers.
    text: String,
}

impl Inventory {
    pub fn parse(path: &Path, text: &str) -> DeployResult<Self> {
        let mut nodes: Vec<Node> = Vec::new();
        let mut security = "vltava-security";
        let mut sections = Vec::new();
        let mut section = Section::default();
        for (index, line) in text.lines().enumerate() {
            let invalid =
                |reason: String| DeployError::Usage(format!("{}:{}: {reason}", path.display(), index + 1));
            let code = line.split('#').next().unwrap_or_default().trim();
            let words: Vec<&str> = code.split_whitespace().collect();
            if let [id, host, options @ ..] = words.as_slice()
                && let Ok(id) = id.parse()
            {
                if nodes.iter().any(|node| node.id == id) {
                    return Err(invalid(format!("there is another node {id}")));
                }
                nodes.push(Node::parse(id, host, options).map_err(invalid)?);
            } else if let Some(ids) = code.strip_prefix("[node ").and_then(|rest| rest.strip_suffix(']')) {
                let ids: Result<_, _> = ids.split(',').map(|id| id.trim().parse()).collect();
                let ids =
                    ids.map_err(|_| invalid("a section begins with a line such as [node 1, 2]".into()))?;
                sections.push(std::mem::replace(&mut section, Section { ids, text: "\n".repeat(index) }));
            } else if let Some((_, value)) =
                line.split_once('=').filter(|(name, _)| name.trim() == "security")
            {
                security = value.split(" #").next().unwrap_or_default().trim().trim_matches('"');
                if security.is_empty() {
                    return Err(invalid("`security` needs a directory, or `none`".into()));
                }
            } else {
                section.text.push_str(line);
            }
            section.text.push('\n');
        }
        sections.push(section);

        let invalid = |reason: String| DeployError::Usage(format!("{}: {reason}", path.display()));
        sections.iter().try_for_each(|section| section.apply(&mut nodes)).map_err(invalid)?;
        let (removed, nodes) = nodes.into_iter().partition(|node| node.is_removed);
        let security_dir = (security != "none").then(|| path.with_file_name("").join(security));
        let inventory = Self { nodes, removed, security_dir };
        inventory.check_roles().map_err(invalid)?;
        Ok(inventory)
    }

    fn check_roles(&self) -> Result<(), String> {
        if self.voters().next().is_none() {
            return Err("no node has the word 'voter': 1, 3 or 5 voters form the cluster".into());
        }
        if let Some(node) = self.voters().find(|node| !node.settings.has_role("controller")) {
            return Err(format!("{node} is a voter, so its process.roles must include \"controller\""));
        }
        match self.nodes.iter().any(Node::is_broker) {
            true => Ok(()),
            false => Err("at least one node needs \"broker\" in its process.roles".into()),
        }
    }

    pub fn voters(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.is_voter)
    }

    /// The value for `vltava --server`.
    pub fn servers(&self) -> String {
        self.nodes
            .iter()
            .filter(|node| node.is_broker())
            .map(Node::grpc_address)
            .collect::<Vec<_>>()
            .join(",")
    }

    /// Like [`Self::servers`], after the addresses that running nodes keep until they restart.
    pub fn servers_during_change<'a>(&self, installed: impl Iterator<Item = &'a Properties>) -> String {
        let new = self.servers();
        let endpoints = installed.flat_map(|config| config.endpoints("advertised.listeners"));
        let old = endpoints.filter(|it| it.listener == "GRPC").map(|it| format!("{}:{}", it.host, it.port));
        let mut servers: Vec<_> = old.filter(|old| new.split(',').all(|new| new != old)).collect();
        servers.push(new);
        servers.join(",")
    }

    pub fn config(&self, node: &Node, security: &Properties) -> Properties {
        let brokers = self.nodes.iter().filter(|node| node.is_broker()).take(3).count() as i64;
        let voters = self.voters().map(|voter| format!("{}@{}", voter.id, voter.controller_address()));
        let mut listeners = node.listeners("0.0.0.0");
        listeners.push(format!("HTTP://0.0.0.0:{}", HTTP_PORT + node.port_offset));
        let mut config = Properties::default();
        config.set("node.id", node.id);
        config.set("log.dirs", vec!["/var/lib/vltava/data"]);
        config.set("controller.quorum.voters", voters.collect::<Vec<_>>());
        config.set("listeners", listeners);
        config.set("advertised.listeners", node.listeners(&node.host));
        // The nodes can run a release whose default is one replica. With fewer brokers, the property would keep topics
        // from gaining replicas when others join.
        if brokers == 3 {
            config.set("default.replication.factor", brokers);
        }
        config.set("min.insync.replicas", 2);
        if let Some(rack) = &node.rack {
            config.set("broker.rack", rack.as_str());
        }
        config.override_with(security);
        config.override_with(&node.settings);
        config
    }
}

impl Section {
    fn apply(&self, nodes: &mut [Node]) -> Result<(), String> {
        let settings = Properties::parse(&self.text).map_err(|error| error.to_string())?;
        if settings.text("node.id").is_some() {
            return Err("remove `node.id`, because each node's line begins with it".into());
        }
        if let Some(id) = self.ids.iter().find(|id| nodes.iter().all(|node| node.id != **id)) {
            return Err(format!("a section names node {id}, but no line defines that node"));
        }
        for node in nodes.iter_mut().filter(|node| self.ids.is_empty() || self.ids.contains(&node.id)) {
            node.settings.override_with(&settings);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> DeployResult<Inventory> {
        Inventory::parse(Path::new("/site/cluster.conf"), text)
    }

    #[test]
    fn an_inventory_of_release_0_5_0_is_still_understood() {
        let inventory =
            parse("1 A voter rack=x ssh=me@a port-offset=10 # first\n2 b\nmin.insync.replicas = 1").unwrap();
        let expected = r#"
            node.id = 1
            broker.rack = "x"
            log.dirs = ["/var/lib/vltava/data"]
            controller.quorum.voters = ["1@A:7103"]
            listeners = ["KAFKA://0.0.0.0:9102", "GRPC://0.0.0.0:7102", "CONTROLLER://0.0.0.0:7103", "HTTP://0.0.0.0:8102"]
            advertised.listeners = ["KAFKA://A:9102", "GRPC://A:7102", "CONTROLLER://A:7103"]
            min.insync.replicas = 1"#;
        assert_eq!(
            inventory.config(&inventory.nodes[0], &Properties::default()),
            Properties::parse(expected).unwrap()
        );
        assert_eq!(inventory.nodes[0].keystore_name(), "node-a.pem");
        assert_eq!(inventory.security_dir.unwrap(), Path::new("/site/vltava-security"));
        assert_eq!(parse("1 a voter\nsecurity = \"none\"").unwrap().security_dir, None);
    }

    #[test]
    fn sections_override_the_common_settings() {
        let text = "1 a voter\n2 b\n3 c removed\nprocess.roles = 'broker'\n[node 1]\nprocess.roles = ['controller']\n\
                    [node 2, 3]\nadvertised.listeners = 'KAFKA://public:1, GRPC://b:2'";
        let inventory = parse(text).unwrap();
        let controller = inventory.config(&inventory.nodes[0], &Properties::default());
        assert_eq!(controller.list("advertised.listeners"), ["CONTROLLER://a:7093"]);
        assert!(controller.text("default.replication.factor").is_none());
        assert_eq!(controller.text("min.insync.replicas").unwrap(), "2");
        assert_eq!(inventory.servers(), "b:2");
        assert_eq!(inventory.nodes[1].names(), ["b", "public"]);
    }

    #[test]
    fn mistakes_are_named() {
        for (lines, expected) in [
            ("1 b", "cluster.conf:2: there is another node 1"),
            ("2 b ssh=-x", "USER@HOST"),
            ("2 b port-offset=60000", "up to 56443"),
            ("2 b votre", "'votre'"),
            ("[node 7]", "names node 7"),
            ("[node 1]\nx = y", "line 3"),
            ("node.id = 4", "remove `node.id`"),
            ("process.roles = 'broker'", "is a voter"),
            ("process.roles = 'controller'", "needs \"broker\""),
        ] {
            let error = parse(&format!("1 a voter\n{lines}")).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn a_node_is_also_asked_at_the_address_that_it_still_has() {
        let inventory = Inventory::parse(Path::new("cluster.conf"), "1 a voter\n2 b").unwrap();
        let installed = ["a:7092", "b:1"]
            .map(|it| Properties::parse(&format!("advertised.listeners = 'GRPC://{it}'")).unwrap());
        assert_eq!(inventory.servers_during_change(installed.iter()), "b:1,a:7092,b:7092");
    }
}
