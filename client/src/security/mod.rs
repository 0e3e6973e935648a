//! A client's TLS settings and credentials.
//!
//! | module | holds |
//! |---|---|
//! | `credentials` | the `authorization` header of each call |
//! | `provider_token` | tokens from an identity provider |
//! | `secured_channel` | sends the credentials with each call, and fresh ones on open streams |
//! | `tls_options` | keys and certificates |
//! | `diagnosis` | recognises security errors, for which a retry doesn't help |
//! | `tls_probe` | checks whether a server speaks TLS |

mod credentials;
mod diagnosis;
#[cfg(feature = "oauth")]
mod provider_token;
mod secured_channel;
#[cfg(test)]
mod tests;
mod tls_options;
mod tls_probe;

use std::collections::BTreeMap;
use std::path::Path;

pub use credentials::Credentials;
pub(crate) use diagnosis::{diagnose, from_status};
pub(crate) use secured_channel::SecuredChannel;
pub use tls_options::{ClientTlsOptions, Pem};
use vltava_client_config::{InvalidProperty, Sasl, TokenSource};
use vltava_transport::{ClientTls, Dialer, TlsError};

/// A client's TLS settings and credentials. Clones share them. The default has neither.
///
/// ```no_run
/// use vltava_client::{Client, ClientOptions, ClientTlsOptions, Pem, Security};
///
/// # fn run() -> Result<(), Box<dyn std::error::Error>> {
/// let truststore = Some(Pem::File("ca.pem".into()));
/// let tls = ClientTlsOptions { keystore: None, truststore, check_name: true };
/// let security = Security::tls(tls)?.with_password("alice", "secret")?;
/// let servers = vec!["a.example:7092".to_owned()];
/// let options = ClientOptions { servers, request_timeout: std::time::Duration::from_secs(30) };
/// let client = Client::secured(options, security)?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Default, Debug)]
pub struct Security {
    pub(crate) dialer: Dialer,
    pub(crate) credentials: Credentials,
    tls: Option<ClientTls>,
    /// Whether passwords and tokens may go over connections that are not encrypted.
    is_network_trusted: bool,
}

/// Why security settings are invalid.
#[derive(Debug, thiserror::Error)]
pub enum SecurityError {
    /// A property, user, password or token is invalid. The message says how to fix it.
    #[error("{0}")]
    Unusable(String),
    /// A key or certificate is invalid.
    #[error(transparent)]
    Tls(#[from] TlsError),
}

fn invalid_property(error: InvalidProperty) -> SecurityError {
    SecurityError::Unusable(error.to_string())
}

/// Reads all names and values of a file for [`Security::from_properties`], which may also configure other things.
///
/// # Errors
/// If the text has an invalid escape sequence.
pub fn read_properties(text: &str) -> Result<BTreeMap<String, String>, SecurityError> {
    vltava_client_config::read_properties(text).map_err(invalid_property)
}

impl Security {
    /// Encrypts connections with TLS, as configured by [`ClientTlsOptions`]. With a keystore, the client
    /// authenticates by its certificate. Blocks while it reads files.
    ///
    /// # Errors
    /// When a file can't be read, or its content is invalid.
    pub fn tls(options: ClientTlsOptions) -> Result<Self, SecurityError> {
        Self::tls_with_stores(options.into())
    }

    /// For nodes, whose stores may have passwords. Applications use [`Self::from_properties`].
    #[doc(hidden)]
    pub fn tls_with_stores(options: vltava_transport::ClientTlsOptions) -> Result<Self, SecurityError> {
        let tls = ClientTls::new(options)?;
        Ok(Self { dialer: Dialer::tls(tls.clone()), tls: Some(tls), ..Self::default() })
    }

    /// Allows passwords and tokens on unencrypted connections. Anyone who can capture the traffic can use
    /// them.
    pub fn trusted_network() -> Self {
        Self { is_network_trusted: true, ..Self::default() }
    }

    /// Authenticates with a user name and password. Also works for SCRAM users.
    ///
    /// # Errors
    /// When neither TLS nor [`Self::trusted_network`] is set, or the name or the password can't be sent.
    pub fn with_password(self, user: &str, password: &str) -> Result<Self, SecurityError> {
        self.with(Credentials::password(user, password, None)?)
    }

    /// Authenticates with a fixed OAuth token. A client that outlives its token should read it from a file instead:
    /// see [`Self::from_properties`].
    ///
    /// # Errors
    /// When neither TLS nor [`Self::trusted_network`] is set, or the token is malformed.
    pub fn with_token(self, token: &str) -> Result<Self, SecurityError> {
        self.with(Credentials::token(token)?)
    }

    fn with(self, credentials: Credentials) -> Result<Self, SecurityError> {
        if self.tls.is_none() && !self.is_network_trusted {
            let message = "passwords and tokens are sent over encrypted connections only: use TLS (security.protocol=SASL_SSL), or say \
                           that the network can be trusted (SASL_PLAINTEXT)";
            return Err(SecurityError::Unusable(message.into()));
        }
        Ok(Self { credentials, ..self })
    }

    /// Parses the text of a file as Kafka's tools take it with `--command-config`. Relative paths are
    /// resolved against `base`. Blocks while it reads the files named there.
    ///
    /// | property | meaning |
    /// |---|---|
    /// | `security.protocol` | `PLAINTEXT`, `SSL`, `SASL_SSL` or `SASL_PLAINTEXT` |
    /// | `ssl.truststore.location`, `ssl.truststore.certificates` | the authorities that sign servers' certificates, in PEM, PKCS12 or JKS; those of the system without it |
    /// | `ssl.keystore.location`, `ssl.keystore.key` and `ssl.keystore.certificate.chain` | the client's own key and certificate, in PEM, PKCS12 or JKS |
    /// | `ssl.keystore.password`, `ssl.key.password`, `ssl.truststore.password` | the passwords of PKCS12 and JKS stores |
    /// | `ssl.endpoint.identification.algorithm` | empty: servers' names are not compared with their certificates |
    /// | `sasl.mechanism` | `PLAIN`, `SCRAM-SHA-256`, `SCRAM-SHA-512` or `OAUTHBEARER` |
    /// | `sasl.jaas.config`, or `sasl.username` and `sasl.password` | user and password |
    /// | `sasl.oauthbearer.token.endpoint.url` | `file:` and the path of a token; with the feature `oauth`, also a provider's token endpoint |
    /// | `sasl.oauthbearer.client.credentials.client.id` and `.secret`, `sasl.oauthbearer.scope` | the client at that provider |
    ///
    /// Other properties are ignored, except for misspelt ones of these.
    ///
    /// # Errors
    /// When a property's value or a file that it names is invalid.
    pub fn from_properties(text: &str, base: &Path) -> Result<Self, SecurityError> {
        Self::parse(text, base, None)
    }

    /// As [`Self::from_properties`] for the text of `file`. The client reads the password from that file again, so that it
    /// follows a rotation without a restart.
    ///
    /// # Errors
    /// When a property's value or a file that it names is invalid.
    pub fn from_properties_file(text: &str, file: &Path) -> Result<Self, SecurityError> {
        // A pipe can be read only once.
        Self::parse(text, file.parent().unwrap_or(Path::new("")), Some(file).filter(|file| file.is_file()))
    }

    fn parse(text: &str, base: &Path, file: Option<&Path>) -> Result<Self, SecurityError> {
        let settings = vltava_client_config::read_security(text, base).map_err(invalid_property)?;
        let security = match settings.tls {
            Some(options) => Self::tls_with_stores(options)?,
            None if settings.sasl.is_some() => Self::trusted_network(),
            None => Self::default(),
        };
        match settings.sasl {
            Some(Sasl::Password { user, password, .. }) => {
                security.with(Credentials::password(&user, &password, file.map(Path::to_owned))?)
            }
            // Vltava's brokers have no use for SASL extensions.
            Some(Sasl::Token { source: TokenSource::File(file), .. }) => {
                security.with(Credentials::token_file(file)?)
            }
            #[cfg(feature = "oauth")]
            Some(Sasl::Token { source: TokenSource::Provider(client), .. }) => {
                security.with(Credentials::from_provider(vltava_web::TokenClient::new(*client)))
            }
            #[cfg(not(feature = "oauth"))]
            Some(Sasl::Token { .. }) => Err(SecurityError::Unusable(
                "a client id and secret need the Cargo feature `oauth` of vltava-client".into(),
            )),
            Some(Sasl::Kerberos { .. }) => Err(SecurityError::Unusable(
                "gRPC has no Kerberos (GSSAPI): use a client certificate, a password or a token".into(),
            )),
            None => Ok(security),
        }
    }

    /// Reloads the keys, certificates, tokens and passwords whose files have changed, for new connections and calls.
    /// Blocks. Clients do this automatically.
    ///
    /// # Errors
    /// When a file is unreadable or invalid. Its previous content stays in use.
    pub fn refresh(&self) -> Result<(), SecurityError> {
        if let Some(tls) = &self.tls {
            tls.refresh()?;
        }
        self.credentials.refresh()
    }

    /// Gets the first token from the identity provider, if there is one. Otherwise the first call does, within its own timeout.
    ///
    /// # Errors
    /// When the provider cannot be reached, or refuses the client.
    #[cfg(feature = "oauth")]
    pub async fn log_in(&self) -> Result<(), vltava_web::TokenRequestError> {
        let Some(provider) = self.credentials.provider() else { return Ok(()) };
        provider.token().await.map(drop)
    }

    /// For the command line, which routes connections itself.
    #[doc(hidden)]
    pub fn dialer(&self) -> &Dialer {
        &self.dialer
    }

    /// For the command line. The caller must not route credentials to a connection with weaker protection.
    #[doc(hidden)]
    #[must_use]
    pub fn with_dialer(self, dialer: Dialer) -> Self {
        Self { dialer, ..self }
    }

    /// For a node's console, whose calls with a login then count as coming from its user's address.
    #[doc(hidden)]
    #[must_use]
    pub fn for_browser_at(mut self, host: std::net::IpAddr) -> Self {
        self.credentials.browser_host = Some(host);
        self
    }

    /// Whether there is anything that [`Self::refresh`] would read.
    pub(crate) fn has_files(&self) -> bool {
        self.tls.is_some() || self.credentials.has_file()
    }
}
