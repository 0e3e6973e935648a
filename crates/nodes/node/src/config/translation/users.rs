//! Translates the mechanisms of SASL listeners, and their users and keytabs in JAAS properties and files.

use std::collections::BTreeMap;

use vltava_client_config::jaas::{self, LoginModule};
use vltava_model::configs::table::KERBEROS_PRINCIPAL_RULES;
use vltava_security::sasl::Mechanism;

use super::draft::{Dialect, Draft};
use super::topology::{Endpoint, Topology};
use super::{KafkaSetup, bitnami, oauth};
use crate::config::KerberosConfig;
use crate::config::error::ConfigError;
use crate::config::names::for_listener;

pub(super) const MECHANISMS: &str = "sasl.enabled.mechanisms";
pub(super) const USERS: &str = "sasl.server.users";
const JAAS: &str = "sasl.jaas.config";
const JAAS_OPTION: &str = "-Djava.security.auth.login.config=";
const KRB5_OPTION: &str = "-Djava.security.krb5.conf=";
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
            let own_section = format!("{}.{SECTION}", endpoint.name.as_str().to_ascii_lowercase());
            let section = file.get(&own_section).or(file.get(SECTION)).map(Vec::as_slice);
            translate_kerberos(draft, setup, endpoint, section);
            oauth::translate(draft, &endpoint.name, section);
            translate_users(draft, setup, topology, endpoint, section);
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
    let own = for_listener(&endpoint.name, MECHANISMS);
    draft.copy(&key, &own);
    draft.set(&own, if mechanisms.is_empty() { Mechanism::Gssapi.name() } else { mechanisms.as_str() });
}

fn translate_kerberos(
    draft: &mut Draft,
    setup: &KafkaSetup<'_>,
    endpoint: &Endpoint,
    section: Option<&[LoginModule]>,
) {
    let listener = &endpoint.name;
    if !draft.list(&for_listener(listener, MECHANISMS)).contains(&Mechanism::Gssapi.name()) {
        return;
    }
    let key = for_listener(listener, KerberosConfig::PROPERTY);
    let rules = KERBEROS_PRINCIPAL_RULES.name();
    if let Some(entry) = draft.take(&for_listener(listener, &format!("gssapi.{rules}"))) {
        draft.entries.insert(for_listener(listener, rules), entry);
    }
    let read = |module: &LoginModule| KerberosConfig::read(module, &setup.working_dir);
    let in_file = section.into_iter().flatten().find(|module| module.name == jaas::KERBEROS_MODULE);
    let config = match draft.text(&draft.name_for(listener, KerberosConfig::PROPERTY)) {
        Some(text) => jaas::parse(text).and_then(|module| read(&module)),
        None => in_file.ok_or("it has no Krb5LoginModule").and_then(read),
    };
    match config {
        Ok(config) => draft.set(&key, config.to_jaas()),
        Err(reason) => {
            let problem = format!(
                "{listener} would use Kerberos (GSSAPI), but its JAAS configuration cannot be used: {reason}"
            );
            let advice = format!(
                "write `{}`, or choose other mechanisms in {}",
                KerberosConfig::EXAMPLE,
                draft.spelling(MECHANISMS)
            );
            draft.refuse(&key, problem, advice);
        }
    }
    // Another file could have another default realm, whose principals would be admitted.
    if let Some((variable, path)) = jvm_option(setup, KRB5_OPTION)
        && path != "/etc/krb5.conf"
        && setup.variable("KRB5_CONFIG").is_none()
    {
        let problem = format!("{variable} names a Kerberos configuration that only Java reads");
        draft.refuse(&key, problem, format!("set the environment variable KRB5_CONFIG={path}"));
    }
}

fn translate_users(
    draft: &mut Draft,
    setup: &KafkaSetup<'_>,
    topology: &Topology,
    endpoint: &Endpoint,
    section: Option<&[LoginModule]>,
) {
    let listener = &endpoint.name;
    let has_plain = draft.list(&for_listener(listener, MECHANISMS)).contains(&"PLAIN");
    let key = for_listener(listener, &format!("plain.{JAAS}"));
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
        let has_named_users = section.is_some()
            || draft.has(&draft.name_for(listener, USERS))
            || draft.has("first.user.name")
            || jaas_keys(endpoint).any(|key| draft.has(&key));
        let mechanisms = draft.list(&for_listener(listener, MECHANISMS));
        let has_passwords = has_plain || mechanisms.iter().any(|it| it.starts_with("SCRAM"));
        let has_defaults = bitnami::is_its_setup(setup)
            && has_passwords
            && !has_named_users
            && topology.protocols.contains_key(listener);
        users.extend(bitnami::users(draft, is_inter_broker, has_defaults));
    }
    if draft.text(&key).is_some_and(|text| !text.is_ascii()) {
        draft.warnings.push(format!(
            "a user or password of {listener} is not ASCII: Java clients read their properties files as Latin-1, so write such \
             characters there as \\uXXXX"
        ));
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
    // What is left of the modules is only a broker's own credentials, which certificates replace.
    for key in jaas_keys(endpoint) {
        draft.take(&key);
    }
}

/// A listener's JAAS properties for all mechanisms but Kerberos.
fn jaas_keys(endpoint: &Endpoint) -> impl Iterator<Item = String> {
    let mechanisms = Mechanism::ALL.iter().filter(|mechanism| **mechanism != Mechanism::Gssapi);
    mechanisms.map(|it| for_listener(&endpoint.name, &format!("{}.{JAAS}", it.name().to_ascii_lowercase())))
}

fn plain_users(modules: &[LoginModule]) -> Result<Passwords, String> {
    const KAFKAS: [&str; 4] =
        ["PlainLoginModule", "ScramLoginModule", "OAuthBearerLoginModule", jaas::KERBEROS_MODULE];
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

/// The variable that has a JVM option, and the option's value. As in the JVM, the last one counts.
fn jvm_option<'a>(setup: &'a KafkaSetup<'_>, prefix: &str) -> Option<(&'static str, &'a str)> {
    ["KAFKA_OPTS", "EXTRA_ARGS", "JAVA_TOOL_OPTIONS"].into_iter().find_map(|variable| {
        let mut options =
            setup.variable(variable)?.split_whitespace().rev().map(|it| it.trim_matches(['"', '\'']));
        Some((variable, options.find_map(|option| option.strip_prefix(prefix))?))
    })
}

/// Reads the file that the JVM options name, if any.
fn read_jaas_file(setup: &KafkaSetup<'_>) -> Result<JaasFile, ConfigError> {
    let Some((variable, path)) = jvm_option(setup, JAAS_OPTION) else { return Ok(JaasFile::new()) };
    let path = setup.working_dir.join(path.trim_start_matches('=').trim_start_matches("file:"));
    let text = (setup.read_file)(&path).map_err(|error| error.to_string());
    text.and_then(|text| jaas::parse_file(&text).map_err(|error| error.to_string())).map_err(|reason| {
        ConfigError {
            origin: variable.to_owned(),
            line: None,
            key: None,
            problem: format!("the JAAS file {} cannot be read: {reason}", path.display()),
            advice: "correct the file, or its path".to_owned(),
        }
    })
}
