//! `vltava security renew`.

use std::path::{Path, PathBuf};

use chrono::{DateTime, Utc};
use clap::Args;
use serde::Serialize;

use super::authority::Authority;
use super::certificate;
use super::folder::{ADMIN, Folder, Readers};
use crate::exit::{CliError, CliResult, Failure};
use crate::files;
use crate::output::{self, Format};

/// Make new certificates in place of those that end
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava security renew
  vltava security renew a.example --days 365
  vltava security renew admin --dir /root/vltava-security

The new certificates have the same names and CA. Copy them over the old files: nodes and clients reload \
them without a restart.")]
pub struct RenewArgs {
    /// Certificates to renew: node hosts, or admin [default: all]
    #[arg(value_name = "HOST", value_parser = super::host)]
    hosts: Vec<String>,

    /// Directory created by `vltava security init`
    #[arg(long, value_name = "DIR", default_value = "vltava-security")]
    dir: PathBuf,

    /// Validity of the new certificates in days
    #[arg(long, value_name = "N", default_value_t = super::DAYS, value_parser = super::days())]
    days: u32,
}

#[derive(Serialize)]
struct RenewReport {
    renewed: Vec<RenewedFile>,
}

#[derive(Serialize)]
struct RenewedFile {
    file: String,
    subject: String,
    #[serde(serialize_with = "certificate::rfc3339")]
    ends: DateTime<Utc>,
}

pub fn run(args: &RenewArgs, format: Format) -> CliResult {
    output::print(format, &renew(args)?, |view| {
        let line = |it: &RenewedFile| format!("Renewed {} until {}.\n", it.file, it.ends.format("%Y-%m-%d"));
        view.renewed.iter().map(line).collect()
    })
}

pub fn renew_all(dir: &Path) -> CliResult {
    renew(&RenewArgs { hosts: Vec::new(), dir: dir.to_owned(), days: super::DAYS }).map(drop)
}

/// Creates another authority in `to`, which signs a successor for each certificate in `from`.
pub fn reissue_all(from: &Path, to: &Path) -> CliResult {
    let from = Folder::open(from)?;
    let to = Folder::create(to)?;
    sign_successors(&from.keystores()?, &from, &to, &to.open_or_create_authority()?, super::DAYS).map(drop)
}

fn renew(args: &RenewArgs) -> CliResult<RenewReport> {
    let folder = Folder::open(&args.dir)?;
    let authority = folder.open_authority()?;
    let known = folder.keystores()?;
    let file_of =
        |host: &String| if host == "admin" { ADMIN.to_owned() } else { Folder::node_files(host)[0].clone() };
    let wanted: Vec<String> =
        if args.hosts.is_empty() { known.clone() } else { args.hosts.iter().map(file_of).collect() };
    if let Some(missing) = wanted.iter().find(|file| !known.contains(file)) {
        let message =
            format!("{} does not exist: `vltava security init` makes it", folder.path(missing).display());
        return Err(CliError::new(Failure::NotFound, message));
    }
    sign_successors(&wanted, &folder, &folder, &authority, args.days)
}

fn sign_successors(
    keystores: &[String],
    from: &Folder,
    to: &Folder,
    authority: &Authority,
    days: u32,
) -> CliResult<RenewReport> {
    let mut renewed = Vec::new();
    for file in keystores {
        let path = from.path(file);
        let failed = |why: String| CliError::failed(format!("{}: {why}", path.display()));
        let old = certificate::parse_all(&files::read(&path)?).map_err(failed)?;
        let old = old.first().ok_or_else(|| failed("it has no certificate".into()))?;
        let name = old.subject.strip_prefix("CN=").unwrap_or(&old.subject);
        let signed = authority.sign(name, &old.names, days).map_err(CliError::failed)?;
        to.replace(file, &signed, Readers::Owner)?;
        let ends = certificate::parse_all(&signed).map_err(failed)?.first().map_or(old.ends, |new| new.ends);
        renewed.push(RenewedFile { file: path.display().to_string(), subject: old.subject.clone(), ends });
    }
    Ok(RenewReport { renewed })
}

#[cfg(test)]
mod tests {
    use super::super::folder::{AUTHORITY, NODE_NAME};
    use super::*;

    #[test]
    fn a_new_certificate_has_the_old_ones_names_and_another_key() {
        let dir = tempfile::tempdir().unwrap();
        let folder = Folder::create(dir.path()).unwrap();
        let authority: Authority = folder.open_or_create_authority().unwrap();
        for host in ["a", "::1"] {
            let signed = authority.sign(NODE_NAME, &[host.to_owned()], 10).unwrap();
            folder.write_new(&Folder::node_files(host)[0], &signed, Readers::Owner).unwrap();
        }
        let read = |file: &str| {
            let text = std::fs::read_to_string(dir.path().join(file)).unwrap();
            certificate::parse_all(&text).unwrap().remove(0)
        };
        let renew = |hosts: &[&str]| {
            let hosts = hosts.iter().map(|host| (*host).to_owned()).collect();
            super::renew(&RenewArgs { hosts, dir: dir.path().to_owned(), days: 100 })
        };
        let (first, second) = (read("node-a.pem"), read("node---1.pem"));
        renew(&["::1"]).unwrap();
        let (same, renewed) = (read("node-a.pem"), read("node---1.pem"));
        assert_eq!(same.serial, first.serial, "only those that were named");
        assert_eq!((&renewed.subject, &renewed.names), (&second.subject, &second.names));
        assert!(renewed.ends > second.ends && renewed.public_key != second.public_key);
        renew(&[]).unwrap();
        assert_ne!(read("node-a.pem").serial, first.serial);
        let missing = renew(&["b"]).err().unwrap();
        assert_eq!(missing.failure(), Failure::NotFound);
        assert!(
            dir.path().join(AUTHORITY).exists() && missing.to_string().contains("node-b.pem"),
            "{missing}"
        );
    }
}
