//! Packs files as `.tar.gz`: regular files with short names, which is all of the ustar format that a bundle needs.

use std::io::{self, Write};

use flate2::Compression;
use flate2::write::GzEncoder;

const BLOCK: usize = 512;

/// What fits into a header's fields.
const NAME_BYTES_MAX: usize = 100;
const FILE_BYTES_MAX: u64 = (1 << 33) - 1;

/// Each file with its path. `time` is when they were modified, in seconds since 1970.
pub fn pack(files: &[(String, &[u8])], time: u32) -> io::Result<Vec<u8>> {
    let mut archive = GzEncoder::new(Vec::new(), Compression::default());
    for (path, content) in files {
        archive.write_all(&header(path, content.len() as u64, time)?)?;
        archive.write_all(content)?;
        archive.write_all(&[0; BLOCK][..content.len().next_multiple_of(BLOCK) - content.len()])?;
    }
    archive.write_all(&[0; 2 * BLOCK])?;
    archive.finish()
}

fn header(path: &str, size: u64, time: u32) -> io::Result<[u8; BLOCK]> {
    if path.len() > NAME_BYTES_MAX || size > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("{path} does not fit into a tar file")));
    }
    let mut header = [0; BLOCK];
    let fields = [
        (0, path),
        // Mode, user and group.
        (100, "0000600"),
        (108, "0000000"),
        (116, "0000000"),
        (124, &format!("{size:011o}")),
        (136, &format!("{time:011o}")),
        // The checksum counts as blanks while it is computed.
        (148, "        "),
        // A regular file.
        (156, "0"),
        (257, "ustar"),
        (263, "00"),
    ];
    for (at, text) in fields {
        header[at..at + text.len()].copy_from_slice(text.as_bytes());
    }
    let checksum: u32 = header.iter().copied().map(u32::from).sum();
    header[148..155].copy_from_slice(format!("{checksum:06o}\0").as_bytes());
    Ok(header)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn tar_unpacks_it() {
        let directory = tempfile::tempdir().unwrap();
        let contents = [0, 1, 511, 512, 513].map(|size| vec![b'x'; size]);
        let files: Vec<_> = contents.iter().map(|it| (format!("a/b/{}", it.len()), it.as_slice())).collect();
        std::fs::write(directory.path().join("a.tar.gz"), pack(&files, 1_700_000_000).unwrap()).unwrap();
        let tar = Command::new("tar").args(["-xzf", "a.tar.gz"]).current_dir(&directory).output().unwrap();
        assert!(tar.status.success() && tar.stderr.is_empty(), "{tar:?}");
        for (path, content) in files {
            assert_eq!(std::fs::read(directory.path().join(path)).unwrap(), content);
        }
        assert!(pack(&[("x".repeat(101), &[])], 0).is_err());
    }
}
