//! A certificate authority for the cluster, without its files.

use std::time::Duration;

use chrono::{DateTime, Days, Utc};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
};
use zeroize::Zeroizing;

use super::certificate::{self, Certificate};

/// The common name of the authority.
const NAME: &str = "vltava-ca";

/// The validity of the authority: ten years.
const DAYS: u64 = 3652;

/// Certificates are valid from this time before now, since clocks differ.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(3600);

pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    ends: DateTime<Utc>,
}

/// PEM text with a private key.
pub type Secret = Zeroizing<String>;

fn key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
}

/// The parameters of all certificates.
fn params(name: &str, ends: DateTime<Utc>) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.use_authority_key_identifier_extension = true;
    let at = |time: DateTime<Utc>| {
        rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(time.timestamp().unsigned_abs())
    };
    (params.not_before, params.not_after) = (at(Utc::now() - CLOCK_TOLERANCE), at(ends));
    params
}

fn of_authority(ends: DateTime<Utc>) -> CertificateParams {
    let mut params = params(NAME, ends);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

/// Creates an authority. Returns its certificate and its key.
pub fn create() -> Result<(String, Secret), rcgen::Error> {
    let key = key()?;
    let certificate = of_authority(Utc::now() + Days::new(DAYS)).self_signed(&key)?;
    Ok((certificate.pem(), Secret::new(key.serialize_pem())))
}

impl Authority {
    /// # Errors
    /// When it was not created by [`create`], has expired, or the key is another one's.
    pub fn parse(certificate: &str, key: &str) -> Result<Self, String> {
        let read = certificate::parse_all(certificate)?;
        let key = KeyPair::from_pem(key).map_err(|error| format!("its key: {error}"))?;
        // The file also has the next authority during a rotation, and may have those of clients.
        let own = read.iter().find(|certificate| certificate.public_key == key.public_key_raw());
        let Certificate { subject, ends, .. } =
            own.ok_or("its private key belongs to another certificate")?;
        if *subject != format!("CN={NAME}") {
            return Err(format!("{subject} was not made here: only CN={NAME} signs more certificates"));
        }
        if *ends <= Utc::now() {
            return Err("it has expired: create a new certificate authority in another directory".into());
        }
        Ok(Self { issuer: Issuer::new(of_authority(*ends), key), ends: *ends })
    }

    /// Creates a key with a certificate, in one PEM text. The certificate is for clients, and with `hosts`
    /// also for servers.
    pub fn sign(&self, name: &str, hosts: &[String], days: u32) -> Result<Secret, rcgen::Error> {
        let ends = (Utc::now() + Days::new(days.into())).min(self.ends);
        let mut params = params(name, ends);
        params.subject_alt_names = CertificateParams::new(hosts)?.subject_alt_names;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if !hosts.is_empty() {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        let key = key()?;
        let certificate = params.signed_by(&key, &self.issuer)?;
        Ok(Secret::new(key.serialize_pem() + &certificate.pem()))
    }
}

#[cfg(test)]
mod tests {
    use vltava_client::{ClientTlsOptions, Pem, Security};

    use super::*;

    fn made() -> (String, Authority) {
        let (certificate, key) = create().unwrap();
        let authority = Authority::parse(&certificate, &key).unwrap();
        (certificate, authority)
    }

    #[test]
    fn certificates_have_the_given_name_hosts_and_validity() {
        let (_, authority) = made();
        let hosts = ["a.example".to_owned(), "10.0.0.1".to_owned(), "::1".to_owned()];
        let sign =
            |days| certificate::parse_all(&authority.sign("vltava-node", &hosts, days).unwrap()).unwrap();
        let [first, second] = [sign(825), sign(825)].map(|mut all| all.remove(0));
        assert_eq!((first.subject.as_str(), first.issuer.as_str()), ("CN=vltava-node", "CN=vltava-ca"));
        assert_eq!(first.names, hosts);
        assert_eq!((first.ends - Utc::now()).num_days(), 824);
        assert_ne!(first.serial, second.serial);
        assert_eq!(
            sign(100_000)[0].ends.timestamp(),
            authority.ends.timestamp(),
            "none outlives the authority"
        );
    }

    #[test]
    fn a_client_accepts_the_files() {
        let (certificate, authority) = made();
        let keystore = Some(Pem::Text(authority.sign("admin", &[], 1).unwrap().to_string()));
        let truststore = Some(Pem::Text(certificate));
        Security::tls(ClientTlsOptions { keystore, truststore, check_name: true }).unwrap();
    }

    #[test]
    fn other_authorities_are_refused() {
        let ((certificate, key), (other, other_key)) = (create().unwrap(), create().unwrap());
        let error = |certificate: &str, key: &str| Authority::parse(certificate, key).err().unwrap();
        assert!(error(&certificate, &other_key).contains("another certificate"));
        assert!(Authority::parse(&format!("{other}{certificate}"), &key).is_ok());
        let (_, authority) = made();
        let admin = authority.sign("admin", &[], 1).unwrap();
        assert!(error(&admin, &admin).contains("CN=admin was not made here"));
    }
}
