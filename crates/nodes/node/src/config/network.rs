//! Checks addresses: that the roles have their listeners, that others can connect, and that the voters agree
//! with the listeners.

use std::collections::BTreeMap;
use std::net::IpAddr;

use vltava_model::configs::nearest;
use vltava_model::{Address, NodeId};

use super::address::{Listener, ListenerName, Listeners, ProtocolMapping, SecurityProtocol, Voter};
use super::build::ConfigBuilder;
use super::{Roles, SecurityConfig};

/// The maximum number of listeners of a node. A broker registers all of them.
const LISTENERS_MAX: usize = 16;

impl ConfigBuilder {
    pub(super) fn listeners(&mut self, roles: Roles) -> Listeners {
        let configured = self.listener_list("listeners");
        let is_configured = configured.is_some();
        let listeners = configured.unwrap_or_else(|| default_listeners(roles));
        if !is_configured {
            return listeners;
        }
        if listeners.iter().count() > LISTENERS_MAX {
            self.reject("listeners", "names too many listeners", format!("{LISTENERS_MAX} is the most"));
        }
        for (name, needed, role) in [
            (ListenerName::Grpc, roles.broker(), "broker"),
            (ListenerName::Controller, roles.controller(), "controller"),
        ] {
            match (listeners.get(&name), needed) {
                (None, true) => self.reject(
                    "listeners",
                    format!("names no {name} listener, which a {role} needs"),
                    format!("add one, as in \"{name}://127.0.0.1:{}\"", default_port(&name)),
                ),
                (Some(_), false) => self.reject(
                    "listeners",
                    format!("names a {name} listener, and this node is not a {role}"),
                    format!("leave it out, or add \"{role}\" to `process.roles`"),
                ),
                _ => {}
            }
        }
        if listeners.get(&ListenerName::SchemaRegistry).is_some() && !roles.broker() {
            self.reject(
                "listeners",
                "names a SCHEMA_REGISTRY listener, and this node is not a broker",
                "move it to the brokers' config files",
            );
        }
        let all: Vec<&Listener> = listeners.iter().collect();
        for (i, one) in all.iter().enumerate() {
            let conflict = all[..i].iter().find(|other| {
                let hosts = one.address.host == other.address.host
                    || one.address.is_wildcard()
                    || other.address.is_wildcard();
                one.address.port == other.address.port && one.address.port != 0 && hosts
            });
            if let Some(conflict) = conflict {
                self.reject(
                    "listeners",
                    format!("{one} and {conflict} share a port"),
                    "give each a port of its own",
                );
            }
        }
        listeners
    }

    /// The security protocol of each listener, by its entry or its name.
    pub(super) fn protocols(&mut self, listeners: &Listeners) -> BTreeMap<ListenerName, SecurityProtocol> {
        const KEY: &str = "listener.security.protocol.map";
        let mut protocols = BTreeMap::new();
        for ProtocolMapping { name, protocol } in
            self.list(KEY).iter().filter_map(|text| ProtocolMapping::parse(text).ok())
        {
            let name = self.listener_name(name);
            if protocols.contains_key(&name) {
                self.reject(KEY, format!("has {name} twice"), "keep one of the two");
            }
            protocols.insert(name, protocol);
        }
        for Listener { name, .. } in listeners.iter() {
            match protocols.get(name).copied().or_else(|| ProtocolMapping::default_protocol(name)) {
                Some(protocol) => _ = protocols.insert(name.clone(), protocol),
                None => {
                    let known = ListenerName::ALL;
                    let suggestion = nearest(name.as_str(), known.iter().map(ListenerName::as_str));
                    let suggestion = suggestion
                        .map_or_else(String::new, |suggestion| format!(", or did you mean {suggestion}?"));
                    let advice = format!(
                        "add \"{name}:SASL_SSL\" or \"{name}:PLAINTEXT\" there if it is for clients{suggestion}"
                    );
                    self.reject("listeners", format!("{name} is missing in `{KEY}`"), advice);
                }
            }
        }
        protocols
    }

    pub(super) fn advertised(&mut self, listeners: &Listeners) -> Listeners {
        let mut advertised = Listeners::default();
        let configured = self.listener_list("advertised.listeners").unwrap_or_default();
        for listener in configured.iter() {
            if listeners.get(&listener.name).is_none() {
                let problem = format!("advertises {}, which is not among `listeners`", listener.name);
                self.reject("advertised.listeners", problem, "add it there, or leave it out here");
            }
            if listener.address.is_wildcard() || listener.address.port == 0 {
                let problem = format!("{listener} is not an address that others could connect to");
                self.reject("advertised.listeners", problem, "name a host and a port");
            }
        }
        // Clients that reach one of the two reach the other. Release 0.1.0 accepted KAFKA without an
        // advertised address.
        let only_kafka = listeners.kafka().next().filter(|_| listeners.kafka().count() == 1);
        let grpc = configured.get(&ListenerName::Grpc).or(listeners.get(&ListenerName::Grpc));
        for listener in listeners.iter() {
            let mut address = configured.get(&listener.name).unwrap_or(&listener.address).clone();
            let has_grpc_host =
                only_kafka == Some(&listener.name) || listener.name == ListenerName::SchemaRegistry;
            if has_grpc_host
                && address.is_wildcard()
                && let Some(grpc) = grpc.filter(|grpc| !grpc.is_wildcard())
            {
                address.host.clone_from(&grpc.host);
            }
            // The HTTP listener is not advertised.
            let is_advertised = listener.name != ListenerName::Http && !has_grpc_host;
            if is_advertised && configured.get(&listener.name).is_none() && address.is_wildcard() {
                let problem = format!("{listener} means every interface: others need a name to connect to");
                let advice =
                    format!("add `advertised.listeners = [\"{}://HOST:{}\"]`", listener.name, address.port);
                self.reject("listeners", problem, advice);
            }
            advertised.set(listener.name.clone(), address);
        }
        advertised
    }

    /// Whether the HTTP listener serves the console: as configured, or by default only on a loopback address.
    pub(super) fn console(
        &mut self,
        listeners: &Listeners,
        security: &SecurityConfig,
        warnings: &mut Vec<String>,
    ) -> bool {
        const KEY: &str = "console.enable";
        let Some(http) = listeners.get(&ListenerName::Http) else {
            if self.boolean(KEY) == Some(true) {
                let advice = "add one to `listeners`, as in \"HTTP://127.0.0.1:8092\", or leave this out";
                self.reject(KEY, "needs an HTTP listener, and there is none", advice);
            }
            return false;
        };
        let is_served = self.boolean(KEY).unwrap_or(is_loopback(http));
        let secured = |name| security.listeners.get(&name);
        let has_users =
            security.authorizer || secured(ListenerName::Grpc).is_some_and(|grpc| grpc.protocol.has_logins());
        let is_plain = secured(ListenerName::Http).is_some_and(|http| !http.protocol.has_tls());
        if is_served && has_users && is_plain && !is_loopback(http) {
            warnings.push(
                "the console requires authentication, and HTTP accepts credentials without encryption: let \
                 HTTP use SSL (`listener.security.protocol.map`), or set `console.enable = false`"
                    .into(),
            );
        }
        is_served
    }

    fn listener_list(&mut self, name: &'static str) -> Option<Listeners> {
        self.value(name)?;
        let resolve = |Listener { name, address }| Listener { name: self.listener_name(name), address };
        let parsed = self
            .list(name)
            .iter()
            .map(|item| Listener::parse(item).map(resolve))
            .collect::<Result<Vec<_>, _>>();
        match parsed.and_then(Listeners::new) {
            Ok(listeners) => Some(listeners),
            Err(problem) => {
                self.reject(name, problem, "");
                Some(Listeners::default())
            }
        }
    }

    pub(super) fn voters(
        &mut self,
        node: NodeId,
        roles: Roles,
        advertised: &Listeners,
        warnings: &mut Vec<String>,
    ) -> Vec<Voter> {
        const KEY: &str = "controller.quorum.voters";
        let voters: Vec<Voter> = self.list(KEY).iter().filter_map(|text| Voter::parse(text).ok()).collect();
        if self.values.contains_key(KEY) && voters.is_empty() {
            self.reject(KEY, "names no voter", "name 1, 3 or 5 controllers");
        }
        for (i, voter) in voters.iter().enumerate() {
            if voters[..i].iter().any(|other| other.id == voter.id) {
                self.reject(
                    KEY,
                    format!("names node {} twice", voter.id),
                    "give each controller its own `node.id`",
                );
            } else if voters[..i].iter().any(|other| other.address == voter.address) {
                self.reject(
                    KEY,
                    format!("{} is named twice", voter.address),
                    "each controller has its own address",
                );
            }
        }
        let me = voters.iter().find(|voter| voter.id == node);
        match (me, roles.controller(), advertised.get(&ListenerName::Controller)) {
            (Some(_), false, _) if self.values.contains_key("node.id") => self.reject(
                KEY,
                format!("names this node ({node}), which is not a controller"),
                "add \"controller\" to `process.roles`, or correct `node.id`",
            ),
            (Some(me), true, Some(address)) if me.address.port != address.port && address.port != 0 => self
                .reject(
                    KEY,
                    format!("has this node at {}, and its CONTROLLER listener is at {address}", me.address),
                    "make the two agree (`listeners` or `advertised.listeners`)",
                ),
            _ => {}
        }
        if !voters.is_empty() && voters.len().is_multiple_of(2) {
            warnings.push(format!(
                "{} voters survive no more failures than {}: use 1, 3 or 5",
                voters.len(),
                voters.len() - 1
            ));
        }
        voters
    }
}

/// Whether only this machine can connect, as far as that is known without resolving names.
pub fn is_loopback(address: &Address) -> bool {
    let number = address.host.parse::<IpAddr>();
    number.map_or(address.host.eq_ignore_ascii_case("localhost"), |address| {
        address.to_canonical().is_loopback()
    })
}

pub(super) const fn default_port(name: &ListenerName) -> u16 {
    match name {
        ListenerName::Kafka(_) => 9092,
        ListenerName::Grpc | ListenerName::ClientGrpc(_) => 7092,
        ListenerName::Controller => 7093,
        ListenerName::Http => 8092,
        ListenerName::SchemaRegistry => 8081,
    }
}

/// The defaults use loopback addresses: nothing is authenticated by default, so being reachable from
/// elsewhere has to be configured.
fn default_listeners(roles: Roles) -> Listeners {
    let mut listeners = Listeners::default();
    for (name, wanted) in [
        (ListenerName::KAFKA, roles.broker()),
        (ListenerName::Grpc, roles.broker()),
        (ListenerName::Controller, roles.controller()),
        (ListenerName::Http, true),
    ] {
        if wanted {
            let address = Address::new("127.0.0.1", default_port(&name));
            listeners.set(name, address);
        }
    }
    listeners
}
