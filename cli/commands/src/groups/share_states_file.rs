//! Which records a share group had finished after its saved offsets: one line of base64 for each partition. Kafka's CSV has
//! no room for that, so it is a second file next to the offsets.

use std::io;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;

use crate::exit::{CliError, CliResult};
use crate::files;

pub const EXTENSION: &str = "share";

fn path(offsets_file: &Path) -> PathBuf {
    let mut name = offsets_file.as_os_str().to_owned();
    name.push(format!(".{EXTENSION}"));
    name.into()
}

/// Writes no file if all states are empty.
pub fn write<'a>(offsets_file: &Path, states: impl Iterator<Item = &'a Bytes>) -> io::Result<()> {
    let path = path(offsets_file);
    // The states of an earlier file of that name must not be restored with these offsets.
    if path.exists() {
        std::fs::remove_file(&path)?;
    }
    let text: String = states.filter(|it| !it.is_empty()).map(|it| STANDARD.encode(it) + "\n").collect();
    if text.is_empty() { Ok(()) } else { files::write_new(&path, text.as_bytes()) }
}

pub fn read(offsets_file: &Path, bytes_max: u64) -> CliResult<Vec<Bytes>> {
    let path = path(offsets_file);
    if !path.exists() {
        return Ok(Vec::new());
    }
    let text = files::read_up_to(&path, bytes_max)?;
    let states: Result<_, _> =
        text.split_whitespace().map(|line| STANDARD.decode(line).map(Bytes::from)).collect();
    states.map_err(|error| {
        CliError::usage(format!(
            "{} is corrupted ({error}): delete it to restore only the offsets",
            path.display()
        ))
    })
}
