//! Which cluster a command goes to: by flags, the environment, or the current context.

use std::path::PathBuf;

use super::file::{Connection, Contexts};
use crate::exit::CliResult;
use crate::global_flags::{GlobalFlags, Origin};
use crate::home::Home;

/// The cluster of a command.
#[derive(PartialEq, Eq, Debug)]
pub struct Selection {
    /// The context, if one is in force.
    pub name: Option<String>,
    pub connection: Connection,
}

/// The context that flags and environment choose; `None` where they name servers. Whoever names servers never
/// gets the login of a context that they have not named, too.
pub fn name_in_force<'a>(flags: &'a GlobalFlags, contexts: &'a Contexts) -> Option<&'a str> {
    let implicit = flags.invocation.context_variable.as_ref().or(contexts.current.as_ref());
    let implicit = implicit.filter(|_| flags.invocation.server == Origin::Default);
    flags.context_name.as_ref().or(implicit).map(String::as_str)
}

/// Reads the file of contexts only if it can matter.
pub fn select(flags: &GlobalFlags) -> CliResult<Selection> {
    match flags.context_name.is_some() || flags.invocation.server == Origin::Default {
        true => select_among(flags, &Contexts::read(&flags.invocation.home)?),
        false => select_among(flags, &Contexts::default()),
    }
}

/// For a command that also uses a second cluster.
pub fn connection_named(home: &Home, name: &str) -> CliResult<Connection> {
    Contexts::read(home)?.get(name).cloned()
}

fn select_among(flags: &GlobalFlags, contexts: &Contexts) -> CliResult<Selection> {
    let given = Connection {
        servers: flags.server.clone(),
        command_config: command_config(flags),
        schema_registry: None,
    };
    let Some(name) = name_in_force(flags, contexts) else {
        return Ok(Selection { name: None, connection: given });
    };
    // Flags replace parts of a context. The environment does not: its values are those of another cluster.
    let mut connection = contexts.get(name)?.clone();
    if flags.invocation.server == Origin::Flag {
        connection.servers = given.servers;
    }
    if flags.invocation.command_config == Origin::Flag {
        connection.command_config = given.command_config;
    }
    Ok(Selection { name: Some(name.to_owned()), connection })
}

/// An empty value counts as none.
pub fn command_config(flags: &GlobalFlags) -> Option<PathBuf> {
    flags.command_config.clone().filter(|file| !file.as_os_str().is_empty())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::Origin::{Default as Unset, Environment, Flag};
    use super::*;
    use crate::args::Cli;
    use crate::global_flags::Invocation;

    /// As `context server login`. The values of the flags are `given:1` and `given`.
    fn selected(flag: Option<&str>, server: Origin, login: Origin, variable: Option<&str>) -> String {
        let context = |name: &str| {
            (
                name.to_owned(),
                Connection {
                    servers: vec![format!("{name}:1")],
                    command_config: Some(name.into()),
                    schema_registry: None,
                },
            )
        };
        let contexts =
            Contexts { current: Some("now".into()), contexts: ["now", "a", "b"].map(context).into() };
        let mut flags =
            Cli::try_parse_from(["vltava", "--server", "given:1", "topics", "list"]).unwrap().flags;
        flags.context_name = flag.map(str::to_owned);
        flags.command_config = (login != Unset).then(|| "given".into());
        let context_variable = variable.map(str::to_owned);
        flags.invocation =
            Invocation { server, command_config: login, context_variable, ..Invocation::default() };
        match select_among(&flags, &contexts) {
            Ok(Selection { name, connection: Connection { servers, command_config, .. } }) => {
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
