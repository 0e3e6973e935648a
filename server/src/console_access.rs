//! How the console of this node connects to brokers: with the login of its user, or without one where the
//! gRPC listener accepts everybody. The node's own certificate only ever vouches for the address of a user
//! with a login: alone, it would give the user the node's permissions.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use vltava_client::{Client, ClientError, ClientOptions, Security};
use vltava_console::{ChangePolicy, Login, Options, Settings};
use vltava_metadata::{BrokerState, Image};
use vltava_model::ErrorCode;
use vltava_node::config::{Address, Config, ListenerName, ListenerSecurity, SecurityConfig, in_own_unit};
use vltava_node::http::Peer;
use vltava_schemas::{Decoder, Priority, RegistryOptions};
use vltava_security::sasl::Mechanism;
use vltava_transport::ClientAuth;
use vltava_transport::ClientTlsOptions;

use super::security::SecurityError;

/// For requests to brokers. The console itself has a shorter limit, except for records.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

pub struct ConsoleAccess {
    /// The node's settings for outgoing connections, without its certificate.
    security: Security,
    /// The same with the certificate. Set if there are ACLs, with which brokers verify every login.
    as_node: Option<Security>,
    login: LoginPolicy,
}

/// What the brokers' gRPC listener requires.
#[derive(Clone, PartialEq, Eq, Debug)]
enum LoginPolicy {
    NoLogin,
    /// A password or a token.
    Required,
    /// Unknown to this node, which has no gRPC listener.
    Unknown,
    /// A login that the console does not support, with the explanation.
    Unsupported(String),
}

impl ConsoleAccess {
    /// `None` if this node does not serve the console. Reads truststores, which blocks.
    pub fn open(config: &Config) -> Result<Option<Self>, SecurityError> {
        if !config.console {
            return Ok(None);
        }
        let secure = |tls: Option<ClientTlsOptions>| match tls {
            Some(tls) => Security::tls_with_stores(tls),
            // The cluster has no encryption, so its network counts as trusted.
            None => Ok(Security::trusted_network()),
        };
        let dialing = &config.security.dialing;
        Ok(Some(Self {
            security: secure(dialing.clone().map(|tls| ClientTlsOptions { keystore: None, ..tls }))?,
            as_node: config.security.authorizer.then(|| secure(dialing.clone())).transpose()?,
            login: login_policy(&config.security),
        }))
    }

    fn security_for(&self, login: Option<&Login>, address: Option<IpAddr>) -> Result<Security, ClientError> {
        match (&self.as_node, login, address) {
            (Some(as_node), Some(_), Some(address)) if self.login == LoginPolicy::Required => {
                Ok(self.login.apply(as_node.clone(), login)?.for_browser_at(address))
            }
            _ => self.login.apply(self.security.clone(), login),
        }
    }

    /// `image` returns the controller's newest metadata, from which a node without a broker gets the brokers'
    /// addresses.
    pub fn options(
        self,
        config: &Config,
        image: impl Fn() -> Option<Arc<Image>> + Send + Sync + 'static,
    ) -> Options {
        let hosts = config.advertised.iter().map(|listener| listener.address.host.clone()).collect();
        let own = config.advertised.get(&ListenerName::Grpc).map(ToString::to_string);
        let connect = move |login: Option<&Login>, address| {
            let security = self.security_for(login, address)?;
            let servers = match &own {
                Some(own) => vec![own.clone()],
                None => image().map(|image| brokers(&image)).unwrap_or_default(),
            };
            if servers.is_empty() {
                return Err(ClientError::new(ErrorCode::BrokerNotAvailable, "no broker is known yet"));
            }
            Client::secured(ClientOptions { servers, request_timeout: REQUEST_TIMEOUT }, security)
        };
        let settings = Settings {
            node_id: config.node_id.get(),
            cluster_name: config.console_cluster_name.clone(),
            changes: match config.console_changes {
                None => ChangePolicy::AfterLogin,
                Some(true) => ChangePolicy::Always,
                Some(false) => ChangePolicy::Never,
            },
            config_value: in_own_unit,
            on_thread_start: vltava_threads::make_thread_preemptible,
            browser_address: Peer::address_of,
            decoder: Some(Arc::new(Decoder::new(registry_options(config), Priority::Background))),
        };
        Options { hosts, connect: Box::new(connect), settings }
    }
}

/// Where browsers find this node's console; `None` if it serves none. A listener on every interface is found
/// at the host of the gRPC listener.
pub fn address(config: &Config) -> Option<Address> {
    let http = config.advertised.get(&ListenerName::Http).filter(|_| config.console)?;
    let named = if http.is_wildcard() { config.advertised.get(&ListenerName::Grpc)? } else { http };
    Some(Address::new(named.host.clone(), http.port))
}

fn registry_options(config: &Config) -> Option<RegistryOptions> {
    let registry = config.schema_registry.clone()?;
    Some(RegistryOptions {
        urls: registry.urls,
        user_info: registry.user_info.as_deref().cloned(),
        truststore: registry.truststore,
        keystore: registry.keystore,
        proxy: registry.proxy,
    })
}

fn login_policy(config: &SecurityConfig) -> LoginPolicy {
    let Some(ListenerSecurity { tls, mechanisms, .. }) = config.listeners.get(&ListenerName::Grpc) else {
        return if config.authorizer { LoginPolicy::Required } else { LoginPolicy::Unknown };
    };
    if tls.as_ref().is_some_and(|tls| tls.client_auth == ClientAuth::Required) {
        let why = "the GRPC listener requires client certificates, which the console cannot present for \
                   its users: enable SASL there (`GRPC:SASL_SSL` in `listener.security.protocol.map`)";
        return LoginPolicy::Unsupported(why.into());
    }
    if !mechanisms.is_empty()
        && !mechanisms.iter().any(|it| matches!(it, Mechanism::Plain | Mechanism::OAuthBearer))
    {
        let why = "nobody can log in to the console: PLAIN is not among the `sasl.enabled.mechanisms` of the GRPC listener, nor is OAUTHBEARER";
        return LoginPolicy::Unsupported(why.into());
    }
    if config.authorizer || !mechanisms.is_empty() { LoginPolicy::Required } else { LoginPolicy::NoLogin }
}

impl LoginPolicy {
    /// Adds the user's login to the connection settings.
    fn apply(&self, security: Security, login: Option<&Login>) -> Result<Security, ClientError> {
        let unknown = |why: String| ClientError::new(ErrorCode::SaslAuthenticationFailed, why);
        match (self, login) {
            (Self::Unsupported(why), _) => {
                Err(ClientError::new(ErrorCode::UnsupportedSaslMechanism, why.clone()))
            }
            (Self::Required, None) => Err(unknown("log in with a user's name and password".into())),
            // A login that is not required may be meant for a proxy: it is not sent to brokers.
            (Self::NoLogin, _) | (Self::Unknown, None) => Ok(security),
            (Self::Required | Self::Unknown, Some(Login::Token(token))) => {
                security.with_token(token).map_err(|error| unknown(error.to_string()))
            }
            (Self::Required | Self::Unknown, Some(Login::Password { user, password })) => {
                security.with_password(user, password).map_err(|error| unknown(error.to_string()))
            }
        }
    }
}

/// The addresses of brokers, with active ones first.
fn brokers(image: &Image) -> Vec<String> {
    let mut brokers: Vec<_> = image.brokers().collect();
    brokers.sort_by_key(|broker| broker.state != BrokerState::Active);
    let endpoints = brokers.iter().filter_map(|broker| broker.endpoint(ListenerName::Grpc.as_str()));
    endpoints.map(|endpoint| endpoint.address().to_string()).collect()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    const TLS: &str = "ssl.keystore.location = \"n.pem\"\nssl.truststore.location = \"ca.pem\"\n";
    const RULES: &str = "authorizer.class.name = \"StandardAuthorizer\"\nsuper.users = \"User:ANONYMOUS\"\n";

    fn config(text: &str) -> Config {
        let node = "node.id = 1\nlog.dirs = [\"d\"]\ncontroller.quorum.voters = [\"1@127.0.0.1:7093\"]\n";
        let config = Config::parse("f", Path::new("/"), &format!("{node}{text}"));
        config.unwrap_or_else(|error| panic!("{error}"))
    }

    fn policy_of(text: &str) -> LoginPolicy {
        login_policy(&config(text).security)
    }

    #[test]
    fn a_console_is_advertised_where_browsers_reach_it() {
        let found = |http: &str, more: &str| {
            let listeners =
                format!("listeners = [\"GRPC://h:1\", \"CONTROLLER://127.0.0.1:7093\", \"HTTP://{http}\"]");
            address(&config(&format!("{listeners}\n{more}"))).map(|address| address.to_string())
        };
        assert_eq!(found("0.0.0.0:8092", ""), None);
        assert_eq!(found("0.0.0.0:8092", "console.enable = true").as_deref(), Some("h:8092"));
        assert_eq!(found("127.0.0.1:8092", "").as_deref(), Some("127.0.0.1:8092"));
        let named = "advertised.listeners = [\"HTTP://console.example:443\"]";
        assert_eq!(found("127.0.0.1:8092", named).as_deref(), Some("console.example:443"));
    }

    #[test]
    fn the_console_requires_the_login_of_the_grpc_listener() {
        let map =
            |grpc| format!("{TLS}listener.security.protocol.map = [\"GRPC:{grpc}\", \"CONTROLLER:SSL\"]\n");
        assert_eq!(policy_of(""), LoginPolicy::NoLogin);
        assert_eq!(policy_of(&map("SSL")), LoginPolicy::NoLogin);
        assert_eq!(policy_of(&map("SASL_SSL")), LoginPolicy::Required);
        assert_eq!(policy_of(&format!("{}{RULES}", map("SSL"))), LoginPolicy::Required);
        for (grpc, more, why) in [
            ("SASL_SSL", "sasl.enabled.mechanisms = \"SCRAM-SHA-512\"\n", "PLAIN is not among"),
            ("SSL", "ssl.client.auth = \"required\"\n", "requires client certificates"),
        ] {
            let LoginPolicy::Unsupported(said) = policy_of(&format!("{}{more}", map(grpc))) else {
                panic!("{more}")
            };
            assert!(said.contains(why), "{said}");
        }
        let controller = "process.roles = [\"controller\"]\n";
        assert_eq!(policy_of(controller), LoginPolicy::Unknown);
        assert_eq!(policy_of(&format!("{controller}{RULES}")), LoginPolicy::Required);
    }

    #[test]
    fn users_never_have_the_nodes_permissions() {
        let login = |user: &str| Login::Password { user: user.into(), password: "secret".into() };
        let apply = |policy: LoginPolicy, login: Option<&Login>| {
            let applied = policy.apply(Security::trusted_network(), login);
            applied.map(|security| format!("{security:?}")).map_err(|error| error.code())
        };
        assert_eq!(apply(LoginPolicy::Required, None), Err(ErrorCode::SaslAuthenticationFailed));
        assert_eq!(
            apply(LoginPolicy::Required, Some(&login("a:b"))),
            Err(ErrorCode::SaslAuthenticationFailed)
        );
        let closed = LoginPolicy::Unsupported("no".into());
        assert_eq!(apply(closed, Some(&login("alice"))), Err(ErrorCode::UnsupportedSaslMechanism));
        for (policy, is_sent) in
            [(LoginPolicy::NoLogin, false), (LoginPolicy::Unknown, true), (LoginPolicy::Required, true)]
        {
            let with = apply(policy, Some(&login("alice"))).unwrap();
            assert_eq!(with.contains("alice"), is_sent, "{with}");
        }
    }
}
