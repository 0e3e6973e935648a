//! The certificates of a node. They are read at its start, and again when their files change, so that they
//! can be renewed without a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use vltava_node::config::{ListenerName, Listeners, SecurityConfig};
use vltava_node::metrics::{MetricValue, Sample};
use vltava_node::outage::Outage;
use vltava_transport::{
    ClientTls, Dialer, HandshakeMismatch, Listener, ServerTls, TlsError, test_handshake, unusable_authorities,
};

/// How often files are checked for changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Warn of certificates that expire within this time.
const WARNING_TIME: Duration = Duration::from_secs(14 * DAY);
/// How often the warning is repeated.
const WARNING_INTERVAL: Duration = Duration::from_secs(DAY);
const DAY: u64 = 24 * 60 * 60;

/// TLS of all listeners and of connections to other nodes. Clones share it.
#[derive(Clone, Debug)]
pub struct Certificates {
    listeners: BTreeMap<ListenerName, ServerTls>,
    dialing: Option<ClientTls>,
}

#[derive(Debug, thiserror::Error)]
#[error("{of}: {source}")]
pub struct CertificateError {
    /// A listener, or [`OUTGOING`].
    of: String,
    #[source]
    pub source: TlsError,
}

/// A listener whose certificate other nodes would refuse.
#[derive(Debug, thiserror::Error)]
#[error("{name} at {address}: {cause}")]
pub struct UnreachableListener {
    name: ListenerName,
    address: String,
    #[source]
    cause: HandshakeMismatch,
}

#[derive(Default)]
pub struct RefreshResult {
    /// Listeners with new certificates.
    pub changed: Vec<String>,
    /// Errors with their listeners, since several listeners may use the same file.
    pub failed: BTreeMap<String, Vec<String>>,
}

const OUTGOING: &str = "connections to other nodes";

impl Certificates {
    /// Reads files, which blocks.
    pub fn open(config: &SecurityConfig) -> Result<Self, CertificateError> {
        let mut listeners = BTreeMap::new();
        for (name, listener) in &config.listeners {
            let Some(options) = listener.tls.clone() else { continue };
            let of = |source| CertificateError { of: name.to_string(), source };
            let tls = ServerTls::new(options).map_err(of)?;
            let is_http = matches!(name, ListenerName::Http | ListenerName::SchemaRegistry);
            listeners.insert(name.clone(), if is_http { tls.without_http2() } else { tls });
        }
        let dialing = config.dialing.clone().map(ClientTls::new).transpose();
        let of = |source| CertificateError { of: OUTGOING.into(), source };
        Ok(Self { listeners, dialing: dialing.map_err(of)? })
    }

    /// Warnings about authorities that can't be used. Reads files, which blocks.
    pub fn unusable_authorities(config: &SecurityConfig) -> Result<BTreeSet<String>, CertificateError> {
        let of_listeners =
            config.listeners.values().filter_map(|listener| listener.tls.as_ref()?.truststore.as_ref());
        let to_others = config.dialing.as_ref().and_then(|dialing| dialing.truststore.as_ref());
        let mut unusable = BTreeSet::new();
        // Usually all have the same file: the set removes duplicates.
        for truststore in of_listeners.chain(to_others) {
            let of = |source| CertificateError { of: "the truststore".into(), source };
            unusable.extend(unusable_authorities(truststore).map_err(of)?);
        }
        Ok(unusable)
    }

    /// Performs TLS handshakes in memory between this node and its own listeners, by their advertised names.
    /// Other nodes have the same settings and authorities, so their handshakes have the same result.
    pub fn test_handshakes(&self, advertised: &Listeners) -> Result<(), UnreachableListener> {
        let Some(dialing) = &self.dialing else { return Ok(()) };
        for name in [ListenerName::Grpc, ListenerName::Controller] {
            let (Some(tls), Some(address)) = (self.listeners.get(&name), advertised.get(&name)) else {
                continue;
            };
            let address = address.to_string();
            test_handshake(dialing, tls, &address).map_err(|cause| UnreachableListener {
                name,
                address,
                cause,
            })?;
        }
        Ok(())
    }

    /// Warnings about listeners whose certificate does not have the advertised host. Most clients refuse
    /// them.
    pub fn misnamed(&self, advertised: &Listeners) -> Vec<String> {
        let for_clients =
            |name: &ListenerName| !matches!(name, ListenerName::Grpc | ListenerName::Controller);
        let listeners = self.listeners.iter().filter(|(name, _)| for_clients(name));
        let misnamed = |(name, tls): (&ListenerName, &ServerTls)| {
            let address = advertised.get(name).filter(|address| !address.is_wildcard())?.to_string();
            let cause = tls.check_name(&address).err()?;
            Some(format!("clients that call {name} at {address} refuse its certificate: {cause}"))
        };
        listeners.filter_map(misnamed).collect()
    }

    pub fn has_version_1(&self, listener: &ListenerName) -> bool {
        self.listeners.get(listener).is_some_and(ServerTls::has_version_1)
    }

    pub fn is_empty(&self) -> bool {
        self.listeners.is_empty() && self.dialing.is_none()
    }

    /// The subject of the certificate that this node shows to others.
    pub fn subject(&self) -> Option<Arc<str>> {
        self.dialing.as_ref().and_then(ClientTls::subject)
    }

    /// Adds TLS to a listener, if it has any.
    pub fn secure(&self, name: &ListenerName, listener: impl Into<Listener>) -> Listener {
        match self.listeners.get(name) {
            Some(tls) => listener.into().with_tls(tls.clone()),
            None => listener.into(),
        }
    }

    pub fn dialer(&self) -> Dialer {
        self.dialing.clone().map(Dialer::tls).unwrap_or_default()
    }

    /// The expiry of each listener's certificate.
    pub fn expiries(&self) -> Vec<(String, SystemTime)> {
        self.listeners.iter().map(|(name, tls)| (name.to_string(), tls.expires())).collect()
    }

    pub fn samples(&self) -> Vec<Sample> {
        let seconds = |end: SystemTime| end.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64();
        let value =
            |(name, tls): (&ListenerName, &ServerTls)| (vec![name.to_string()], seconds(tls.expires()));
        vec![Sample {
            name: "vltava_certificate_expiry_seconds",
            help: "When the certificate of a listener expires, in seconds since 1970.",
            value: MetricValue::Gauges {
                labels: &["listener"],
                values: self.listeners.iter().map(value).collect(),
            },
        }]
    }

    /// Reads changed files again for new connections, and warns of certificates that expire soon. Runs until
    /// it is dropped.
    pub async fn watch(self) {
        let (mut outage, mut warned) = (Outage::default(), None::<Instant>);
        loop {
            if warned.is_none_or(|warned| warned.elapsed() >= WARNING_INTERVAL)
                && let Some(warning) = self.warning(SystemTime::now())
            {
                tracing::warn!("{warning}");
                warned = Some(Instant::now());
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
            let certificates = self.clone();
            // An error means that the runtime is shutting down.
            let Ok(found) = vltava_threads::offload_waiting(move || certificates.refresh()).await else {
                return;
            };
            if !found.changed.is_empty() {
                tracing::info!("reloaded the TLS certificates for {}", found.changed.join(", "));
                warned = None;
            }
            // Report an error only if it lasts: files may be in the middle of a replacement.
            let failed = found.failed.iter().map(|(error, of)| format!("{error} (for {})", of.join(", ")));
            let failed = failed.collect::<Vec<_>>().join("; ");
            if failed.is_empty() {
                outage.reset();
            } else if outage.record_failure(&failed).is_some() {
                tracing::error!(
                    "cannot reload the TLS certificates, so the previous ones stay in use: {failed}"
                );
            }
        }
    }

    /// Reads changed files again, which blocks.
    pub fn refresh(&self) -> RefreshResult {
        let mut result = RefreshResult::default();
        let mut note = |of: String, refreshed: Result<bool, TlsError>| match refreshed {
            Ok(true) => result.changed.push(of),
            Ok(false) => {}
            Err(error) => result.failed.entry(error.to_string()).or_default().push(of),
        };
        self.listeners.iter().for_each(|(name, tls)| note(name.to_string(), tls.refresh()));
        if let Some(tls) = &self.dialing {
            note(OUTGOING.into(), tls.refresh());
        }
        result
    }

    /// The warning about certificates that expire soon.
    pub fn warning(&self, now: SystemTime) -> Option<String> {
        let left = |end: SystemTime| end.duration_since(now).unwrap_or_default();
        let to_others = self.dialing.as_ref().and_then(|tls| Some((OUTGOING, tls.expires()?)));
        let all = self.listeners.iter().map(|(name, tls)| (name.as_str(), tls.expires())).chain(to_others);
        let ending: Vec<_> = all.filter(|(_, end)| left(*end) < WARNING_TIME).collect();
        let first = ending.iter().map(|(_, end)| left(*end)).min()?;
        let names = ending.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ");
        Some(format!(
            "the certificate of {names} ends in {} days: put a new one into its file, which takes effect without a restart",
            first.as_secs() / DAY
        ))
    }
}
