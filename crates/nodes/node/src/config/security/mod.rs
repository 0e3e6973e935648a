//! Settings for security: encryption, logins and permissions.
//!
//! `security/listener.rs` reads the security of each listener, `security/nodes.rs` that of connections
//! between nodes. Keys and certificates are not opened here, because their files may change while the node
//! runs.

mod kerberos;
mod listener;
mod nodes;
mod open_listeners;
#[cfg(test)]
mod tests;
mod tokens;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use vltava_model::configs::nearest;
use vltava_security::principal::{Principal, super_users};
use vltava_security::sasl::Mechanism;
use vltava_security::sasl::{MAX_NAME, MAX_PASSWORD};
use vltava_transport::ClientTlsOptions;
use zeroize::Zeroizing;

pub use self::kerberos::KerberosConfig;
pub use self::listener::ListenerSecurity;
pub(super) use self::open_listeners::KafkaSyntax;
pub(super) use self::tokens::NODE_RULE_START;
pub use self::tokens::TokensConfig;
use super::address::{ListenerName, Listeners, SecurityProtocol};
use super::build::ConfigBuilder;
use super::names;
use super::property::Value;

const PROTOCOLS: &str = "listener.security.protocol.map";
const CLIENT_AUTH: &str = "ssl.client.auth";
const MAPPING_RULES: &str = "ssl.principal.mapping.rules";

#[derive(Clone, Debug)]
pub struct SecurityConfig {
    pub listeners: BTreeMap<ListenerName, ListenerSecurity>,
    /// TLS for connections to other nodes; `None` without TLS.
    pub dialing: Option<ClientTlsOptions>,
    /// Whether access control lists are checked: `authorizer.class.name` is set.
    pub authorizer: bool,
    /// `super.users`.
    pub super_users: BTreeSet<Principal>,
    /// `allow.everyone.if.no.acl.found`.
    pub allow_if_no_acl: bool,
    /// `metrics.anonymous.enable`.
    pub metrics_open: bool,
    /// How users log in to see `/metrics`: `sasl.enabled.mechanisms`.
    pub metrics_mechanisms: Vec<Mechanism>,
    /// `connections.max.reauth.ms`; `None` if a login lasts as long as the connection.
    pub session_max: Option<Duration>,
    /// `audit.log.allowed.enable`.
    pub audit_allowed: bool,
    /// `quota.window.num`; at least 1.
    pub quota_window_count: u32,
    /// `quota.window.size.seconds`; at least one second.
    pub quota_window: Duration,
    /// A user that the first start of the cluster creates.
    pub first_user: Option<PasswordUser>,
}

impl SecurityConfig {
    fn schema_registry_warning(&self) -> Option<&'static str> {
        let registry = self.listeners.get(&ListenerName::SchemaRegistry)?;
        let is_usable =
            registry.mechanisms.iter().any(|it| matches!(it, Mechanism::Plain | Mechanism::OAuthBearer));
        (registry.protocol.has_logins() && !is_usable).then_some(
            "no password is accepted on SCHEMA_REGISTRY, because HTTP has no SCRAM: add PLAIN to \
             `listener.name.schema_registry.sasl.enabled.mechanisms`",
        )
    }
}

/// A user whose password is in the config file.
#[derive(Clone, PartialEq, Eq)]
pub struct PasswordUser {
    /// The user's name, without `User:`.
    pub name: String,
    pub password: Zeroizing<String>,
}

impl PasswordUser {
    /// Reads `NAME:PASSWORD`.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (name, password) = text.split_once(':')?;
        let is_valid = (1..=MAX_NAME).contains(&name.len())
            && (1..=MAX_PASSWORD).contains(&password.len())
            && Principal::user(name) != Principal::anonymous();
        is_valid.then(|| Self { name: name.to_owned(), password: Zeroizing::new(password.to_owned()) })
    }
}

impl fmt::Debug for PasswordUser {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PasswordUser({:?})", self.name)
    }
}

impl ConfigBuilder {
    pub(super) fn security(
        &mut self,
        listeners: &Listeners,
        protocols: &BTreeMap<ListenerName, SecurityProtocol>,
        warnings: &mut Vec<String>,
    ) -> SecurityConfig {
        self.check_names(protocols);
        let mut secured = BTreeMap::new();
        for listener in listeners.iter() {
            let protocol = protocols.get(&listener.name).copied();
            // A missing protocol was reported already: any value will do.
            let protocol = protocol.unwrap_or(SecurityProtocol::Plaintext);
            secured.insert(listener.name.clone(), self.listener_security(&listener.name, protocol, warnings));
        }
        self.check_keystores(&secured);
        self.check_prefixes(&secured);
        self.check_mapped_names(&secured);
        let http = secured.get(&ListenerName::Http).map(|http| http.protocol);
        let is_open = http != Some(SecurityProtocol::Ssl)
            && !secured.values().any(|listener| listener.protocol.has_logins());
        let config = SecurityConfig {
            dialing: self.dialing(&secured),
            authorizer: self.text("authorizer.class.name").is_some(),
            super_users: super_users(&self.text("super.users").unwrap_or_default()).unwrap_or_default(),
            allow_if_no_acl: self.boolean("allow.everyone.if.no.acl.found").unwrap_or_default(),
            metrics_open: self.boolean("metrics.anonymous.enable").unwrap_or(is_open),
            metrics_mechanisms: self.metrics_mechanisms(),
            session_max: Some(self.millis("connections.max.reauth.ms")).filter(|max| !max.is_zero()),
            audit_allowed: self.boolean("audit.log.allowed.enable").unwrap_or_default(),
            quota_window_count: u32::try_from(self.integer("quota.window.num")).unwrap_or(1),
            quota_window: Duration::from_secs(self.unsigned("quota.window.size.seconds")),
            first_user: self.first_user(),
            listeners: secured,
        };
        self.check_node_permissions(&config, warnings);
        warnings.extend(config.schema_registry_warning().map(str::to_owned));
        if !config.metrics_open && http == Some(SecurityProtocol::Plaintext) {
            warnings.push(
                "`/metrics` requires authentication, and HTTP accepts credentials without encryption: let \
                 HTTP use SSL (`listener.security.protocol.map`), or set `metrics.anonymous.enable = true`"
                    .into(),
            );
        }
        config
    }

    pub(super) fn boolean(&self, name: &str) -> Option<bool> {
        match self.value(name) {
            Some(Value::Boolean(value)) => Some(value),
            _ => None,
        }
    }

    /// A value for an unknown listener would have no effect.
    fn check_names(&mut self, protocols: &BTreeMap<ListenerName, SecurityProtocol>) {
        for name in self.values.keys().copied().collect::<Vec<_>>() {
            let Some(listener) = names::listener(name) else { continue };
            if ListenerName::ALL.contains(&listener)
                || protocols.contains_key(&self.listener_name(listener.clone()))
            {
                continue;
            }
            let known = ListenerName::ALL.iter().chain(protocols.keys()).map(ListenerName::as_str);
            let advice = match nearest(listener.as_str(), known) {
                Some(meant) => format!("did you mean `listener.name.{}.…`?", meant.to_ascii_lowercase()),
                None => "add it to `listeners`, or leave this out".into(),
            };
            self.reject(name, format!("there is no listener {listener}"), advice);
        }
    }

    /// Usually all listeners lack the same keystore, which is reported once.
    fn check_keystores(&mut self, listeners: &BTreeMap<ListenerName, ListenerSecurity>) {
        let lacks =
            listeners.iter().filter(|(_, listener)| listener.protocol.has_tls() && listener.tls.is_none());
        let lacking: Vec<&ListenerName> = lacks.map(|(name, _)| name).collect();
        let Some(first) = lacking.first() else { return };
        let all = lacking.iter().map(|name| name.as_str()).collect::<Vec<_>>().join(", ");
        let key = self.protocol_property(first);
        self.reject(
            key,
            format!("TLS requires a private key and a certificate, and there are none for {all}"),
            "set `ssl.keystore.location` to a PEM file with both: `vltava security init` creates them",
        );
    }

    /// The property that determines the protocol of a listener: its entry in the map, or its name.
    fn protocol_property(&self, listener: &ListenerName) -> &'static str {
        let name_of =
            |entry: &String| entry.split(':').next().and_then(|name| ListenerName::parse(name.trim()).ok());
        match self.list(PROTOCOLS).iter().filter_map(name_of).any(|name| name.as_str() == listener.as_str()) {
            true => PROTOCOLS,
            false => "listeners",
        }
    }

    fn first_user(&mut self) -> Option<PasswordUser> {
        const NAME: &str = "first.user.name";
        const PASSWORD: &str = "first.user.password";
        let (name, password) = match (self.text(NAME), self.text(PASSWORD)) {
            (Some(name), Some(password)) => (name, Zeroizing::new(password)),
            (None, None) => return None,
            (Some(_), None) => {
                self.reject(NAME, "has no password", format!("add `{PASSWORD}`"));
                return None;
            }
            (None, Some(_)) => {
                self.reject(PASSWORD, "has no name with it", format!("add `{NAME}`"));
                return None;
            }
        };
        if name.is_empty() || name.len() > MAX_NAME {
            self.reject(NAME, "is not a valid user name", format!("write 1 to {MAX_NAME} bytes"));
        }
        if password.is_empty() || password.len() > MAX_PASSWORD {
            self.reject(PASSWORD, "is no password", format!("write 1 to {MAX_PASSWORD} bytes"));
        }
        Some(PasswordUser { name, password })
    }
}
