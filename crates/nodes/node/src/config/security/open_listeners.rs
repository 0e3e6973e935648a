//! Refuses a config in which one listener authenticates while another admits anonymous clients merely by default. Its
//! operator expects a closed node, and any open listener grants what the password or certificate protects.

use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

use super::{CLIENT_AUTH, ListenerSecurity, PROTOCOLS, SecurityConfig};
use crate::config::address::{ListenerName, Listeners, ProtocolMapping, SecurityProtocol};
use crate::config::build::ConfigBuilder;
use crate::config::names::for_listener;
use crate::config::network::is_loopback;

type ProtocolMap = BTreeMap<ListenerName, SecurityProtocol>;

/// What a remedy needs to know of a config that was written for Kafka.
#[derive(Clone)]
pub(in crate::config) struct KafkaSyntax {
    /// How the user writes the name of a property.
    pub spell: Rc<dyn Fn(&str) -> String>,
    /// The protocol map before the translation.
    pub protocols: ProtocolMap,
    /// The user's name for CONTROLLER.
    pub controller: ListenerName,
}

/// The properties that close the open listeners, or that confirm them.
#[derive(Default)]
struct Remedy {
    protocols: ProtocolMap,
    properties: Vec<(String, &'static str)>,
}

impl ConfigBuilder {
    pub(in crate::config) fn check_open_listeners(
        &mut self,
        listeners: &Listeners,
        security: &SecurityConfig,
        has_console: bool,
    ) {
        let Some((closed, _)) =
            security.listeners.iter().find(|(name, it)| self.is_closed_by_choice(name, it))
        else {
            return;
        };
        let is_on_network =
            |name: &ListenerName| listeners.get(name).is_some_and(|address| !is_loopback(address));
        // The console admits whom GRPC admits.
        let is_reachable = |name: &ListenerName| {
            is_on_network(name)
                || (*name == ListenerName::Grpc && has_console && is_on_network(&ListenerName::Http))
        };
        // During a migration to TLS, the operator has written that plaintext clients remain.
        let is_migrating = [ListenerName::Grpc, ListenerName::Controller].iter().any(|name| {
            security.listeners.get(name).and_then(|it| it.tls.as_ref()).is_some_and(|tls| tls.plaintext_too)
        });
        let open = security.listeners.iter().filter(|(name, it)| {
            is_reachable(name)
                && self.is_open_by_default(name, it)
                && (it.protocol.has_tls() || !is_migrating)
        });
        let open: Vec<&ListenerName> = open.map(|(name, _)| name).collect();
        if open.is_empty() {
            return;
        }
        let names = Vec::from_iter(open.iter().map(|name| self.written_name(name).to_string())).join(" and ");
        let problem = format!(
            "{closed} authenticates its clients, but anybody on the network could use {names} without credentials"
        );
        let advice = format!(
            "to require authentication there too, with certificates such as those of `vltava security init`, set:\n{}\
             or, to admit anonymous clients on purpose, set:\n{}",
            self.lines(self.closing_remedy(&open, security)),
            self.lines(opening_remedy(&open, security)).trim_end()
        );
        self.report_security_gap(PROTOCOLS, problem, advice);
    }

    /// A controller's default does not count, because a config that only encrypts gets it too.
    fn is_closed_by_choice(&self, name: &ListenerName, listener: &ListenerSecurity) -> bool {
        *name != ListenerName::Http
            && (listener.protocol.has_logins()
                || (listener.needs_certificate() && self.has_client_auth(name)))
    }

    fn is_open_by_default(&self, name: &ListenerName, listener: &ListenerSecurity) -> bool {
        match (name, listener.protocol) {
            (ListenerName::Http, _) | (ListenerName::Controller, SecurityProtocol::Ssl) => false,
            (_, SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl) => false,
            (_, SecurityProtocol::Ssl) => !self.has_client_auth(name),
            // Any other name has an entry in the map, or is that of its protocol.
            (_, SecurityProtocol::Plaintext) => {
                ListenerName::ALL.contains(name) && self.protocol_property(name) != PROTOCOLS
            }
        }
    }

    pub(super) fn has_client_auth(&self, listener: &ListenerName) -> bool {
        self.values.contains_key(self.name_for(listener, CLIENT_AUTH))
    }

    fn closing_remedy(&self, open: &[&ListenerName], security: &SecurityConfig) -> Remedy {
        let is_plaintext =
            |name: &&ListenerName| security.listeners.get(*name).is_some_and(|it| !it.protocol.has_tls());
        let (mut plaintext, encrypted): (Vec<_>, Vec<_>) = open.iter().copied().partition(is_plaintext);
        // Nodes use TLS on both of their listeners, or on neither.
        let for_nodes = [&ListenerName::Grpc, &ListenerName::Controller];
        if plaintext.iter().any(|name| for_nodes.contains(name)) {
            plaintext.extend(for_nodes.into_iter().filter(is_plaintext));
        }
        let mut remedy = Remedy::default();
        for name in plaintext {
            let is_controller = *name == ListenerName::Controller;
            remedy.protocols.insert(
                name.clone(),
                if is_controller { SecurityProtocol::Ssl } else { SecurityProtocol::SaslSsl },
            );
        }
        remedy.properties.extend(encrypted.iter().map(|name| (for_listener(name, CLIENT_AUTH), "required")));
        let lacks = |names: [&str; 2]| !names.iter().any(|name| self.values.contains_key(name));
        if !remedy.protocols.is_empty() && lacks(["ssl.keystore.location", "ssl.keystore.key"]) {
            remedy.properties.push(("ssl.keystore.location".into(), "node-HOST.pem"));
        }
        if lacks(["ssl.truststore.location", "ssl.truststore.certificates"]) {
            remedy.properties.push(("ssl.truststore.location".into(), "ca.pem"));
        }
        remedy
    }

    pub(super) fn written_name<'a>(&'a self, name: &'a ListenerName) -> &'a ListenerName {
        self.kafka_syntax
            .as_ref()
            .filter(|_| *name == ListenerName::Controller)
            .map_or(name, |it| &it.controller)
    }

    /// A property with its value, in the syntax of the user's config.
    pub(super) fn assignment(&self, name: &str, plain: &str, toml: impl fmt::Debug) -> String {
        match &self.kafka_syntax {
            Some(syntax) => format!("{}={plain}", (syntax.spell)(name)),
            None => format!("{name} = {toml:?}"),
        }
    }

    /// The lines to paste. The map is complete, because it replaces the present one.
    fn lines(&self, remedy: Remedy) -> String {
        let mut lines = Vec::new();
        if !remedy.protocols.is_empty() {
            let written = self.list(PROTOCOLS);
            let written = written
                .iter()
                .filter_map(|it| ProtocolMapping::parse(it).ok())
                .map(|it| (it.name, it.protocol));
            let mut map =
                self.kafka_syntax.as_ref().map_or_else(|| written.collect(), |it| it.protocols.clone());
            map.extend(
                remedy.protocols.iter().map(|(name, protocol)| (self.written_name(name).clone(), *protocol)),
            );
            let entries =
                Vec::from_iter(map.iter().map(|(name, protocol)| format!("{name}:{}", protocol.as_str())));
            lines.push(self.assignment(PROTOCOLS, &entries.join(","), &entries));
        }
        lines.extend(remedy.properties.iter().map(|(name, value)| self.assignment(name, value, value)));
        lines.iter().map(|line| format!("    {line}\n")).collect()
    }
}

fn opening_remedy(open: &[&ListenerName], security: &SecurityConfig) -> Remedy {
    let mut remedy = Remedy::default();
    for name in open {
        match security.listeners[*name].protocol.has_tls() {
            true => remedy.properties.push((for_listener(name, CLIENT_AUTH), "none")),
            false => _ = remedy.protocols.insert((*name).clone(), SecurityProtocol::Plaintext),
        }
    }
    remedy
}
