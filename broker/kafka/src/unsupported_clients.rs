//! Logs clients that send unsupported versions: each once in a while, with the remedy.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::Instant;
use vltava_access::Caller;
use vltava_kafka::ApiKey;
use vltava_model::locking::MutexExt;

/// A client that keeps retrying is logged once in this time.
const LOG_INTERVAL: Duration = Duration::from_secs(600);

/// How many clients are remembered. Client ids are arbitrary, so further ones get no warning until entries
/// expire.
const CLIENTS_MAX: usize = 50;

/// When each client id and API was last logged.
#[derive(Default)]
pub struct UnsupportedClients(Mutex<BTreeMap<(Arc<str>, i16), Instant>>);

impl UnsupportedClients {
    /// Logs that a connection is closed because of an unsupported version.
    pub fn report(&self, address: &str, caller: &Caller, (key, version): (ApiKey, i16)) {
        let client_id = caller.client_id.clone().unwrap_or_default();
        let what = format!("{} version {version}, which is not served: {}", key.name(), remedy(key, version));
        if self.should_warn((client_id.clone(), key.number())) {
            tracing::warn!(client = address, %client_id, "closing a Kafka client's connection: {what}");
        } else {
            tracing::debug!(client = address, %client_id, "closing a Kafka client's connection: {what}");
        }
    }

    fn should_warn(&self, client: (Arc<str>, i16)) -> bool {
        let mut logged = self.0.locked();
        let now = Instant::now();
        logged.retain(|_, at| now - *at < LOG_INTERVAL);
        if logged.len() >= CLIENTS_MAX || logged.contains_key(&client) {
            return false;
        }
        logged.insert(client, now);
        true
    }
}

fn remedy(key: ApiKey, version: i16) -> &'static str {
    match key {
        _ if version > *key.versions().end() => {
            "the program does not ask for the versions that are (ApiVersions): set an older Kafka version in its configuration"
        }
        ApiKey::Produce | ApiKey::Fetch => {
            "the program uses the record format from before Kafka 0.11. Set the Kafka version in its configuration to 2.1 or later \
             (Config.Version in sarama, api_version in kafka-python and aiokafka), or update its client library"
        }
        _ => {
            "the program's client library is from before Kafka 0.11. Set the Kafka version in its configuration to 2.1 or later, or \
             update it"
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_client_is_logged_once_in_a_while() {
        let clients = UnsupportedClients::default();
        let should_warn = |name: &str, key| clients.should_warn((name.into(), key));
        assert!(should_warn("billing", 0) && !should_warn("billing", 0));
        assert!(should_warn("billing", 1) && should_warn("audit", 0));
        tokio::time::sleep(LOG_INTERVAL).await;
        assert!(should_warn("billing", 0));
        let lines = (0..1_000).filter(|n| should_warn(&n.to_string(), 0)).count();
        assert_eq!(lines, CLIENTS_MAX - 1, "arbitrary client ids do not flood the log");
    }

    #[test]
    fn the_remedy_fits_the_version() {
        assert!(remedy(ApiKey::Produce, 2).contains("Config.Version"));
        assert!(remedy(ApiKey::ListOffsets, 0).contains("update"));
        assert!(remedy(ApiKey::Produce, i16::MAX).contains("older Kafka version"));
    }
}
