//! Translates the mechanisms of SASL listeners, and their users in JAAS properties and files.

use std::collections::BTreeMap;

use vltava_client_config::jaas::{self, LoginModule};
use vltava_security::sasl::Mechanism;

use super::draft::{Dialect, Draft};
use super::topology::{Endpoint, Topology};
use super::{KafkaSetup, bitnami};
use crate::config::error::ConfigError;
use crate::config::names::for_listener;
use crate::config::table;

pub(super) const MECHANISMS: &str = "sasl.enabled.mechanisms";
pub(super) const USERS: &str = "sasl.server.users";
const JAAS: &str = "sasl.jaas.config";
const JAAS_OPTION: &str = "-Djava.security.auth.login.config=";
const SECTION: &str = "KafkaServer";

/// Passwords by user name.
pub(super) type Passwords = BTreeMap<String, String>;

type JaasFile = BTreeMap<String, Vec<LoginModule>>;

pub(super) fn translate(draft: &mut Draft, setup: &KafkaSetup<'_>, topology: &Topology) {
    let endpoints = topology.endpoints.iter().filter(|endpoint| endpoint.name.is_kafka());
    if draft.dialect == Dialect::Bitnami {
        let listeners = endpoints.clone().map(|endpoint| &endpoint.name).chain([&topology.controller.name]);
        listeners.for_each(|listener| bitnami::read_client_auth(draft, listener));
        draft.set_default(MECHANISMS, "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512");
    }
    let endpoints: Vec<_> = endpoints.filter(|endpoint| endpoint.protocol.has_logins()).collect();
    if !endpoints.is_empty() {
        let file = read_jaas_file(setup).map_err(|error| draft.errors.push(error)).unwrap_or_default();
        for endpoint in endpoints {
            translate_mechanisms(draft, endpoint);
            translate_users(draft, topology, endpoint, &file);
            move_to_all_listeners(draft, endpoint);
        }
        if draft.dialect == Dialect::Bitnami {
            bitnami::remove_user_variables(draft);
        }
    }
    // Each SASL listener has its own lists now. These must not reach the supplied listeners.
    draft.take(MECHANISMS);
    draft.take(USERS);
}

fn translate_mechanisms(draft: &mut Draft, endpoint: &Endpoint) {
    let key = draft.name_for(&endpoint.name, MECHANISMS);
    let mechanisms = draft.list(&key).join(",").to_ascii_uppercase();
    if mechanisms.is_empty() || mechanisms.contains("GSSAPI") {
        let problem = format!("{} would use Kerberos (GSSAPI), which is not supported", endpoint.name);
        let advice =
            format!("set {} to SCRAM-SHA-512, SCRAM-SHA-256, PLAIN or OAUTHBEARER", draft.spelling(&key));
        return draft.refuse(&key, problem, advice);
    }
    let own = for_listener(&endpoint.name, MECHANISMS);
    draft.copy(&key, &own);
    draft.set(&own, mechanisms);
}

fn translate_users(draft: &mut Draft, topology: &Topology, endpoint: &Endpoint, file: &JaasFile) {
    let listener = &endpoint.name;
    let has_plain = draft.list(&for_listener(listener, MECHANISMS)).contains(&"PLAIN");
    let key = for_listener(listener, &format!("plain.{JAAS}"));
    let section =
        file.get(&format!("{}.{SECTION}", listener.as_str().to_ascii_lowercase())).or(file.get(SECTION));
    let users = match (draft.text(&key).map(jaas::parse), section) {
        _ if !has_plain => Ok(Passwords::new()),
        (Some(module), _) => module.map_err(str::to_owned).and_then(|module| plain_users(&[module])),
        (None, Some(modules)) => plain_users(modules),
        (None, None) => Ok(Passwords::new()),
    };
    let mut users = users.unwrap_or_else(|problem| {
        let advice = "list the users as user_NAME=\"PASSWORD\" in a PlainLoginModule, or use SCRAM and `vltava users create`";
        draft.refuse(&key, format!("the JAAS configuration of {listener} cannot be used: {problem}"), advice);
        Passwords::new()
    });
    if draft.dialect == Dialect::Bitnami && !draft.has(&key) {
        let is_inter_broker = topology.inter_broker.as_ref().is_some_and(|it| it.name == *listener);
        let has_defaults = section.is_none() && topology.protocols.contains_key(listener);
        users.extend(bitnami::users(draft, is_inter_broker, has_defaults));
    }
    if users.keys().any(|name| name.contains(':')) {
        draft.refuse(&key, format!("a user of {listener} has a colon in its name"), "rename the user");
    }
    let mut all: Vec<String> =
        draft.list(&draft.name_for(listener, USERS)).into_iter().map(str::to_owned).collect();
    all.extend(users.iter().map(|(name, password)| format!("{name}:{password}")));
    if !all.is_empty() {
        draft.set(&for_listener(listener, USERS), all);
    } else if has_plain {
        draft.warnings.push(format!(
            "{listener} accepts only the users of `vltava users create`, because it has no JAAS property or section \
             {SECTION} with user_NAME=\"PASSWORD\""
        ));
    }
    // The modules of the other mechanisms hold only a broker's own credentials, which certificates replace.
    for mechanism in Mechanism::ALL {
        draft.take(&for_listener(listener, &format!("{}.{JAAS}", mechanism.name().to_ascii_lowercase())));
    }
}

fn plain_users(modules: &[LoginModule]) -> Result<Passwords, String> {
    const KAFKAS: [&str; 4] =
        ["PlainLoginModule", "ScramLoginModule", "OAuthBearerLoginModule", "Krb5LoginModule"];
    if modules.iter().any(|module| !KAFKAS.contains(&module.name.as_str())) {
        return Err("it has a custom login module, and no Java classes are loaded".to_owned());
    }
    let options = modules.iter().filter(|module| module.name == KAFKAS[0]).flat_map(|module| &module.options);
    let users: Passwords = options
        .filter_map(|(name, value)| Some((name.strip_prefix("user_")?.to_owned(), value.clone())))
        .collect();
    // Otherwise the placeholder itself would be the password.
    if users.values().any(|password| password.contains("${")) {
        return Err("a password has a placeholder `${…}`, which is not expanded".to_owned());
    }
    Ok(users)
}

/// Kafka has these properties for each listener and mechanism, and this node has them once.
fn move_to_all_listeners(draft: &mut Draft, endpoint: &Endpoint) {
    let properties = table::properties().iter().map(|property| property.name);
    let mechanisms = Mechanism::ALL.iter().map(|it| format!("{}.", it.name().to_ascii_lowercase()));
    let prefixes: Vec<String> = mechanisms.chain([String::new()]).collect();
    for name in properties
        .filter(|name| name.starts_with("sasl.oauthbearer.") || *name == "connections.max.reauth.ms")
    {
        for own in prefixes.iter().map(|prefix| for_listener(&endpoint.name, &format!("{prefix}{name}"))) {
            draft.copy(&own, name);
            if draft.text(&own).is_some_and(|value| draft.text(name) != Some(value)) {
                draft.refuse(
                    &own,
                    "differs between listeners or mechanisms",
                    format!("set `{name}` once for all"),
                );
            }
            draft.take(&own);
        }
    }
}

/// Reads the file that the JVM options name, if any.
fn read_jaas_file(setup: &KafkaSetup<'_>) -> Result<JaasFile, ConfigError> {
    let named = ["KAFKA_OPTS", "EXTRA_ARGS", "JAVA_TOOL_OPTIONS"].into_iter().find_map(|variable| {
        let mut options = setup.variable(variable)?.split_whitespace().map(|it| it.trim_matches(['"', '\'']));
        Some((variable, options.find_map(|option| option.strip_prefix(JAAS_OPTION))?))
    });
    let Some((variable, path)) = named else { return Ok(JaasFile::new()) };
    let path = setup.working_dir.join(path.trim_start_matches('=').trim_start_matches("file:"));
    let text = (setup.read_file)(&path).map_err(|error| error.to_string());
    text.and_then(|text| jaas::parse_file(&text).map_err(str::to_owned)).map_err(|reason| ConfigError {
        origin: variable.to_owned(),
        line: None,
        key: None,
        problem: format!("the JAAS file {} cannot be read: {reason}", path.display()),
        advice: "correct the file, or its path".to_owned(),
    })
}
