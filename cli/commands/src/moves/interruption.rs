//! Tells people about moves under way when a command ends early: by a signal, by `--timeout` or by an error.

use super::NextCommands;

/// Prints the next commands when it is dropped, unless it was cleared.
#[derive(Debug, Default)]
pub struct InterruptionNotice(Option<String>);

impl InterruptionNotice {
    pub fn set(&mut self, commands: &NextCommands) {
        self.0 = Some(commands.to_string());
    }

    pub fn is_set(&self) -> bool {
        self.0.is_some()
    }

    /// To be called at the regular end of a command.
    pub fn clear(&mut self) {
        self.0 = None;
    }
}

impl Drop for InterruptionNotice {
    fn drop(&mut self) {
        if let Some(commands) = &self.0 {
            // On a terminal, ^C is on the last line.
            eprint!("\n{commands}");
        }
    }
}
