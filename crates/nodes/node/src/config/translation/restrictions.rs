//! Refuses Kafka's properties that this node lacks, if ignoring them would weaken security or endanger data.

use super::draft::Draft;

struct Restriction {
    /// The property, which may also be set for a listener or a mechanism.
    name: &'static str,
    /// Whether a value asks for nothing more than this node does anyway.
    is_met: fn(&str) -> bool,
    reason: &'static str,
    /// Completes "remove it, and".
    remedy: &'static str,
}

const NO_CLASSES: &str = "no Java classes are loaded";

const fn restriction(
    name: &'static str,
    is_met: fn(&str) -> bool,
    reason: &'static str,
    remedy: &'static str,
) -> Restriction {
    Restriction { name, is_met, reason, remedy }
}

fn never(_: &str) -> bool {
    false
}

fn is_kafkas_class(value: &str) -> bool {
    value.starts_with("org.apache.kafka.")
}

fn is_false(value: &str) -> bool {
    value.eq_ignore_ascii_case("false")
}

#[rustfmt::skip]
const RESTRICTIONS: &[Restriction] = &[
    restriction("ssl.cipher.suites", never,
        "the cipher suites cannot be chosen", "accept the built-in ones, which all have forward secrecy and AEAD"),
    restriction("ssl.enabled.protocols", |value| value.contains("TLSv1.2"),
        "TLS 1.2 cannot be switched off", "accept TLS 1.2 as well as 1.3"),
    restriction("ssl.engine.factory.class", is_kafkas_class, NO_CLASSES, "set `ssl.keystore.location`"),
    restriction("principal.builder.class", is_kafkas_class, NO_CLASSES, "use `ssl.principal.mapping.rules`"),
    restriction("sasl.server.callback.handler.class", is_kafkas_class,
        NO_CLASSES, "use `vltava users create`, or OAUTHBEARER with `sasl.oauthbearer.jwks.endpoint.url`"),
    restriction("sasl.oauthbearer.jwt.validator.class", is_kafkas_class,
        NO_CLASSES, "use `sasl.oauthbearer.expected.audience` and `sasl.oauthbearer.expected.issuer`"),
    restriction("sasl.oauthbearer.groups.claim.name", never,
        "the claim is a config of the whole cluster", "set it with `vltava configs alter --cluster`"),
    restriction("create.topic.policy.class.name", never, NO_CLASSES, "limit who creates topics with ACLs"),
    restriction("alter.config.policy.class.name", never, NO_CLASSES, "limit who changes configs with ACLs"),
    restriction("delegation.token.secret.key", never, "there are no delegation tokens", "give applications their own users"),
    restriction("delegation.token.master.key", never, "there are no delegation tokens", "give applications their own users"),
    restriction("max.connections.per.ip.overrides", never,
        "all addresses have the same connection limit", "set `max.connections.per.ip`, or use a firewall"),
    restriction("zookeeper.metadata.migration.enable", is_false,
        "metadata cannot be taken from ZooKeeper", "copy the cluster with a mirror (docs/operating/migrate.md)"),
];

pub(super) fn check(draft: &mut Draft) {
    let has_providers = draft.has("config.providers");
    let mut errors = Vec::new();
    for (name, entry) in &draft.entries {
        let applies = |restriction: &&Restriction| match name.strip_suffix(restriction.name) {
            Some(prefix) => {
                prefix.is_empty() || (prefix.starts_with("listener.name.") && prefix.ends_with('.'))
            }
            None => false,
        };
        if let Some(unmet) = RESTRICTIONS.iter().filter(applies).find(|it| !(it.is_met)(entry.text())) {
            let problem = format!("cannot be honoured: {}", unmet.reason);
            errors.push(draft.error(name, problem, format!("remove it, and {}", unmet.remedy)));
        } else if has_providers && entry.text().contains("${") {
            errors.push(draft.error(
                name,
                "refers to a config provider, and there are none",
                "write the value itself",
            ));
        }
    }
    draft.errors.append(&mut errors);
}
