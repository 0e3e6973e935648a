//! Finds the `KAFKA_*` variables that ask for more protection than the node's configuration gives.
//!
//! Values are read leniently, because an invalid one still shows what the operator wanted.

mod listeners;
#[cfg(test)]
mod tests;

use vltava_model::configs::nearest;
use vltava_security::principal::super_users;
use vltava_transport::ClientAuth;

use super::variables::RawVariable;
use super::{
    Config, ListenerName, ListenerSecurity, SecurityProtocol, kafka_property_advice, parse_duration, table,
};

/// Applications use these names for their own clients, and often share an environment with the node.
const CLIENT_PREFIXES: &[&str] = &[
    "sasl.client.",
    "sasl.jaas.config",
    "sasl.login.",
    "sasl.oauthbearer.client.",
    "sasl.oauthbearer.token.",
    "sasl.password",
    "sasl.plain.",
    "sasl.user",
    "ssl.ca",
    "ssl.cert",
    "ssl.key.location",
    "ssl.verify",
];

pub(super) struct MissingProtection<'a> {
    pub variable: &'a RawVariable<'a>,
    /// Completes "the variable asks for".
    pub request: String,
}

pub(super) fn missing<'a>(config: &Config, variables: &'a [RawVariable<'a>]) -> Vec<MissingProtection<'a>> {
    let mut missing = listeners::missing(config, variables);
    for variable in variables.iter().filter(|it| it.ignored_because.is_some() && !it.text.trim().is_empty()) {
        let request = missing_access_control(config, variable)
            .or_else(|| missing_tls(config, variable))
            .or_else(|| missing_authentication(config, variable));
        missing.extend(request.map(|request| MissingProtection { variable, request: request.to_owned() }));
    }
    missing
}

fn missing_access_control(config: &Config, variable: &RawVariable<'_>) -> Option<&'static str> {
    let security = &config.security;
    let is_off = !variable.has_value("true");
    match variable.property.as_str() {
        "authorizer.class.name" if !security.authorizer => Some("an authorizer"),
        "allow.everyone.if.no.acl.found" if is_off && security.authorizer && security.allow_if_no_acl => {
            Some("denying access to resources without ACLs")
        }
        "super.users" if security.authorizer => {
            let requested = super_users(variable.text).unwrap_or_default();
            (!security.super_users.is_subset(&requested)).then_some("fewer super users")
        }
        name if name.ends_with("principal.builder.class")
            && !variable.text.contains("DefaultKafkaPrincipalBuilder") =>
        {
            Some("a custom mapping of principals")
        }
        "create.topic.policy.class.name" | "alter.config.policy.class.name" => {
            Some("a policy for admin requests")
        }
        "metrics.anonymous.enable" if is_off && security.metrics_open => Some("authentication for metrics"),
        "console.enable" if is_off && config.console => Some("a disabled console"),
        "console.changes.enable" if is_off && config.console && config.console_changes != Some(false) => {
            Some("a read-only console")
        }
        "security.inter.broker.protocol"
            if !variable.has_value("PLAINTEXT") && security.dialing.is_none() =>
        {
            Some("secured connections between nodes")
        }
        _ => None,
    }
}

fn missing_tls(config: &Config, variable: &RawVariable<'_>) -> Option<&'static str> {
    // Bitnami's images have their own name for it.
    let property =
        if variable.property == "tls.client.auth" { "client.auth" } else { name_in("ssl", variable)? };
    let listeners = affected_listeners(config, variable);
    let mut encrypted = listeners.iter().filter_map(|listener| listener.tls.as_ref()).peekable();
    match property {
        "plaintext.enable" => {
            let mut all = config.security.listeners.values().filter_map(|listener| listener.tls.as_ref());
            (!variable.has_value("true") && all.any(|tls| tls.plaintext_too))
                .then_some("TLS on every connection")
        }
        "endpoint.identification.algorithm" => {
            let is_unchecked = config.security.dialing.as_ref().is_some_and(|tls| !tls.check_name);
            is_unchecked.then_some("host name verification")
        }
        _ if is_switched_off(variable) => None,
        _ if encrypted.peek().is_none() => Some("TLS"),
        "client.auth" if !variable.has_value("requested") => {
            // As in Kafka, the general property does not apply to SASL_SSL.
            let is_general = !variable.property.starts_with("listener.");
            let affected = listeners.iter().filter(|it| !is_general || it.protocol == SecurityProtocol::Ssl);
            let is_optional =
                affected.flat_map(|it| &it.tls).any(|tls| tls.client_auth != ClientAuth::Required);
            is_optional.then_some("client certificates")
        }
        "enabled.protocols" if !variable.text.contains("TLSv1.2") => Some("refusing TLS 1.2"),
        "cipher.suites" => Some("a restricted set of cipher suites"),
        "principal.mapping.rules" if !variable.has_value("DEFAULT") => {
            Some("its rules for certificate names")
        }
        _ => None,
    }
}

fn missing_authentication(config: &Config, variable: &RawVariable<'_>) -> Option<&'static str> {
    let listeners = affected_listeners(config, variable);
    let has_sasl = listeners.iter().any(|listener| listener.protocol.has_logins());
    if variable.property.ends_with("connections.max.reauth.ms") {
        let requested = parse_duration(variable.text).unwrap_or_default();
        let is_longer = config.security.session_max.is_none_or(|max| max > requested);
        return (has_sasl && is_longer && !variable.has_value("0")).then_some("earlier reauthentication");
    }
    match name_in("sasl", variable)? {
        // Only clients have these two.
        "mechanism" | "mechanisms" => None,
        _ if is_switched_off(variable) => None,
        // A controller has no SASL listener, and nodes authenticate with certificates instead.
        _ if !config.roles.broker() => None,
        _ if !has_sasl => Some("SASL authentication"),
        "server.callback.handler.class" if !variable.text.trim().starts_with("org.apache.kafka.") => {
            Some("a custom check of credentials")
        }
        "kerberos.principal.to.local.rules" => listeners
            .iter()
            .any(|listener| listener.kerberos.is_some())
            .then_some("its rules for Kerberos principals"),
        "enabled.mechanisms" => {
            let requested = variable.text.to_ascii_uppercase();
            let mut enabled = listeners.iter().flat_map(|listener| &listener.mechanisms);
            enabled.any(|mechanism| !requested.contains(mechanism.name())).then_some("fewer SASL mechanisms")
        }
        property => {
            let mut rules =
                listeners.iter().flat_map(|listener| &listener.tokens).map(|tokens| &tokens.rules);
            let is_requested = |value: &String| variable.text.split(',').any(|item| item.trim() == value);
            let is_met = rules.all(|rules| match property {
                "oauthbearer.expected.issuer" => rules.issuer.as_ref().is_some_and(is_requested),
                "oauthbearer.expected.audience" => {
                    !rules.audiences.is_empty() && rules.audiences.iter().all(is_requested)
                }
                _ => true,
            });
            (!is_met).then_some("a stricter check of tokens")
        }
    }
}

fn is_switched_off(variable: &RawVariable<'_>) -> bool {
    ["false", "none", "no", "off", "0"].iter().any(|word| variable.has_value(word))
}

/// What follows `ssl.` or `sasl.` in the name of a broker's property, which may be that of one listener.
fn name_in<'a>(family: &str, variable: &'a RawVariable<'_>) -> Option<&'a str> {
    let property = variable.property.as_str();
    if CLIENT_PREFIXES.iter().any(|prefix| property.starts_with(prefix)) {
        return None;
    }
    match property.strip_prefix("listener.name.") {
        Some(rest) => rest.rsplit_once(&format!(".{family}.")).map(|(_, name)| name),
        None => property.strip_prefix(family)?.strip_prefix('.').filter(|_| is_for_brokers(property)),
    }
}

/// Applications invent names of their own, so only brokers' properties and their misspellings count.
fn is_for_brokers(property: &str) -> bool {
    let own = table::properties().iter().map(|property| property.name);
    // The Apache and Confluent images read passwords from the files that these name.
    property.ends_with(".credentials")
        || kafka_property_advice(property).is_some()
        || nearest(property, own).is_some()
}

/// The listener that a variable names. If the node has none of that name, these are the listeners that Kafka's
/// clients use instead, or on a node without any, those that nodes use.
fn affected_listeners<'a>(config: &'a Config, variable: &RawVariable<'_>) -> Vec<&'a ListenerSecurity> {
    let property = variable.property.replace('_', ".");
    let is_named = |name: &ListenerName| {
        property
            .starts_with(&format!("listener.name.{}.", name.as_str().to_ascii_lowercase().replace('_', ".")))
    };
    let is_for_nodes = |name: &ListenerName| matches!(name, ListenerName::Grpc | ListenerName::Controller);
    let choices: [&dyn Fn(&ListenerName) -> bool; 3] = [&is_named, &ListenerName::is_kafka, &is_for_nodes];
    let all = &config.security.listeners;
    let Some(is_affected) = choices.into_iter().find(|choice| all.keys().any(choice)) else {
        return Vec::new();
    };
    all.iter().filter(|(name, _)| is_affected(name)).map(|(_, listener)| listener).collect()
}
