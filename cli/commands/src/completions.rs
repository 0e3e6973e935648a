//! `vltava completions`: prints a shell's completion script.

use clap::Args;
use clap_complete::Shell;

use crate::exit::CliResult;
use crate::output;

/// Print a shell's completion script
#[derive(Args, Debug)]
#[command(arg = crate::global_flags::hide_server_flag())]
#[command(after_help = "\
Examples:
  vltava completions bash > ~/.local/share/bash-completion/completions/vltava
  vltava completions zsh > ~/.zfunc/_vltava
  vltava completions fish > ~/.config/fish/completions/vltava.fish")]
pub struct CompletionsArgs {
    /// Shell to generate completions for
    #[arg(value_enum)]
    shell: Shell,
}

pub fn run(args: &CompletionsArgs, mut command: clap::Command) -> CliResult {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut command, "vltava", &mut script);
    output::write_out(&script)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::args::Cli;

    #[test]
    fn scripts_have_the_flags() {
        for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "vltava", &mut script);
            let script = String::from_utf8(script).unwrap();
            assert!(script.contains("replication-factor"), "{shell}");
        }
    }
}
