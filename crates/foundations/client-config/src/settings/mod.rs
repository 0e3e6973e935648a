//! Interprets the security properties of Kafka's clients.

mod oauth;

use std::collections::BTreeMap;
use std::path::Path;

use vltava_model::access::ScramMechanism;
use vltava_model::configs::nearest;
use vltava_transport::{ClientTlsOptions, Pem, StorePasswords};

use super::java_properties::{self, Property};
use super::{InvalidProperty, Sasl, SecuritySettings, ca_directory, jaas, read_text};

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
const SERVICE: &str = "sasl.kerberos.service.name";
const PRINCIPAL: &str = "sasl.kerberos.principal";
const KEYTAB: &str = "sasl.kerberos.keytab";
const AUTHORITIES_FILE: &str = "ssl.ca.location";
const KEY_FILE: &str = "ssl.key.location";
const CHAIN_FILE: &str = "ssl.certificate.location";

/// The supported properties. The last six are librdkafka's names.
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
    AUTHORITIES_FILE,
    KEY_FILE,
    CHAIN_FILE,
];

/// These are supported too, but harmless without `security.protocol`.
const STORE_PASSWORDS: &[&str] = &["ssl.key.password", "ssl.keystore.password", "ssl.truststore.password"];

/// Other properties of Kafka's clients, by name or prefix: their choice is fixed here, or they are for
/// unsupported mechanisms.
const IGNORED: &[&str] = &[
    "security.providers",
    "ssl.cipher.suites",
    // A broker's property, which Kafka's own example has in a client's file.
    "ssl.client.auth",
    "ssl.enabled.protocols",
    "ssl.engine.factory.class",
    "ssl.keymanager.algorithm",
    "ssl.protocol",
    "ssl.provider",
    "ssl.secure.random.implementation",
    "ssl.trustmanager.algorithm",
    "sasl.client.callback.handler.class",
    // Except for the three that GSSAPI reads. In particular, `sasl.kerberos.kinit.cmd` is never run.
    "sasl.kerberos.",
    "sasl.login.",
    "sasl.oauthbearer.",
    "https.ca.",
];

/// librdkafka's properties that would change whom a client trusts or how it authenticates, each with its remedy.
const UNSUPPORTED: &[(&str, &str)] = &[
    ("ssl.ca.pem", "use ssl.truststore.certificates"),
    ("ssl.key.pem", "use ssl.keystore.key"),
    ("ssl.certificate.pem", "use ssl.keystore.certificate.chain"),
    ("ssl.ca.certificate.stores", "use ssl.ca.location"),
    ("ssl.crl.location", "remove it if you accept that revoked certificates are not detected"),
    ("ssl.curves.list", FIXED_ALGORITHMS),
    ("ssl.sigalgs.list", FIXED_ALGORITHMS),
    ("ssl.providers", FIXED_ALGORITHMS),
    ("ssl.engine.id", FIXED_ALGORITHMS),
    ("ssl.engine.location", FIXED_ALGORITHMS),
    ("ssl.certificate.verify_cb", "remove it"),
];
const FIXED_ALGORITHMS: &str = "remove it, since the TLS library and its algorithms are fixed";

/// A file's properties.
struct Settings<'a> {
    base: &'a Path,
    properties: BTreeMap<String, Property>,
}

/// Relative paths are resolved against `base`. May block while it reads the files named there.
pub fn read_security(text: &str, base: &Path) -> Result<SecuritySettings, InvalidProperty> {
    let mut properties = BTreeMap::new();
    for property in java_properties::parse(text).map_err(|error| InvalidProperty(error.to_string()))? {
        check_name(&property)?;
        check_line_break(&property)?;
        properties.insert(property.name.clone(), property);
    }
    Settings { base, properties }.security()
}

/// Reads all names and values of a file.
///
/// # Errors
/// If the text has an invalid escape sequence.
pub fn read_properties(text: &str) -> Result<BTreeMap<String, String>, InvalidProperty> {
    let properties = java_properties::parse(text).map_err(|error| InvalidProperty(error.to_string()))?;
    Ok(properties.into_iter().map(|property| (property.name, property.value)).collect())
}

/// Rejects a misspelt name, whose setting would otherwise be ignored silently.
fn check_name(property: &Property) -> Result<(), InvalidProperty> {
    let name = property.name.as_str();
    let is_ignored =
        |known: &&str| if known.ends_with('.') { name.starts_with(*known) } else { name == *known };
    if SUPPORTED.contains(&name) || STORE_PASSWORDS.contains(&name) || IGNORED.iter().any(is_ignored) {
        return Ok(());
    }
    if let Some((name, remedy)) = UNSUPPORTED.iter().find(|(known, _)| *known == name) {
        return Err(InvalidProperty(format!("line {}: {name} is not supported: {remedy}", property.line)));
    }
    let suggestion = nearest(name, SUPPORTED.iter().copied());
    let is_about_security = ["security.", "ssl.", "sasl."].iter().any(|start| name.starts_with(start));
    let advice = match suggestion {
        Some(suggestion) => format!("did you mean `{suggestion}`?"),
        None if is_about_security => "Kafka's Java clients don't have it either".to_owned(),
        None => return Ok(()),
    };
    // The name is not quoted: if its `=` is missing, it includes the value, which may be a password.
    let message = format!("line {}: there is no property of this name; {advice}", property.line);
    Err(InvalidProperty(message))
}

/// Rejects a path or a user name that has run into the next line's secret, because later errors quote such values.
fn check_line_break(Property { line, name, value }: &Property) -> Result<(), InvalidProperty> {
    let is_quoted =
        name.ends_with(".location") || [USER, TOKEN, SERVICE, PRINCIPAL, KEYTAB].contains(&name.as_str());
    let mut secrets = STORE_PASSWORDS.iter().chain(&[PASSWORD, JAAS, KEY, oauth::SECRET]);
    let is_assigned =
        |secret: &str| value.split(secret).skip(1).any(|rest| rest.starts_with(['=', ':', ' ']));
    match secrets.find(|secret| is_quoted && is_assigned(secret)) {
        Some(secret) => Err(InvalidProperty(format!("line {line}: `{secret}` needs a line of its own"))),
        None => Ok(()),
    }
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
    fn invalid(&self, name: &str, why: impl std::fmt::Display) -> InvalidProperty {
        let line = self.properties.get(name).map(|property| format!("line {}: ", property.line));
        InvalidProperty(format!("{}{name}: {why}", line.unwrap_or_default()))
    }

    /// As [`Self::invalid`], for a value that is not one of a fixed set. It names stray characters instead of quoting
    /// the value, which may have run into a password.
    fn unsupported(&self, name: &str, why: &str) -> InvalidProperty {
        let stray =
            self.get(name).unwrap_or_default().chars().find(|c| !c.is_ascii() || "\"'#;,".contains(*c));
        let stray = match stray {
            None => return self.invalid(name, why),
            Some('"' | '\'') => "quotes".to_owned(),
            Some('#') => "comment".to_owned(),
            Some(c) if c.is_ascii() => format!("`{c}`"),
            Some(c) => format!("character U+{:04X}", u32::from(c)),
        };
        self.invalid(name, format!("remove the {stray} from the value; {why}"))
    }

    fn security(&self) -> Result<SecuritySettings, InvalidProperty> {
        let (is_encrypted, logs_in) = match self.get(PROTOCOL).map(str::to_ascii_uppercase).as_deref() {
            Some("PLAINTEXT") => (false, false),
            Some("SSL") => (true, false),
            Some("SASL_SSL") => (true, true),
            Some("SASL_PLAINTEXT") => (false, true),
            Some(_) => {
                let why = "the valid values are SSL, SASL_SSL, SASL_PLAINTEXT and PLAINTEXT";
                return Err(self.unsupported(PROTOCOL, why));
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
        Ok(SecuritySettings {
            tls: is_encrypted.then(|| self.tls()).transpose()?,
            sasl: logs_in.then(|| self.credentials()).transpose()?,
        })
    }

    fn tls(&self) -> Result<ClientTlsOptions, InvalidProperty> {
        let keystore = match (self.get(KEY), self.get(CHAIN)) {
            (Some(key), Some(chain)) => Some(Pem::Text(format!("{key}\n{chain}"))),
            (None, None) => self.store("keystore")?.or(self.key_files()?),
            (Some(_), None) => return Err(self.invalid(KEY, format!("it needs {CHAIN}, too"))),
            (None, Some(_)) => return Err(self.invalid(CHAIN, format!("it needs {KEY}, too"))),
        };
        let truststore = match self.get(AUTHORITIES) {
            Some(authorities) => Some(Pem::Text(authorities.to_owned())),
            None => match self.store("truststore")? {
                None => self.ca_location(AUTHORITIES_FILE)?,
                store => store,
            },
        };
        let check_name = match self.properties.get(CHECK_NAME).map(|property| property.value.trim()) {
            None => true,
            Some("" | "none") => false,
            Some(algorithm) if algorithm.eq_ignore_ascii_case("https") => true,
            Some(_) => {
                return Err(self
                    .unsupported(CHECK_NAME, "it must be https, or empty to disable hostname verification"));
            }
        };
        Ok(ClientTlsOptions { keystore, truststore, check_name })
    }

    /// The file of the keystore or truststore. Its format is detected by content.
    fn store(&self, store: &str) -> Result<Option<Pem>, InvalidProperty> {
        let Some(file) = self.get(&format!("ssl.{store}.location")) else { return Ok(None) };
        let type_property = format!("ssl.{store}.type");
        let format = self.get(&type_property).map(str::to_ascii_uppercase);
        if !matches!(format.as_deref(), None | Some("PEM" | "PKCS12" | "JKS")) {
            let why =
                "only PEM, PKCS12 and JKS are supported: convert the store with `keytool -importkeystore`";
            return Err(self.unsupported(&type_property, why));
        }
        let passwords = StorePasswords {
            store: self.get(&format!("ssl.{store}.password")).map(str::to_owned),
            key: self.get("ssl.key.password").filter(|_| store == "keystore").map(str::to_owned),
        };
        Ok(Some(Pem::file(self.base.join(file), passwords)))
    }

    /// librdkafka takes a file, a directory, or `probe` for the system's CAs.
    fn ca_location(&self, name: &str) -> Result<Option<Pem>, InvalidProperty> {
        let Some(location) = self.get(name).filter(|location| *location != "probe") else {
            return Ok(None);
        };
        let path = self.base.join(location);
        if !path.is_dir() {
            return Ok(Some(Pem::File(path)));
        }
        ca_directory::read(&path)
            .map(|text| Some(Pem::Text(text)))
            .map_err(|error| self.invalid(name, format!("{}: {error}", path.display())))
    }

    /// librdkafka keeps the key and the certificate chain in two PEM files.
    fn key_files(&self) -> Result<Option<Pem>, InvalidProperty> {
        let read = |name: &str, file: &str| {
            let path = self.base.join(file);
            read_text(&path).map_err(|error| self.invalid(name, format!("{}: {error}", path.display())))
        };
        match (self.get(KEY_FILE), self.get(CHAIN_FILE)) {
            (Some(key), Some(chain)) => {
                Ok(Some(Pem::Text(format!("{}\n{}", read(KEY_FILE, key)?, read(CHAIN_FILE, chain)?))))
            }
            (None, None) => Ok(None),
            (Some(_), None) => Err(self.invalid(KEY_FILE, format!("it needs {CHAIN_FILE}, too"))),
            (None, Some(_)) => Err(self.invalid(CHAIN_FILE, format!("it needs {KEY_FILE}, too"))),
        }
    }

    fn credentials(&self) -> Result<Sasl, InvalidProperty> {
        let module = match self.raw(JAAS) {
            Some(text) => Some(jaas::parse(text).map_err(|why| self.invalid(JAAS, why))?),
            None => None,
        };
        let module_mechanism = match module.as_ref().map(|module| module.name.as_str()) {
            None if self.get(USER).is_none() && self.get(SERVICE).or(self.get(KEYTAB)).is_some() => "GSSAPI",
            Some(jaas::KERBEROS_MODULE) => "GSSAPI",
            None | Some("PlainLoginModule" | "ScramLoginModule") => "PLAIN",
            Some("OAuthBearerLoginModule") => "OAUTHBEARER",
            Some(_) => {
                let why = "the supported modules are PlainLoginModule, ScramLoginModule, OAuthBearerLoginModule and Krb5LoginModule";
                return Err(self.invalid(JAAS, why));
            }
        };
        let name = if self.get(MECHANISM).is_some() { MECHANISM } else { "sasl.mechanisms" };
        let scram = match self.get(name).unwrap_or(module_mechanism) {
            "OAUTHBEARER" => return self.token(module.as_ref()),
            "GSSAPI" => return self.kerberos(module.as_ref()),
            "PLAIN" => None,
            "SCRAM-SHA-256" => Some(ScramMechanism::Sha256),
            "SCRAM-SHA-512" => Some(ScramMechanism::Sha512),
            _ => {
                return Err(self.unsupported(
                    name,
                    "the supported mechanisms are PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER and GSSAPI",
                ));
            }
        };
        let option =
            |name: &str| module.as_ref().and_then(|module| module.options.get(name)).map(String::as_str);
        match (option("username").or(self.get(USER)), option("password").or(self.raw(PASSWORD))) {
            (Some(user), Some(password)) => {
                Ok(Sasl::Password { scram, user: user.to_owned(), password: password.to_owned() })
            }
            _ if module.is_some() => Err(self.invalid(JAAS, "it needs username=\"…\" and password=\"…\"")),
            _ => {
                let why = format!("it needs a user and a password: {JAAS}, or {USER} and {PASSWORD}");
                Err(self.invalid(PROTOCOL, why))
            }
        }
    }

    fn kerberos(&self, module: Option<&jaas::LoginModule>) -> Result<Sasl, InvalidProperty> {
        // A mistake must not silently select the identity in the default ticket cache.
        for Property { name, line, .. } in self.properties.values() {
            let meant = nearest(name, [SERVICE, PRINCIPAL, KEYTAB, "sasl.kerberos.kinit.cmd"]);
            if let Some(meant) = meant.filter(|meant| *meant != name.as_str()) {
                return Err(InvalidProperty(format!(
                    "line {line}: there is no property of this name; did you mean `{meant}`?"
                )));
            }
        }
        let option = |name: &str| module.and_then(|module| module.options.get(name)).map(String::as_str);
        let keytab = module.and_then(jaas::LoginModule::keytab).or(self.get(KEYTAB));
        let has_credentials =
            keytab.is_some() || option("useTicketCache").is_some_and(|it| it.eq_ignore_ascii_case("true"));
        if module.is_some_and(|module| module.name != jaas::KERBEROS_MODULE || !has_credentials) {
            return Err(
                self.invalid(JAAS, "GSSAPI needs a Krb5LoginModule with keyTab=\"…\" or useTicketCache=true")
            );
        }
        let principal = option("principal").or(self.get(PRINCIPAL));
        if keytab.is_some() && principal.is_none() {
            return Err(
                self.invalid(if module.is_some() { JAAS } else { KEYTAB }, "a keytab needs a principal")
            );
        }
        if option("serviceName").zip(self.get(SERVICE)).is_some_and(|(one, other)| one != other) {
            return Err(self.invalid(SERVICE, format!("it differs from serviceName in {JAAS}")));
        }
        let resolve = |name: &str| self.base.join(jaas::kerberos_path(name));
        Ok(Sasl::Kerberos {
            service: option("serviceName").or(self.get(SERVICE)).unwrap_or("kafka").to_owned(),
            principal: principal.map(str::to_owned),
            keytab: keytab.map(resolve),
            ticket_cache: option("ticketCache").map(resolve),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_malformed_property_does_not_reveal_its_password() {
        for line in [
            "sasl.passwordhunter2",
            "sasl.password\\=hunter2",
            "ssl.keystore.password-hunter2==",
            "ssl.keystore.location=a.p12\\\nssl.keystore.password=hunter2",
            "sasl.username=alice sasl.password=hunter2",
            "sasl.jaas.config=PlainLoginModule required password\"hunter2\";",
        ] {
            let text = format!("security.protocol=SASL_SSL\n{line}");
            let error = read_security(&text, Path::new("")).map(drop).unwrap_err().to_string();
            assert!(error.starts_with("line 2: ") && !error.contains("hunter2"), "{line}: {error}");
        }
    }

    #[test]
    fn stray_characters_in_a_value_are_named() {
        for (text, expected) in [
            ("security.protocol=\"SASL_SSL\"", "remove the quotes"),
            ("security.protocol=SSL\u{200b}", "remove the character U+200B"),
            ("security.protocol=SASL_SSL\nsasl.mechanism=PLAIN # for now", "remove the comment"),
            ("security.protocol=TLS", "security.protocol: the valid values"),
        ] {
            let error = read_security(text, Path::new("")).map(drop).unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn extensions_are_read_in_both_clients_forms() {
        for line in [
            "sasl.jaas.config=OAuthBearerLoginModule required scope=x extension_cluster='a' extension_pool=b;",
            "sasl.oauthbearer.extensions=cluster=a, pool=b",
        ] {
            let text =
                format!("security.protocol=SASL_SSL\n{MECHANISM}=OAUTHBEARER\n{TOKEN}=file:token\n{line}");
            let sasl = read_security(&text, Path::new("")).unwrap().sasl;
            let expected = BTreeMap::from([("cluster".into(), "a".into()), ("pool".into(), "b".into())]);
            assert!(matches!(sasl, Some(Sasl::Token { extensions, .. }) if extensions == expected), "{line}");
        }
    }

    #[test]
    fn kerberos_is_read_in_both_clients_forms() {
        let read = |lines: &str| read_security(&format!("{PROTOCOL}=SASL_SSL\n{lines}"), Path::new("/etc"));
        for lines in [
            "sasl.jaas.config=a.Krb5LoginModule required useKeyTab=true keyTab='FILE:k' principal='m@R';",
            "sasl.kerberos.keytab=k\nsasl.kerberos.principal=m@R\nsasl.kerberos.kinit.cmd=false",
        ] {
            let Some(Sasl::Kerberos { service, principal, keytab, .. }) = read(lines).unwrap().sasl else {
                panic!("{lines}");
            };
            assert_eq!((&*service, principal, keytab), ("kafka", Some("m@R".into()), Some("/etc/k".into())));
        }
        for (lines, expected) in [
            ("sasl.kerberos.keytab=k", "needs a principal"),
            ("sasl.mechanism=GSSAPI\nsasl.kerberos.keytap=k", "did you mean `sasl.kerberos.keytab`"),
            ("sasl.jaas.config=Krb5LoginModule required useKeyTab=false keyTab=k;", "useTicketCache=true"),
        ] {
            let error = read(lines).map(drop).unwrap_err().to_string();
            assert!(error.contains(expected), "{lines}: {error}");
        }
    }

    #[test]
    fn librdkafkas_other_properties_are_not_taken_for_typos() {
        let error = read_security("ssl.crl.location=revoked.pem", Path::new("")).map(drop).unwrap_err();
        assert!(error.to_string().starts_with("line 1: ssl.crl.location is not supported"), "{error}");
        assert!(read_security("https.ca.location=ca.pem", Path::new("")).is_ok());
    }
}
