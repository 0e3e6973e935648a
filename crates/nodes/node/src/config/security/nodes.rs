//! How nodes connect to each other, and whether access control would refuse them.

use std::collections::BTreeMap;

use vltava_security::principal::Principal;
use vltava_transport::{ClientAuth, ClientTlsOptions};

use super::listener::ListenerSecurity;
use super::{PROTOCOLS, SecurityConfig};
use crate::config::address::{ListenerName, SecurityProtocol};
use crate::config::build::ConfigBuilder;

const PROTOCOL: &str = "security.inter.broker.protocol";
const AUTHORIZER: &str = "authorizer.class.name";

/// The listeners of this node to which other nodes connect. Other nodes are assumed to have the same ones.
fn inter_node_listeners(
    listeners: &BTreeMap<ListenerName, ListenerSecurity>,
) -> impl Iterator<Item = (&ListenerName, &ListenerSecurity)> {
    listeners.iter().filter(|(name, _)| matches!(name, ListenerName::Grpc | ListenerName::Controller))
}

impl ConfigBuilder {
    /// TLS for connections to other nodes: the same for brokers and controllers.
    pub(super) fn dialing(
        &mut self,
        listeners: &BTreeMap<ListenerName, ListenerSecurity>,
    ) -> Option<ClientTlsOptions> {
        const BROKER: &str = "inter.broker.listener.name";
        if self.text(BROKER).is_some_and(|name| !name.eq_ignore_ascii_case("GRPC")) {
            self.reject(BROKER, "brokers reach each other by the listener GRPC only", "leave it out");
        }
        let configured = self.text(PROTOCOL);
        let uses_tls = match configured.as_deref() {
            Some(protocol) => protocol == "SSL",
            None => inter_node_listeners(listeners).any(|(_, listener)| listener.protocol.has_tls()),
        };
        for (name, ListenerSecurity { protocol, .. }) in inter_node_listeners(listeners) {
            let key = if configured.is_some() { PROTOCOL } else { PROTOCOLS };
            let (problem, advice) = match (uses_tls, protocol) {
                (true, SecurityProtocol::Plaintext) => (
                    format!("nodes connect to each other by TLS, which {name} does not have"),
                    "use SSL for both GRPC and CONTROLLER, or for neither",
                ),
                (false, SecurityProtocol::Ssl) if !self.accepts_plaintext(name) => (
                    format!("nodes connect to each other without TLS, which {name} does not accept"),
                    "leave it out, or set `ssl.plaintext.enable = true` until all nodes connect by TLS",
                ),
                (false, SecurityProtocol::SaslSsl) => (
                    format!(
                        "without TLS nodes can't present certificates, and {name} requires authentication"
                    ),
                    "leave it out, or let GRPC use SSL until all nodes connect by TLS",
                ),
                // Logins without TLS were reported already, because nodes can't use them.
                _ => continue,
            };
            self.reject(key, problem, advice);
        }
        let (own, _) = inter_node_listeners(listeners).next().filter(|_| uses_tls)?;
        Some(ClientTlsOptions {
            keystore: self.keystore(own),
            truststore: self.truststore(own),
            check_name: self.text("ssl.endpoint.identification.algorithm").as_deref() == Some("https"),
        })
    }

    /// Checks that nodes are super users. They have to be, because a node gets the access control lists from
    /// other nodes.
    pub(super) fn check_node_permissions(&mut self, config: &SecurityConfig, warnings: &mut Vec<String>) {
        if !config.authorizer {
            if !config.super_users.is_empty() {
                warnings.push(format!(
                    "`super.users` has no effect without `{AUTHORIZER}`: every user has every permission"
                ));
            }
            return;
        }
        let anonymous = Principal::anonymous();
        if config.super_users.contains(&anonymous) {
            warnings.push(format!(
                "`super.users` has {anonymous}: any client of a listener without authentication has every \
                 permission"
            ));
            return;
        }
        if let Some((reason, advice)) = obstacle(config) {
            match config.allow_if_no_acl {
                false => self.reject(AUTHORIZER, format!("nodes could not reach each other: {reason}"), advice),
                true => warnings.push(format!(
                    "nodes can't reach each other any more once an access control list names the cluster: {reason}; {advice}"
                )),
            }
        } else if let Some(first) = &config.first_user
            && !config.allow_if_no_acl
            && !config.super_users.contains(&Principal::user(&first.name))
        {
            warnings.push(format!(
                "`first.user.name`: {0} may do nothing before another user allows it: add User:{0} to `super.users` if there is none",
                first.name
            ));
        }
    }
}

/// Why nodes would not be super users, and what to do. The file does not tell whether `super.users` has the
/// names in their certificates.
fn obstacle(config: &SecurityConfig) -> Option<(String, String)> {
    if config.super_users.is_empty() {
        return Some((
            "they connect as the users that their certificates name, and there are no `super.users`".into(),
            "add these names, as in `super.users = \"User:CN=vltava-node;User:admin\"`".into(),
        ));
    }
    let identifies_nodes = |listener: &ListenerSecurity| {
        let requests_certificate =
            listener.tls.as_ref().is_none_or(|tls| tls.client_auth != ClientAuth::None);
        requests_certificate && config.dialing.is_some()
    };
    let anonymous_listeners =
        inter_node_listeners(&config.listeners).filter(|(_, listener)| !identifies_nodes(listener));
    let anonymous_listeners =
        anonymous_listeners.map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(" and ");
    if anonymous_listeners.is_empty() {
        return None;
    }
    let anonymous = Principal::anonymous();
    Some((
        format!(
            "they show no certificates at {anonymous_listeners}, so they are {anonymous}, which is not in \
             `super.users`"
        ),
        format!("let GRPC and CONTROLLER use SSL in `{PROTOCOLS}`, with `ssl.client.auth = \"requested\"`"),
    ))
}
