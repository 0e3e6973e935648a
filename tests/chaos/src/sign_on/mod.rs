//! What `--sign-on` adds: the load authenticates through a provider that has outages and rotates its keys.

mod kdc;
mod probes;
mod token_issuer;

use std::collections::BTreeSet;
use std::path::Path;

use clap::ValueEnum;

pub use self::kdc::environment as kerberos_environment;
pub use self::probes::start as start_probes;
use crate::Fallible;
use crate::security::Security;

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum SignOn {
    /// Tokens, for the clients of both protocols.
    Oauth,
    /// Tickets of MIT's KDC, for Kafka's clients.
    Kerberos,
}

/// It stops when it is dropped.
pub trait Provider: Send {
    /// The config lines of a broker on `host`.
    fn config_lines(&self, host: &str) -> String;

    /// Replaces the password of the load's user, in the protocols that support this provider.
    fn valid_credentials(&self, with_password: Security) -> Security;

    /// Credentials that no broker may ever accept.
    fn invalid_credentials(&self, tls: &vltava_load::Security) -> Vec<vltava_load::Security>;

    /// Returns false if it is down already.
    fn stop(&mut self) -> Fallible<bool>;

    /// Ends an outage.
    fn resume(&mut self) -> Fallible<()>;

    /// Begins to use a new key. Earlier credentials stay valid.
    fn rotate_key(&mut self) -> Fallible<()>;
}

impl SignOn {
    /// Nodes reach this program at `own_host`. Must be called within a runtime's context.
    pub fn start(
        self,
        dir: &Path,
        own_host: &str,
        node_hosts: &BTreeSet<String>,
    ) -> Fallible<Box<dyn Provider>> {
        Ok(match self {
            Self::Oauth => Box::new(token_issuer::TokenIssuer::start(dir, own_host)?),
            Self::Kerberos => Box::new(kdc::Kdc::start(dir, node_hosts)?),
        })
    }
}
