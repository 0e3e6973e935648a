//! Servers that neither respond nor refuse connections, as in a zone that has lost its network.
//!
//! A call to one costs a timeout, and not every call may be repeated elsewhere. So the client looks for a
//! responding bootstrap server with harmless requests first, and tries silent servers last.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use tokio::sync::OnceCell;
use tokio::task::JoinSet;
use tokio::time::Instant;
use vltava_model::locking::MutexExt;
use vltava_proto::v1::MetadataRequest;

use super::Client;

/// The next server is probed too after this delay, which RFC 8305 recommends for racing connections.
const PROBE_DELAY: Duration = Duration::from_millis(250);

/// The longest search for a responding server.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a silent server is tried last.
const DEMOTION: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct SilentServers {
    probe: OnceCell<()>,
    since: Mutex<BTreeMap<String, Instant>>,
}

impl SilentServers {
    /// Moves silent servers to the end, the most recently tried one last.
    pub(super) fn demote(&self, addresses: &mut [String]) {
        let mut since = self.since.locked();
        since.retain(|_, at| at.elapsed() < DEMOTION);
        addresses.sort_by_key(|address| since.get(address).copied());
    }
}

impl Client {
    pub(crate) fn mark_silent(&self, address: &str) {
        let mut since = self.inner.silent_servers.since.locked();
        since.insert(address.to_owned(), Instant::now());
    }

    /// Finds the silent servers at the start of the bootstrap list, once for each client, in a part of a call's
    /// `timeout`.
    pub(crate) async fn probe_servers(&self, timeout: Duration) {
        if self.inner.options.servers.len() < 2 {
            return;
        }
        let probe = self.inner.silent_servers.probe.get_or_init(|| async {
            // If no server responds, the call that follows reports why.
            let _ = tokio::time::timeout(PROBE_TIMEOUT.min(timeout / 4), self.race_servers()).await;
        });
        probe.await;
    }

    async fn race_servers(&self) {
        let servers = &self.inner.options.servers;
        let mut untried = servers.iter().enumerate();
        let mut pending = BTreeSet::new();
        let mut probes = JoinSet::new();
        loop {
            if let Some((index, address)) = untried.next()
                && let Ok(mut log) = self.secured_log(address)
            {
                pending.insert(index);
                probes.spawn(async move {
                    let result =
                        log.metadata(MetadataRequest { topics: Vec::new(), brokers_only: true }).await;
                    // Only the errors of a connection have a source. A refusal is a response too.
                    (index, result.err().is_none_or(|status| std::error::Error::source(&status).is_none()))
                });
            }
            let Ok(finished) = tokio::time::timeout(PROBE_DELAY, probes.join_next()).await else { continue };
            let Some(Ok((index, has_responded))) = finished else { return };
            pending.remove(&index);
            if has_responded {
                return pending.range(..index).for_each(|silent| self.mark_silent(&servers[*silent]));
            }
        }
    }
}
