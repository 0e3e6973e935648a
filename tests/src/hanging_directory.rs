//! A store directory that can hang, as a hard NFS mount does when its server is down. A library that is preloaded into the
//! nodes blocks every `open` below it.

use std::path::PathBuf;
use std::process::Command;

use tempfile::TempDir;

const SOURCE: &str = r#"
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>
int open64(const char *path, int flags, int mode) {
    while (strstr(path, ROOT "/store/") && access(ROOT "/hangs", F_OK) == 0) {
        if (strstr(path, ".segment")) mkdir(ROOT "/upload-is-blocked", 0700);
        usleep(100000);
    }
    return syscall(SYS_openat, -100 /* AT_FDCWD */, path, flags, mode);
}
"#;

pub struct HangingDirectory {
    root: TempDir,
}

impl HangingDirectory {
    /// Compiles the library with the C compiler that the build needs anyway.
    pub fn create() -> Self {
        let root = tempfile::tempdir().expect("there is a place for temporary files");
        std::fs::create_dir(root.path().join("store")).expect("the directory is writable");
        std::fs::write(root.path().join("hang.c"), SOURCE).expect("the directory is writable");
        let status = Command::new("cc")
            .args(["-shared", "-fPIC", "-o", "hang.so", "hang.c", &format!("-DROOT={:?}", root.path())])
            .current_dir(root.path())
            .status();
        assert!(status.expect("a C compiler is installed").success());
        Self { root }
    }

    pub fn path(&self) -> PathBuf {
        self.root.path().join("store")
    }

    /// For the nodes.
    pub fn environment(&self) -> Vec<(&'static str, String)> {
        vec![("LD_PRELOAD", self.root.path().join("hang.so").display().to_string())]
    }

    pub fn hang(&self) {
        std::fs::write(self.root.path().join("hangs"), "").expect("the directory is writable");
    }

    pub fn resume(&self) {
        std::fs::remove_file(self.root.path().join("hangs")).expect("it was hanging");
    }

    pub fn has_blocked_an_upload(&self) -> bool {
        self.root.path().join("upload-is-blocked").exists()
    }
}
