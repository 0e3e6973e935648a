//! `vltava context`: names for clusters, each with its servers and its login.

mod file;
mod selection;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use serde::Serialize;

use self::file::{Connection, Contexts, parse_name};
use self::selection::name_in_force;
pub use self::selection::{connection_named, select};
use crate::exit::{CliError, CliResult, Failure};
use crate::global_flags::{GlobalFlags, Invocation, Origin, read_command_config};
use crate::home::Home;
use crate::output::{self, Rows, or_dash};
use crate::schema_registry::RegistryUrls;

/// Keep several clusters under names, and choose one
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava context add prod --server a:7092,b:7092 --command-config admin.properties
  vltava context use prod
  vltava context list
  vltava --context staging topics list      for one command

The cluster is chosen in this order of precedence: --context, --server, VLTAVA_SERVER, VLTAVA_CONTEXT, the \
current context, 127.0.0.1:7092. Commands that make changes print their context on standard error.

Contexts are stored in ~/.config/vltava/contexts.json, or in VLTAVA_HOME if it is set.")]
pub struct ContextArgs {
    #[command(subcommand)]
    command: ContextCommand,
}

#[derive(Subcommand, Debug)]
enum ContextCommand {
    /// Save --server and --command-config as a named context
    #[command(after_help = "\
Examples:
  vltava context add prod --server a:7092,b:7092 --command-config admin.properties
  vltava context add local --server 127.0.0.1:7092 --use

A context stores only the path of the --command-config file, never a password.")]
    Add {
        /// Context name
        #[arg(value_parser = parse_name)]
        name: String,
        /// Make it the current context
        #[arg(long = "use")]
        is_used: bool,
        /// Replace a context of this name
        #[arg(long)]
        replace: bool,
        /// Schema registry for `consume`, `find` and `query` (comma-separated URLs)
        #[arg(long, value_name = "URL")]
        schema_registry: Option<RegistryUrls>,
    },
    /// Set the current context for all terminals
    #[command(after_help = "\
Examples:
  vltava context use prod
  vltava context use --none

To switch only this terminal: export VLTAVA_CONTEXT=prod")]
    Use {
        /// Context name
        #[arg(required_unless_present = "none")]
        name: Option<String>,
        /// Unset the current context
        #[arg(long, conflicts_with = "name")]
        none: bool,
    },
    /// List contexts and mark the current one
    #[command(after_help = "\
Examples:
  vltava context list
  vltava context list --output json | jq -r '.in_force // empty'")]
    List,
    /// Remove a context without affecting its cluster
    #[command(after_help = "Example:\n  vltava context remove staging")]
    Remove {
        /// Context name
        name: String,
    },
}

/// The output of all four commands.
#[derive(Serialize)]
struct ContextList {
    /// Chosen by `context use`.
    current: Option<String>,
    /// Where commands go with these flags and this environment.
    in_force: Option<String>,
    contexts: Vec<ContextView>,
}

#[derive(Serialize)]
struct ContextView {
    name: String,
    servers: Vec<String>,
    command_config: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    schema_registry: Option<String>,
}

pub fn run(args: &ContextArgs, flags: &GlobalFlags) -> CliResult {
    let home = &flags.invocation.home;
    let done = match &args.command {
        ContextCommand::Add { name, is_used, replace, schema_registry } => {
            Some(add(flags, name, schema_registry.as_ref(), *is_used, *replace)?)
        }
        ContextCommand::Use { name, .. } => Some(choose(home, name.as_deref())?),
        ContextCommand::Remove { name } => Some(remove(home, name)?),
        ContextCommand::List => None,
    };
    let contexts = Contexts::read(home)?;
    let in_force = name_in_force(flags, &contexts).map(str::to_owned);
    let view = |(name, Connection { servers, command_config, schema_registry })| ContextView {
        name,
        servers,
        command_config,
        schema_registry,
    };
    let list = ContextList {
        current: contexts.current,
        in_force,
        contexts: contexts.contexts.into_iter().map(view).collect(),
    };
    output::print(flags.output.format(), &list, |list| done.unwrap_or_else(|| table(list)))?;
    if let Some(current) = &list.current
        && let Some(variable) = overriding_variable(&flags.invocation, current)
    {
        eprintln!("vltava: {variable} is set, and goes before context {current}: `unset {variable}`");
    }
    Ok(())
}

fn overriding_variable(invocation: &Invocation, current: &str) -> Option<&'static str> {
    match &invocation.context_variable {
        _ if invocation.server == Origin::Environment => Some("VLTAVA_SERVER"),
        Some(name) if name != current => Some("VLTAVA_CONTEXT"),
        _ => None,
    }
}

/// Takes flags only: what the environment has may be meant for another cluster.
fn add(
    flags: &GlobalFlags,
    name: &str,
    registry: Option<&RegistryUrls>,
    is_used: bool,
    replace: bool,
) -> CliResult<String> {
    if flags.invocation.server != Origin::Flag {
        let message = format!("name the cluster's nodes: `vltava context add {name} --server HOST:PORT`");
        return Err(CliError::usage(message));
    }
    let mut connection = Connection {
        servers: flags.server.clone(),
        command_config: None,
        schema_registry: registry.map(ToString::to_string),
    };
    match (selection::command_config(flags), flags.invocation.command_config) {
        (Some(file), Origin::Flag) => {
            read_command_config(&file)?;
            let unknown = |error| CliError::usage(format!("{}: {error}", file.display()));
            connection.command_config = Some(std::path::absolute(&file).map_err(unknown)?);
        }
        (Some(_), _) => {
            eprintln!("vltava: VLTAVA_COMMAND_CONFIG is not kept in a context: --command-config is");
        }
        (None, _) => {}
    }
    let mut is_current = false;
    Contexts::change(&flags.invocation.home, &mut |file| {
        if file.contexts.insert(name.to_owned(), connection.clone()).is_some() && !replace {
            let message = format!("context {name} exists already: add --replace to overwrite it");
            return Err(CliError::new(Failure::Exists, message));
        }
        if is_used {
            file.current = Some(name.to_owned());
        }
        is_current = file.current.as_deref() == Some(name);
        Ok(())
    })?;
    Ok(match is_current {
        true => format!("Added context {name}, and using it.\n"),
        false => format!("Added context {name}.\n  to use it: vltava context use {name}\n"),
    })
}

fn choose(home: &Home, name: Option<&str>) -> CliResult<String> {
    let mut done = "Using no context.\n".to_owned();
    Contexts::change(home, &mut |file| {
        if let Some(name) = name {
            done = format!("Using context {name}: {}\n", file.get(name)?.servers.join(","));
        }
        file.current = name.map(str::to_owned);
        Ok(())
    })?;
    Ok(done)
}

fn remove(home: &Home, name: &str) -> CliResult<String> {
    let mut end = "";
    Contexts::change(home, &mut |file| {
        file.get(name)?;
        file.contexts.remove(name);
        if file.current.take_if(|current| current == name).is_some() {
            end = " Using no context now.";
        }
        Ok(())
    })?;
    Ok(format!("Removed context {name}.{end}\n"))
}

fn table(list: &ContextList) -> String {
    if list.contexts.is_empty() {
        return "There are no contexts: `vltava context add NAME --server HOST:PORT` makes one.\n".to_owned();
    }
    let mut rows = Rows::new(&["context", "in force", "servers", "command config"]);
    for context in &list.contexts {
        let mark = if list.in_force.as_ref() == Some(&context.name) { "*" } else { "-" };
        let file = or_dash(context.command_config.as_ref().map(|file| file.display()));
        rows.add([&context.name, mark, &context.servers.join(","), &file]);
    }
    rows.render()
}

/// Whether a command without `--server` would go elsewhere than to the default address.
pub fn is_default_replaced() -> bool {
    let is_set = |name| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    is_set("VLTAVA_SERVER")
        || is_set("VLTAVA_CONTEXT")
        || !Contexts::read(&Home::of_process()).is_ok_and(|file| file.current.is_none())
}
