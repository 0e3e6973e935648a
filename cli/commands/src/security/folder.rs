//! The folder of `vltava security`, with an authority and its certificates. Only the owner can read files
//! with keys or passwords.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use super::authority::{self, Authority};
use crate::exit::{CliError, CliResult};
use crate::files;

/// The authority's certificate, which is the truststore of all nodes and clients.
pub const AUTHORITY: &str = "ca.pem";
pub const AUTHORITY_KEY: &str = "ca-key.pem";
/// The administrator's key and certificate.
pub const ADMIN: &str = "admin.pem";
/// The common name of the administrator's certificate.
pub const ADMIN_NAME: &str = "admin";
/// The common name of all nodes' certificates.
pub const NODE_NAME: &str = "vltava-node";

pub struct Folder(PathBuf);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Readers {
    /// All who can read the folder.
    All,
    Owner,
}

impl Folder {
    pub fn create(path: &Path) -> CliResult<Self> {
        fs::create_dir_all(path).map_err(|error| failed(path, &error))?;
        Self::open(path)
    }

    /// Opens an existing folder, by its absolute path since other files refer to it.
    pub fn open(path: &Path) -> CliResult<Self> {
        path.canonicalize().map(Self).map_err(|error| failed(path, &error))
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    /// The path for use in config files.
    ///
    /// # Errors
    /// When it is not UTF-8, or has characters that end a quoted value.
    pub fn path_text(&self) -> CliResult<&str> {
        let text = self.0.to_str().filter(|text| !text.contains(['"', '\\', '\n', '\r']));
        text.ok_or_else(|| {
            let message = "its path has characters that config files can't have: choose another --dir";
            CliError::usage(format!("{}: {message}", self.0.display()))
        })
    }

    /// The names of the files with a node's keystore and config lines.
    pub fn node_files(host: &str) -> [String; 2] {
        // `scp` takes the text before a colon for a host.
        let host = host.replace(':', "-");
        [format!("node-{host}.pem"), format!("node-{host}.toml")]
    }

    /// The keystores of nodes and of the administrator.
    pub fn keystores(&self) -> CliResult<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.0).map_err(|error| failed(&self.0, &error))? {
            let name = entry.map_err(|error| failed(&self.0, &error))?.file_name();
            let name = name.to_string_lossy().into_owned();
            if name == ADMIN || (name.starts_with("node-") && name.ends_with(".pem")) {
                names.push(name);
            }
        }
        names.sort();
        Ok(names)
    }

    /// Opens the authority, or creates it.
    pub fn open_or_create_authority(&self) -> CliResult<Authority> {
        let (certificate, key) = (self.path(AUTHORITY), self.path(AUTHORITY_KEY));
        if !certificate.exists() && !key.exists() {
            let (text, secret) = authority::create().map_err(CliError::failed)?;
            // The certificate last, since it is useless without the key.
            self.write_new(AUTHORITY_KEY, &secret, Readers::Owner)?;
            self.write_new(AUTHORITY, &text, Readers::All)?;
        }
        self.open_authority()
    }

    pub fn open_authority(&self) -> CliResult<Authority> {
        let certificate = self.path(AUTHORITY);
        let [text, key] = [&certificate, &self.path(AUTHORITY_KEY)].map(|path| files::read(path));
        Authority::parse(&text?, &key?)
            .map_err(|error| CliError::failed(format!("{}: {error}", certificate.display())))
    }

    /// Writes a file unless it exists. Returns whether it was written.
    pub fn write_new(&self, name: &str, text: &str, readers: Readers) -> CliResult<bool> {
        if self.path(name).exists() {
            return Ok(false);
        }
        self.replace(name, text, readers).map(|()| true)
    }

    /// Replaces a file atomically.
    pub fn replace(&self, name: &str, text: &str, readers: Readers) -> CliResult {
        let (path, new) = (self.path(name), self.path(&format!(".{name}.new")));
        let mode = if readers == Readers::Owner { 0o600 } else { 0o644 };
        let write = || {
            // A file from an interrupted attempt may have another mode.
            match fs::remove_file(&new) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
            let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(&new)?;
            file.write_all(text.as_bytes())?;
            file.sync_all()?;
            fs::rename(&new, &path)
        };
        write().map_err(|error| failed(&path, &error))
    }
}

fn failed(path: &Path, error: &io::Error) -> CliError {
    CliError::failed(format!("{}: {error}", path.display()))
}
