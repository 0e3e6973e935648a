//! The conventions of Bitnami's image that differ from those of the Apache image.

use std::io;
use std::path::Path;

use super::KafkaSetup;
use super::draft::Draft;
use super::topology::PROTOCOLS;
use super::users::Passwords;
use crate::config::error::ConfigError;
use crate::config::{ListenerName, names};

pub(super) const PREFIX: &str = "KAFKA_CFG_";
pub(super) const DATA_DIR: &str = "/bitnami/kafka/data";
const CERTIFICATES_DIR: &str = "/opt/bitnami/kafka/config/certs";

const DEFAULT_USER: &str = "user";
const DEFAULT_PASSWORD: &str = "bitnami";

/// The variables that define a node, without their prefix. Files for other images often contain a few other
/// `KAFKA_CFG_*` variables by mistake.
const TOPOLOGY: [&str; 6] =
    ["LISTENERS", "ADVERTISED_LISTENERS", "NODE_ID", "BROKER_ID", "PROCESS_ROLES", "ZOOKEEPER_CONNECT"];

/// Only Bitnami's image reads these, but they are often left over in files for other images.
const LEFTOVERS: [&str; 2] = ["KAFKA_KRAFT_CLUSTER_ID", "ALLOW_PLAINTEXT_LISTENER"];

/// Whether the setup has any sign of Bitnami's image. That is enough to read the variables that only this image has.
pub(super) fn may_be_its_setup(setup: &KafkaSetup<'_>) -> bool {
    count_topology(setup, PREFIX) > 0 || LEFTOVERS.iter().any(|name| setup.variable(name).is_some())
}

/// Whether the image's data directory and default user apply, which needs more than a stray variable.
pub(super) fn is_its_setup(setup: &KafkaSetup<'_>) -> bool {
    may_be_its_setup(setup) && count_topology(setup, PREFIX) >= count_topology(setup, "KAFKA_")
}

fn count_topology(setup: &KafkaSetup<'_>, prefix: &str) -> usize {
    TOPOLOGY.iter().filter(|name| setup.variable(&format!("{prefix}{name}")).is_some()).count()
}

/// The image restores the underscore in these two listener names.
pub(super) fn property_name(name: &str) -> String {
    name.replace("name.sasl.ssl.", "name.sasl_ssl.").replace("name.sasl.plaintext.", "name.sasl_plaintext.")
}

/// Sets the stores and the client authentication of a setup that has a TLS listener.
pub(super) fn read_tls(draft: &mut Draft, setup: &KafkaSetup<'_>) -> Result<(), ConfigError> {
    let mentions_tls = |name| draft.text(name).is_some_and(|text| text.to_ascii_uppercase().contains("SSL"));
    if !["listeners", "advertised.listeners", PROTOCOLS].into_iter().any(mentions_tls) {
        return Ok(());
    }
    let is_pem = draft.take("tls.type").is_some_and(|kind| kind.text().eq_ignore_ascii_case("PEM"));
    if !draft.has("ssl.keystore.location") && !draft.has("ssl.keystore.key") {
        if is_pem {
            read_pem(draft, setup, "ssl.keystore.key", "kafka.keystore.key")?;
            read_pem(draft, setup, "ssl.keystore.certificate.chain", "kafka.keystore.pem")?;
        } else {
            draft.set("ssl.keystore.location", format!("{CERTIFICATES_DIR}/kafka.keystore.jks"));
        }
    }
    if !draft.has("ssl.truststore.certificates") {
        draft.copy("tls.truststore.file", "ssl.truststore.location");
        let extension = if is_pem { "pem" } else { "jks" };
        draft.set_default(
            "ssl.truststore.location",
            &format!("{CERTIFICATES_DIR}/kafka.truststore.{extension}"),
        );
    }
    for password in ["ssl.keystore.password", "ssl.key.password", "ssl.truststore.password"] {
        draft.copy("certificate.password", password);
    }
    draft.copy("tls.client.auth", "ssl.client.auth");
    draft.set_default("ssl.client.auth", "required");
    for name in ["tls.truststore.file", "certificate.password", "tls.client.auth"] {
        draft.take(name);
    }
    Ok(())
}

/// A missing file is reported later, and only if a listener needs it.
fn read_pem(
    draft: &mut Draft,
    setup: &KafkaSetup<'_>,
    property: &str,
    file: &str,
) -> Result<(), ConfigError> {
    let path = Path::new(CERTIFICATES_DIR).join(file);
    match (setup.read_file)(&path) {
        Ok(text) => draft.set(property, text),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => {
            let problem = format!("{} cannot be read: {error}", path.display());
            return Err(draft.error(property, problem, "make it readable by this user"));
        }
    }
    Ok(())
}

/// Applies `KAFKA_TLS_<LISTENER>_CLIENT_AUTH`.
pub(super) fn read_client_auth(draft: &mut Draft, listener: &ListenerName) {
    let variable = format!("tls.{}.client.auth", listener.as_str().to_ascii_lowercase().replace('_', "."));
    draft.copy(&variable, &names::for_listener(listener, "ssl.client.auth"));
    draft.take(&variable);
}

/// The users that the image creates on a SASL listener. `has_defaults` says that it would create its default user if
/// the variables name none.
pub(super) fn users(draft: &mut Draft, is_inter_broker: bool, has_defaults: bool) -> Passwords {
    let mut users = read_users(draft, "client.users", "client.passwords");
    users.extend(read_users(draft, "broker.user", "broker.password"));
    if is_inter_broker {
        users.extend(read_users(draft, "inter.broker.user", "inter.broker.password"));
    }
    if has_defaults && users.is_empty() {
        let problem =
            format!("is missing, and the well-known password of the user `{DEFAULT_USER}` is not added");
        draft.refuse("KAFKA_CLIENT_PASSWORDS", problem, "set it to a password of your own");
    }
    let warning = "a SASL listener accepts the default password of Bitnami's image: set KAFKA_CLIENT_PASSWORDS and \
                   KAFKA_INTER_BROKER_PASSWORD";
    if users.values().any(|password| password == DEFAULT_PASSWORD)
        && !draft.warnings.iter().any(|it| it == warning)
    {
        draft.warnings.push(warning.to_owned());
    }
    users
}

/// Removes the variables that [`users`] has read.
pub(super) fn remove_user_variables(draft: &mut Draft) {
    for name in [
        "client.users",
        "client.passwords",
        "broker.user",
        "broker.password",
        "inter.broker.user",
        "inter.broker.password",
    ] {
        draft.take(name);
    }
}

fn read_users(draft: &mut Draft, names_key: &str, passwords_key: &str) -> Passwords {
    if !draft.has(names_key) && !draft.has(passwords_key) {
        return Passwords::new();
    }
    // Only the lists of clients have separators, so the other passwords may contain any character.
    let is_list = names_key.ends_with('s');
    let items = |name, default| -> Vec<String> {
        let items = draft.text(name).unwrap_or(default).split(|c| is_list && matches!(c, ',' | ';' | ' '));
        items.filter(|item| !item.is_empty()).map(str::to_owned).collect()
    };
    let names = items(names_key, DEFAULT_USER);
    let passwords = items(passwords_key, "");
    if names.len() != passwords.len() {
        let problem = format!("names {} users, but there are {} passwords", names.len(), passwords.len());
        let variable = format!("KAFKA_{}", passwords_key.replace('.', "_").to_ascii_uppercase());
        draft.refuse(names_key, problem, format!("give each user one password in {variable}"));
    }
    names.into_iter().zip(passwords).collect()
}
