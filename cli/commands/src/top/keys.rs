//! Turns a terminal's input into key presses.

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Key {
    Char(char),
    Up,
    Down,
    Enter,
    Escape,
    Backspace,
}

/// Takes the bytes of one read. A terminal writes an escape sequence at once, which tells it from the Escape key.
pub fn parse_keys(input: &[u8]) -> Vec<Key> {
    let input = String::from_utf8_lossy(input);
    let mut chars = input.chars().peekable();
    let mut keys = Vec::new();
    while let Some(first) = chars.next() {
        let is_sequence = first == '\x1b' && chars.next_if(|next| matches!(next, '[' | 'O')).is_some();
        keys.push(match first {
            _ if is_sequence => match chars.find(|last| ('@'..='~').contains(last)) {
                Some('A') => Key::Up,
                Some('B') => Key::Down,
                _ => continue,
            },
            '\x1b' => Key::Escape,
            '\r' | '\n' => Key::Enter,
            '\x7f' | '\x08' => Key::Backspace,
            _ if first.is_control() => continue,
            _ => Key::Char(first),
        });
    }
    keys
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escape_sequences_are_not_taken_for_letters() {
        let keys = parse_keys("\x1b[A\x1bOB\x1b[15~\x1b[1;5Cř\n\x1b".as_bytes());
        assert_eq!(keys, [Key::Up, Key::Down, Key::Char('ř'), Key::Enter, Key::Escape]);
    }
}
