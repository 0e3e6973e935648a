//! Waits for metadata changes to reach every broker. An admin command returns as soon as the broker that served it
//! has applied the change, but a scenario's next request may go to another one.

use std::time::Duration;

use vltava_cluster::{READY_PATH, check_ready};

use super::{Cluster, Role};
use crate::wait;

const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn changes_metadata(args: &[&str]) -> bool {
    matches!(
        args,
        ["topics", "create" | "alter" | "delete" | "undelete", ..]
            | ["configs", "alter", ..]
            | ["acls" | "users" | "quotas", "add" | "remove" | "create" | "delete" | "set", ..]
            | ["upgrade", "finalize", ..]
    )
}

impl Cluster {
    /// Waits until every ready broker has the newest metadata that any of them has now.
    pub fn wait_for_propagation(&self) {
        let brokers =
            self.nodes.iter().filter(|node| node.role != Role::Controller && self.responds(node.id));
        if brokers.clone().count() < 2 {
            return;
        }
        let mut newest = None;
        let waited = wait::until("all brokers to apply a change", TIMEOUT, || {
            let offsets: Vec<u64> =
                brokers.clone().filter_map(|node| self.metadata_offset(node.id)).collect();
            newest = newest.or(offsets.iter().copied().max());
            if offsets.iter().all(|offset| Some(*offset) >= newest) {
                Ok(())
            } else {
                Err(format!("{offsets:?}"))
            }
        });
        // This is not a failure, because some scenarios cut a broker off on purpose.
        if let Err(reason) = waited {
            eprintln!("{reason}");
        }
    }

    /// `None` if the broker is not ready, or shows its metrics only to authenticated clients.
    fn metadata_offset(&self, id: u32) -> Option<u64> {
        let get = self.http_client(id);
        check_ready(&get(READY_PATH).ok()?).ok()?;
        let metrics = get("/metrics").ok()?;
        metrics.lines().find_map(|line| line.strip_prefix("vltava_broker_metadata_offset ")?.parse().ok())
    }
}
