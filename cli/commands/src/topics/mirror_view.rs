//! A topic's place in a mirror, for `vltava topics describe`.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;
use vltava_client::Admin;
use vltava_health::mirrors::state_of;

use crate::context::Context;

/// Without a controller, a broker waits before it lists mirrors.
const TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Serialize)]
pub struct MirrorView {
    name: String,
    state: &'static str,
    read_only: bool,
}

impl MirrorView {
    /// Empty if the mirrors can't be listed: describing a topic must also work without permissions on the cluster.
    pub async fn by_topic(admin: &Admin, context: &Context) -> BTreeMap<String, Self> {
        let limit = context.timeout.map_or(TIMEOUT, |timeout| TIMEOUT.min(timeout / 2));
        let listed = tokio::time::timeout(limit, Box::pin(admin.list_mirrors())).await;
        let mut views = BTreeMap::new();
        for mirror in listed.ok().and_then(Result::ok).unwrap_or_default() {
            let name = mirror.settings.unwrap_or_default().name;
            for topic in mirror.topics {
                let state = state_of(&topic);
                views.insert(
                    topic.name,
                    Self { name: name.clone(), state: state.name(), read_only: state.is_read_only() },
                );
            }
        }
        views
    }

    pub fn text(&self) -> String {
        let access = if self.read_only { " (read-only)" } else { "" };
        format!("  Mirror: {}  State: {}{access}\n", self.name, self.state)
    }
}
