//! Checks before the start that this user may open all files of the node. A node that was once started by
//! another user, such as root, leaves files that its own user can't open; later, such a file would look like
//! a disk fault.

use std::fs::{self, DirEntry};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};
use rustix::io::Errno;
use vltava_commitlog::directory;
use vltava_node::config::{Roles, StorageConfig};

/// A directory of the file system, which only root may open.
const LOST_AND_FOUND: &str = "lost+found";

#[derive(Debug, thiserror::Error)]
#[error("this node runs as {user} and may not open {first}, which belongs to {owner}{others}: {remedy}, then start it again. For a container's volume, do that on the host, with the user id {uid}", uid = rustix::process::geteuid().as_raw(), first = .first.display())]
pub struct ForbiddenFiles {
    user: String,
    first: PathBuf,
    owner: String,
    /// The number of other such files, as text.
    others: String,
    remedy: String,
}

/// Checks all files of a node. Other files in its directories are ignored.
pub fn check(storage: &StorageConfig, roles: Roles) -> Result<(), ForbiddenFiles> {
    for top in &storage.log_dirs {
        check_below(top, directory::is_own_name)?;
    }
    check_below(&storage.metadata_dir, |name| name != LOST_AND_FOUND)?;
    // A broker starts if it can create any one of its directories. They come first, because one may contain the metadata.
    let log_dirs = storage.log_dirs.iter().filter(|_| roles.broker());
    log_dirs.map(|dir| check_creatable(dir)).reduce(Result::or).transpose()?;
    if roles.controller() { check_creatable(&storage.metadata_dir) } else { Ok(()) }
}

/// Checks that this user may write to a directory or, if it does not exist, create it.
pub fn check_creatable(dir: &Path) -> Result<(), ForbiddenFiles> {
    let Some(existing) = dir.ancestors().find(|it| it.exists()) else { return Ok(()) };
    check_below(existing, |_| false).map_err(|mut error| {
        // The parent may be a directory of the system, whose owner must not change.
        if existing != dir {
            let user = rustix::process::geteuid().as_raw();
            error.remedy = format!("run `install -d -o {user} {}` as root", dir.display());
        }
        error
    })
}

fn check_below(top: &Path, is_own: impl Fn(&str) -> bool) -> Result<(), ForbiddenFiles> {
    let mut forbidden = Vec::new();
    if is_forbidden(top, true) {
        forbidden.push(top.to_owned());
    } else {
        let entries = entries(top).filter(|entry| entry.file_name().to_str().is_some_and(&is_own));
        entries.for_each(|entry| find_forbidden(&entry, &mut forbidden));
    }
    let Some(first) = forbidden.first() else { return Ok(()) };
    // The file was removed meanwhile.
    let Ok(found) = fs::metadata(first).or_else(|_| fs::symlink_metadata(first)) else { return Ok(()) };
    let (user, owner) = (rustix::process::geteuid().as_raw(), found.uid());
    let users = fs::read_to_string("/etc/passwd").unwrap_or_default();
    let others = match forbidden.len() - 1 {
        0 => String::new(),
        others => format!(" ({others} more files below {} are alike)", top.display()),
    };
    let remedy = match owner == user {
        true => format!("run `chmod -R u+rwX {}`", top.display()),
        false => format!("run `chown -R {} {}` as root", name_or_number(&users, user), top.display()),
    };
    let named = |number| match name(&users, number) {
        Some(name) => name.to_owned(),
        None => format!("user {number}"),
    };
    Err(ForbiddenFiles { user: named(user), first: first.clone(), owner: named(owner), others, remedy })
}

/// Adds the forbidden files at and below an entry.
fn find_forbidden(entry: &DirEntry, forbidden: &mut Vec<PathBuf>) {
    let path = entry.path();
    let is_dir = entry.file_type().is_ok_and(|kind| kind.is_dir());
    if is_forbidden(&path, is_dir) {
        forbidden.push(path);
    } else if is_dir {
        entries(&path).for_each(|entry| find_forbidden(&entry, forbidden));
    }
}

/// The entries of a directory; none if it can't be read. That error is reported when the directory is opened.
fn entries(dir: &Path) -> impl Iterator<Item = DirEntry> {
    fs::read_dir(dir).into_iter().flatten().filter_map(io::Result::ok)
}

fn is_forbidden(path: &Path, is_dir: bool) -> bool {
    let wanted = if is_dir {
        Access::READ_OK | Access::WRITE_OK | Access::EXEC_OK
    } else {
        Access::READ_OK | Access::WRITE_OK
    };
    access(path, wanted) == Err(Errno::ACCESS)
}

/// A user's name, by the text of `/etc/passwd`.
fn name(users: &str, number: u32) -> Option<&str> {
    users.lines().find_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        (fields.nth(1)?.parse() == Ok(number)).then_some(name)
    })
}

/// What `chown` takes for a user.
fn name_or_number(users: &str, number: u32) -> String {
    name(users, number).map_or_else(|| number.to_string(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_have_names_or_numbers() {
        let users = "root:x:0:0:root:/root:/bin/sh\nvltava:x:998:998::/var/lib/vltava:/bin/false\n";
        assert_eq!(name_or_number(users, 998), "vltava");
        assert_eq!(name_or_number(users, 7092), "7092");
    }

    #[test]
    fn what_can_be_opened_is_not_complained_of() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("journal/deep")).unwrap();
        fs::write(dir.path().join("journal/deep/file"), "x").unwrap();
        assert!(check_below(dir.path(), |_| true).is_ok());
        assert!(check_below(&dir.path().join("missing"), |_| true).is_ok());
    }
}
