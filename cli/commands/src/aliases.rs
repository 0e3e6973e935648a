//! Other names of commands: singular and short forms, and what users of other tools type. They go by the
//! command's name, so a new `list` is also `ls`.

use clap::Command;

type Aliases = &'static [(&'static str, &'static [&'static str])];

/// Help shows the first alias of each.
const NOUNS: Aliases = &[
    ("acls", &["acl"]),
    ("backup", &["backups"]),
    ("brokers", &["broker"]),
    ("completions", &["completion"]),
    ("configs", &["config"]),
    ("connections", &["connection"]),
    ("context", &["ctx", "contexts", "profile"]),
    ("dead-letters", &["dlq", "dead-letter"]),
    ("groups", &["group", "consumer-groups", "consumer-group"]),
    ("quotas", &["quota"]),
    ("schemas", &["schema"]),
    ("topics", &["topic"]),
    ("transactions", &["transaction", "txn"]),
    ("users", &["user"]),
];

const VERBS: Aliases = &[
    ("add", &["create"]),
    ("create", &["add"]),
    ("delete", &["rm", "remove", "del"]),
    ("describe", &["show", "info", "desc"]),
    ("list", &["ls"]),
    ("remove", &["rm", "delete", "del"]),
    ("reset-offsets", &["seek"]),
    ("use", &["select"]),
];

/// Gives a command of the first level, and the commands below it, their aliases.
pub fn add(noun: Command) -> Command {
    let verbs: Vec<String> = noun.get_subcommands().map(|verb| verb.get_name().to_owned()).collect();
    with_aliases(noun, NOUNS, &[]).mut_subcommands(|verb| with_aliases(verb, VERBS, &verbs))
}

/// `taken` are the names of the commands beside this one.
fn with_aliases(command: Command, table: Aliases, taken: &[String]) -> Command {
    let Some((_, aliases)) = table.iter().find(|(name, _)| *name == command.get_name()) else {
        return command;
    };
    let mut free = aliases.iter().copied().filter(|alias| !taken.iter().any(|name| name == alias));
    command.visible_aliases(free.next()).aliases(free)
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, Parser};

    use crate::args::Cli;

    fn parse(line: &str) -> String {
        let cli = Cli::try_parse_from(format!("vltava {line}").split(' '));
        format!("{:?}", cli.unwrap_or_else(|error| panic!("{line}: {error}")).command)
    }

    #[test]
    fn aliases_mean_the_same_as_the_full_names() {
        for (short, full) in [
            ("topic ls", "topics list"),
            ("topic rm t", "topics delete t"),
            ("topic add t", "topics create t"),
            ("group show g", "groups describe g"),
            ("group seek g --all-topics --to-latest", "groups reset-offsets g --all-topics --to-latest"),
            ("acl delete --principal a", "acls remove --principal a"),
            ("txn ls", "transactions list"),
            ("ctx rm a", "context remove a"),
        ] {
            assert_eq!(parse(short), parse(full));
        }
    }

    #[test]
    fn every_plural_has_its_singular() {
        for noun in Cli::command().get_subcommands() {
            if let Some(singular) = noun.get_name().strip_suffix('s') {
                assert!(noun.get_all_aliases().any(|alias| alias == singular), "{singular}");
            }
        }
    }
}
