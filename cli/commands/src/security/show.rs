//! `vltava security show`.

use std::path::PathBuf;

use chrono::{DateTime, Utc};
use clap::Args;
use serde::Serialize;

use super::certificate::{self, Certificate};
use crate::exit::{CliError, CliResult};
use crate::files;
use crate::output::{self, Format, Rows};
use crate::text::one_line;

/// Show what certificates say: whose they are, for which hosts, until when
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava security show vltava-security/ca.pem /etc/vltava/node-a.pem
  vltava security show /etc/vltava/*.pem --output json | jq -r '.certificates[].ends'

The certificate's subject is the principal name used in `vltava acls` and `super.users`.")]
pub struct ShowArgs {
    /// PEM files
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
}

#[derive(Serialize)]
struct Certificates {
    certificates: Vec<CertificateView>,
}

#[derive(Serialize)]
struct CertificateView {
    file: String,
    subject: String,
    names: Vec<String>,
    #[serde(serialize_with = "certificate::rfc3339")]
    ends: DateTime<Utc>,
    signed_by: String,
    serial: String,
}

impl CertificateView {
    fn new(file: &str, certificate: Certificate) -> Self {
        let Certificate { subject, names, ends, issuer, serial, public_key: _ } = certificate;
        Self { file: file.to_owned(), subject, names, ends, signed_by: issuer, serial }
    }
}

pub fn run(args: &ShowArgs, format: Format) -> CliResult {
    let mut certificates = Vec::new();
    for path in &args.files {
        let file = path.display().to_string();
        let read = certificate::parse_all(&files::read(path)?);
        let read = read.map_err(|why| CliError::failed(format!("{file}: {why}")))?;
        certificates.extend(read.into_iter().map(|certificate| CertificateView::new(&file, certificate)));
    }
    if certificates.is_empty() {
        return Err(CliError::failed(
            "there is no certificate in it: private keys and Java keystores are not shown",
        ));
    }
    output::print(format, &Certificates { certificates }, |view| table(view, Utc::now()))
}

fn table(view: &Certificates, now: DateTime<Utc>) -> String {
    let mut rows = Rows::new(&["file", "subject", "names", "ends", "signed by"]);
    for shown in &view.certificates {
        let names = if shown.names.is_empty() { "-".to_owned() } else { shown.names.join(",") };
        let date = shown.ends.format("%Y-%m-%d");
        let ends = match (shown.ends - now).num_days() {
            _ if shown.ends <= now => format!("{date} (HAS ENDED)"),
            days => format!("{date} (in {days} days)"),
        };
        let signed_by = if shown.signed_by == shown.subject { "itself" } else { &shown.signed_by };
        rows.add([&shown.file, &one_line(&shown.subject), &one_line(&names), &ends, &one_line(signed_by)]);
    }
    rows.render()
}

#[cfg(test)]
mod tests {
    use chrono::TimeDelta;

    use super::*;

    #[test]
    fn the_expiry_is_shown_with_the_days_left() {
        let now = Utc::now();
        let shown = |days| {
            let certificate = Certificate {
                subject: "CN=a".into(),
                names: vec!["a".into(), "::1".into()],
                ends: now + TimeDelta::days(days),
                issuer: "CN=vltava-ca".into(),
                serial: "1".into(),
                public_key: Vec::new(),
            };
            table(&Certificates { certificates: vec![CertificateView::new("a.pem", certificate)] }, now)
        };
        assert!(shown(30).contains("(in 30 days)  CN=vltava-ca"), "{}", shown(30));
        assert!(shown(-1).contains("a,::1") && shown(-1).contains("HAS ENDED"), "{}", shown(-1));
    }
}
