//! The flags by which a command on a standby reaches its primary.

use std::path::PathBuf;

use clap::{ArgGroup, Args};

use crate::context::Context;
use crate::contexts;
use crate::exit::{CliError, CliResult};
use crate::global_flags::server_address;

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("primary").required(true)))]
pub struct PrimaryArgs {
    /// The primary, by its name in `vltava context list`
    #[arg(long, value_name = "NAME", group = "primary")]
    primary_context: Option<String>,
    /// The primary's gRPC addresses, comma-separated
    #[arg(long, value_name = "HOST:PORT", group = "primary", value_delimiter = ',', value_parser = server_address)]
    primary_server: Vec<String>,
    /// Properties file with TLS and authentication settings for the primary
    #[arg(long, value_name = "FILE")]
    primary_command_config: Option<PathBuf>,
}

impl PrimaryArgs {
    /// The standby's credentials are never sent to the primary.
    pub fn context(&self, standby: &Context) -> CliResult<Context> {
        let mut context = standby.clone();
        context.name = self.primary_context.clone();
        context.servers = self.primary_server.clone();
        context.command_config = self.primary_command_config.clone();
        if let Some(name) = &self.primary_context {
            let connection = contexts::connection_named(&standby.home, name)?;
            context.servers = connection.servers;
            context.command_config = context.command_config.or(connection.command_config);
        }
        context.load_security()?;
        Ok(context)
    }
}

pub fn at_primary(error: impl Into<CliError>) -> CliError {
    error.into().context("at the primary")
}
