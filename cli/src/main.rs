//! The binary `vltava`. It names the commit, and so is recompiled for each one: keep it small. The client commands are in
//! `vltava-commands`, and `vltava-server` assembles nodes.

mod allocator;
mod dev;
mod server;

use std::process::ExitCode;

use vltava_commands::Program;
// The tests depend on it only for its Cargo features, which Cargo would report as unused.
#[cfg(test)]
use vltava_features as _;

/// The release, and the commit if it is known.
const VERSION: &str = env!("VLTAVA_VERSION");

fn main() -> ExitCode {
    vltava_commands::main(&Program { version: VERSION, run_server: server::run, run_dev: dev::run })
}
