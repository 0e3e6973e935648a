//! Finds the schema registry of a command: in its flags, its context, its `--command-config` file, or else in the cluster.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::str::FromStr;
use std::time::Duration;

use vltava_client::security::read_properties;
use vltava_schemas::RegistryOptions;
use vltava_schemas::client::{RegistryClient, RegistryError};
use vltava_search::ClusterRegistry;
use vltava_transport::{ClientTls, ClientTlsOptions, Pem, ProxyAddress, StorePasswords, WebAddress};

use crate::context::Context;
use crate::exit::{CliError, CliResult, Failure};
use crate::text::one_line;
use crate::{client, files};

/// Not a flag, since other users can read command lines.
const USER_INFO: &str = "VLTAVA_SCHEMA_REGISTRY_USER_INFO";
const URL_PROPERTY: &str = "schema.registry.url";
const PROXY_PROPERTY: &str = "schema.registry.proxy.url";
/// Without `--timeout`: long enough for a new leader of `_schemas` to take over.
const TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Clone, Debug)]
pub struct RegistryUrls(Vec<WebAddress>);

/// The properties of a `--command-config` file, with the names that Confluent's clients use.
#[derive(Default)]
pub struct RegistryProperties(BTreeMap<String, String>);

/// The registry for commands that cannot work without one.
pub async fn connect(flag: Option<&RegistryUrls>, context: &Context) -> CliResult<RegistryClient> {
    let properties = RegistryProperties::read(context)?;
    // An invalid address is an error here: falling back would write to another registry than the user means.
    let urls = match (flag, context.schema_registry.as_deref().or(properties.get(URL_PROPERTY))) {
        (Some(urls), _) => urls.clone(),
        (None, Some(text)) => {
            text.parse().map_err(|error| CliError::usage(format!("{URL_PROPERTY}: {error}")))?
        }
        (None, None) => return connect_built_in(context).await,
    };
    Ok(connect_http(properties.options(urls, context), context))
}

pub fn connect_http(options: RegistryOptions, context: &Context) -> RegistryClient {
    RegistryClient::http(options).with_timeout(context.timeout.unwrap_or(TIMEOUT))
}

pub async fn connect_built_in(context: &Context) -> CliResult<RegistryClient> {
    let client = client::connect(context)?;
    // This also reports a wrong address or password at once, and discovers the brokers to fail over to.
    if !client::admin_of(client.clone(), context).with_failover().has_schema_registry().await? {
        return Err(RegistryError::NotConfigured.into());
    }
    Ok(RegistryClient::new(ClusterRegistry(client)).with_timeout(context.timeout.unwrap_or(TIMEOUT)))
}

impl From<RegistryError> for CliError {
    fn from(error: RegistryError) -> Self {
        let message = one_line(&error.to_string());
        match error {
            RegistryError::NotConfigured => Self::failed(format!("{message}, or use --schema-registry URL")),
            RegistryError::Unavailable(_) => Self::new(Failure::Unavailable, message),
            RegistryError::Rejected { code: 40401..=40499, .. } => Self::new(Failure::NotFound, message),
            RegistryError::Rejected { status: 401, .. } => {
                Self::failed(format!("{message}\n  set {USER_INFO} to USER:PASSWORD"))
            }
            RegistryError::Rejected { .. } | RegistryError::Unusable(_) => Self::failed(message),
        }
    }
}

impl FromStr for RegistryUrls {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let urls: Result<Vec<WebAddress>, _> = text.split(',').map(|url| url.trim().parse()).collect();
        urls.map(Self).map_err(|_| format!("write an address as http://HOST:PORT or https://HOST:PORT; a user and a password go into {USER_INFO}"))
    }
}

impl fmt::Display for RegistryUrls {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.0.iter().map(ToString::to_string).collect::<Vec<_>>().join(","))
    }
}

impl RegistryProperties {
    pub fn read(context: &Context) -> CliResult<Self> {
        // A pipe was consumed when the security settings were read.
        let Some(file) = context.command_config.as_ref().filter(|file| file.is_file()) else {
            return Ok(Self::default());
        };
        Self::of_file(file)
    }

    pub fn of_file(file: &Path) -> CliResult<Self> {
        let invalid = |error: &dyn fmt::Display| CliError::usage(format!("{}: {error}", file.display()));
        let properties =
            Self(read_properties(&files::read_properties(file)?).map_err(|error| invalid(&error))?);
        properties
            .get(PROXY_PROPERTY)
            .map(str::parse::<ProxyAddress>)
            .transpose()
            .map_err(|error| invalid(&error))?;
        Ok(properties)
    }

    /// An unusable value, such as the placeholder in a template, is reported but does not stop the command.
    pub fn urls(&self) -> Option<RegistryUrls> {
        let urls = self.get(URL_PROPERTY)?.parse::<RegistryUrls>();
        urls.inspect_err(|error| eprintln!("vltava: ignoring {URL_PROPERTY} in --command-config: {error}"))
            .ok()
    }

    pub fn has_urls(&self) -> bool {
        self.get(URL_PROPERTY).is_some_and(|text| text.parse::<RegistryUrls>().is_ok())
    }

    pub fn options(self, urls: RegistryUrls, context: &Context) -> RegistryOptions {
        self.options_of_file(urls, context.command_config.as_deref())
    }

    /// Paths are relative to `file`.
    pub fn options_of_file(mut self, urls: RegistryUrls, file: Option<&Path>) -> RegistryOptions {
        // The file's credentials must not go to a registry other than the one that it names.
        let is_covered = |own: RegistryUrls| {
            urls.0.iter().all(|url| {
                own.0.iter().any(|own| own.server() == url.server() && own.is_https() == url.is_https())
            })
        };
        if self.get(URL_PROPERTY).is_some_and(|own| !own.parse().is_ok_and(is_covered)) {
            self.0.clear();
        }
        let directory = file.and_then(Path::parent).unwrap_or(Path::new(""));
        let user_info = self.get("schema.registry.basic.auth.user.info").or(self.get("basic.auth.user.info"));
        RegistryOptions {
            urls: urls.0,
            user_info: std::env::var(USER_INFO).ok().or(user_info.map(str::to_owned)),
            truststore: self.store("truststore", directory),
            keystore: self.store("keystore", directory),
            proxy: self.get(PROXY_PROPERTY).and_then(|text| text.parse().ok()),
        }
    }

    /// A file that is shared with Java's tools may name a store that only those can open. It is ignored with a warning.
    fn store(&self, kind: &str, directory: &Path) -> Option<Pem> {
        let property = |name: &str| self.get(&format!("schema.registry.ssl.{kind}.{name}"));
        let path = directory.join(property("location")?);
        if property("type")
            .map_or(property("password").is_none(), |format| format.eq_ignore_ascii_case("PEM"))
        {
            return Some(Pem::File(path));
        }
        let passwords = StorePasswords {
            store: property("password").map(str::to_owned),
            key: self.get("schema.registry.ssl.key.password").map(str::to_owned),
        };
        let store = Pem::file(path, passwords);
        let keystore = (kind == "keystore").then(|| store.clone());
        if let Err(error) =
            ClientTls::new(ClientTlsOptions { keystore, truststore: Some(store.clone()), check_name: true })
        {
            eprintln!("vltava: ignoring schema.registry.ssl.{kind}.location in --command-config: {error}");
            return None;
        }
        Some(store)
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|value| value.trim()).filter(|value| !value.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_credentials_go_only_to_its_own_registry() {
        let text = "schema.registry.url=https://a:1, https://b:1\nbasic.auth.user.info=u:p\n\
                    schema.registry.ssl.keystore.location=client.pem";
        let context = Context { command_config: Some("dir/client.properties".into()), ..Context::default() };
        for (url, is_own) in
            [("https://b:1/contexts/x", true), ("http://b:1", false), ("https://a:1,https://c:1", false)]
        {
            let options =
                RegistryProperties(read_properties(text).unwrap()).options(url.parse().unwrap(), &context);
            assert_eq!(options.user_info.as_deref(), is_own.then_some("u:p"), "{url}");
            assert_eq!(options.keystore, is_own.then(|| Pem::File("dir/client.pem".into())), "{url}");
        }
    }
}
