//! Which cluster a command goes to: by flags, the environment, or the current context.

use std::path::PathBuf;

use clap::ArgMatches;
use clap::parser::ValueSource;

use super::file::{Connection, Contexts};
use crate::args::Cli;
use crate::exit::CliResult;
use crate::home::Home;

/// Commands that change nothing. All others name their context before they begin.
const READ_ONLY: [&str; 12] = [
    "list",
    "describe",
    "show",
    "health",
    "check",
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

/// The cluster of a command.
#[derive(PartialEq, Eq, Debug)]
pub struct Selection {
    /// The context, if one is in force.
    pub name: Option<String>,
    pub connection: Connection,
}

/// The context that flags and environment choose; `None` where they name servers. Whoever names servers never
/// gets the login of a context that they have not named, too.
pub fn name_in_force<'a>(cli: &'a Cli, contexts: &'a Contexts) -> Option<&'a str> {
    let implicit = cli.invocation.context_variable.as_ref().or(contexts.current.as_ref());
    let implicit = implicit.filter(|_| cli.invocation.server == Origin::Default);
    cli.context_name.as_ref().or(implicit).map(String::as_str)
}

/// Reads the file of contexts only if it can matter.
pub fn select(cli: &Cli) -> CliResult<Selection> {
    match cli.context_name.is_some() || cli.invocation.server == Origin::Default {
        true => select_among(cli, &Contexts::read(&cli.invocation.home)?),
        false => select_among(cli, &Contexts::default()),
    }
}

fn select_among(cli: &Cli, contexts: &Contexts) -> CliResult<Selection> {
    let given = Connection { servers: cli.server.clone(), command_config: command_config(cli) };
    let Some(name) = name_in_force(cli, contexts) else {
        return Ok(Selection { name: None, connection: given });
    };
    // Flags replace parts of a context. The environment does not: its values are those of another cluster.
    let mut connection = contexts.get(name)?.clone();
    if cli.invocation.server == Origin::Flag {
        connection.servers = given.servers;
    }
    if cli.invocation.command_config == Origin::Flag {
        connection.command_config = given.command_config;
    }
    Ok(Selection { name: Some(name.to_owned()), connection })
}

/// An empty value counts as none.
pub fn command_config(cli: &Cli) -> Option<PathBuf> {
    cli.command_config.clone().filter(|file| !file.as_os_str().is_empty())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::Origin::{Default as Unset, Environment, Flag};
    use super::*;

    /// As `context server login`. The values of the flags are `given:1` and `given`.
    fn selected(flag: Option<&str>, server: Origin, login: Origin, variable: Option<&str>) -> String {
        let context = |name: &str| {
            (
                name.to_owned(),
                Connection { servers: vec![format!("{name}:1")], command_config: Some(name.into()) },
            )
        };
        let contexts =
            Contexts { current: Some("now".into()), contexts: ["now", "a", "b"].map(context).into() };
        let mut cli = Cli::try_parse_from(["vltava", "--server", "given:1", "topics", "list"]).unwrap();
        cli.context_name = flag.map(str::to_owned);
        cli.command_config = (login != Unset).then(|| "given".into());
        let context_variable = variable.map(str::to_owned);
        cli.invocation =
            Invocation { server, command_config: login, context_variable, ..Invocation::default() };
        match select_among(&cli, &contexts) {
            Ok(Selection { name, connection: Connection { servers, command_config } }) => {
                let login = command_config.unwrap_or("-".into());
                format!("{} {} {}", name.as_deref().unwrap_or("-"), servers[0], login.display())
            }
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn flags_go_before_the_environment_and_that_before_the_current_context() {
        assert_eq!(selected(None, Unset, Unset, None), "now now:1 now");
        assert_eq!(selected(None, Unset, Unset, Some("b")), "b b:1 b");
        assert_eq!(selected(None, Environment, Environment, Some("b")), "- given:1 given");
        assert_eq!(selected(Some("a"), Environment, Environment, Some("b")), "a a:1 a");
        assert_eq!(selected(Some("a"), Flag, Unset, None), "a given:1 a");
        assert_eq!(selected(None, Unset, Flag, None), "now now:1 given");
        assert_eq!(selected(None, Unset, Unset, Some("c")), "there is no context 'c': there are a, b, now");
    }

    #[test]
    fn no_login_goes_to_another_cluster_unasked() {
        assert_eq!(selected(None, Flag, Unset, Some("b")), "- given:1 -");
        assert_eq!(selected(None, Environment, Unset, None), "- given:1 -");
        assert_eq!(selected(None, Unset, Environment, None), "now now:1 now");
    }
}
