//! Builds a [`Security`] from the security properties of Kafka's clients.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use vltava_model::configs::nearest;
use vltava_transport::{ClientTlsOptions, Pem};

use super::java_properties::{self, Property};
use super::{Credentials, Security, SecurityError, jaas};

const PROTOCOL: &str = "security.protocol";
const CHECK_NAME: &str = "ssl.endpoint.identification.algorithm";
const AUTHORITIES: &str = "ssl.truststore.certificates";
const KEY: &str = "ssl.keystore.key";
const CHAIN: &str = "ssl.keystore.certificate.chain";
const MECHANISM: &str = "sasl.mechanism";
const JAAS: &str = "sasl.jaas.config";
const USER: &str = "sasl.username";
const PASSWORD: &str = "sasl.password";
const TOKEN: &str = "sasl.oauthbearer.token.endpoint.url";

/// The supported properties. The last three are librdkafka's names.
const SUPPORTED: &[&str] = &[
    PROTOCOL,
    "ssl.truststore.location",
    "ssl.truststore.type",
    AUTHORITIES,
    "ssl.keystore.location",
    "ssl.keystore.type",
    KEY,
    CHAIN,
    CHECK_NAME,
    JAAS,
    TOKEN,
    MECHANISM,
    "sasl.mechanisms",
    USER,
    PASSWORD,
];

/// Other properties of Kafka's clients, by name or prefix: their choice is fixed here, or they are for
/// unsupported mechanisms.
const IGNORED: &[&str] = &[
    "security.providers",
    "ssl.cipher.suites",
    "ssl.enabled.protocols",
    "ssl.engine.factory.class",
    "ssl.key.password",
    "ssl.keymanager.algorithm",
    "ssl.keystore.password",
    "ssl.protocol",
    "ssl.provider",
    "ssl.secure.random.implementation",
    "ssl.trustmanager.algorithm",
    "ssl.truststore.password",
    "sasl.client.callback.handler.class",
    "sasl.kerberos.",
    "sasl.login.",
    "sasl.oauthbearer.",
];

/// A file's properties.
struct Settings<'a> {
    base: &'a Path,
    properties: BTreeMap<String, Property>,
}

/// See [`Security::from_properties`].
pub(super) fn read(text: &str, base: &Path) -> Result<Security, SecurityError> {
    let mut properties = BTreeMap::new();
    for property in
        java_properties::parse(text).map_err(|error| SecurityError::Unusable(error.to_string()))?
    {
        check_name(&property)?;
        properties.insert(property.name.clone(), property);
    }
    Settings { base, properties }.security()
}

/// Reads all names and values of a file for [`Security::from_properties`], which may also configure other things.
///
/// # Errors
/// If the text has an invalid escape sequence.
pub fn read_properties(text: &str) -> Result<BTreeMap<String, String>, SecurityError> {
    let properties =
        java_properties::parse(text).map_err(|error| SecurityError::Unusable(error.to_string()))?;
    Ok(properties.into_iter().map(|property| (property.name, property.value)).collect())
}

/// Rejects a misspelt name, whose setting would otherwise be ignored silently.
fn check_name(property: &Property) -> Result<(), SecurityError> {
    let name = property.name.as_str();
    let is_ignored =
        |known: &&str| if known.ends_with('.') { name.starts_with(*known) } else { name == *known };
    if SUPPORTED.contains(&name) || IGNORED.iter().any(is_ignored) {
        return Ok(());
    }
    let suggestion = nearest(name, SUPPORTED.iter().copied());
    let is_about_security = ["security.", "ssl.", "sasl."].iter().any(|start| name.starts_with(start));
    let advice = match suggestion {
        Some(suggestion) => format!("did you mean `{suggestion}`?"),
        None if is_about_security => "Kafka's Java clients don't have it either".to_owned(),
        None => return Ok(()),
    };
    let name: String = name.chars().take(100).collect();
    let message = format!("line {}: there is no property `{name}`; {advice}", property.line);
    Err(SecurityError::Unusable(message))
}

impl Settings<'_> {
    /// The untrimmed value, unless it is blank.
    fn raw(&self, name: &str) -> Option<&str> {
        self.properties
            .get(name)
            .map(|property| property.value.as_str())
            .filter(|value| !value.trim().is_empty())
    }

    /// The trimmed value, unless it is blank.
    fn get(&self, name: &str) -> Option<&str> {
        self.raw(name).map(str::trim)
    }

    /// An error with the property's line number, if it is set.
    fn invalid(&self, name: &str, why: impl std::fmt::Display) -> SecurityError {
        let line = self.properties.get(name).map(|property| format!("line {}: ", property.line));
        SecurityError::Unusable(format!("{}{name}: {why}", line.unwrap_or_default()))
    }

    fn security(&self) -> Result<Security, SecurityError> {
        let (is_encrypted, logs_in) = match self.get(PROTOCOL).map(str::to_ascii_uppercase).as_deref() {
            Some("PLAINTEXT") => (false, false),
            Some("SSL") => (true, false),
            Some("SASL_SSL") => (true, true),
            Some("SASL_PLAINTEXT") => (false, true),
            Some(_) => {
                let why = "there are SSL, SASL_SSL, SASL_PLAINTEXT and PLAINTEXT";
                return Err(self.invalid(PROTOCOL, why));
            }
            // Kafka defaults to PLAINTEXT, which is a mistake if any other security property is set.
            None => match SUPPORTED.iter().find(|name| self.get(name).is_some()) {
                Some(name) => {
                    let why = "it has no effect without security.protocol=SSL or SASL_SSL";
                    return Err(self.invalid(name, why));
                }
                None => (false, false),
            },
        };
        let login = [JAAS, USER, PASSWORD].into_iter().find(|name| self.get(name).is_some());
        if let (false, Some(login)) = (logs_in, login) {
            let why = "it is sent with security.protocol=SASL_SSL only, or SASL_PLAINTEXT where the network can be trusted";
            return Err(self.invalid(login, why));
        }
        let security = match (is_encrypted, logs_in) {
            (true, _) => Security::tls(self.tls()?)?,
            (false, true) => Security::trusted_network(),
            (false, false) => Security::default(),
        };
        if logs_in { security.with(self.credentials()?) } else { Ok(security) }
    }

    fn tls(&self) -> Result<ClientTlsOptions, SecurityError> {
        let keystore = match (self.get(KEY), self.get(CHAIN)) {
            (Some(key), Some(chain)) => Some(Pem::Text(format!("{key}\n{chain}"))),
            (None, None) => self.file("keystore")?.map(Pem::File),
            (Some(_), None) => return Err(self.invalid(KEY, format!("it needs {CHAIN}, too"))),
            (None, Some(_)) => return Err(self.invalid(CHAIN, format!("it needs {KEY}, too"))),
        };
        let truststore = match self.get(AUTHORITIES) {
            Some(authorities) => Some(Pem::Text(authorities.to_owned())),
            None => self.file("truststore")?.map(Pem::File),
        };
        let check_name = match self.properties.get(CHECK_NAME).map(|property| property.value.trim()) {
            None => true,
            Some("") => false,
            Some(algorithm) if algorithm.eq_ignore_ascii_case("https") => true,
            Some(_) => return Err(self.invalid(CHECK_NAME, "it is https, or empty to compare no names")),
        };
        Ok(ClientTlsOptions { keystore, truststore, check_name })
    }

    /// The path of the keystore or truststore, which must be in PEM.
    fn file(&self, store: &str) -> Result<Option<PathBuf>, SecurityError> {
        let [location, kind] = ["location", "type"].map(|part| format!("ssl.{store}.{part}"));
        let Some(file) = self.get(&location) else { return Ok(None) };
        let is_java_format = [".jks", ".jceks", ".p12", ".pfx"].iter().any(|end| file.ends_with(end));
        let is_pem = self.get(&kind).map_or(!is_java_format, |kind| kind.eq_ignore_ascii_case("PEM"));
        if !is_pem {
            let keys = if store == "keystore" { "-nodes" } else { "-nokeys" };
            let why = format!(
                "only PEM is read. To convert the file:\n  \
                 keytool -importkeystore -srckeystore {file} -destkeystore {store}.p12 -deststoretype PKCS12\n  \
                 openssl pkcs12 -in {store}.p12 {keys} -out {store}.pem\n\
                 Then set {location}={store}.pem and {kind}=PEM"
            );
            return Err(self.invalid(if self.get(&kind).is_some() { &kind } else { &location }, why));
        }
        Ok(Some(self.base.join(file)))
    }

    fn credentials(&self) -> Result<Credentials, SecurityError> {
        let module = match self.raw(JAAS) {
            Some(text) => Some(jaas::parse(text).map_err(|why| self.invalid(JAAS, why))?),
            None => None,
        };
        let module_mechanism = match module.as_ref().map(|module| module.name.as_str()) {
            None | Some("PlainLoginModule" | "ScramLoginModule") => "PLAIN",
            Some("OAuthBearerLoginModule") => "OAUTHBEARER",
            Some(_) => {
                let why = "there are PlainLoginModule, ScramLoginModule and OAuthBearerLoginModule";
                return Err(self.invalid(JAAS, why));
            }
        };
        let name = if self.get(MECHANISM).is_some() { MECHANISM } else { "sasl.mechanisms" };
        match self.get(name).unwrap_or(module_mechanism) {
            "OAUTHBEARER" => return self.token(),
            "PLAIN" | "SCRAM-SHA-256" | "SCRAM-SHA-512" => {}
            _ => {
                return Err(
                    self.invalid(name, "there are PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 and OAUTHBEARER")
                );
            }
        }
        let option =
            |name: &str| module.as_ref().and_then(|module| module.options.get(name)).map(String::as_str);
        match (option("username").or(self.get(USER)), option("password").or(self.raw(PASSWORD))) {
            (Some(user), Some(password)) => Credentials::password(user, password),
            _ if module.is_some() => Err(self.invalid(JAAS, "it needs username=\"…\" and password=\"…\"")),
            _ => {
                let why = format!("it needs a user and a password: {JAAS}, or {USER} and {PASSWORD}");
                Err(self.invalid(PROTOCOL, why))
            }
        }
    }

    fn token(&self) -> Result<Credentials, SecurityError> {
        match self.get(TOKEN).and_then(|url| url.strip_prefix("file:")) {
            Some(path) => Credentials::token_file(self.base.join(path.strip_prefix("//").unwrap_or(path))),
            None => {
                let why = "this client does not fetch tokens: write one to a file and set its URL here, as in file:///run/token";
                Err(self.invalid(TOKEN, why))
            }
        }
    }
}
