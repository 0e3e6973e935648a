//! The processes that run the client libraries. One process hosts all clients of its library.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use super::{Library, rust_driver};
use crate::Fallible;

pub const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../clients/chaos");

/// Must run outside the sandbox, which reaches no package registry.
pub fn install(name: &str) -> Fallible<()> {
    let status = Command::new(Path::new(SCRIPTS).join("install")).arg(name).status()?;
    if status.success() { Ok(()) } else { Err(format!("{name} can't be installed").into()) }
}

pub struct Driver {
    pub library: Library,
    /// Where it accepts sessions, on the loopback interface.
    pub port: u16,
    /// It exits when its standard input is closed, so it never outlives this program.
    _process: Option<Child>,
}

impl Driver {
    /// The library's log is written to a file in `dir`.
    pub fn start(library: Library, dir: &Path) -> Fallible<Self> {
        if library == Library::Rust {
            return Ok(Self { library, port: rust_driver::start()?, _process: None });
        }
        let log = dir.join(format!("{}.log", library.name()));
        let mut process = Command::new(Path::new(SCRIPTS).join("driver"))
            .arg(library.name())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(File::create(&log)?)
            .spawn()?;
        let mut line = String::new();
        BufReader::new(process.stdout.as_mut().ok_or("the driver has no output")?).read_line(&mut line)?;
        let port =
            line.trim().parse().map_err(|_| format!("a driver did not start: see {}", log.display()))?;
        Ok(Self { library, port, _process: Some(process) })
    }
}
