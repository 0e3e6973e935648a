//! Command lines that people copy into a shell. Names that users chose stay one word, and never run.

use std::fmt::{Display, Write};

/// Quotes a text as one word of a shell. The result has no backtick, line break or invisible character, so it
/// can stand between backticks in a remedy, and what people see is what they paste.
pub fn word(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-@=,:/+".contains(c);
    // zsh expands a word that begins with `=`.
    if !text.is_empty() && !text.starts_with('=') && text.chars().all(is_plain) {
        return text.to_owned();
    }
    if !text.chars().any(needs_escape) {
        return format!("'{}'", text.replace('\'', r"'\''"));
    }
    let mut quoted = "$'".to_owned();
    // A shell ends the word at a null byte, and the rest could be the name of something else.
    for c in text.chars().map(|c| if c == '\0' { char::REPLACEMENT_CHARACTER } else { c }) {
        // The quote as a number, too: a shell that does not know `$'` then still sees one word.
        if needs_escape(c) || matches!(c, '\'' | '\\') {
            for byte in c.encode_utf8(&mut [0; 4]).bytes() {
                // Writing to a string does not fail.
                let _ = write!(quoted, "\\{byte:03o}");
            }
        } else {
            quoted.push(c);
        }
    }
    quoted + "'"
}

/// Backticks, control characters, and those that are invisible or change the direction of text.
fn needs_escape(c: char) -> bool {
    c == '`'
        || c.is_control()
        || matches!(c, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}')
}

/// A call of `vltava`.
pub struct CommandLine {
    command: &'static str,
    operand: Option<String>,
    options: String,
}

impl CommandLine {
    /// `command` is the subcommand, such as `topics create`.
    pub fn new(command: &'static str) -> Self {
        Self { command, operand: None, options: String::new() }
    }

    pub fn operand(self, name: &str) -> Self {
        Self { operand: Some(name.to_owned()), ..self }
    }

    pub fn flag(mut self, flag: &str) -> Self {
        self.options = format!("{} {flag}", self.options);
        self
    }

    pub fn option(self, flag: &str, value: &dyn Display) -> Self {
        let value = value.to_string();
        let separator = if value.starts_with('-') { '=' } else { ' ' };
        self.flag(&format!("{flag}{separator}{}", word(&value)))
    }

    pub fn optional(self, flag: &str, value: Option<impl Display>) -> Self {
        match value {
            Some(value) => self.option(flag, &value),
            None => self,
        }
    }
}

impl Display for CommandLine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { command, operand, options } = self;
        match operand {
            None => write!(f, "vltava {command}{options}"),
            Some(name) if name.starts_with('-') => write!(f, "vltava {command}{options} -- {}", word(name)),
            Some(name) => write!(f, "vltava {command} {}{options}", word(name)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// The words that a shell makes of a line, each in brackets.
    fn words(shell: &str, line: &str) -> String {
        let output = Command::new(shell).arg("-c").arg(format!("printf '[%s]' {line}")).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    #[test]
    fn a_shell_reads_every_text_back_as_one_word() {
        let texts = [
            "orders",
            "",
            "a b",
            "it's",
            "$(echo no)",
            "`echo no`",
            "'; echo no; '",
            "`'; echo no; '",
            "*",
            "~",
            "a\nb",
            "\u{1b}[2J7",
            "\\`\\",
            "řeka \u{202e}x",
            "{a,b}",
            "#",
            "!!",
            "=ls",
        ];
        for text in texts {
            let quoted = word(text);
            assert_eq!(words("bash", &quoted), format!("[{text}]"));
            assert!(!quoted.chars().any(needs_escape), "{quoted}");
            let plain = words("sh", &quoted);
            assert!(
                plain == format!("[{text}]") || plain.starts_with("[$") && !plain.contains("]["),
                "{plain}"
            );
        }
        assert_eq!(word("orders"), "orders");
        assert_eq!(words("bash", &word("billing\0old")), "[billing\u{fffd}old]");
    }

    #[test]
    fn names_that_look_like_flags_stay_names() {
        let line = |name| CommandLine::new("groups reset-offsets").operand(name).option("--topic", &name);
        assert_eq!(line("a").to_string(), "vltava groups reset-offsets a --topic a");
        assert_eq!(line("--all").to_string(), "vltava groups reset-offsets --topic=--all -- --all");
    }
}
