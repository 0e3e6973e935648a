//! Clusters whose listeners have TLS and ask clients who they are: certificates, config lines and files for clients, all as
//! `vltava security` makes them for operators.

use std::fs;
use std::path::{Path, PathBuf};

use vltava_client::Security;

use super::{Cluster, http_get};
use crate::cli;

/// Where all nodes are, so that one certificate is good for each of them.
const HOST: &str = "127.0.0.1";
const AUTHORITY: &str = "ca.pem";

impl Cluster {
    /// Makes certificates beside the config files, and returns the lines that nodes need to use them. Commands are still those of
    /// before: [`Self::command_as`].
    ///
    /// # Panics
    /// When the command fails.
    pub fn certify(&self) -> String {
        let dir = self.scratch().display().to_string();
        self.cli(&["security", "init", "--hosts", HOST, "--dir", &dir]).ok();
        read(&self.scratch().join(format!("node-{HOST}.toml")))
    }

    /// Closes all listeners from the next start on. Commands are an administrator's from now on.
    pub(super) fn close(&mut self) {
        let lines = self.certify();
        for id in self.ids() {
            self.configure(id, &lines);
        }
        self.command_as(Some("admin.properties"));
    }

    /// Has commands connect and log in as a file in [`Self::scratch`] says, or plainly and as nobody.
    pub fn command_as(&mut self, file: Option<&str>) {
        self.command_config = file.map(|file| self.scratch().join(file));
    }

    /// The file for `--command-config` of a user who logs in with a password.
    ///
    /// # Panics
    /// When it can't be written.
    pub fn login(&self, user: &str, password: &str) -> PathBuf {
        let text = read(&self.scratch().join("client.properties"));
        let text = text
            .replace("\"USER\"", &format!("\"{user}\""))
            .replace("\"PASSWORD\"", &format!("\"{password}\""));
        let file = self.scratch().join(format!("{user}-{password}.properties"));
        fs::write(&file, text).expect("it can be written");
        file
    }

    /// How commands connect and log in, for clients in Rust.
    ///
    /// # Panics
    /// When their file is of no use.
    pub fn security(&self) -> Security {
        let Some(file) = &self.command_config else { return Security::default() };
        Security::from_properties(&read(file), self.scratch()).unwrap_or_else(|error| panic!("{error}"))
    }

    /// The same for clients of Kafka's protocol, of a user who logs in with a password.
    ///
    /// # Panics
    /// When there are no certificates.
    pub fn kafka_security(&self, user: &str, password: &str) -> vltava_load::Security {
        let security = vltava_load::Security::ssl(&self.scratch().join(AUTHORITY));
        let security = security.and_then(|security| security.log_in(user, password));
        security.unwrap_or_else(|error| panic!("{error}"))
    }

    /// A folder with certificates of the same authority that are of no use any more.
    ///
    /// # Panics
    /// When a command fails.
    pub fn expired(&self) -> PathBuf {
        let dir = self.scratch().join("expired");
        fs::create_dir(&dir).expect("it is not there yet");
        for file in [AUTHORITY, "ca-key.pem"] {
            fs::copy(self.scratch().join(file), dir.join(file)).expect("the authority is there");
        }
        // They are made ten days ago, and hold for one.
        let clock = dir.join("clock");
        fs::write(&clock, (-10 * 86_400 * 1_000_000_000_i64).to_ne_bytes()).expect("it can be written");
        let path = dir.display().to_string();
        let args = ["security", "init", "--hosts", HOST, "--days", "1", "--dir", &path];
        let mut command = cli::command(&self.servers(), &args);
        let made = command.env("LD_PRELOAD", cli::clock_library()).env("VLTAVA_CHAOS_CLOCK", clock).output();
        cli::Ran::from(made.expect("the binary runs")).ok();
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
