//! The flags that every command accepts, and where their values came from.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::builder::{OsStringValueParser, TypedValueParser};
use clap::parser::ValueSource;
use clap::{ArgMatches, Args};
use vltava_client::Security;
use vltava_kafka_client::PropertiesFile;
use vltava_node::config::parse_duration;

use crate::exit::{CliError, CliResult};
use crate::files;
use crate::home::Home;
use crate::output::OutputFlag;

#[derive(Args, Debug)]
pub struct GlobalFlags {
    /// Bootstrap servers (gRPC or Kafka addresses), comma-separated; one reachable node is enough
    #[arg(
        long,
        visible_alias = "bootstrap-server",
        global = true,
        value_name = "HOST:PORT",
        env = "VLTAVA_SERVER",
        default_value = "127.0.0.1:7092",
        value_delimiter = ',',
        value_parser = server_address,
        help_heading = "Global options",
        hide_env_values = true
    )]
    pub server: Vec<String>,

    /// Properties file with TLS and authentication settings, in the format of Kafka's tools
    #[arg(
        long,
        global = true,
        value_name = "FILE",
        env = "VLTAVA_COMMAND_CONFIG",
        value_parser = OsStringValueParser::new().map(PathBuf::from),
        help_heading = "Global options",
        hide_env_values = true
    )]
    pub command_config: Option<PathBuf>,

    /// Cluster to use, by its name in `vltava context list`
    #[arg(long = "context", global = true, value_name = "NAME", help_heading = "Global options")]
    pub context_name: Option<String>,

    #[arg(skip)]
    pub invocation: Invocation,

    /// Output format
    #[arg(long, global = true, value_enum, default_value_t, help_heading = "Global options")]
    pub output: OutputFlag,

    /// Maximum time to wait for the cluster, in seconds or with a unit (500ms, 2m)
    #[arg(long, global = true, value_name = "TIME", value_parser = seconds, help_heading = "Global options")]
    pub timeout: Option<Duration>,
}

/// Commands that change nothing. All others name their context before they begin.
const READ_ONLY: &[&str] = &[
    "status",
    "list",
    "describe",
    "show",
    "health",
    "check",
    "diff",
    "can-i",
    "consume",
    "find",
    "query",
    "top",
    "watch",
    "support-bundle",
];

/// What a process knows beside the values of its flags. By the default no context is ever used.
#[derive(Clone, Default, Debug)]
pub struct Invocation {
    pub home: Home,
    pub server: Origin,
    pub command_config: Origin,
    /// `VLTAVA_CONTEXT`.
    pub context_variable: Option<String>,
    pub is_read_only: bool,
}

/// Where the value of a global flag comes from.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Origin {
    Flag,
    Environment,
    #[default]
    Default,
}

impl Invocation {
    pub fn of_process(matches: &ArgMatches) -> Self {
        let origin = |id| match matches.value_source(id) {
            Some(ValueSource::CommandLine) => Origin::Flag,
            Some(ValueSource::EnvVariable) => Origin::Environment,
            _ => Origin::Default,
        };
        let command = std::iter::successors(matches.subcommand(), |(_, inner)| inner.subcommand()).last();
        let variable = std::env::var_os("VLTAVA_CONTEXT").filter(|name| !name.is_empty());
        Self {
            home: Home::of_process(),
            server: origin("server"),
            command_config: origin("command_config"),
            context_variable: variable.map(|name| name.to_string_lossy().into_owned()),
            is_read_only: command.is_some_and(|(name, _)| READ_ONLY.contains(&name)),
        }
    }
}

/// The client settings in a `--command-config` file.
pub struct CommandConfig {
    pub security: Security,
    /// `client.rack`.
    pub rack: Option<String>,
    pub properties: PropertiesFile,
}

/// Reads the file only once, because it may be a pipe.
pub fn read_command_config(file: &Path) -> CliResult<CommandConfig> {
    let text = files::read_properties(file)?;
    let security = Security::from_properties_file(&text, file)
        .map_err(|error| CliError::usage(format!("{}: {error}", file.display())))?;
    let properties = PropertiesFile::new(file.to_owned(), text).map_err(CliError::usage)?;
    let rack = properties.get("client.rack").map(str::to_owned);
    Ok(CommandConfig { security, rack, properties })
}

/// Parses a duration in seconds, or with a unit.
pub fn seconds(text: &str) -> Result<Duration, String> {
    match text.trim().parse() {
        Ok(seconds) => Ok(Duration::from_secs(seconds)),
        Err(_) => parse_duration(text),
    }
}

/// Hides `--server` in the help of a command that uses no cluster. The command still accepts it.
pub fn hide_server_flag() -> clap::Arg {
    // A command's own argument replaces the global one of that name.
    clap::Arg::new("server").long("server").alias("bootstrap-server").global(true).hide(true)
}

/// Hides `--command-config` and `--context` wherever `--server` is hidden.
pub fn hide_command_config(command: clap::Command) -> clap::Command {
    let is_hidden = command.get_arguments().any(|arg| arg.get_id() == "server");
    match is_hidden {
        true => command
            .arg(clap::Arg::new("command_config").long("command-config").global(true).hide(true))
            .arg(clap::Arg::new("context_name").long("context").global(true).hide(true)),
        false => command,
    }
}

pub fn server_address(text: &str) -> Result<String, String> {
    let text = text.trim();
    // Kafka's tools print and accept addresses with `PLAINTEXT://`.
    let prefixes = ["http://", "PLAINTEXT://"];
    let bare = prefixes.iter().find_map(|prefix| text.strip_prefix(prefix)).unwrap_or(text);
    // Dropping a prefix such as `SSL://` would suggest a protection that only the client properties can give.
    if let Some((prefix, _)) = bare.split_once("://") {
        return Err(format!("omit `{prefix}://`, and set any security protocol with --command-config"));
    }
    let address = vltava_node::config::Address::parse(bare)?;
    match address.host.is_empty() || address.port == 0 {
        true => Err(format!("`{text}` is not of the form HOST:PORT")),
        false => Ok(address.to_string()),
    }
}
