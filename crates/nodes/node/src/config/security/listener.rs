//! The security of one listener. Its own properties (`listener.name.external.ssl.client.auth`) have
//! precedence over the general ones.

use vltava_security::principal::MappingRules;
use vltava_security::sasl::Mechanism;
use vltava_transport::{ClientAuth, Pem, ServerTlsOptions, StorePasswords};

use super::tokens::JWKS_URL;
use super::{CLIENT_AUTH, KerberosConfig, MAPPING_RULES, PROTOCOLS, PasswordUser, TokensConfig};
use crate::config::address::{ListenerName, SecurityProtocol};
use crate::config::build::ConfigBuilder;
use crate::config::names;

/// The security of a listener.
#[derive(Clone, Debug)]
pub struct ListenerSecurity {
    /// As in `listener.security.protocol.map`.
    pub protocol: SecurityProtocol,
    /// Its certificate, and the authorities for those of clients. Set if the protocol has TLS.
    pub tls: Option<ServerTlsOptions>,
    /// How clients can log in. Not empty if the protocol has logins, otherwise empty.
    pub mechanisms: Vec<Mechanism>,
    /// Set on a Kafka listener with GSSAPI.
    pub kerberos: Option<KerberosConfig>,
    /// `None` if tokens are refused.
    pub tokens: Option<TokensConfig>,
    /// `sasl.server.users`.
    pub users: Vec<PasswordUser>,
    /// Maps names in certificates to users.
    pub names: MappingRules,
}

impl ListenerSecurity {
    pub fn needs_certificate(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.client_auth == ClientAuth::Required)
    }
}

impl ConfigBuilder {
    pub(super) fn listener_security(
        &mut self,
        listener: &ListenerName,
        protocol: SecurityProtocol,
        warnings: &mut Vec<String>,
    ) -> ListenerSecurity {
        self.check_protocol(listener, protocol);
        let rules = self.text(self.name_for(listener, MAPPING_RULES));
        let users = self.list(self.name_for(listener, "sasl.server.users"));
        let tls = if protocol.has_tls() { self.server_tls(listener, protocol, warnings) } else { None };
        let client_auth = self.name_for(listener, CLIENT_AUTH);
        let asks_for_certificate =
            client_auth != CLIENT_AUTH && self.text(client_auth).as_deref() == Some("required");
        if asks_for_certificate && !protocol.has_tls() {
            let problem =
                format!("{listener} uses {}, so its clients need no certificate", protocol.as_str());
            self.report_security_gap(
                client_auth,
                problem,
                format!("give it TLS in `{PROTOCOLS}`, or remove this"),
            );
        }
        let mechanisms =
            if protocol.has_logins() { self.mechanisms(listener, protocol, warnings) } else { Vec::new() };
        ListenerSecurity {
            protocol,
            users: users.iter().filter_map(|user| PasswordUser::parse(user)).collect(),
            tls,
            tokens: self.tokens(listener),
            kerberos: self.kerberos(listener, &mechanisms),
            mechanisms,
            // Invalid rules were reported already.
            names: rules.and_then(|rules| rules.parse().ok()).unwrap_or_default(),
        }
    }

    /// Reports protocols that a listener does not support.
    fn check_protocol(&mut self, listener: &ListenerName, protocol: SecurityProtocol) {
        let (reason, advice) = match listener {
            ListenerName::Controller if protocol.has_logins() => (
                "only nodes connect there, and they authenticate with certificates, not SASL",
                "CONTROLLER:SSL",
            ),
            ListenerName::Grpc if protocol == SecurityProtocol::SaslPlaintext => {
                ("nodes connect there, too, and their certificates require TLS", "GRPC:SASL_SSL")
            }
            ListenerName::Http if protocol.has_logins() => {
                ("it takes PLAINTEXT or SSL; `metrics.anonymous.enable = false` asks for logins", "HTTP:SSL")
            }
            _ => return,
        };
        let key = self.protocol_property(listener);
        let problem = format!("{listener} is to use {}: {reason}", protocol.as_str());
        self.reject(key, problem, format!("write \"{advice}\""));
    }

    /// `None` without a keystore.
    fn server_tls(
        &mut self,
        listener: &ListenerName,
        protocol: SecurityProtocol,
        warnings: &mut Vec<String>,
    ) -> Option<ServerTlsOptions> {
        let keystore = self.keystore(listener)?;
        let truststore = self.truststore(listener);
        let (client_auth, key) = self.client_auth(listener, protocol);
        if client_auth != ClientAuth::None && truststore.is_none() {
            let problem = "clients' certificates can't be checked without a truststore";
            let advice = format!(
                "name a PEM file with those of their authorities, as in `{}`",
                self.assignment("ssl.truststore.location", "ca.pem", "ca.pem")
            );
            if self.has_client_auth(listener) || *listener != ListenerName::Controller {
                self.reject(key, problem, advice);
            } else {
                let opening = names::for_listener(self.written_name(listener), CLIENT_AUTH);
                let opening = self.assignment(&opening, "none", "none");
                self.report_security_gap(
                    key,
                    problem,
                    format!("{advice}, or admit anybody to CONTROLLER with `{opening}`"),
                );
            }
        }
        let plaintext_too = self.accepts_plaintext(listener);
        if plaintext_too {
            warnings.push(format!(
                "{listener} also accepts connections without TLS: remove `ssl.plaintext.enable` once \
                 nothing needs them"
            ));
        }
        Some(ServerTlsOptions { keystore, truststore, client_auth, plaintext_too })
    }

    /// Whether clients need certificates, and the property that determines it.
    fn client_auth(&self, listener: &ListenerName, protocol: SecurityProtocol) -> (ClientAuth, &'static str) {
        let key = self.name_for(listener, CLIENT_AUTH);
        let auth = match self.text(key).as_deref() {
            Some("required") => ClientAuth::Required,
            Some("requested") => ClientAuth::Requested,
            _ => ClientAuth::None,
        };
        match listener {
            _ if key != CLIENT_AUTH => (auth, key),
            // Whoever connects there can change the cluster's metadata.
            ListenerName::Controller if !self.has_client_auth(listener) => (ClientAuth::Required, PROTOCOLS),
            // Nodes have no other way to authenticate.
            ListenerName::Grpc if protocol.has_logins() => (ClientAuth::Requested, PROTOCOLS),
            // As on GRPC, a client may present a certificate instead of a password.
            ListenerName::ClientGrpc(_) if protocol.has_logins() && auth != ClientAuth::None => {
                (ClientAuth::Requested, key)
            }
            // As in Kafka: a client with a password needs no certificate only because other listeners ask for
            // one.
            _ if protocol.has_logins() => (ClientAuth::None, key),
            // Health checks have no certificate.
            ListenerName::Http if auth == ClientAuth::Required => (ClientAuth::Requested, key),
            _ => (auth, key),
        }
    }

    /// Whether a listener with TLS also accepts plaintext connections. The general value is only for
    /// listeners between nodes, while a cluster changes to TLS.
    pub(super) fn accepts_plaintext(&self, listener: &ListenerName) -> bool {
        const KEY: &str = "ssl.plaintext.enable";
        let key = self.name_for(listener, KEY);
        let is_for_nodes = matches!(listener, ListenerName::Grpc | ListenerName::Controller);
        self.boolean(key).unwrap_or_default() && (key != KEY || is_for_nodes)
    }

    fn mechanisms(
        &mut self,
        listener: &ListenerName,
        protocol: SecurityProtocol,
        warnings: &mut Vec<String>,
    ) -> Vec<Mechanism> {
        let key = self.name_for(listener, "sasl.enabled.mechanisms");
        let mechanisms = Mechanism::parse_list(&self.list(key).join(",")).unwrap_or_default();
        if mechanisms.is_empty() {
            self.reject(
                key,
                format!("is empty, so no client could authenticate on {listener}"),
                "write at least one, as in [\"SCRAM-SHA-512\"]",
            );
        }
        if mechanisms.contains(&Mechanism::OAuthBearer)
            && !self.values.contains_key(self.name_for(listener, JWKS_URL))
        {
            self.reject(
                key,
                "has OAUTHBEARER, and there are no keys to check tokens with",
                format!("set `{JWKS_URL}` to those of the identity provider"),
            );
        }
        if mechanisms.contains(&Mechanism::Plain) && !protocol.has_tls() {
            warnings.push(format!(
                "{listener} accepts passwords without encryption (PLAIN): use SASL_SSL, or remove PLAIN \
                 from `{key}`"
            ));
        }
        mechanisms
    }

    /// The node's private key with its certificates.
    pub(super) fn keystore(&mut self, listener: &ListenerName) -> Option<Pem> {
        const FILE: &str = "ssl.keystore.location";
        const KEY: &str = "ssl.keystore.key";
        const CHAIN: &str = "ssl.keystore.certificate.chain";
        match self.set_for(listener, [FILE, KEY, CHAIN]) {
            [None, None, None] => return None,
            [Some(file), None, None] => {
                let passwords = StorePasswords {
                    store: self.text(self.name_for(listener, "ssl.keystore.password")),
                    key: self.text(self.name_for(listener, "ssl.key.password")),
                };
                return self.path(file).map(|path| Pem::file(path, passwords));
            }
            [Some(_), Some(text), _] | [Some(_), None, Some(text)] => {
                self.reject(text, format!("says the same as `{FILE}`"), "keep one of the two");
            }
            [None, Some(key), None] => self.reject(key, "has no certificate", format!("add `{CHAIN}`")),
            [None, None, Some(chain)] => self.reject(chain, "has no private key", format!("add `{KEY}`")),
            [None, Some(key), Some(chain)] => {
                let [key, chain] = [key, chain].map(|name| self.text(name).unwrap_or_default());
                return Some(Pem::Text(format!("{key}\n{chain}")));
            }
        }
        // This was reported already: any value will do.
        Some(Pem::Text(String::new()))
    }

    /// The authorities that sign the certificates of others.
    pub(super) fn truststore(&mut self, listener: &ListenerName) -> Option<Pem> {
        const FILE: &str = "ssl.truststore.location";
        match self.set_for(listener, [FILE, "ssl.truststore.certificates"]) {
            [None, None] => None,
            [Some(file), None] => self.store_file(file, self.name_for(listener, "ssl.truststore.password")),
            [None, Some(text)] => Some(Pem::Text(self.text(text).unwrap_or_default())),
            [Some(_), Some(text)] => {
                self.reject(text, format!("says the same as `{FILE}`"), "keep one of the two");
                Some(Pem::Text(String::new()))
            }
        }
    }

    /// How users can log in to see `/metrics`. They send passwords and tokens with each request, like gRPC
    /// clients.
    pub(super) fn metrics_mechanisms(&self) -> Vec<Mechanism> {
        let key = self.name_for(&ListenerName::Http, "sasl.enabled.mechanisms");
        // An invalid list was reported already.
        Mechanism::parse_list(&self.list(key).join(",")).unwrap_or_default()
    }

    /// A store with one password, by the names of the two properties.
    pub(in crate::config) fn store_file(&self, location: &str, password: &str) -> Option<Pem> {
        Some(Pem::file(self.path(location)?, StorePasswords { store: self.text(password), key: None }))
    }

    /// The name under which a property is set for a listener: its own, or the general one.
    pub(super) fn name_for(&self, listener: &ListenerName, name: &'static str) -> &'static str {
        let [set] = self.set_for(listener, [name]);
        set.unwrap_or(name)
    }

    /// The names under which related properties are set: those of the listener if it has any of them,
    /// otherwise the general ones.
    fn set_for<const N: usize>(&self, listener: &ListenerName, all: [&str; N]) -> [Option<&'static str>; N] {
        let set = |name: &str| self.values.get_key_value(name).map(|(name, _)| *name);
        let own = all.map(|name| set(&names::for_listener(listener, name)));
        match own.iter().any(Option::is_some) {
            true => own,
            false => all.map(set),
        }
    }
}
