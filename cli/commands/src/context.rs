//! The cluster connection and output settings that a command runs with.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use vltava_client::{Client, Security, Waiting};
use vltava_model::locking::MutexExt;

use crate::discovery::Discovery;
use crate::exit::{CliError, CliResult};
use crate::global_flags::read_command_config;
use crate::home::Home;
use crate::output::Format;
use crate::text::shell_word;

/// The global flags for commands that use a cluster.
#[derive(Clone, Default)]
pub struct Context {
    /// The name in `vltava context list`, if the servers and the login come from there.
    pub name: Option<String>,
    pub home: Home,
    pub servers: Vec<String>,
    pub format: Format,
    /// `--timeout`; `None` for the default of each request.
    pub timeout: Option<Duration>,
    pub security: Security,
    /// `None` if all servers are known to be gRPC listeners.
    pub discovery: Option<Discovery>,
    /// The file that `security` is from.
    pub command_config: Option<PathBuf>,
    /// `client.rack` of that file. As in Kafka, it alone does not make producers rack-aware.
    pub rack: Option<String>,
    /// The URLs that the named context has for its schema registry.
    pub schema_registry: Option<String>,
    /// All clients of the command, for [`Self::waiting`].
    pub(crate) clients: Arc<Mutex<Vec<Client>>>,
}

impl Context {
    fn clients(&self) -> MutexGuard<'_, Vec<Client>> {
        self.clients.locked()
    }

    /// Prepares the connections to `servers` with the settings in `command_config`. Reads files.
    pub fn load_security(&mut self) -> CliResult {
        let config = self.command_config.as_deref().map(read_command_config).transpose()?;
        self.security = config.as_ref().map(|config| config.security.clone()).unwrap_or_default();
        self.rack = config.as_ref().and_then(|config| config.rack.clone());
        self.discovery =
            Discovery::new(&self.servers, &self.security, config.map(|config| config.properties));
        if let Some(discovery) = &self.discovery {
            self.security = discovery.routed_security();
        }
        Ok(())
    }

    /// For commands that apply `--timeout` themselves. It has the same clients, and so knows why they wait.
    pub fn without_timeout(&self) -> Self {
        Self { timeout: None, ..self.clone() }
    }

    /// Adds the name of the context to an error: the user may have forgotten which one is in use.
    pub fn named(&self, error: CliError) -> CliError {
        match &self.name {
            Some(name) => error.context(format_args!("context {name}")),
            None => error,
        }
    }

    /// The flags for a command to copy, by which it goes to the same cluster from any terminal.
    pub fn cluster_flags(&self) -> String {
        if let Some(name) = &self.name {
            return format!("--context {name}");
        }
        let login = self.command_config.iter().map(|file| shell_word(&file.to_string_lossy()));
        let login: String = login.map(|file| format!(" --command-config {file}")).collect();
        format!("--server {}{login}", shell_word(&self.servers.join(",")))
    }

    /// Registers a client, so that [`Self::waiting`] includes it.
    pub fn register(&self, client: &Client) {
        self.clients().push(client.clone());
    }

    /// The longest wait of a client, preferably one whose reason is known.
    pub fn waiting(&self) -> Option<Waiting> {
        let clients = self.clients();
        clients
            .iter()
            .filter_map(Client::waiting)
            .max_by_key(|waiting| (waiting.reason().is_some(), waiting.lasts()))
    }
}
