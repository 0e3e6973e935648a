//! Parses the properties files of Kafka's clients, for `--command-config` and for the sources of mirrors.
//! Errors never quote a secret.
//!
//! | module | contents |
//! |---|---|
//! | `settings` | the security properties |
//! | `java_properties` | the file format |
//! | `ca_directory` | a directory of CA certificates |
//! | `jaas` | login modules with users and passwords, in a property or a file |
//!
//! This crate is an internal part of `vltava-client`, and its API can change in any release.

#![doc(hidden)]

mod ca_directory;
pub mod jaas;
pub mod java_properties;
mod settings;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

pub use settings::{read_properties, read_security};
use vltava_model::access::ScramMechanism;
use vltava_transport::{ClientTlsOptions, WebAddress, WebOptions};

/// Leaves room for a whole certificate bundle in `ssl.truststore.certificates`.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// An invalid property, with its line number and the remedy.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct InvalidProperty(String);

pub struct SecuritySettings {
    pub tls: Option<ClientTlsOptions>,
    pub sasl: Option<Sasl>,
}

/// Has no `Debug`, so that a password cannot reach a log.
pub enum Sasl {
    /// PLAIN, unless `scram` is set.
    Password { scram: Option<ScramMechanism>, user: String, password: String },
    Token {
        source: TokenSource,
        /// The SASL extensions, without the prefix `extension_`.
        extensions: BTreeMap<String, String>,
    },
    /// Without a keytab, the tickets come from `ticket_cache` or the default cache.
    Kerberos {
        service: String,
        principal: Option<String>,
        keytab: Option<PathBuf>,
        ticket_cache: Option<PathBuf>,
    },
}

pub enum TokenSource {
    File(PathBuf),
    Provider(Box<OAuthClient>),
}

/// A client's registration at an identity provider. It has no `Debug`, so that the secret cannot reach a log.
#[derive(PartialEq, Eq)]
pub struct OAuthClient {
    /// The token endpoint.
    pub url: WebAddress,
    pub id: String,
    pub secret: String,
    pub scope: Option<String>,
    /// The API for which the token is requested, which Auth0 needs.
    pub audience: Option<String>,
    /// Whether the id and secret are URL-encoded. As in Java, that is optional, because providers disagree.
    pub is_header_encoded: bool,
    pub web: WebOptions,
}

/// Reads a properties file, or a text file that one names. Blocks.
pub fn read_text(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("the file is larger than {FILE_BYTES_MAX} bytes")));
    }
    match vltava_model::text::decode_properties(&bytes) {
        Ok(text) => Ok(text.into_owned()),
        Err(error) => Err(io::Error::other(error.to_string())),
    }
}
