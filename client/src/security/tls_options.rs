//! The TLS options of the public API. They are separate from the transport's, which may gain variants.

use std::fmt;
use std::path::PathBuf;

/// Private keys and certificates in PEM. For PKCS12 and JKS stores with passwords, use
/// [`Security::from_properties`](super::Security::from_properties).
#[derive(Clone, PartialEq, Eq)]
pub enum Pem {
    /// A file that is read again when it changes.
    File(PathBuf),
    /// The text itself. [`Debug`] leaves it out, because it may be a secret.
    Text(String),
}

/// The configuration of TLS for a client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClientTlsOptions {
    /// The private key and its certificate chain, in any order, for servers that ask for a certificate.
    pub keystore: Option<Pem>,
    /// The authorities that sign the certificates of servers; `None` for those of the system.
    pub truststore: Option<Pem>,
    /// Whether a server's certificate has to match the host name.
    pub check_name: bool,
}

impl fmt::Debug for Pem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&vltava_transport::Pem::from(self.clone()), f)
    }
}

impl From<Pem> for vltava_transport::Pem {
    fn from(pem: Pem) -> Self {
        match pem {
            Pem::File(path) => Self::File(path),
            Pem::Text(text) => Self::Text(text),
        }
    }
}

impl From<ClientTlsOptions> for vltava_transport::ClientTlsOptions {
    fn from(options: ClientTlsOptions) -> Self {
        Self {
            keystore: options.keystore.map(Into::into),
            truststore: options.truststore.map(Into::into),
            check_name: options.check_name,
        }
    }
}
