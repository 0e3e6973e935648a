//! Keeps `Eq` and `Hash` on released messages. prost stops deriving them when a message gains a float or a list of
//! messages, so `build.rs` adds the derives, and this module implements what they need.

use std::hash::{Hash, Hasher};

use crate::v1::ClientTelemetry;

// Brokers discard metrics whose value is NaN.
impl Eq for ClientTelemetry {}

impl Hash for ClientTelemetry {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.instance_id.hash(state);
    }
}
