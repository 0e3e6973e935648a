//! Protects the listeners that Kafka lacks, so that they grant no more than the inter-broker listener does.
//!
//! Nodes authenticate to each other only with certificates. Where Kafka's brokers used SASL, the authorities of
//! the setup's truststore must not replace it, because everyone with a certificate of theirs would be let in.

use std::io::ErrorKind;
use std::path::Path;

use vltava_security::principal::{Principal, super_users};

use super::draft::Draft;
use super::topology::{PROTOCOLS, Topology};
use super::users::{MECHANISMS, USERS};
use super::{CREDENTIALS_DIR, GeneratedCredentials, KafkaSetup};
use crate::config::names::for_listener;
use crate::config::security::NODE_RULE_START;
use crate::config::{ListenerName, SecurityProtocol, table};

const AUTHORIZER: &str = "authorizer.class.name";
const CLIENT_AUTH: &str = "ssl.client.auth";
const KEYSTORE: &str = "ssl.keystore.location";
const KEYSTORES: [&str; 2] = [KEYSTORE, "ssl.keystore.key"];
const TRUSTSTORE: &str = "ssl.truststore.location";
const MAPPING_RULES: &str = "ssl.principal.mapping.rules";
const SUPER_USERS: &str = "super.users";

const NODE_LISTENERS: [ListenerName; 3] = [ListenerName::Grpc, ListenerName::Controller, ListenerName::Http];

/// What a listener of the setup requires of its clients.
struct Protection {
    name: ListenerName,
    protocol: SecurityProtocol,
    needs_certificate: bool,
}

impl Protection {
    fn new(draft: &Draft, name: &ListenerName, protocol: SecurityProtocol) -> Self {
        // As in Kafka, the general property does not apply to SASL_SSL.
        let key = if protocol.has_logins() {
            for_listener(name, CLIENT_AUTH)
        } else {
            draft.name_for(name, CLIENT_AUTH)
        };
        let is_required = draft.text(&key).is_some_and(|text| text.eq_ignore_ascii_case("required"));
        Self { name: name.clone(), protocol, needs_certificate: protocol.has_tls() && is_required }
    }

    fn needs_authentication(&self) -> bool {
        self.protocol.has_logins() || self.needs_certificate
    }
}

/// Writes the protocol map, and the security properties of GRPC, CONTROLLER and HTTP.
pub(super) fn supply(
    draft: &mut Draft,
    setup: &KafkaSetup<'_>,
    topology: &Topology,
) -> Option<GeneratedCredentials> {
    let controller = Protection::new(draft, &topology.controller.name, topology.controller.protocol);
    let broker = match &topology.inter_broker {
        Some(endpoint) => Protection::new(draft, &endpoint.name, endpoint.protocol),
        None => Protection::new(draft, &controller.name, controller.protocol),
    };
    let super_users = super_users(draft.text(SUPER_USERS).unwrap_or_default()).unwrap_or_default();
    let restricts_anonymous = draft.has(AUTHORIZER) && !super_users.contains(&Principal::anonymous());
    let needs_tls = [&broker, &controller].iter().any(|it| it.protocol != SecurityProtocol::Plaintext)
        || (restricts_anonymous && !draft.is_true("allow.everyone.if.no.acl.found"));
    // Whoever has written an entry for GRPC has chosen how nodes connect.
    let supplies_tls = needs_tls && !topology.protocols.contains_key(&ListenerName::Grpc);

    copy_tls(draft, &controller.name, &ListenerName::Controller);
    let credentials =
        supplies_tls.then(|| supply_certificates(draft, setup, topology, &broker, &controller)).flatten();
    if supplies_tls && broker.protocol.has_logins() {
        accept_passwords(draft, &broker.name);
    }
    if supplies_tls && broker.needs_certificate {
        for listener in [ListenerName::Grpc, ListenerName::Http] {
            draft.set(&for_listener(&listener, CLIENT_AUTH), "required");
        }
    }
    let grpc = ListenerName::Grpc;
    let is_open_by_choice =
        broker.protocol == SecurityProtocol::Plaintext && topology.has_chosen_protocol(&broker.name);
    if supplies_tls
        && is_open_by_choice
        && topology.roles.broker()
        && !draft.has(&draft.name_for(&grpc, CLIENT_AUTH))
    {
        draft.set(&for_listener(&grpc, CLIENT_AUTH), "none");
    }
    let has_open_metrics = !broker.needs_authentication() && !restricts_anonymous;
    draft.set_default("metrics.anonymous.enable", &has_open_metrics.to_string());
    let is_secured = topology.endpoints.iter().any(|it| it.protocol != SecurityProtocol::Plaintext);
    if is_secured || needs_tls || draft.has(AUTHORIZER) {
        draft.set_default("console.enable", "false");
    }

    let entries = topology.endpoints.iter().filter_map(|endpoint| {
        let protocol = match &endpoint.name {
            ListenerName::Grpc if supplies_tls && broker.protocol.has_logins() => SecurityProtocol::SaslSsl,
            ListenerName::Grpc | ListenerName::Controller if supplies_tls => SecurityProtocol::Ssl,
            ListenerName::Http if needs_tls && !topology.protocols.contains_key(&endpoint.name) => {
                SecurityProtocol::Ssl
            }
            _ => endpoint.protocol,
        };
        let is_default =
            protocol == SecurityProtocol::Plaintext && !topology.has_chosen_protocol(&endpoint.name);
        (!is_default).then(|| format!("{}:{}", endpoint.name, protocol.as_str()))
    });
    draft.set(PROTOCOLS, entries.collect::<Vec<_>>());
    if controller.name != ListenerName::Controller {
        let prefix = for_listener(&controller.name, "ssl.");
        draft.entries.retain(|name, _| !name.starts_with(&prefix));
    }
    credentials
}

/// Uses the certificates that were made for GRPC, or else those with which Kafka's nodes authenticated, or else
/// generated ones.
fn supply_certificates(
    draft: &mut Draft,
    setup: &KafkaSetup<'_>,
    topology: &Topology,
    broker: &Protection,
    controller: &Protection,
) -> Option<GeneratedCredentials> {
    // All nodes connect with TLS or none does, and a separate controller cannot know what its brokers need.
    if !topology.roles.controller() && controller.protocol == SecurityProtocol::Plaintext {
        let problem = format!("brokers need TLS to reach each other, but {} is PLAINTEXT", controller.name);
        draft.refuse(
            PROTOCOLS,
            problem,
            format!("write {}:SSL on all brokers and controllers", controller.name),
        );
    }
    let has_own =
        |names: [&str; 2]| names.iter().any(|name| draft.has(&for_listener(&ListenerName::Grpc, name)));
    if has_own(KEYSTORES) && has_own([TRUSTSTORE, "ssl.truststore.certificates"]) {
        replace_tls(draft, &ListenerName::Grpc, &ListenerName::Controller);
        copy_tls(draft, &ListenerName::Grpc, &ListenerName::Http);
        require_node_certificates(draft);
        return None;
    }
    let uses_sasl = broker.protocol.has_logins() || controller.protocol.has_logins();
    let has_keystore = |listener| KEYSTORES.iter().any(|name| draft.has(&draft.name_for(listener, name)));
    let model = [broker, controller].into_iter().find(|it| it.protocol.has_tls() && has_keystore(&it.name));
    let is_replaced = setup.prefers_generated_credentials && topology.is_single_node();
    if let Some(model) = model.filter(|_| !uses_sasl && !is_replaced) {
        copy_tls(draft, &model.name, &ListenerName::Grpc);
        copy_tls(draft, &model.name, &ListenerName::Http);
        if !controller.protocol.has_tls() {
            replace_tls(draft, &model.name, &ListenerName::Controller);
        }
        return None;
    }
    if !topology.is_single_node() {
        refuse_without_certificates(draft, broker, controller);
        return None;
    }
    Some(generate(draft, setup, topology))
}

fn refuse_without_certificates(draft: &mut Draft, broker: &Protection, controller: &Protection) {
    let secured = [broker, controller].into_iter().find(|it| it.protocol.has_logins());
    let secured = secured.or([broker, controller].into_iter().find(|it| it.protocol.has_tls()));
    let (key, reason) = match secured {
        Some(listener) => (PROTOCOLS, format!("{} uses {}", listener.name, listener.protocol.as_str())),
        None => (AUTHORIZER, "anonymous nodes would be denied".to_owned()),
    };
    let [keystore, truststore] =
        [KEYSTORE, TRUSTSTORE].map(|it| draft.spelling(&for_listener(&ListenerName::Grpc, it)));
    let advice = format!(
        "create them with `vltava security init`; on every node, set {keystore} to its file and {truststore} to ca.pem, \
         and with an authorizer add User:CN={} to {}",
        GeneratedCredentials::COMMON_NAME,
        draft.spelling(SUPER_USERS)
    );
    draft.refuse(
        key,
        format!("{reason}, so the nodes need certificates to authenticate to each other"),
        advice,
    );
}

fn generate(draft: &mut Draft, setup: &KafkaSetup<'_>, topology: &Topology) -> GeneratedCredentials {
    let log_dir = setup.working_dir.join(draft.list("log.dirs").first().copied().unwrap_or_default());
    let dir = setup.credentials_dir.clone().unwrap_or_else(|| log_dir.join(CREDENTIALS_DIR));
    let path = |file| dir.join(file).display().to_string();
    for listener in &NODE_LISTENERS {
        remove_tls(draft, listener);
        draft.set(&for_listener(listener, KEYSTORE), path(GeneratedCredentials::KEYSTORE_FILE));
        draft.set(&for_listener(listener, TRUSTSTORE), path(GeneratedCredentials::AUTHORITY_FILE));
    }
    // Super users are the same on all listeners, and the setup's authority might sign a certificate for any known name.
    let principal = principal(draft, setup, &dir.join(GeneratedCredentials::PRINCIPAL_FILE));
    for listener in &NODE_LISTENERS {
        let rule = format!("{NODE_RULE_START}{principal}/");
        draft.set(&for_listener(listener, MAPPING_RULES), rule);
    }
    require_node_certificates(draft);
    if draft.has(AUTHORIZER) {
        let node = format!("User:{principal}");
        let all = draft
            .text(SUPER_USERS)
            .map_or(node.clone(), |users| format!("{};{node}", users.trim_end_matches(';')));
        draft.set(SUPER_USERS, all);
    }
    let mut hosts: Vec<_> =
        topology.endpoints.iter().map(|endpoint| endpoint.advertised.host.clone()).collect();
    hosts.extend(["localhost", "127.0.0.1"].map(str::to_owned));
    hosts.sort();
    hosts.dedup();
    GeneratedCredentials { dir, hosts, principal }
}

/// The stored name, or a new one at the first start. Topic configs such as `deliver.set.by` may refer to the stored
/// one, so an unreadable file must not replace it.
fn principal(draft: &mut Draft, setup: &KafkaSetup<'_>, file: &Path) -> String {
    match (setup.read_file)(file) {
        Ok(name) => return name.trim().to_owned(),
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => {
            let problem = format!("{} cannot be read: {error}", file.display());
            draft.refuse("log.dirs", problem, "make it readable by this user");
        }
    }
    format!("vltava-node-{:032x}", setup.random)
}

/// For certificates that only nodes have. The setup's general rules are meant for other certificates.
fn require_node_certificates(draft: &mut Draft) {
    for listener in &NODE_LISTENERS {
        draft.set_default(&for_listener(listener, MAPPING_RULES), "DEFAULT");
    }
    for listener in [ListenerName::Grpc, ListenerName::Http] {
        draft.set_default(&for_listener(&listener, CLIENT_AUTH), "requested");
    }
    // That is its default. Written out, it would count as the operator's choice of authentication.
    if draft.has(&draft.name_for(&ListenerName::Controller, CLIENT_AUTH)) {
        draft.set(&for_listener(&ListenerName::Controller, CLIENT_AUTH), "required");
    }
}

/// Lets the users of the inter-broker listener authenticate on GRPC and HTTP.
fn accept_passwords(draft: &mut Draft, inter_broker: &ListenerName) {
    let mechanisms = draft.list(&for_listener(inter_broker, MECHANISMS));
    // These protocols have no SCRAM, and send the same passwords over TLS.
    let mut mechanisms: Vec<_> =
        mechanisms.iter().map(|it| if it.starts_with("SCRAM") { "PLAIN" } else { it }).collect();
    mechanisms.sort_unstable();
    mechanisms.dedup();
    let mechanisms = mechanisms.join(",");
    for listener in [ListenerName::Grpc, ListenerName::Http] {
        draft.set_default(&for_listener(&listener, MECHANISMS), &mechanisms);
        draft.copy(&for_listener(inter_broker, USERS), &for_listener(&listener, USERS));
    }
}

fn tls_properties() -> impl Iterator<Item = &'static str> {
    let properties = table::properties().iter().filter(|it| it.per_listener && it.name.starts_with("ssl."));
    properties.map(|property| property.name)
}

/// Copies the TLS properties that `from` has for itself. The general ones apply to `to` anyway.
fn copy_tls(draft: &mut Draft, from: &ListenerName, to: &ListenerName) {
    tls_properties().for_each(|name| draft.copy(&for_listener(from, name), &for_listener(to, name)));
}

fn remove_tls(draft: &mut Draft, listener: &ListenerName) {
    tls_properties().for_each(|name| _ = draft.take(&for_listener(listener, name)));
}

fn replace_tls(draft: &mut Draft, from: &ListenerName, to: &ListenerName) {
    remove_tls(draft, to);
    copy_tls(draft, from, to);
}
