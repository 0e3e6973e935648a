//! Addresses in config files: listeners `GRPC://HOST:PORT`, their security `NAME:PROTOCOL`, voters
//! `ID@HOST:PORT`.
//!
//! Knows nothing of sockets: a host name may not be resolvable yet.

use std::borrow::Cow;
use std::fmt;

use vltava_model::{Address, NodeId};

/// In bytes.
const NAME_MAX: usize = 64;

/// The name of a listener, which determines what it serves.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum ListenerName {
    /// Clients of Apache Kafka. There may be several such listeners, with names that the user chooses, in
    /// capitals.
    Kafka(Cow<'static, str>),
    /// Clients and other brokers.
    Grpc,
    /// gRPC clients, but not other brokers. There may be several, with the names in `grpc.listener.names`.
    ClientGrpc(Cow<'static, str>),
    /// Other controllers, and brokers.
    Controller,
    /// Health, metrics and the console.
    Http,
    /// The schema registry's REST API.
    SchemaRegistry,
}

impl ListenerName {
    /// The listener for Kafka clients that exists by default.
    pub const KAFKA: Self = Self::Kafka(Cow::Borrowed("KAFKA"));

    /// The predefined names, in the order in which they are shown.
    pub const ALL: [Self; 5] = [Self::KAFKA, Self::Grpc, Self::Controller, Self::Http, Self::SchemaRegistry];

    /// As written in `listeners`.
    pub fn as_str(&self) -> &str {
        match self {
            Self::Kafka(name) | Self::ClientGrpc(name) => name,
            Self::Grpc => "GRPC",
            Self::Controller => "CONTROLLER",
            Self::Http => "HTTP",
            Self::SchemaRegistry => vltava_model::schema_registry::LISTENER,
        }
    }

    /// As registered in the cluster's metadata.
    pub fn endpoint_name(&self) -> &str {
        match self {
            Self::SchemaRegistry => vltava_model::schema_registry::ENDPOINT,
            name => name.as_str(),
        }
    }

    pub const fn is_kafka(&self) -> bool {
        matches!(self, Self::Kafka(_))
    }

    pub const fn is_client_grpc(&self) -> bool {
        matches!(self, Self::ClientGrpc(_))
    }

    /// Reads a name in any case.
    pub fn parse(text: &str) -> Result<Self, String> {
        let is_legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.');
        if text.is_empty() || text.len() > NAME_MAX || !text.chars().all(is_legal) {
            return Err(format!(
                "`{text}` is not a valid listener name: write up to {NAME_MAX} letters, digits, `_`, `-` and `.`"
            ));
        }
        let name = text.to_ascii_uppercase();
        let known = Self::ALL.into_iter().find(|known| known.as_str() == name);
        Ok(known.unwrap_or(Self::Kafka(name.into())))
    }
}

impl fmt::Display for ListenerName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// How the connections of a listener are secured: Kafka's `security.protocol`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SecurityProtocol {
    /// Without encryption or login.
    Plaintext,
    /// With TLS.
    Ssl,
    /// Clients log in, without encryption.
    SaslPlaintext,
    /// Clients log in, with TLS.
    SaslSsl,
}

impl SecurityProtocol {
    pub const ALL: [Self; 4] = [Self::Plaintext, Self::Ssl, Self::SaslPlaintext, Self::SaslSsl];

    /// As written in `listener.security.protocol.map`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Plaintext => "PLAINTEXT",
            Self::Ssl => "SSL",
            Self::SaslPlaintext => "SASL_PLAINTEXT",
            Self::SaslSsl => "SASL_SSL",
        }
    }

    pub const fn has_tls(self) -> bool {
        matches!(self, Self::Ssl | Self::SaslSsl)
    }

    pub const fn has_logins(self) -> bool {
        matches!(self, Self::SaslPlaintext | Self::SaslSsl)
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|known| known.as_str().eq_ignore_ascii_case(text))
    }
}

/// An entry of `listener.security.protocol.map`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ProtocolMapping {
    pub name: ListenerName,
    pub protocol: SecurityProtocol,
}

impl ProtocolMapping {
    /// Reads `NAME:PROTOCOL`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (name, protocol) = text
            .split_once(':')
            .ok_or_else(|| format!("`{text}` is not of the form NAME:PROTOCOL, as in EXTERNAL:PLAINTEXT"))?;
        let protocol = SecurityProtocol::parse(protocol.trim()).ok_or_else(|| {
            let all = SecurityProtocol::ALL.map(SecurityProtocol::as_str).join(", ");
            format!("`{protocol}` in `{text}` is not a security protocol: choose from {all}")
        })?;
        Ok(Self { name: ListenerName::parse(name.trim())?, protocol })
    }

    /// The protocol of a listener without an entry. As in Kafka, a listener named like a protocol uses that
    /// protocol.
    pub fn default_protocol(name: &ListenerName) -> Option<SecurityProtocol> {
        match name {
            name if ListenerName::ALL.contains(name) => Some(SecurityProtocol::Plaintext),
            name => SecurityProtocol::parse(name.as_str()),
        }
    }
}

/// One entry of `listeners` or `advertised.listeners`.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Listener {
    pub name: ListenerName,
    pub address: Address,
}

impl Listener {
    /// Reads `NAME://HOST:PORT`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (name, address) = text.split_once("://").ok_or_else(|| {
            format!("`{text}` is not of the form NAME://HOST:PORT, as in GRPC://127.0.0.1:7092")
        })?;
        Ok(Self { name: ListenerName::parse(name)?, address: Address::parse(address)? })
    }
}

impl fmt::Display for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", self.name, self.address)
    }
}

/// The listeners of a node, at most one for each name.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Listeners {
    entries: Vec<Listener>,
}

impl Listeners {
    /// Collects listeners. The error names the first duplicate.
    pub fn new(entries: Vec<Listener>) -> Result<Self, String> {
        let mut listeners = Self::default();
        for entry in entries {
            if let Some(first) = listeners.entry(&entry.name) {
                return Err(format!("{} is there twice: `{first}` and `{entry}`", entry.name));
            }
            listeners.entries.push(entry);
        }
        Ok(listeners)
    }

    /// The address of a listener, if the node has one of that name.
    pub fn get(&self, name: &ListenerName) -> Option<&Address> {
        self.entry(name).map(|entry| &entry.address)
    }

    /// Sets or replaces the address of a listener, for example with the port that the system chose.
    pub fn set(&mut self, name: ListenerName, address: Address) {
        match self.entries.iter_mut().find(|entry| entry.name == name) {
            Some(entry) => entry.address = address,
            None => self.entries.push(Listener { name, address }),
        }
    }

    pub fn remove(&mut self, name: &ListenerName) {
        self.entries.retain(|entry| entry.name != *name);
    }

    /// All listeners, in the order of the file.
    pub fn iter(&self) -> impl Iterator<Item = &Listener> {
        self.entries.iter()
    }

    /// The names of the listeners for Kafka clients.
    pub fn kafka(&self) -> impl Iterator<Item = &ListenerName> {
        self.entries.iter().map(|entry| &entry.name).filter(|name| name.is_kafka())
    }

    /// The names of the listeners that are only for gRPC clients.
    pub fn client_grpc(&self) -> impl Iterator<Item = &ListenerName> {
        self.entries.iter().map(|entry| &entry.name).filter(|name| name.is_client_grpc())
    }

    fn entry(&self, name: &ListenerName) -> Option<&Listener> {
        self.entries.iter().find(|entry| entry.name == *name)
    }
}

/// A voter of the controller quorum: `ID@HOST:PORT`, with the address of its CONTROLLER listener.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Voter {
    /// Its `node.id`.
    pub id: NodeId,
    /// The address of its CONTROLLER listener.
    pub address: Address,
}

impl Voter {
    /// Reads `ID@HOST:PORT`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let form = || format!("`{text}` is not of the form ID@HOST:PORT, as in 1@127.0.0.1:7093");
        let (id, address) = text.split_once('@').ok_or_else(form)?;
        let id: u32 = id.parse().map_err(|_| form())?;
        let address = Address::parse(address)?;
        if address.is_wildcard() || address.port == 0 {
            return Err(format!(
                "`{text}`: other nodes must be able to connect to it: name a host and a port"
            ));
        }
        Ok(Self { id: NodeId::new(id), address })
    }
}

impl fmt::Display for Voter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.id, self.address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listeners_have_names_once_each() {
        let grpc = Listener::parse("grpc://h:1").unwrap();
        assert_eq!(grpc.to_string(), "GRPC://h:1");
        assert_eq!(Listener::parse("kafka://h:1").unwrap().name, ListenerName::KAFKA);
        assert_eq!(Listener::parse("inside://h:1").unwrap().to_string(), "INSIDE://h:1");
        assert!(Listener::parse("in side://h:1").unwrap_err().contains("is not a valid listener name"));
        assert!(Listener::parse("h:1").unwrap_err().contains("NAME://HOST:PORT"));
        let twice = Listeners::new(vec![grpc.clone(), Listener::parse("GRPC://h:2").unwrap()]).unwrap_err();
        assert!(twice.contains("GRPC is there twice"), "{twice}");
        let mut listeners = Listeners::new(vec![grpc]).unwrap();
        listeners.set(ListenerName::Grpc, Address::new("h", 5));
        assert_eq!(listeners.get(&ListenerName::Grpc), Some(&Address::new("h", 5)));
        assert_eq!(listeners.get(&ListenerName::Http), None);
    }

    #[test]
    fn listeners_are_secured_by_entry_or_by_name() {
        let entry = ProtocolMapping::parse("external:sasl_ssl").unwrap();
        assert_eq!((entry.name.as_str(), entry.protocol), ("EXTERNAL", SecurityProtocol::SaslSsl));
        assert!(ProtocolMapping::parse("EXTERNAL").unwrap_err().contains("NAME:PROTOCOL"));
        assert!(ProtocolMapping::parse("EXTERNAL:TLS").unwrap_err().contains("PLAINTEXT, SSL"));
        let default_protocol = |name| ProtocolMapping::default_protocol(&ListenerName::parse(name).unwrap());
        assert_eq!(default_protocol("GRPC"), Some(SecurityProtocol::Plaintext));
        assert_eq!(default_protocol("SSL"), Some(SecurityProtocol::Ssl));
        assert_eq!(default_protocol("EXTERNAL"), None);
    }

    #[test]
    fn voters_need_a_reachable_address() {
        assert_eq!(Voter::parse("3@[::1]:7093").unwrap().to_string(), "3@[::1]:7093");
        for text in ["1", "x@h:1", "1@0.0.0.0:1", "1@h:0", "-1@h:1"] {
            assert!(Voter::parse(text).is_err(), "{text}");
        }
    }
}
