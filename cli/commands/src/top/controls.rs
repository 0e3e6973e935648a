//! What the user has chosen to see, and how keys change it. Pure.

use clap::ValueEnum;
use vltava_health::overview::Client;

use super::keys::Key;
use super::{Sort, View};
use crate::text::one_line;

/// The selection follows a row by its identity, because rows change places with every refresh.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RowId {
    Broker(u32),
    Topic(String),
    Client(Client),
    Group(String),
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Mode {
    #[default]
    Tables,
    FilterInput,
    Details {
        first_line: usize,
    },
}

#[derive(Clone, Default, Debug)]
pub struct Controls {
    pub view: View,
    pub sort: Sort,
    pub filter: String,
    pub selection: Option<RowId>,
    pub mode: Mode,
}

#[derive(PartialEq, Eq, Debug)]
pub enum Action {
    Redraw,
    /// The screen needs other data from the cluster.
    Reload,
    Quit,
}

impl Controls {
    pub fn open_row(&self) -> Option<&RowId> {
        self.selection.as_ref().filter(|_| matches!(self.mode, Mode::Details { .. }))
    }

    /// `rows` are those on the screen, from the top.
    pub fn press(&mut self, key: Key, rows: &[RowId]) -> Action {
        match (&mut self.mode, key) {
            (Mode::FilterInput, _) => return self.edit_filter(key),
            (_, Key::Char('q')) => return Action::Quit,
            (Mode::Tables, _) => return self.press_in_tables(key, rows),
            (Mode::Details { first_line }, Key::Up | Key::Char('k')) => {
                *first_line = first_line.saturating_sub(1)
            }
            (Mode::Details { first_line }, Key::Down | Key::Char('j')) => *first_line += 1,
            (Mode::Details { .. }, Key::Escape | Key::Enter | Key::Backspace) => self.mode = Mode::Tables,
            (Mode::Details { .. }, Key::Char(_)) => {}
        }
        Action::Redraw
    }

    fn edit_filter(&mut self, key: Key) -> Action {
        match key {
            Key::Char(letter) => self.filter.push(letter),
            Key::Backspace => _ = self.filter.pop(),
            Key::Escape => {
                self.filter.clear();
                self.mode = Mode::Tables;
            }
            Key::Enter | Key::Up | Key::Down => self.mode = Mode::Tables,
        }
        Action::Reload
    }

    fn press_in_tables(&mut self, key: Key, rows: &[RowId]) -> Action {
        let position = rows.iter().position(|row| Some(row) == self.selection.as_ref());
        let row_at = |index: usize| rows.get(index).or(rows.last()).cloned();
        match key {
            Key::Char('a') => self.view = View::All,
            Key::Char('b') => self.view = View::Brokers,
            Key::Char('t') => self.view = View::Topics,
            Key::Char('c') => self.view = View::Clients,
            Key::Char('g') => self.view = View::Groups,
            Key::Char('/') => self.mode = Mode::FilterInput,
            Key::Up | Key::Char('k') => {
                self.selection = row_at(position.map_or(0, |at| at.saturating_sub(1)))
            }
            Key::Down | Key::Char('j') => self.selection = row_at(position.map_or(0, |at| at + 1)),
            Key::Char('s') => {
                self.sort = self.sort.next();
                return Action::Reload;
            }
            Key::Enter if !rows.is_empty() => {
                self.selection = row_at(position.unwrap_or(0));
                self.mode = Mode::Details { first_line: 0 };
                return Action::Reload;
            }
            Key::Escape => {
                self.selection = None;
                self.filter.clear();
                return Action::Reload;
            }
            Key::Char(_) | Key::Enter | Key::Backspace => {}
        }
        Action::Redraw
    }

    /// Two lines, each of which fits 80 columns.
    pub fn help(&self) -> String {
        let sort = self.sort.to_possible_value().expect("no order is hidden");
        let filter = one_line(&self.filter);
        let second_line = match self.mode {
            Mode::Details { .. } => return "[Esc] back   [↑↓] scroll   [q]uit\n".to_owned(),
            Mode::FilterInput => format!("Filter: {filter}▏   [Enter] keep   [Esc] clear"),
            Mode::Tables if filter.is_empty() => "[↑↓] select   [Enter] open   [/] filter".to_owned(),
            Mode::Tables => format!("[↑↓] select   [Enter] open   [/] filter: {filter}   [Esc] clear"),
        };
        format!(
            "[a]ll [b]rokers [t]opics [c]lients [g]roups   [s]ort: {}   [q]uit\n{second_line}",
            sort.get_name()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::super::keys::parse_keys;
    use super::*;

    fn press(controls: &mut Controls, input: &str, brokers: &[u32]) {
        let rows: Vec<RowId> = brokers.iter().copied().map(RowId::Broker).collect();
        for key in parse_keys(input.as_bytes()) {
            assert_ne!(controls.press(key, &rows), Action::Quit);
        }
    }

    #[test]
    fn letters_in_a_filter_are_not_commands() {
        let mut controls = Controls::default();
        press(&mut controls, "/qtx\x7f\ng", &[]);
        assert_eq!((controls.filter.as_str(), controls.view), ("qt", View::Groups));
        press(&mut controls, "j\n\x1b", &[]);
        assert_eq!((controls.filter.as_str(), controls.mode), ("", Mode::Tables));
    }

    #[test]
    fn the_selection_follows_a_row_that_changes_its_place() {
        let mut controls = Controls::default();
        press(&mut controls, "jjjjk", &[1, 2, 3]);
        press(&mut controls, "\n", &[3, 1, 2]);
        assert_eq!(controls.open_row(), Some(&RowId::Broker(2)));
        press(&mut controls, "\x1b", &[]);
        assert_eq!(controls.open_row(), None);
    }
}
