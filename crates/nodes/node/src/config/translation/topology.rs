//! Derives the node's id, roles, voters and listeners, including those that Kafka lacks.

use std::collections::BTreeMap;

use vltava_model::NodeId;

use super::KafkaSetup;
use super::draft::{Dialect, Draft};
use crate::config::address::ProtocolMapping;
use crate::config::error::ConfigError;
use crate::config::network::{default_port, is_loopback};
use crate::config::{Address, Listener, ListenerName, Roles, SecurityProtocol, Voter};

pub(super) const PROTOCOLS: &str = "listener.security.protocol.map";
pub(super) const VOTERS: &str = "controller.quorum.voters";
const LISTENERS: &str = "listeners";
const ADVERTISED: &str = "advertised.listeners";
const CONTROLLER_NAMES: &str = "controller.listener.names";
pub(super) const BOOTSTRAP_SERVERS: &str = "controller.quorum.bootstrap.servers";
const INTER_BROKER_NAME: &str = "inter.broker.listener.name";
const INTER_BROKER_PROTOCOL: &str = "security.inter.broker.protocol";
pub(super) const ZOOKEEPER: &str = "zookeeper.connect";
const CONTAINER_HOST: &str = "host.docker.internal";
const KAFKA_PORT: u16 = 9092;

/// Below it, a derived port would be a privileged one.
const DERIVABLE_PORT_MIN: u16 = 4024;

#[derive(Clone, Debug)]
pub(super) struct Endpoint {
    pub name: ListenerName,
    pub bound: Address,
    pub advertised: Address,
    pub protocol: SecurityProtocol,
}

/// The controllers' listener as the setup describes it. A node that is only a broker connects to it.
pub(super) struct ControllerListener {
    pub name: ListenerName,
    pub protocol: SecurityProtocol,
}

pub(super) struct Topology {
    node_id: NodeId,
    pub roles: Roles,
    voters: Vec<Voter>,
    /// Whether the setup names no controllers.
    pub has_inferred_quorum: bool,
    /// Why the node may not form a new cluster alone. One that it has formed already still opens.
    pub formation_conflict: Option<ConfigError>,
    /// The listeners of the translated node.
    pub endpoints: Vec<Endpoint>,
    /// Whether the setup names the controllers' listener of this node.
    has_named_controller: bool,
    /// Those of `GRPC` and `HTTP` that the setup does not name.
    pub supplied_listeners: Vec<ListenerName>,
    /// `None` on a node that is not a broker.
    pub inter_broker: Option<Endpoint>,
    pub controller: ControllerListener,
    /// The protocol map as the setup has it.
    pub protocols: BTreeMap<ListenerName, SecurityProtocol>,
}

impl Topology {
    /// Whether this node is a whole cluster.
    pub fn is_single_node(&self) -> bool {
        self.roles == Roles::Both && matches!(self.voters.as_slice(), [voter] if voter.id == self.node_id)
    }

    /// Whether the setup says which protocol a listener of the translated node has. One that it does not name inherits that
    /// choice from the inter-broker listener.
    pub fn has_chosen_protocol(&self, name: &ListenerName) -> bool {
        let is_written = |name: &ListenerName| {
            self.protocols.contains_key(name) || SecurityProtocol::parse(name.as_str()).is_some()
        };
        let is_controller = *name == ListenerName::Controller;
        let is_supplied =
            if is_controller { !self.has_named_controller } else { self.supplied_listeners.contains(name) };
        is_written(if is_controller { &self.controller.name } else { name })
            || (is_supplied && self.inter_broker.as_ref().is_some_and(|it| is_written(&it.name)))
    }

    /// Leaves the protocol map to `node_security`.
    pub fn write(&self, draft: &mut Draft) {
        let roles = [("controller", self.roles.controller()), ("broker", self.roles.broker())];
        let bound = self.endpoints.iter().map(|it| format!("{}://{}", it.name, it.bound));
        let advertised = self.endpoints.iter().filter(|it| it.advertised.port != 0);
        let advertised = advertised.map(|it| format!("{}://{}", it.name, it.advertised));
        draft.set("node.id", self.node_id.to_string());
        draft.set(
            "process.roles",
            roles.iter().filter(|(_, has)| *has).map(|(role, _)| *role).collect::<Vec<_>>(),
        );
        draft.set(VOTERS, self.voters.iter().map(Voter::to_string).collect::<Vec<_>>());
        draft.set(LISTENERS, bound.collect::<Vec<_>>());
        draft.set(ADVERTISED, advertised.collect::<Vec<_>>());
        for name in [CONTROLLER_NAMES, BOOTSTRAP_SERVERS, INTER_BROKER_NAME, INTER_BROKER_PROTOCOL, ZOOKEEPER]
        {
            draft.take(name);
        }
    }
}

pub(super) fn read(draft: &mut Draft, setup: &KafkaSetup<'_>) -> Result<Topology, ConfigError> {
    let node_id = node_id(draft)?;
    let protocols = parse_list(draft, PROTOCOLS, ProtocolMapping::parse)?;
    let protocols: BTreeMap<_, _> = protocols.into_iter().map(|it| (it.name, it.protocol)).collect();
    let controller_names = parse_list(draft, CONTROLLER_NAMES, ListenerName::parse)?;
    let name = controller_names.first().cloned().unwrap_or(ListenerName::Controller);
    let protocol = protocols.get(&name).copied().or(ProtocolMapping::default_protocol(&name));
    let controller = ControllerListener { name, protocol: protocol.unwrap_or(SecurityProtocol::Plaintext) };

    let mut endpoints = endpoints(draft, setup, &protocols, &controller_names)?;
    let own_controller = endpoints.iter().find(|it| it.name == controller.name).cloned();
    endpoints.retain(|it| it.name != controller.name && !controller_names.contains(&it.name));
    let mut voters = voters(draft, node_id, own_controller.as_ref(), &endpoints)?;
    let roles = roles(draft, node_id, &voters)?;
    if !roles.broker() {
        endpoints.retain(|it| !it.name.is_kafka());
    }
    let inter_broker = roles.broker().then(|| inter_broker(draft, &endpoints)).transpose()?;
    let Some(model) = inter_broker.as_ref().or(own_controller.as_ref()) else {
        let advice = format!("add it, as in {}://:9093", controller.name);
        return Err(draft.error(
            LISTENERS,
            format!("lacks the controller's listener {}", controller.name),
            advice,
        ));
    };

    let ports = Ports::new(draft, model, node_id, &voters, endpoints.iter().chain(&own_controller));
    let host = advertised_host(draft, setup, model, node_id, &voters).to_owned();
    let supplied = |name: ListenerName| Endpoint {
        bound: Address::new(&model.bound.host, ports.of(&name)),
        advertised: Address::new(&host, ports.of(&name)),
        protocol: protocols.get(&name).copied().unwrap_or(SecurityProtocol::Plaintext),
        name,
    };
    let has_inferred_quorum = voters.is_empty();
    let mut formation_conflict = None;
    if roles.controller() {
        if has_inferred_quorum {
            let mut address = supplied(ListenerName::Controller).advertised;
            if is_loopback(&address) && draft.dialect != Dialect::File {
                address.host.clone_from(&setup.host_name);
            }
            address.port = own_controller.as_ref().map_or(address.port, |it| it.bound.port);
            formation_conflict = check_is_only_broker(draft, node_id, &address)?;
            let host = own_controller.as_ref().map(|it| &it.bound).filter(|bound| !bound.is_wildcard());
            let address = Address::new(host.map_or("127.0.0.1", |bound| &bound.host), address.port);
            voters.push(Voter { id: node_id, address });
        }
        let voter = voters.iter().find(|voter| voter.id == node_id).map(|voter| voter.address.clone());
        let endpoint = match (own_controller.clone(), voter) {
            (Some(own), voter) => Endpoint { advertised: voter.unwrap_or(own.advertised), ..own },
            (None, Some(voter)) => {
                let host = if is_loopback(&voter) { &voter.host } else { &model.bound.host };
                let bound = Address::new(host, voter.port);
                Endpoint { bound, advertised: voter, ..supplied(ListenerName::Controller) }
            }
            (None, None) => supplied(ListenerName::Controller),
        };
        endpoints.push(Endpoint {
            name: ListenerName::Controller,
            protocol: controller.protocol,
            ..endpoint
        });
    } else if voters.is_empty() {
        let advice = format!("list the controllers, as in {}=1@HOST:9093", draft.spelling(VOTERS));
        return Err(draft.error(VOTERS, "is missing, and this node is not a controller", advice));
    }
    let mut supplied_listeners = vec![ListenerName::Grpc, ListenerName::Http];
    supplied_listeners.retain(|name| {
        (roles.broker() || *name == ListenerName::Http) && !endpoints.iter().any(|it| it.name == *name)
    });
    endpoints.extend(supplied_listeners.iter().cloned().map(supplied));
    Ok(Topology {
        node_id,
        roles,
        voters,
        has_inferred_quorum,
        formation_conflict,
        endpoints,
        has_named_controller: own_controller.is_some(),
        supplied_listeners,
        inter_broker,
        controller,
        protocols,
    })
}

/// The host under which other nodes reach the supplied listeners. Containers may advertise ports that are published
/// on the container host, where the supplied ones are not, while their controllers connect to each other directly.
fn advertised_host<'a>(
    draft: &Draft,
    setup: &'a KafkaSetup<'_>,
    model: &'a Endpoint,
    node_id: NodeId,
    voters: &'a [Voter],
) -> &'a str {
    if draft.dialect == Dialect::File {
        return &model.advertised.host;
    }
    let is_bound = |host: &String| model.bound.is_wildcard() || model.bound.host == *host;
    let is_only_at = |host: &String| voters.iter().filter(|voter| voter.address.host == *host).count() == 1;
    let own =
        voters.iter().find(|voter| voters.len() > 1 && voter.id == node_id && !is_loopback(&voter.address));
    match own.map(|voter| &voter.address.host).filter(|host| is_only_at(host) && is_bound(host)) {
        Some(host) => host,
        None if model.advertised.host == CONTAINER_HOST && model.bound.is_wildcard() => &setup.host_name,
        None if model.advertised.host == CONTAINER_HOST => &model.bound.host,
        None => &model.advertised.host,
    }
}

/// Chooses the ports of supplied listeners.
struct Ports {
    /// The port from which the others are derived, so that nodes on one host get different ones.
    base: Option<u16>,
    used: Vec<u16>,
}

impl Ports {
    fn new<'a>(
        draft: &Draft,
        model: &Endpoint,
        node_id: NodeId,
        voters: &[Voter],
        endpoints: impl Iterator<Item = &'a Endpoint>,
    ) -> Self {
        let is_neighbour = |voter: &Voter| {
            let is_local = is_loopback(&voter.address) || voter.address.host == model.advertised.host;
            voter.id != node_id && is_local
        };
        // A container has its own ports, unless it uses the host's network.
        let may_share_host = draft.dialect == Dialect::File || voters.iter().any(is_neighbour);
        Self {
            base: Some(model.bound.port).filter(|port| may_share_host && *port >= DERIVABLE_PORT_MIN),
            used: endpoints.map(|it| it.bound.port).chain(voters.iter().map(|it| it.address.port)).collect(),
        }
    }

    fn of(&self, name: &ListenerName) -> u16 {
        let first = match (self.base, name) {
            (None, name) => default_port(name),
            (Some(base), ListenerName::Http) => base - 1000,
            (Some(base), ListenerName::Grpc) => base - 2000,
            (Some(base), _) => base - 3000,
        };
        // Steps of two keep the default ports of GRPC and CONTROLLER apart.
        (first..=u16::MAX).step_by(2).find(|port| !self.used.contains(port)).unwrap_or(first)
    }
}

fn parse_list<T>(
    draft: &Draft,
    name: &str,
    parse: impl Fn(&str) -> Result<T, String>,
) -> Result<Vec<T>, ConfigError> {
    let items = draft.list(name).into_iter().map(parse);
    items.collect::<Result<_, _>>().map_err(|problem| draft.error(name, problem, ""))
}

fn node_id(draft: &mut Draft) -> Result<NodeId, ConfigError> {
    // With -1, ZooKeeper would have chosen the id.
    let id = |name| draft.text(name).filter(|text| *text != "-1");
    if let (Some(node), Some(broker)) = (id("node.id"), id("broker.id"))
        && node != broker
    {
        return Err(draft.error(
            "broker.id",
            format!("is {broker}, but `node.id` is {node}"),
            "keep one of the two",
        ));
    }
    let name = if id("node.id").is_some() { "node.id" } else { "broker.id" };
    let number = id(name).unwrap_or("1").parse();
    let number = number.map_err(|_| draft.error(name, "is not a node id", "write a whole number from 0"))?;
    draft.take("broker.id");
    Ok(NodeId::new(number))
}

/// The listeners that the setup describes.
fn endpoints(
    draft: &mut Draft,
    setup: &KafkaSetup<'_>,
    protocols: &BTreeMap<ListenerName, SecurityProtocol>,
    controller_names: &[ListenerName],
) -> Result<Vec<Endpoint>, ConfigError> {
    apply_default_listeners(draft);
    let advertised = parse_list(draft, ADVERTISED, Listener::parse)?;
    let mut bound = parse_list(draft, LISTENERS, Listener::parse)?;
    if bound.is_empty() {
        let on_all_interfaces =
            |it: &Listener| Listener { name: it.name.clone(), address: Address::new("", it.address.port) };
        bound = advertised.iter().map(on_all_interfaces).collect();
    }
    let is_bound = |name: &ListenerName| {
        bound.iter().any(|listener| listener.name == *name) || controller_names.contains(name)
    };
    if let Some(Listener { name, .. }) = advertised.iter().find(|listener| !is_bound(&listener.name)) {
        let advice = format!("add it to {}, or remove it here", draft.spelling(LISTENERS));
        return Err(draft.error(ADVERTISED, format!("advertises {name}, which is not a listener"), advice));
    }
    let endpoint = |Listener { name, address }: &Listener| {
        let protocol = protocols.get(name).copied().or(ProtocolMapping::default_protocol(name));
        let protocol = protocol.or(controller_names.contains(name).then_some(SecurityProtocol::Plaintext));
        let protocol = protocol.ok_or_else(|| {
            let advice = format!("add {name}:SASL_SSL or {name}:PLAINTEXT to {}", draft.spelling(PROTOCOLS));
            draft.error(LISTENERS, format!("{name} has no security protocol"), advice)
        })?;
        let mut public =
            advertised.iter().find(|it| it.name == *name).map_or(address, |it| &it.address).clone();
        if public.is_wildcard() {
            public.host.clone_from(&setup.host_name);
        }
        Ok(Endpoint { name: name.clone(), bound: address.clone(), advertised: public, protocol })
    };
    bound.iter().map(endpoint).collect()
}

/// Describes the listener of a setup that names none, or that uses the properties from before Kafka 0.9.
fn apply_default_listeners(draft: &mut Draft) {
    // Bitnami's image binds Kafka's default port, whichever port it advertises for it.
    let is_default = |listener: &&str| listener.starts_with("PLAINTEXT://");
    let are_derived = match draft.dialect {
        Dialect::File => false,
        Dialect::Apache => draft.has(ADVERTISED),
        Dialect::Bitnami => !draft.list(ADVERTISED).iter().all(is_default),
    };
    if draft.has(LISTENERS) || are_derived {
        return;
    }
    let mut take = |name| draft.take(name).map(|entry| entry.text().to_owned());
    let host = take("host.name").unwrap_or_default();
    let port = take("port").unwrap_or(KAFKA_PORT.to_string());
    let advertised_port = take("advertised.port").unwrap_or(port.clone());
    let advertised_host = take("advertised.host.name");
    let advertised_host =
        advertised_host.or((draft.dialect == Dialect::Apache).then(|| "localhost".to_owned()));
    draft.set(LISTENERS, format!("PLAINTEXT://{host}:{port}"));
    draft.set_default(
        ADVERTISED,
        &format!("PLAINTEXT://{}:{advertised_port}", advertised_host.unwrap_or(host)),
    );
}

/// Empty if the setup names no controllers.
fn voters(
    draft: &mut Draft,
    node_id: NodeId,
    own_controller: Option<&Endpoint>,
    others: &[Endpoint],
) -> Result<Vec<Voter>, ConfigError> {
    // Bitnami's list for a dynamic quorum has a directory id after each address.
    if let Some(initial) = draft.take("initial.controllers").filter(|_| !draft.has(VOTERS)) {
        let voters = initial.text().split(',').map(|it| it.rsplit_once(':').map_or(it, |(voter, _)| voter));
        draft.insert(VOTERS, &voters.collect::<Vec<_>>().join(","), initial.source.clone());
    }
    // Kafka connects to its own host at these addresses.
    let parse =
        |text: &str| Voter::parse(&text.replace("@0.0.0.0:", "@127.0.0.1:").replace("@:", "@127.0.0.1:"));
    let voters = parse_list(draft, VOTERS, parse)?;
    let servers = parse_list(draft, BOOTSTRAP_SERVERS, Address::parse)?;
    if !voters.is_empty() || servers.is_empty() {
        return Ok(voters);
    }
    if let (Some(own), [server]) = (own_controller, servers.as_slice()) {
        let is_own_host = others.iter().chain([own]).any(|it| it.advertised.host == server.host);
        if server.port == own.advertised.port && (is_own_host || is_loopback(server)) {
            return Ok(vec![Voter { id: node_id, address: server.clone() }]);
        }
    }
    let example: Vec<_> = servers.iter().map(|server| format!("ID@{server}")).collect();
    let advice = format!("on every node, set {}={}", draft.spelling(VOTERS), example.join(","));
    Err(draft.error(
        BOOTSTRAP_SERVERS,
        "does not name the ids of the controllers that form the cluster",
        advice,
    ))
}

fn roles(draft: &Draft, node_id: NodeId, voters: &[Voter]) -> Result<Roles, ConfigError> {
    const KEY: &str = "process.roles";
    let mut roles: Vec<_> = draft.list(KEY).iter().map(|role| role.to_ascii_lowercase()).collect();
    roles.sort();
    match roles.join(",").as_str() {
        "" if voters.is_empty() || voters.iter().any(|voter| voter.id == node_id) => Ok(Roles::Both),
        "" | "broker" => Ok(Roles::Broker),
        "controller" => Ok(Roles::Controller),
        "broker,controller" => Ok(Roles::Both),
        _ => Err(draft.error(KEY, "is not a list of roles", "write broker, controller or broker,controller")),
    }
}

fn inter_broker(draft: &Draft, endpoints: &[Endpoint]) -> Result<Endpoint, ConfigError> {
    let name = draft.text(INTER_BROKER_NAME).or(draft.text(INTER_BROKER_PROTOCOL)).unwrap_or("PLAINTEXT");
    let found = endpoints.iter().find(|it| it.name.is_kafka() && it.name.as_str().eq_ignore_ascii_case(name));
    found.cloned().ok_or_else(|| {
        let advice = format!("set {} to the name of a Kafka listener", draft.spelling(INTER_BROKER_NAME));
        draft.error(
            INTER_BROKER_NAME,
            format!("there is no listener {name} for traffic between brokers"),
            advice,
        )
    })
}

/// A broker whose setup names no controllers becomes its own. Several would silently form separate clusters, so any
/// sign of other brokers prevents the start.
///
/// Brokers 0 and 1 of one ZooKeeper cluster may show no such sign, so only broker 1 may form a cluster. The refusal of
/// broker 0 is returned as a value, because it applies only to a node without data.
fn check_is_only_broker(
    draft: &mut Draft,
    node_id: NodeId,
    address: &Address,
) -> Result<Option<ConfigError>, ConfigError> {
    const OFFSETS_FACTOR: &str = "offsets.topic.replication.factor";
    let has_zookeeper = draft.has(ZOOKEEPER);
    // Bitnami's image has defaults for a single node.
    let has_kafkas_defaults = draft.dialect != Dialect::Bitnami;
    let is_above_one =
        |name: &&str| draft.text(name).and_then(|it| it.parse::<u32>().ok()).is_some_and(|it| it > 1);
    let factors = [OFFSETS_FACTOR, "default.replication.factor", "transaction.state.log.replication.factor"];
    let sign = if let Some(name) = factors.into_iter().find(is_above_one) {
        Some(format!("`{name}` is above 1"))
    } else if has_kafkas_defaults && has_zookeeper && !draft.has(OFFSETS_FACTOR) {
        Some(format!("`{OFFSETS_FACTOR}` is 3 by default"))
    } else if has_kafkas_defaults && draft.has("process.roles") {
        Some("`process.roles` is set".to_owned())
    } else if node_id.get() > 1 {
        Some(format!("its id is {node_id}"))
    } else {
        (draft.list(ZOOKEEPER).len() > 1).then(|| "ZooKeeper has several servers".to_owned())
    };
    let voters = draft.spelling(VOTERS);
    let port = address.port;
    let advice = format!(
        "set {voters} to the same list of 1, 3 or 5 brokers on every broker, as in \
         {node_id}@{address},ID@HOST:{port},ID@HOST:{port}, and give new data directories to those that have started alone"
    );
    let refusal = |sign: &str| {
        let (key, cause) =
            if has_zookeeper { (ZOOKEEPER, "ZooKeeper is not used") } else { (VOTERS, "is missing") };
        let problem = format!("{cause}, so this broker cannot find the others that it may have ({sign})");
        draft.error(
            key,
            problem,
            format!("{advice}; if it is the only one, set {voters}={node_id}@{address}"),
        )
    };
    if let Some(sign) = sign {
        return Err(refusal(&sign));
    }
    let conflict =
        (has_zookeeper && node_id.get() == 0).then(|| refusal("its id is 0, and only broker 1 starts alone"));
    if has_zookeeper || draft.has("process.roles") {
        let warning = "no voters are set and ZooKeeper is not used, so this broker is a cluster of its own; if there are others,";
        draft.warnings.push(format!("{warning} {advice}"));
    }
    Ok(conflict)
}
