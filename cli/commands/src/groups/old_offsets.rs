//! Keeps a group's offsets from before a reset, in a directory of the user's.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use chrono::Utc;

use super::share_states_file;
use crate::files;

/// Older files are deleted when a new one is written. Topics keep their records for a week by default.
const KEPT_FOR: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// Of the group's name in the file's.
const NAME_CHARS_MAX: usize = 100;

/// Files of one group within one second.
const ATTEMPTS: u32 = 1000;

/// Writes a new file, whose name has the context, the group and the time.
pub fn keep(directory: &Path, context: Option<&str>, group: &str, csv: &str) -> io::Result<PathBuf> {
    fs::create_dir_all(directory)?;
    delete_old(directory);
    let plain = |c: char| if c.is_ascii_alphanumeric() || c == '-' { c } else { '_' };
    let group: String = group.chars().take(NAME_CHARS_MAX).map(plain).collect();
    let context = context.map(|name| format!("{name}-")).unwrap_or_default();
    let name = format!("{context}{group}-{}", Utc::now().format("%Y%m%dT%H%M%SZ"));
    for attempt in 1..=ATTEMPTS {
        let number = if attempt == 1 { String::new() } else { format!("-{attempt}") };
        let path = directory.join(format!("{name}{number}.csv"));
        match files::write_new(&path, csv.as_bytes()) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            result => return result.map(|()| path),
        }
    }
    Err(ErrorKind::AlreadyExists.into())
}

fn delete_old(directory: &Path) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let age = entry.metadata().and_then(|it| it.modified()).ok().and_then(|at| at.elapsed().ok());
        if age.is_some_and(|age| age > KEPT_FOR)
            && entry.path().extension().is_some_and(|it| it == "csv" || it == share_states_file::EXTENSION)
        {
            // One that stays does no harm, and is tried again next time.
            let _ = fs::remove_file(entry.path());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn no_file_replaces_another_and_old_ones_go() {
        let home = tempfile::tempdir().unwrap();
        let directory = home.path().join("offsets");
        let keep = |csv| keep(&directory, Some("prod"), "../a b", csv).unwrap();
        let paths = ["1", "2", "3"].map(keep);
        assert_eq!(paths.each_ref().map(|path| fs::read_to_string(path).unwrap()), ["1", "2", "3"]);
        assert!(paths[0].to_str().unwrap().contains("/offsets/prod-___a_b-20"), "{paths:?}");
        let long_ago = SystemTime::now() - KEPT_FOR * 2;
        fs::File::open(&paths[1]).unwrap().set_modified(long_ago).unwrap();
        delete_old(&directory);
        assert_eq!(paths.map(|path| path.exists()), [true, false, true]);
    }
}
