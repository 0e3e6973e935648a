//! Runs a cluster of `vltava server` processes, for scenarios, chaos runs and benchmarks.
//!
//! [`NodeConfig`] formats a node's config file; [`Processes`] starts, signals and awaits the nodes. The
//! caller chooses addresses, disks and the command that runs the binary.

mod config;
mod port;
mod processes;

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

pub use config::{Listener, NodeConfig, Role};
pub use port::free_port;
pub use processes::{Processes, remove_kafka_variables};
pub use rustix::process::Signal;

/// The page that responds with status 200 once a node is ready.
pub const READY_PATH: &str = "/health/ready";

/// A GET request to a local port, without TLS. Returns the whole response, with its status line and headers.
pub fn http_get(port: u16, path: &str) -> Result<String, String> {
    let get = || -> io::Result<String> {
        let mut stream = TcpStream::connect(("127.0.0.1", port))?;
        // The console may take ten seconds for a page of records.
        let seconds = if path.starts_with("/api/") { 15 } else { 5 };
        stream.set_read_timeout(Some(Duration::from_secs(seconds)))?;
        write!(stream, "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        Ok(response)
    };
    get().map_err(|error| error.to_string())
}

/// Checks a response for [`READY_PATH`]. The error is its last line, in which the node gives the reason.
pub fn check_ready(response: &str) -> Result<(), String> {
    if response.starts_with("HTTP/1.1 200") {
        return Ok(());
    }
    Err(response.lines().last().unwrap_or("an empty response").to_owned())
}
