//! Reads or generates a new password.

use std::io::{self, BufRead, IsTerminal, Read};
use std::path::Path;

use console::Term;
use rand::distr::{Alphanumeric, SampleString};
use vltava_model::text;
use vltava_security::sasl::MAX_PASSWORD;
use zeroize::Zeroizing;

use crate::exit::{CliError, CliResult};
use crate::files;

/// Characters of a generated password, which has 142 bits.
const LENGTH: usize = 24;

/// Generates the password, reads it from a file, or asks for it.
pub fn obtain(user: &str, file: Option<&Path>, is_generated: bool) -> CliResult<Zeroizing<String>> {
    let password = match file {
        _ if is_generated => generate(),
        Some(file) => from_file(file)?,
        None => ask(user)?,
    };
    if let Some(warning) = whitespace_warning(&password) {
        eprintln!("vltava: warning: {warning}");
    }
    Ok(password)
}

/// A command's result, followed by the password if it was generated.
pub fn with_generated(result: &str, password: Option<&str>) -> String {
    match password {
        Some(password) => format!("{result}\nPassword: {password}\nIt is not shown again.\n"),
        None => format!("{result}\n"),
    }
}

fn generate() -> Zeroizing<String> {
    Zeroizing::new(Alphanumeric.sample_string(&mut rand::rng(), LENGTH))
}

fn from_file(path: &Path) -> CliResult<Zeroizing<String>> {
    let text = Zeroizing::new(files::read(path)?);
    let password = first_line(&text).trim_end_matches('\r');
    match text.lines().skip(1).all(|line| line.trim().is_empty()) {
        true => Ok(Zeroizing::new(password.to_owned())),
        false => Err(CliError::usage(format!("{}: it has more than one line", path.display()))),
    }
}

/// Surrounding whitespace is kept, because it may be intended.
fn whitespace_warning(password: &str) -> Option<&'static str> {
    (password.trim() != password).then_some(
        "the password begins or ends with whitespace, which clients must send too; if that is a mistake, remove it \
         and set the password again",
    )
}

/// Asks on a terminal without echo; else reads the first line of standard input.
fn ask(user: &str) -> CliResult<Zeroizing<String>> {
    let failed = |error| CliError::failed(format!("the password cannot be read: {error}"));
    if !io::stdin().is_terminal() {
        return read_line(io::stdin().lock()).map_err(failed);
    }
    let terminal = Term::stderr();
    if !terminal.is_term() {
        let message = "cannot prompt for a password because standard error is not a terminal: see --password-file and --generate";
        return Err(CliError::usage(message));
    }
    let prompt = |text: String| {
        terminal.write_str(&text)?;
        terminal.read_secure_line().map(Zeroizing::new)
    };
    let password = prompt(format!("Password for {user}: ")).map_err(failed)?;
    let again = prompt("The same again: ".to_owned()).map_err(failed)?;
    if password == again { Ok(password) } else { Err(CliError::usage("the passwords do not match")) }
}

/// Reads no further than the first line, unless it is UTF-16, in which any character may contain the byte of a
/// line end.
fn read_line(input: impl BufRead) -> io::Result<Zeroizing<String>> {
    // Slightly more than the maximum in UTF-16: a password that is too long is refused later.
    let mut input = input.take(2 * MAX_PASSWORD as u64 + 8);
    let mut bytes = Zeroizing::new(Vec::new());
    input.read_until(b'\n', &mut bytes)?;
    if matches!(bytes[..], [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) {
        input.read_to_end(&mut bytes)?;
    }
    let text = Zeroizing::new(text::decode(&bytes).map_err(io::Error::other)?.into_owned());
    Ok(Zeroizing::new(first_line(&text).to_owned()))
}

fn first_line(text: &str) -> &str {
    text.lines().next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pipe_has_the_password_in_its_first_line_in_any_encoding() {
        let utf16: Vec<u8> = "\u{feff}Ċeslo\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for input in ["Ċeslo".as_bytes(), "\u{feff}Ċeslo\r\nmore".as_bytes(), &utf16] {
            assert_eq!(*read_line(input).unwrap(), "Ċeslo");
        }
        assert!(read_line(&b"\xff\n"[..]).is_err());
    }

    #[test]
    fn a_file_has_the_password_in_its_only_line() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("password");
        let read = |text: &str| {
            std::fs::write(&file, text).unwrap();
            from_file(&file).map(|password| password.to_string()).map_err(|error| error.to_string())
        };
        assert_eq!(read("secret").as_deref(), Ok("secret"));
        assert_eq!(read(" se cret \r\n").as_deref(), Ok(" se cret "));
        assert_eq!(read("secret\n  \n\t\n").as_deref(), Ok("secret"));
        assert!(read("secret\nother\n").unwrap_err().contains("more than one line"));
    }

    #[test]
    fn generated_passwords_differ() {
        assert_eq!(generate().len(), LENGTH);
        assert_ne!(generate(), generate());
    }

    #[test]
    fn only_surrounding_whitespace_causes_a_warning() {
        for password in ["secret ", "\tsecret", "secret\u{a0}"] {
            assert!(whitespace_warning(password).is_some(), "{password:?}");
        }
        assert_eq!(whitespace_warning("se cret"), None);
    }
}
