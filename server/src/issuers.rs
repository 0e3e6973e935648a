//! The identity providers of a node's listeners: their tasks, and their part of readiness and the metrics.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use tokio::task::JoinHandle;
use vltava_access::{InvalidKeySource, Issuer, KeySource, TokenSettings};
use vltava_broker_core::state::BrokerState;
use vltava_node::config::{ListenerName, SecurityConfig};
use vltava_node::metrics::{MetricValue, Sample};
use vltava_security::sasl::Mechanism;
use vltava_security::sasl::token::TokenRules;
use vltava_transport::{ClientAuth, TlsError, shared_authorities, unusable_authorities};

/// Listeners with equal settings share their issuer.
#[derive(Clone, Default)]
pub struct Issuers {
    pub all: Vec<Arc<Issuer>>,
    by_listener: BTreeMap<ListenerName, Arc<Issuer>>,
}

impl Issuers {
    /// `subject` is that of the node's own certificate.
    pub fn new(config: &SecurityConfig, subject: Option<&str>) -> Result<Self, InvalidKeySource> {
        let node_names = config.listeners.values().filter_map(|listener| listener.names.name(subject?).ok());
        let node_names = Vec::from_iter(node_names.map(|name| name.to_string()));
        let mut issuers = Self::default();
        for (name, listener) in &config.listeners {
            let Some(tokens) = listener.tokens.clone() else { continue };
            let mut source: KeySource = tokens.keys.parse()?;
            source.web = tokens.web;
            source.token_file = tokens.token_file;
            let mut sharing = config.listeners.values().filter(|other| other.tokens == listener.tokens);
            let settings = TokenSettings {
                source,
                refresh: tokens.refresh,
                max_age: tokens.max_age,
                rules: TokenRules { node_names: node_names.clone(), ..tokens.rules },
                discovers_issuer: tokens.discovers_issuer,
                is_required: sharing.any(|other| other.mechanisms.contains(&Mechanism::OAuthBearer)),
            };
            let index =
                issuers.all.iter().position(|issuer| issuer.settings == settings).unwrap_or_else(|| {
                    issuers.all.push(Issuer::new(settings));
                    issuers.all.len() - 1
                });
            issuers.by_listener.insert(name.clone(), issuers.all[index].clone());
        }
        Ok(issuers)
    }

    pub fn of(&self, listener: &ListenerName) -> Option<Arc<Issuer>> {
        self.by_listener.get(listener).cloned()
    }

    /// Reads the providers' truststores, which blocks.
    pub fn warnings(&self, config: &SecurityConfig) -> Result<BTreeSet<String>, TlsError> {
        let mut warnings = BTreeSet::new();
        for own in self.all.iter().flat_map(|issuer| &issuer.settings.source.web.truststore) {
            warnings.extend(unusable_authorities(own)?);
            let listeners = config.listeners.values().flat_map(|listener| &listener.tls);
            for of_clients in
                listeners.filter(|tls| tls.client_auth != ClientAuth::None).flat_map(|tls| &tls.truststore)
            {
                warnings.extend(shared_authorities(own, of_clients)?.first().map(|subject| {
                    format!(
                        "the identity provider's CA {subject} can also issue certificates for super users: remove it from \
                         `ssl.truststore.location`, unless nodes or clients have certificates from it"
                    )
                }));
            }
        }
        Ok(warnings)
    }

    pub fn spawn_readers(&self, directory: Option<&PathBuf>) -> Vec<JoinHandle<()>> {
        self.all.iter().map(|issuer| tokio::spawn(issuer.clone().run(directory.cloned()))).collect()
    }

    /// They write nothing until a controller has accepted this broker, which may have to return to its former release.
    pub fn spawn_writers(
        &self,
        state: &Arc<BrokerState>,
        directory: Option<&PathBuf>,
    ) -> Vec<JoinHandle<()>> {
        let writers = self.all.iter().cloned().filter_map(|issuer| {
            let directory = directory?.clone();
            let state = state.clone();
            Some(tokio::spawn(async move {
                let mut published = state.metadata_published();
                while state.image().cluster_id().is_none() {
                    if published.changed().await.is_err() {
                        return;
                    }
                }
                issuer.store(directory).await;
            }))
        });
        writers.collect()
    }

    pub fn readiness(&self) -> Result<(), String> {
        match self.all.iter().any(|issuer| issuer.settings.is_required && issuer.status().age.is_none()) {
            true => Err("waiting for the identity provider's signing keys".to_owned()),
            false => Ok(()),
        }
    }

    pub fn samples(&self) -> Vec<Sample> {
        let ages = self.by_listener.iter().map(|(name, issuer)| {
            (vec![name.to_string()], issuer.status().age.map_or(f64::INFINITY, |age| age.as_secs_f64()))
        });
        let sample = Sample {
            name: "vltava_signing_keys_age_seconds",
            help: "Time since the token signing keys of a listener were read; infinite without usable keys.",
            value: MetricValue::Gauges { labels: &["listener"], values: ages.collect() },
        };
        Vec::from_iter((!self.all.is_empty()).then_some(sample))
    }
}
