//! Reads text files that flags name, and writes new files.

use std::borrow::Cow;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use vltava_model::text::{self, TextEncodingError};
use zeroize::Zeroizing;

use crate::exit::{CliError, CliResult, Failure};

/// A larger file was probably named by mistake.
const MAX_BYTES: u64 = 1 << 20;

/// Reads a small file.
pub fn read(path: &Path) -> CliResult<String> {
    read_up_to(path, MAX_BYTES)
}

pub fn read_up_to(path: &Path, max_bytes: u64) -> CliResult<String> {
    read_from(open(path)?, path.display(), max_bytes)
}

/// Reads a file for Kafka's clients, which may be in Latin-1.
pub fn read_properties(path: &Path) -> CliResult<String> {
    read_decoded(open(path)?, path.display(), MAX_BYTES, text::decode_properties)
}

fn open(path: &Path) -> CliResult<File> {
    File::open(path).map_err(|error| CliError::usage(format!("{}: {error}", path.display())))
}

pub fn read_from(file: impl Read, name: impl std::fmt::Display, max_bytes: u64) -> CliResult<String> {
    read_decoded(file, name, max_bytes, text::decode)
}

fn read_decoded(
    file: impl Read,
    name: impl std::fmt::Display,
    max_bytes: u64,
    decode: fn(&[u8]) -> Result<Cow<'_, str>, TextEncodingError>,
) -> CliResult<String> {
    let failed = |why: &dyn std::fmt::Display| CliError::usage(format!("{name}: {why}"));
    // The file may have a password.
    let mut bytes = Zeroizing::new(Vec::new());
    // The size in the metadata is not used, since a pipe has none.
    file.take(max_bytes + 1).read_to_end(&mut bytes).map_err(|error| failed(&error))?;
    if bytes.len() as u64 > max_bytes {
        return Err(failed(&format_args!("it is longer than {} MiB", max_bytes >> 20)));
    }
    Ok(decode(&bytes).map_err(|error| failed(&error))?.into_owned())
}

/// Writes and syncs a file that only its owner may read. Replaces none, and leaves no half of one behind.
pub fn write_new(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(bytes).and_then(|()| file.sync_all()).inspect_err(|_| {
        // The error of the write says more than this one would.
        let _ = fs::remove_file(path);
    })
}

/// The error of [`write_new`] for a file that `flag` names.
pub fn write_error(path: &Path, flag: &str, error: &io::Error) -> CliError {
    let failure =
        if error.kind() == io::ErrorKind::AlreadyExists { Failure::Exists } else { Failure::Failed };
    CliError::new(
        failure,
        format!("{} can't be written: {error}; name another file with {flag}", path.display()),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_from_windows_are_decoded() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        std::fs::write(&path, b"\xef\xbb\xbfuser = alice\r\n").unwrap();
        assert_eq!(read(&path).unwrap(), "user = alice\r\n");
        std::fs::write(&path, b"\xff\xfeh\0i\0").unwrap();
        assert_eq!(read(&path).unwrap(), "hi");
        std::fs::write(&path, b"\xff\xff").unwrap();
        assert!(read(&path).unwrap_err().to_string().contains("not text"));
    }
}
