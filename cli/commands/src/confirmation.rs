//! Asks for a confirmation on the terminal.

use std::io::{self, IsTerminal, Write};
use std::sync::OnceLock;

use crate::exit::{CliError, CliResult};

/// A process runs one command, in one context.
static CONTEXT: OnceLock<String> = OnceLock::new();

/// Lets every question name this context.
pub fn name_context(name: &str) {
    CONTEXT.get_or_init(|| name.to_owned());
}

/// Whether standard input is a terminal.
pub fn is_possible() -> bool {
    io::stdin().is_terminal()
}

/// Prints the question on standard error, since standard output is for results.
pub async fn ask(question: String) -> CliResult<bool> {
    let question = in_context(question, CONTEXT.get().map(String::as_str));
    let ask = move || {
        let mut terminal = io::stderr();
        terminal.write_all(question.as_bytes()).and_then(|()| terminal.flush())?;
        let mut answer = String::new();
        io::stdin().read_line(&mut answer)?;
        Ok::<_, io::Error>(answer)
    };
    let answer =
        tokio::task::spawn_blocking(ask).await.map_err(CliError::failed)?.map_err(CliError::failed)?;
    Ok(is_yes(&answer))
}

/// Names the context in the last line, where the user answers.
fn in_context(mut question: String, name: Option<&str>) -> String {
    if let Some(name) = name {
        question.insert_str(question.rfind('\n').map_or(0, |at| at + 1), &format!("[{name}] "));
    }
    question
}

fn is_yes(answer: &str) -> bool {
    matches!(answer.trim().to_lowercase().as_str(), "y" | "yes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_line_of_a_question_names_the_context() {
        assert_eq!(in_context("t is read\nDelete? ".into(), Some("prod")), "t is read\n[prod] Delete? ");
        assert_eq!(in_context("Delete? ".into(), None), "Delete? ");
    }

    #[test]
    fn only_y_and_yes_confirm() {
        assert!(["y\n", "Yes", " YES \n"].into_iter().all(is_yes));
        assert!(!["", "\n", "n", "yep", "yes please"].into_iter().any(is_yes));
    }
}
