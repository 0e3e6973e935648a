//! Parses certificates in PEM.

use std::net::IpAddr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use chrono::{DateTime, SecondsFormat, Utc};
use serde::Serializer;
use vltava_transport::{parse_certificate, subject_text};
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

pub fn rfc3339<S: Serializer>(time: &DateTime<Utc>, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(&time.to_rfc3339_opts(SecondsFormat::Secs, true))
}

#[derive(Debug)]
pub struct Certificate {
    /// As access control lists name it.
    pub subject: String,
    /// Hosts.
    pub names: Vec<String>,
    pub ends: DateTime<Utc>,
    pub issuer: String,
    pub serial: String,
    pub public_key: Vec<u8>,
}

const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const END: &str = "-----END CERTIFICATE-----";

/// Parses all certificates of a text, and skips other PEM sections.
pub fn parse_all(text: &str) -> Result<Vec<Certificate>, String> {
    let (mut certificates, mut rest) = (Vec::new(), text);
    while let Some((_, begun)) = rest.split_once(BEGIN) {
        let damaged = || format!("certificate {} in it is truncated or corrupted", certificates.len() + 1);
        let (digits, after) = begun.split_once(END).ok_or_else(damaged)?;
        let digits: String = digits.split_whitespace().collect();
        let der = BASE64.decode(digits).map_err(|_| damaged())?;
        let certificate = parse_certificate(&der).map_err(|_| damaged())?;
        certificates.push(view(&certificate));
        rest = after;
    }
    Ok(certificates)
}

fn view(certificate: &x509_cert::Certificate) -> Certificate {
    let all = certificate.tbs_certificate();
    // A certificate with invalid names is valid for no host.
    let names =
        all.get_extension::<SubjectAltName>().ok().flatten().map(|(_, names)| names.0).unwrap_or_default();
    Certificate {
        subject: subject_text(all.subject()),
        names: names.iter().filter_map(name).collect(),
        ends: all.validity().not_after.to_system_time().into(),
        issuer: subject_text(all.issuer()),
        serial: all.serial_number().to_string(),
        public_key: all.subject_public_key_info().subject_public_key.raw_bytes().to_vec(),
    }
}

fn name(name: &GeneralName) -> Option<String> {
    match name {
        GeneralName::DnsName(name) => Some(name.to_string()),
        GeneralName::IpAddress(bytes) => {
            let bytes = bytes.as_bytes();
            let v4 = || <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            let v6 = || <[u8; 16]>::try_from(bytes).map(IpAddr::from);
            Some(v4().or_else(|_| v6()).ok()?.to_string())
        }
        // Other kinds of names are not used for hosts.
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damaged_certificates_are_errors_and_other_sections_are_skipped() {
        assert!(
            parse_all("-----BEGIN PRIVATE KEY-----\nMIG=\n-----END PRIVATE KEY-----").unwrap().is_empty()
        );
        for damaged in [BEGIN.to_owned(), format!("{BEGIN}\nMIIB\n{END}"), format!("{BEGIN}\n?\n{END}")] {
            assert!(parse_all(&damaged).unwrap_err().contains("certificate 1"), "{damaged}");
        }
    }
}
