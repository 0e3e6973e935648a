//! TLS for outgoing connections: the settings, and the client's side of a handshake.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::SystemTime;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, WebPkiServerVerifier, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::error::{Problem, TlsError, explain};
use super::identity::Identity;
use super::read_ahead::ReadAhead;
use super::reload::{Reloadable, Stores, Text};
use super::{HANDSHAKE_TIMEOUT, Pem, pem, provider};
use crate::ByteStream;

/// The configuration of TLS for outgoing connections.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClientTlsOptions {
    /// The private key and its certificate chain, in any order, for servers that ask for a certificate.
    pub keystore: Option<Pem>,
    /// The authorities that sign the certificates of servers; `None` for those of the system.
    pub truststore: Option<Pem>,
    /// Whether a server's certificate has to match the host name.
    pub check_name: bool,
}

/// TLS for outgoing connections. Clones share it.
#[derive(Clone)]
pub struct ClientTls(Arc<Reloadable<ClientSettings>>);

/// The settings for new connections.
struct ClientSettings {
    identity: Option<Identity>,
    config: Arc<ClientConfig>,
}

impl ClientTls {
    /// Reads the files, which blocks.
    ///
    /// # Errors
    /// If a file can't be used, or the own certificate is not valid at this time.
    pub fn new(options: ClientTlsOptions) -> Result<Self, TlsError> {
        let ClientTlsOptions { keystore, truststore, check_name } = options;
        let settings = Reloadable::new(Stores { keystore, truststore }, move |texts| {
            ClientSettings::new(texts, check_name)
        })?;
        Ok(Self(Arc::new(settings)))
    }

    /// Reads changed files, which blocks; returns whether new connections use new settings. Does not watch
    /// the system's authorities.
    ///
    /// # Errors
    /// If a changed file can't be used. The earlier settings then stay, and the next call tries again. Also
    /// if the own certificate has expired.
    pub fn refresh(&self) -> Result<bool, TlsError> {
        let has_changed = self.0.refresh()?;
        if let Some(identity) = &self.0.get().identity {
            identity.check(SystemTime::now())?;
        }
        Ok(has_changed)
    }

    /// The earliest expiration in the own certificate chain.
    pub fn expires(&self) -> Option<SystemTime> {
        self.0.get().identity.as_ref().map(|identity| identity.expires)
    }

    pub fn subject(&self) -> Option<Arc<str>> {
        self.0.get().identity.as_ref().map(|identity| identity.subject.clone())
    }

    /// The settings for the next connection.
    #[doc(hidden)]
    pub fn config(&self) -> Arc<ClientConfig> {
        self.0.get().config.clone()
    }

    /// Does the handshake on a stream to `HOST:PORT`, and agrees on one of `protocols`, if there are any.
    pub(crate) async fn connect(
        &self,
        stream: Box<dyn ByteStream>,
        address: &str,
        protocols: &[&[u8]],
    ) -> io::Result<Box<dyn ByteStream>> {
        let connector = TlsConnector::from(self.config());
        let connector = connector.with_alpn(protocols.iter().map(|protocol| protocol.to_vec()).collect());
        let stream: Box<dyn ByteStream> = Box::new(ReadAhead::new(&[], stream));
        let failed = |error: io::Error| {
            io::Error::new(error.kind(), format!("the TLS handshake with {address} failed: {error}"))
        };
        match timeout(HANDSHAKE_TIMEOUT, connector.connect(server_name(address)?, stream)).await {
            Ok(Ok(stream)) => Ok(Box::new(stream)),
            Ok(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
                Err(failed(io::Error::new(error.kind(), "it closed the connection, and may not speak TLS")))
            }
            Ok(Err(error)) => Err(failed(explain(error))),
            Err(_) => {
                Err(failed(io::Error::new(io::ErrorKind::TimedOut, "it does not answer the handshake")))
            }
        }
    }
}

impl fmt::Debug for ClientTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientTls").field("keystore", &self.0.stores.keystore).finish_non_exhaustive()
    }
}

/// The host of `HOST:PORT`. An IPv6 address is in brackets.
pub(super) fn server_name(address: &str) -> io::Result<ServerName<'static>> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    ServerName::try_from(host.to_owned()).map_err(|_| {
        io::Error::new(
            io::ErrorKind::InvalidInput,
            format!("'{host}' is neither a host's name nor an address"),
        )
    })
}

impl ClientSettings {
    fn new(texts: &Stores<Arc<Text>>, check_name: bool) -> Result<Self, TlsError> {
        let identity = texts.keystore.as_ref().map(Identity::read).transpose()?;
        if let Some(identity) = &identity {
            identity.check(SystemTime::now())?;
        }
        let authorities = match &texts.truststore {
            Some(truststore) => pem::truststore(truststore)?,
            None => system_authorities()?,
        };
        Ok(Self::with(identity, authorities, check_name))
    }

    fn with(identity: Option<Identity>, authorities: RootCertStore, check_name: bool) -> Self {
        let (authorities, provider) = (Arc::new(authorities), provider());
        let algorithms = provider.signature_verification_algorithms;
        let config = ClientConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .expect("ring has ciphers for TLS 1.2 and 1.3");
        let config = if check_name {
            let verifier = WebPkiServerVerifier::builder_with_provider(authorities, provider);
            config.with_webpki_verifier(verifier.build().expect("a truststore has an authority"))
        } else {
            config.dangerous().with_custom_certificate_verifier(Arc::new(AnyHost { authorities, algorithms }))
        };
        let mut config = match &identity {
            Some(identity) => config.with_client_cert_resolver(identity.key.clone()),
            None => config.with_no_client_auth(),
        };
        // A resumed session would not check the server's certificate again.
        config.resumption = Resumption::disabled();
        Self { identity, config: Arc::new(config) }
    }
}

fn system_authorities() -> Result<RootCertStore, TlsError> {
    let found = rustls_native_certs::load_native_certs();
    let mut authorities = RootCertStore::empty();
    authorities.add_parsable_certificates(found.certs);
    if authorities.is_empty() {
        let cause = found.errors.first().map(|error| format!(" ({error})")).unwrap_or_default();
        let problem = Problem::NoSystemAuthorities(cause);
        return Err(TlsError { origin: "the system's truststore".to_owned(), problem });
    }
    Ok(authorities)
}

/// Accepts servers with a certificate of a known authority, whatever their host name.
#[derive(Debug)]
struct AnyHost {
    authorities: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for AnyHost {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let certificate = ParsedCertificate::try_from(certificate)?;
        let algorithms = self.algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&certificate, &self.authorities, others, now, algorithms)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
