//! Logs in at each broker again and again. Valid credentials never get a final refusal, which would stop an
//! application, and invalid ones are never accepted.

use std::time::Duration;

use vltava_client::{Client, ClientOptions};
use vltava_load::connection::Connection;
use vltava_load::{RequestError, Run};
use vltava_model::ErrorCode;

use crate::cluster::{Cluster, Role};
use crate::load::{Load, UNTRIMMED_TOPIC};
use crate::net::Addresses;
use crate::security::Security;

const INTERVAL: Duration = Duration::from_secs(1);
/// Longer than a node waits for new keys.
const GRPC_TIMEOUT: Duration = Duration::from_secs(10);
const CLIENT_ID: &str = "login-probe";

struct LoginProbe {
    addresses: Addresses,
    valid: Security,
    invalid: Vec<vltava_load::Security>,
}

/// Does nothing without a provider. Must be called within a runtime's context.
pub fn start(load: &mut Load, cluster: &Cluster, valid: &Security) {
    let Some(provider) = &cluster.provider else { return };
    for broker in cluster.ids(Role::Broker) {
        let name = format!("logins at broker {broker}");
        let run = load.expect_progress(&name);
        let probe = LoginProbe {
            addresses: cluster.net.addresses(broker),
            valid: valid.clone(),
            invalid: provider.invalid_credentials(&valid.kafka),
        };
        load.tasks.spawn(probe.run(run, name));
    }
}

impl LoginProbe {
    async fn run(self, run: Run, name: String) {
        while run.sleep(INTERVAL).await {
            match tokio::try_join!(self.check_kafka(), self.check_grpc()) {
                Ok((true, true)) => run.note_commit(&name),
                Ok(_) => {}
                Err(violation) => run.report(format!("{name}: {violation}")),
            }
        }
    }

    /// Returns whether the valid login has succeeded.
    async fn check_kafka(&self) -> Result<bool, String> {
        let address = &self.addresses.kafka.1;
        for (index, invalid) in self.invalid.iter().enumerate() {
            if Connection::open(address, CLIENT_ID, invalid).await.is_ok() {
                return Err(format!("the invalid credentials with index {index} were accepted"));
            }
        }
        match Connection::open(address, CLIENT_ID, &self.valid.kafka).await {
            Ok(_) => Ok(true),
            Err(RequestError::NoResponse(_)) => Ok(false),
            Err(error) => Err(error.to_string()),
        }
    }

    async fn check_grpc(&self) -> Result<bool, String> {
        let options =
            ClientOptions { servers: vec![self.addresses.grpc.1.clone()], request_timeout: GRPC_TIMEOUT };
        let client = Client::secured(options, self.valid.grpc.clone()).map_err(|error| error.to_string())?;
        match client.refresh_topic(UNTRIMMED_TOPIC).await {
            Err(error) if error.code() == ErrorCode::SaslAuthenticationFailed => {
                Err(format!("gRPC: {error}"))
            }
            result => Ok(result.is_ok()),
        }
    }
}
