//! The TLS settings of a discovered gRPC connection. They come from the user alone, so that no response of a
//! server can weaken the protection that the credentials had at the Kafka listener.

use std::path::PathBuf;
use std::sync::Arc;

use vltava_kafka_client::PropertiesFile;
use vltava_transport::{ClientTls, ClientTlsOptions, Dialer, Pem};

use crate::exit::{CliError, CliResult};

const CA_PROPERTY: &str = "vltava.grpc.ca.file";
const CA_VARIABLE: &str = "VLTAVA_GRPC_CA_FILE";

pub struct Protection {
    kafka_dialer: Dialer,
    properties: Option<Arc<PropertiesFile>>,
    /// The authorities for discovered connections only.
    ca_file: Option<PathBuf>,
}

fn ca_remedy() -> String {
    format!(
        "name the authority of the gRPC listener's certificate in {CA_VARIABLE}, or as {CA_PROPERTY} in \
         --command-config; it applies only to the gRPC connection\n  a node that generated its own certificate has \
         the authority in node-credentials/ca.pem in its first log directory"
    )
}

impl Protection {
    pub fn new(kafka_dialer: Dialer, properties: Option<Arc<PropertiesFile>>) -> Self {
        let property = properties.as_ref().and_then(|file| Some(file.resolve(file.get(CA_PROPERTY)?)));
        let variable = std::env::var_os(CA_VARIABLE).filter(|path| !path.is_empty()).map(PathBuf::from);
        Self { kafka_dialer, properties, ca_file: property.or(variable) }
    }

    /// If so, gRPC with the same settings would expose a password that the Kafka protocol does not.
    fn has_scram_without_tls(&self) -> bool {
        !self.kafka_dialer.is_encrypted() && self.properties.as_ref().is_some_and(|file| file.has_scram())
    }

    /// `server` is the Kafka listener, for messages.
    pub async fn grpc_dialer(&self, server: &str) -> CliResult<Dialer> {
        let Some(ca_file) = self.ca_file.clone() else {
            if self.has_scram_without_tls() {
                return Err(CliError::usage(format!(
                    "{server} is a Kafka listener, where SCRAM does not reveal the password. Commands use the gRPC \
                     listener, which receives the password itself, and so needs TLS\n  {}\n  if it has no TLS and \
                     you trust the network, give --server its address",
                    ca_remedy()
                )));
            }
            return Ok(self.kafka_dialer.clone());
        };
        let properties = self.properties.clone();
        let load = move || {
            let options = properties.map(|file| file.tls_options()).transpose().map_err(CliError::usage)?;
            let defaults = ClientTlsOptions { keystore: None, truststore: None, check_name: true };
            let options = ClientTlsOptions {
                truststore: Some(Pem::File(ca_file)),
                ..options.flatten().unwrap_or(defaults)
            };
            ClientTls::new(options).map(Dialer::tls).map_err(|error| {
                CliError::usage(format!("{CA_PROPERTY} or {CA_VARIABLE} cannot be used: {error}"))
            })
        };
        tokio::task::spawn_blocking(load).await.map_err(CliError::failed)?
    }

    /// The error for a gRPC listener whose TLS does not fit these settings.
    pub fn mismatch(&self, broker: i32, reason: &str) -> CliError {
        let is_encrypted = self.kafka_dialer.is_encrypted() || self.ca_file.is_some();
        let message = if is_encrypted {
            format!(
                "the gRPC listener of broker {broker}, which commands use, cannot be used with TLS: {reason}\n  {}\n  \
                 discovery never turns TLS off: if that listener has none, give --server its address, with \
                 settings for it",
                ca_remedy()
            )
        } else {
            format!(
                "the gRPC listener of broker {broker}, which commands use, requires TLS\n  {}",
                ca_remedy()
            )
        };
        CliError::usage(message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn protection(text: &str) -> Protection {
        let file = PropertiesFile::new("/missing/client.properties".into(), text.to_owned()).unwrap();
        Protection::new(Dialer::default(), Some(Arc::new(file)))
    }

    const LOGIN: &str = "security.protocol=sasl_plaintext\nsasl.username=a\nsasl.password=b\n";

    #[tokio::test]
    async fn a_scram_password_needs_tls() {
        let plain = protection(&format!("{LOGIN}sasl.mechanism=PLAIN")).grpc_dialer("h:1").await;
        assert!(!plain.unwrap().is_encrypted());
        for name in ["sasl.mechanism", "sasl.mechanisms"] {
            let scram = protection(&format!("{LOGIN}{name}=SCRAM-SHA-256")).grpc_dialer("h:1").await;
            assert!(scram.unwrap_err().to_string().contains("node-credentials/ca.pem"));
        }
    }

    #[tokio::test]
    async fn a_missing_authority_is_an_error() {
        let error = protection("vltava.grpc.ca.file=ca.pem").grpc_dialer("h:1").await.unwrap_err();
        assert!(error.to_string().contains("/missing/ca.pem"), "{error}");
    }
}
