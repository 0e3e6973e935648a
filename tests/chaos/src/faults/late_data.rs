//! Connections break, but their last requests arrive seconds later, after the sender has retried them on a new
//! connection and moved on. Proxies and service meshes do this.

use std::time::Duration;

use rand::rngs::StdRng;

use super::{Fallible, Fault, Injection, Testbed};
use crate::net::{LateData, Traffic};

/// A client waits at least this long before its connection breaks, and has no shorter timeout. So a faster call
/// has left no request behind.
pub const CLIENT_SILENCE: Duration = Duration::from_millis(1_500);

pub struct LateDataFault(pub Traffic);

impl Fault for LateDataFault {
    fn inject(&mut self, testbed: &mut Testbed, _: &mut StdRng) -> Fallible<Option<Injection>> {
        let silence = if self.0 == Traffic::KafkaClients { CLIENT_SILENCE } else { Duration::ZERO };
        // Brokers close a connection that is silent for longer, so its data would be dropped.
        let late =
            LateData { mean_interval: Duration::from_secs(2), silence, delay_max: Duration::from_secs(4) };
        let has_begun = testbed.cluster.net.backend().set_late_data(self.0, Some(late));
        Ok(has_begun.then(|| Injection::new(Vec::new(), "")))
    }

    fn heal(&mut self, testbed: &mut Testbed, _: &mut StdRng) -> Fallible<()> {
        testbed.cluster.net.backend().set_late_data(self.0, None);
        Ok(())
    }
}
