//! Clusters with TLS and authentication. `vltava security` makes the certificates, config lines and client
//! files, as it does for operators.

use std::fs;
use std::path::{Path, PathBuf};

use vltava_client::Security;

use super::{Cluster, http_get};
use crate::cli;

/// All nodes share this host, and so one certificate.
const HOST: &str = "127.0.0.1";
const AUTHORITY: &str = "ca.pem";

impl Cluster {
    /// Creates certificates beside the config files, and returns the config lines that use them. Commands
    /// connect as before until [`Self::command_as`] is called.
    pub fn certify(&self) -> String {
        let dir = self.scratch().display().to_string();
        self.cli(&["security", "init", "--hosts", HOST, "--dir", &dir]).ok();
        read(&self.scratch().join(format!("node-{HOST}.toml")))
    }

    /// Secures all listeners from the next start on. Commands run as the administrator from now on.
    pub(super) fn secure_listeners(&mut self) {
        let lines = self.certify();
        for id in self.ids() {
            self.configure(id, &lines);
        }
        self.command_as(Some("admin.properties"));
    }

    /// Sets the file in [`Self::scratch`] that commands get as `--command-config`; `None` for no TLS or
    /// login.
    pub fn command_as(&mut self, file: Option<&str>) {
        self.command_config = file.map(|file| self.scratch().join(file));
    }

    /// Writes a `--command-config` file for a user who logs in with a password.
    pub fn login(&self, user: &str, password: &str) -> PathBuf {
        let text = read(&self.scratch().join("client.properties"));
        let text = text
            .replace("\"USER\"", &format!("\"{user}\""))
            .replace("\"PASSWORD\"", &format!("\"{password}\""));
        let file = self.scratch().join(format!("{user}-{password}.properties"));
        fs::write(&file, text).expect("the file can be written");
        file
    }

    /// The TLS and login settings that commands use, for the Rust client.
    pub fn security(&self) -> Security {
        let Some(file) = &self.command_config else { return Security::default() };
        Security::from_properties(&read(file), self.scratch()).unwrap_or_else(|error| panic!("{error}"))
    }

    /// TLS and password login for Kafka clients.
    pub fn kafka_security(&self, user: &str, password: &str) -> vltava_load::Security {
        let security = vltava_load::Security::ssl(&self.scratch().join(AUTHORITY));
        let security = security.and_then(|security| security.log_in(user, password));
        security.unwrap_or_else(|error| panic!("{error}"))
    }

    /// Creates a directory with expired certificates from the same authority.
    pub fn expired(&self) -> PathBuf {
        let dir = self.scratch().join("expired");
        fs::create_dir(&dir).expect("the directory is new");
        for file in [AUTHORITY, "ca-key.pem"] {
            fs::copy(self.scratch().join(file), dir.join(file)).expect("the authority's files exist");
        }
        // Issued ten days ago, and valid for one day.
        let clock = dir.join("clock");
        fs::write(&clock, (-10 * 86_400 * 1_000_000_000_i64).to_ne_bytes()).expect("the file can be written");
        let path = dir.display().to_string();
        let args = ["security", "init", "--hosts", HOST, "--days", "1", "--dir", &path];
        let mut command = cli::command(&self.servers(), &args);
        let made = command.env("LD_PRELOAD", cli::clock_library()).env("VLTAVA_CHAOS_CLOCK", clock).output();
        cli::CommandOutput::from(made.expect("the binary runs")).ok();
        dir
    }

    /// The whole response to a GET request to a node's HTTP listener, over TLS if the listener has it.
    pub fn page(&self, id: u32, path: &str) -> Result<String, String> {
        self.http_client(id)(path)
    }

    /// [`Self::page`] for one node, without borrowing the cluster.
    pub(super) fn http_client(&self, id: u32) -> impl Fn(&str) -> Result<String, String> + use<> {
        let port = self.node(id).http;
        let authority = self.node(id).lines.contains("HTTP:SSL").then(|| self.scratch().join(AUTHORITY));
        move |path| {
            let Some(authority) = &authority else { return http_get(port, path) };
            let security = vltava_load::Security::ssl(authority).map_err(|error| error.to_string())?;
            vltava_load::page(&format!("{HOST}:{port}"), path, &security).map_err(|error| error.to_string())
        }
    }
}

fn read(file: &Path) -> String {
    fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}
