//! `vltava security`: creates, renews and shows certificates, and creates config files for nodes and clients.
//! Uses no cluster.
//!
//! | module | holds |
//! |---|---|
//! | `authority` | a certificate authority |
//! | `certificate` | parses certificates |
//! | `folder` | the folder with all files, and their permissions |
//! | `generated` | the certificates that a single node generates for itself |
//! | `issuer` | the same operations for `deploy/cluster` |
//! | `config_files` | contents of config files for nodes and clients |

mod authority;
mod certificate;
mod config_files;
mod folder;
mod generated;
mod init;
mod issuer;
mod renew;
mod show;

use std::net::IpAddr;

use clap::{Args, Subcommand};

pub use self::generated::generate_node_credentials;
pub use self::issuer::LocalIssuer;
use crate::exit::CliResult;
use crate::output::Format;

/// Make and show certificates, for encryption and logins
#[derive(Args, Debug)]
#[command(arg = crate::global_flags::hide_server_flag())]
#[command(after_help = "\
Examples:
  vltava security init --hosts a.example,b.example,c.example
  vltava security show vltava-security/*.pem
  vltava security renew")]
pub struct SecurityArgs {
    #[command(subcommand)]
    command: SecurityCommand,
}

#[derive(Subcommand, Debug)]
enum SecurityCommand {
    /// Generate a CA, node and admin certificates, and node and client configs
    Init(init::InitArgs),
    /// Renew certificates
    Renew(renew::RenewArgs),
    /// Show the subject, host names and expiry of certificates
    Show(show::ShowArgs),
}

pub fn run(args: SecurityArgs, format: Format) -> CliResult {
    match args.command {
        SecurityCommand::Init(args) => init::run(&args, format),
        SecurityCommand::Renew(args) => renew::run(&args, format),
        SecurityCommand::Show(args) => show::run(&args, format),
    }
}

/// The default validity: the longest that Apple's and some other clients accept.
const DAYS: u32 = 825;

fn days() -> clap::builder::RangedI64ValueParser<u32> {
    clap::value_parser!(u32).range(1..=3650)
}

/// Parses a host name or an IP address.
fn host(text: &str) -> Result<String, String> {
    let text = text.trim();
    let bare = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text);
    if let Ok(address) = bare.parse::<IpAddr>() {
        return Ok(address.to_string());
    }
    let is_name = |part: &str| {
        !part.is_empty()
            && part.len() <= 63
            && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
    };
    match text.len() <= 253 && text.split('.').all(is_name) {
        true => Ok(text.to_ascii_lowercase()),
        false => Err(format!("`{text}` is not a valid host: write its name or address, without a port")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_a_name_or_an_address() {
        for (text, meant) in
            [("A.Example", "a.example"), ("10.0.0.1", "10.0.0.1"), ("[::1]", "::1"), (" node_1 ", "node_1")]
        {
            assert_eq!(host(text).as_deref(), Ok(meant));
        }
        for wrong in ["", "a:7092", "a..b", "../a", "a/b", "*.a", "ä"] {
            assert!(host(wrong).unwrap_err().contains("without a port"), "{wrong}");
        }
    }
}
