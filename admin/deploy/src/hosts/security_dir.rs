//! The operator's directory of certificates, which are either generated or supplied.

use std::collections::BTreeSet;
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use vltava_transport::{
    ClientAuth, ClientTls, ClientTlsOptions, Pem, ServerTls, ServerTlsOptions, test_handshake,
};

use super::inventory::Node;
use super::properties::Properties;
use crate::{DeployError, DeployResult};

pub const TRUSTSTORE: &str = "ca.pem";
pub const CA_KEY: &str = "ca-key.pem";
pub const ADMIN_KEYSTORE: &str = "admin.pem";
const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const END: &str = "-----END CERTIFICATE-----";

/// The operations of `vltava security`.
pub trait Issuer: Sync {
    /// Creates whatever is missing of the CA and its certificates. Each entry of `nodes` has one node's names.
    fn issue(&self, dir: &Path, nodes: &[Vec<String>]) -> DeployResult;

    fn renew(&self, dir: &Path) -> DeployResult;

    /// Creates a CA in `to`, and a certificate with the same names for each one in `from`.
    fn reissue(&self, from: &Path, to: &Path) -> DeployResult;

    /// The TOML that secures a node with this keystore.
    fn node_settings(&self, keystore: &str) -> String;
}

/// The certificates of a PEM file, without line breaks so that they can be compared.
#[derive(PartialEq, Debug)]
pub struct Certificates(pub BTreeSet<String>);

impl Certificates {
    pub fn parse(pem: &str) -> Self {
        let blocks = pem.split(BEGIN).skip(1).filter_map(|rest| rest.split_once(END));
        Self(blocks.map(|(base64, _)| base64.split_whitespace().collect()).collect())
    }

    pub fn to_pem(&self) -> String {
        let blocks = self.0.iter().map(|base64| {
            let lines: Vec<_> = base64.as_bytes().chunks(64).map(String::from_utf8_lossy).collect();
            format!("{BEGIN}\n{}\n{END}\n", lines.join("\n"))
        });
        blocks.collect()
    }
}

pub struct SecurityDir(pub PathBuf);

impl SecurityDir {
    pub fn has(&self, name: &str) -> bool {
        self.0.join(name).exists()
    }

    pub fn read(&self, name: &str) -> DeployResult<String> {
        fs::read_to_string(self.0.join(name)).map_err(DeployError::io(self.0.join(name)))
    }

    /// Replaces a file atomically and keeps its permissions. Only the owner can read a new one.
    pub fn write(&self, name: &str, text: &str) -> DeployResult {
        let path = self.0.join(name);
        let result = tempfile::NamedTempFile::new_in(&self.0).and_then(|mut file| {
            if path.exists() {
                file.as_file().set_permissions(fs::metadata(&path)?.permissions())?;
            }
            file.write_all(text.as_bytes())?;
            file.as_file().sync_all()?;
            Ok(file.persist(&path).map(drop)?)
        });
        result.map_err(DeployError::io(path))
    }

    pub fn authorities(&self) -> DeployResult<Certificates> {
        Ok(Certificates::parse(&self.read(TRUSTSTORE)?))
    }

    /// Issues the missing certificates, unless the directory has those of a CA whose key is elsewhere.
    pub fn complete(&self, nodes: &[Node], issuer: &dyn Issuer) -> DeployResult {
        let mut names: Vec<String> = nodes.iter().map(Node::keystore_name).collect();
        names.push(TRUSTSTORE.to_owned());
        if self.has(CA_KEY) || !names.iter().any(|name| self.has(name)) {
            return issuer.issue(&self.0, &nodes.iter().map(Node::names).collect::<Vec<_>>());
        }
        names.retain(|name| !self.has(name));
        match names.is_empty() {
            true => Ok(()),
            false => Err(DeployError::refused(format!(
                "{} lacks {}, and has no {CA_KEY} to issue certificates: get the files from your CA",
                self.0.display(),
                names.join(", ")
            ))),
        }
    }

    fn keystore(&self, name: &str) -> Pem {
        Pem::File(self.0.join(name))
    }

    pub fn subject(&self, keystore: &str) -> DeployResult<String> {
        Ok(self.server(keystore)?.subject().to_string())
    }

    fn server(&self, keystore: &str) -> DeployResult<ServerTls> {
        let keystore = self.keystore(keystore);
        ServerTls::new(ServerTlsOptions { keystore, truststore: None, client_auth: ClientAuth::None, plaintext_too: false })
            .map_err(|error| {
                DeployError::refused(format!(
                    "{error}. Replace the file, or renew generated certificates with `deploy/cluster certificates --renew`"
                ))
            })
    }

    /// A truststore that cannot be parsed trusts nothing.
    pub fn is_trusted_by(&self, node: &Node, truststore: &str) -> DeployResult<bool> {
        let server = self.server(&node.keystore_name())?;
        let options = ClientTlsOptions {
            keystore: None,
            truststore: Some(Pem::Text(truststore.to_owned())),
            check_name: false,
        };
        Ok(ClientTls::new(options)
            .is_ok_and(|client| test_handshake(&client, &server, &node.grpc_address()).is_ok()))
    }

    /// Prefers the node's TOML file. Without one, the nodes and the administrator become the super users.
    pub fn settings(&self, node: &Node, nodes: &[Node], issuer: &dyn Issuer) -> DeployResult<Properties> {
        let name = format!("node-{}.toml", node.host.to_lowercase());
        let invalid = |error| DeployError::refused(format!("{}: {error}", self.0.join(&name).display()));
        if self.has(&name) {
            return Properties::parse(&self.read(&name)?).map_err(invalid);
        }
        let mut users = BTreeSet::new();
        for keystore in nodes
            .iter()
            .map(Node::keystore_name)
            .chain(self.has(ADMIN_KEYSTORE).then(|| ADMIN_KEYSTORE.into()))
        {
            users.insert(format!("User:{}", self.subject(&keystore)?));
        }
        let mut settings =
            Properties::parse(&issuer.node_settings(&node.keystore_name())).map_err(invalid)?;
        settings.set("super.users", Vec::from_iter(users).join(";"));
        Ok(settings)
    }
}

/// A file for `vltava --command-config`, which belongs next to the keystore and the truststore.
pub fn command_config(keystore: &str) -> String {
    format!(
        "# For `vltava --command-config`. Whoever has {keystore} may do everything.\n\
         security.protocol=SSL\n\
         ssl.truststore.type=PEM\n\
         ssl.truststore.location={TRUSTSTORE}\n\
         ssl.keystore.type=PEM\n\
         ssl.keystore.location={keystore}\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_line_breaks_and_other_sections_do_not_matter() {
        let long = "A".repeat(70);
        let first =
            Certificates::parse(&format!("a key\n{BEGIN}\r\nBB\r\nCC\r\n{END}\n{BEGIN}\n{long}\n{END}"));
        assert_eq!(first.0, BTreeSet::from([long, "BBCC".to_owned()]));
        assert_eq!(Certificates::parse(&first.to_pem()), first);
        assert!(first.to_pem().lines().all(|line| line.len() <= 64));
    }
}
