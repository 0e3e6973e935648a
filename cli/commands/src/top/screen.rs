//! The terminal as a whole screen that is redrawn, with single keys as input.

use std::io::{self, IsTerminal, Read, Write};

use console::{Term, truncate_str};
use rustix::termios::{self, LocalModes, OptionalActions, SpecialCodeIndex, Termios};
use tokio::sync::mpsc;

use crate::exit::{CliError, CliResult};
use crate::output::write_out;

/// Switches to the alternate screen and hides the cursor; and the reverse.
const ENTER: &str = "\x1b[?1049h\x1b[?25l";
const LEAVE: &str = "\x1b[?25h\x1b[?1049l";

const HOME: &str = "\x1b[H";
const CLEAR_LINE_END: &str = "\x1b[K";
const CLEAR_SCREEN_END: &str = "\x1b[J";

/// Leaves the terminal as it was when it is dropped.
pub struct Screen {
    before: Termios,
    keys: mpsc::Receiver<u8>,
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
            io::stdin().lock().bytes().map_while(Result::ok).try_for_each(|key| sender.blocking_send(key))
        });
        write_out(ENTER.as_bytes())?;
        Ok(screen)
    }

    /// `None` when the terminal is gone.
    pub async fn key(&mut self) -> Option<u8> {
        self.keys.recv().await
    }

    /// Overwrites instead of clearing first, so that nothing flickers. What does not fit is cut.
    pub fn draw(&self, text: &str) -> CliResult {
        let (lines, columns) = Self::size();
        // In the last column, clearing the rest of a line would take its last character.
        let fit = |line| format!("{}{CLEAR_LINE_END}", truncate_str(line, columns.saturating_sub(1), ""));
        let lines: Vec<String> = text.lines().take(lines).map(fit).collect();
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
