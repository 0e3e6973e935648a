//! The mount points in `/etc/fstab` at which a volume belongs.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

/// File systems that keep no data, so nothing is lost without them.
const VOLATILE_TYPES: [&str; 3] = ["swap", "tmpfs", "ramfs"];

struct Entry {
    point: PathBuf,
    /// The directory that a bind mount shows.
    bind_source: Option<PathBuf>,
}

impl Entry {
    fn parse(line: &str) -> Option<Self> {
        let mut fields = line.split_whitespace();
        let source = fields.next().filter(|source| !source.starts_with('#'))?;
        let point = fields.next().filter(|point| point.starts_with('/'))?;
        if fields.next().is_some_and(|kind| VOLATILE_TYPES.contains(&kind)) {
            return None;
        }
        let is_bind =
            fields.next().unwrap_or_default().split(',').any(|option| matches!(option, "bind" | "rbind"));
        Some(Self { point: unescape(point), bind_source: is_bind.then(|| unescape(source)) })
    }
}

/// Leaves out the root, and bind mounts within one file system, which look the same whether they are mounted or not.
pub(super) fn volume_points(table: &str) -> Vec<PathBuf> {
    let entries: Vec<Entry> = table.lines().filter_map(Entry::parse).collect();
    let is_volume = |entry: &&Entry| {
        let Some(parent) = entry.point.parent() else { return false };
        entry
            .bind_source
            .as_ref()
            .is_none_or(|source| file_system_of(&entries, source) != file_system_of(&entries, parent))
    };
    entries.iter().filter(is_volume).map(|entry| entry.point.clone()).collect()
}

/// The mount point of the device that holds a path.
fn file_system_of(entries: &[Entry], path: &Path) -> PathBuf {
    let mut unused: Vec<&Entry> = entries.iter().collect();
    let mut path = path.to_owned();
    // Each bind mount is followed only once, because one can show its own mount point.
    while let Some(at) = path.ancestors().find_map(|dir| unused.iter().position(|entry| entry.point == dir)) {
        let entry = unused.remove(at);
        let Some(source) = &entry.bind_source else { return entry.point.clone() };
        path = source.join(path.strip_prefix(&entry.point).expect("the mount point is an ancestor"));
    }
    PathBuf::from("/")
}

/// The table writes white space and backslashes as a backslash and three octal digits.
fn unescape(field: &str) -> PathBuf {
    let mut parts = field.split('\\');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        let escaped = part.get(..3).and_then(|digits| u8::from_str_radix(digits, 8).ok());
        bytes.push(escaped.unwrap_or(b'\\'));
        bytes.extend_from_slice(&part.as_bytes()[if escaped.is_some() { 3 } else { 0 }..]);
    }
    OsString::from_vec(bytes).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lasting_file_systems_other_than_the_parents_are_volumes() {
        let table = r"
            # /dev/old /commented ext4 defaults 0 0
            UUID=1 / ext4 defaults 0 1
            /dev/sda2 none swap sw 0 0
            tmpfs /tmp tmpfs defaults
            /dev/sdb /mnt/my\040disk xfs nofail 0 2
            /srv/data /same none bind 0 0
            /mnt/my\040disk/a /mnt/my\040disk/b none rbind
            /mnt/my\040disk/data /var/lib/vltava none nofail,bind
            /mnt/my\040disk/more /var/lib/vltava/nested none bind
            /itself /itself none bind
            incomplete";
        assert_eq!(volume_points(table), ["/mnt/my disk", "/var/lib/vltava"].map(PathBuf::from));
    }
}
