//! The certificate that all nodes share, and the files with which clients trust it.

use std::fs;
use std::path::{Path, PathBuf};

use crate::security::Cli;
use crate::{Fallible, sandbox};

pub const HOST: &str = "127.0.0.1";
const STORE_PASSWORD: &str = "changeit";

#[derive(Clone)]
pub struct Certificates {
    /// It also issues Kafka's certificates.
    binary: PathBuf,
    dir: PathBuf,
}

impl Certificates {
    pub fn create(binary: &Path, dir: &Path) -> Fallible<Self> {
        let certificates = Self { binary: binary.to_owned(), dir: dir.to_owned() };
        Cli { binary, dir }.run(&["security", "init", "--hosts", HOST, "--dir", "."], "", &[])?;
        let authority = certificates.authority();
        let store = certificates.truststore();
        let files = ["-file", &authority.to_string_lossy(), "-keystore", &store.to_string_lossy()];
        let import = ["-importcert", "-noprompt", "-storetype", "JKS", "-storepass", STORE_PASSWORD];
        sandbox::run("keytool", &[&import[..], &files].concat())?;
        Ok(certificates)
    }

    pub fn authority(&self) -> PathBuf {
        self.dir.join("ca.pem")
    }

    /// The nodes' key and certificate.
    pub fn keystore(&self) -> PathBuf {
        self.dir.join(format!("node-{HOST}.pem"))
    }

    /// Java's client reads PEM files only since release 2.7.
    fn truststore(&self) -> PathBuf {
        self.dir.join("truststore.jks")
    }

    /// A client's TLS properties, separated by spaces.
    pub fn properties(&self, is_java: bool) -> String {
        let trust = if is_java {
            let store = self.truststore();
            format!("ssl.truststore.location={} ssl.truststore.password={STORE_PASSWORD}", store.display())
        } else {
            format!("ssl.ca.location={}", self.authority().display())
        };
        format!("security.protocol=SSL {trust}")
    }

    /// Replaces the nodes' certificate, and returns the new one in Base64.
    pub fn renew(&self) -> Fallible<String> {
        Cli { binary: &self.binary, dir: &self.dir }.run(
            &["security", "renew", HOST, "--dir", "."],
            "",
            &[],
        )?;
        let text = fs::read_to_string(self.keystore())?;
        let lines = text.lines().skip_while(|line| *line != "-----BEGIN CERTIFICATE-----").skip(1);
        Ok(lines.take_while(|line| !line.starts_with('-')).collect())
    }
}
