//! Detects an external registry by the group in which its instances elect their leader.

use std::time::Duration;

use tokio::time::Instant;
use vltava_broker_core::peers::Route;
use vltava_broker_core::state::BrokerState;
use vltava_broker_groups::groups::topic::OFFSETS;
use vltava_model::Refusal;
use vltava_proto::v1::ListGroupsRequest;

use super::decide::{self, read_only};

/// Listing all groups costs more than a registration.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const LISTING_TIMEOUT: Duration = Duration::from_secs(6);
const ROUTINE_LISTING_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Default)]
pub struct ExternalRegistry {
    group: Option<String>,
    checked_at: Option<Instant>,
}

impl ExternalRegistry {
    /// Before a takeover, every coordinator must confirm that no other registry runs.
    pub async fn confirm_absent(&mut self, state: &BrokerState) -> Result<(), Refusal> {
        self.group = find_group(state, LISTING_TIMEOUT).await?;
        self.checked_at = Some(Instant::now());
        self.verdict()
    }

    /// After a takeover, an unavailable coordinator must not stop registrations: the last result stands.
    pub async fn check_absent(&mut self, state: &BrokerState) -> Result<(), Refusal> {
        if self.checked_at.is_none_or(|at| at.elapsed() >= CHECK_INTERVAL) {
            match find_group(state, ROUTINE_LISTING_TIMEOUT).await {
                Ok(group) => self.group = group,
                Err(refusal) => tracing::debug!(%refusal, "can't look for another schema registry now"),
            }
            self.checked_at = Some(Instant::now());
        }
        self.verdict()
    }

    fn verdict(&self) -> Result<(), Refusal> {
        let Some(group) = &self.group else { return Ok(()) };
        Err(read_only(&format!(
            "while another registry uses this cluster (group {group:?}): make the change there, or stop all of its instances"
        )))
    }
}

async fn find_group(state: &BrokerState, timeout: Duration) -> Result<Option<String>, Refusal> {
    if OFFSETS.find(&state.image()).is_none() {
        return Ok(None);
    }
    let call = async |route: Route| route.group_admin().list_groups(ListGroupsRequest { here: false }).await;
    let listing = state.peers.request(state.node_id, timeout, call).await?;
    decide::external_group(listing)
}
