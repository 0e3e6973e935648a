//! The terminal as a whole screen that is redrawn, with single keys as input.

use std::io::{self, IsTerminal, Read, Write};

use console::{Term, truncate_str};
use rustix::termios::{self, LocalModes, OptionalActions, SpecialCodeIndex, Termios};
use tokio::sync::mpsc;

use super::keys::{Key, parse_keys};
use crate::exit::{CliError, CliResult};
use crate::output::write_out;

/// Switches to the alternate screen and hides the cursor; and the reverse.
const ENTER: &str = "\x1b[?1049h\x1b[?25l";
const LEAVE: &str = "\x1b[?25h\x1b[?1049l";

const REVERSE: &str = "\x1b[7m";
const NORMAL: &str = "\x1b[m";
const HOME: &str = "\x1b[H";
const CLEAR_LINE_END: &str = "\x1b[K";
const CLEAR_SCREEN_END: &str = "\x1b[J";

/// Leaves the terminal as it was when it is dropped.
pub struct Screen {
    before: Termios,
    keys: mpsc::Receiver<Key>,
}

impl Screen {
    pub fn is_possible() -> bool {
        io::stdin().is_terminal() && io::stdout().is_terminal()
    }

    /// Lines and columns.
    pub fn size() -> (usize, usize) {
        let (lines, columns) = Term::stdout().size();
        (lines.into(), columns.into())
    }

    pub fn open() -> CliResult<Self> {
        let failed = |error| CliError::failed(format!("the terminal cannot be set up: {error}; use --once"));
        let before = termios::tcgetattr(io::stdin()).map_err(failed)?;
        let mut single_keys = before.clone();
        single_keys.local_modes.remove(LocalModes::ICANON | LocalModes::ECHO);
        single_keys.special_codes[SpecialCodeIndex::VMIN] = 1;
        termios::tcsetattr(io::stdin(), OptionalActions::Now, &single_keys).map_err(failed)?;
        let (sender, keys) = mpsc::channel(16);
        let screen = Self { before, keys };
        // Ends with the process.
        tokio::task::spawn_blocking(move || {
            let mut input = [0; 1024];
            loop {
                let keys = match io::stdin().read(&mut input) {
                    Ok(length @ 1..) => parse_keys(&input[..length]),
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                    Ok(_) | Err(_) => return,
                };
                if keys.into_iter().any(|key| sender.blocking_send(key).is_err()) {
                    return;
                }
            }
        });
        write_out(ENTER.as_bytes())?;
        Ok(screen)
    }

    /// `None` when the terminal is gone.
    pub async fn key(&mut self) -> Option<Key> {
        self.keys.recv().await
    }

    /// Overwrites instead of clearing first, so that nothing flickers. What does not fit is cut.
    pub fn draw(&self, text: &str, selected_line: Option<usize>) -> CliResult {
        let (lines, columns) = Self::size();
        // In the last column, clearing the rest of a line would take its last character.
        let fit = |(index, line): (usize, &str)| {
            let line = truncate_str(line, columns.saturating_sub(1).max(1), "…");
            match Some(index) == selected_line {
                true => format!("{REVERSE}{line}{NORMAL}{CLEAR_LINE_END}"),
                false => format!("{line}{CLEAR_LINE_END}"),
            }
        };
        let lines: Vec<String> = text.lines().take(lines).enumerate().map(fit).collect();
        write_out(format!("{HOME}{}{CLEAR_SCREEN_END}", lines.join("\n")).as_bytes())
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        // Both only fail when the terminal is gone.
        let _ = io::stdout().write_all(LEAVE.as_bytes()).and_then(|()| io::stdout().flush());
        let _ = termios::tcsetattr(io::stdin(), OptionalActions::Now, &self.before);
    }
}
