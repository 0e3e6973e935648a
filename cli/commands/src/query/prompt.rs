//! The prompt of `vltava query`, with its history.

use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;

use rustyline::error::ReadlineError;
use rustyline::{Config, DefaultEditor};
use vltava_query::{OWN_COLUMNS, QueryError, statement_end};

use super::Runner;
use crate::exit::{CliError, CliResult};
use crate::output::write_out;
use crate::text::one_line;

const HISTORY_MAX: usize = 1000;
const HELP: &str = "\
Each topic is a table. A statement ends with a semicolon, and Ctrl-C stops it.
  .tables          the topics
  .columns TOPIC   its columns, with the fields of its newest values
  .quit            or Ctrl-D";

pub fn run(runner: &Runner, mut history: Option<&Path>) -> CliResult {
    let config = Config::builder().max_history_size(HISTORY_MAX).map_err(CliError::failed)?.build();
    let mut editor = DefaultEditor::with_config(config).map_err(CliError::failed)?;
    if let Some(file) = history.filter(|file| file.exists()) {
        give_up_history(editor.load_history(file), &mut history);
    }
    eprintln!("{HELP}");
    let mut text = String::new();
    loop {
        match editor.readline(if text.is_empty() { "vltava> " } else { "   ...> " }) {
            Ok(line) => text = format!("{text}\n{line}").trim_start().to_owned(),
            Err(ReadlineError::Interrupted) => text.clear(),
            Err(ReadlineError::Eof) => return Ok(()),
            Err(error) => return Err(CliError::failed(format!("the terminal: {error}"))),
        }
        if !text.starts_with('.') && statement_end(&text).is_none() {
            continue;
        }
        let input = std::mem::take(&mut text);
        editor.add_history_entry(&input).map_err(CliError::failed)?;
        if let Some(file) = history {
            let made = file.parent().map_or(Ok(()), std::fs::create_dir_all).map_err(ReadlineError::from);
            give_up_history(made.and_then(|()| editor.append_history(file)), &mut history);
        }
        runner.engine.is_interrupted.store(false, Relaxed);
        let result = match input.trim_end().trim_end_matches(';').split_whitespace().collect::<Vec<_>>()[..] {
            [".quit" | ".exit"] => return Ok(()),
            _ => runner.run_all(&input),
        };
        if let Err(error) = result {
            eprintln!("vltava: {error}");
        }
    }
}

/// Runs a command such as `.tables`, given without its dot.
pub fn run_command(runner: &Runner, command: &str) -> CliResult {
    match command.split_whitespace().collect::<Vec<_>>()[..] {
        ["tables"] => print_names(runner.engine.topics.names().map_err(QueryError::Other)),
        ["columns", topic] => {
            let fields = runner.engine.fields(topic.trim_matches('"'));
            print_names(
                fields.map(|fields| OWN_COLUMNS.map(String::from).into_iter().chain(fields).collect()),
            )
        }
        ["help"] => write_out(format!("{HELP}\n").as_bytes()),
        _ => Err(CliError::usage(format!(
            "`.{}` is not a command: use .tables, .columns TOPIC or .help",
            one_line(command)
        ))),
    }
}

/// The prompt works without its file.
fn give_up_history(result: Result<(), ReadlineError>, history: &mut Option<&Path>) {
    if let Some((error, file)) = result.err().and_then(|error| Some((error, history.take()?))) {
        eprintln!("vltava: statements are not saved: {}: {error}", file.display());
    }
}

fn print_names(names: Result<Vec<String>, QueryError>) -> CliResult {
    write_out(names?.iter().map(|name| one_line(name) + "\n").collect::<String>().as_bytes())
}
