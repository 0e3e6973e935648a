//! The standard health service of a listener, which answers for each of its services by name.

use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;
use vltava_broker_core::admission::AdmissionPhase;
use vltava_broker_core::state::BrokerState;

/// The name by which a health check asks for the whole server.
const SERVER: &str = "";

/// Reports `SERVING` for the server and these services while the broker is unfenced and admits clients.
pub(crate) async fn report(state: &BrokerState, reporter: HealthReporter, services: &[&'static str]) {
    let mut activity = state.activity();
    let mut phases = state.admission.phases();
    loop {
        let is_active = *activity.borrow_and_update();
        let is_admitting = *phases.borrow_and_update() == AdmissionPhase::Serving;
        let status =
            if is_active && is_admitting { ServingStatus::Serving } else { ServingStatus::NotServing };
        reporter.set_service_status(SERVER, status).await;
        for service in services {
            reporter.set_service_status(*service, status).await;
        }
        let changed = tokio::select! {
            changed = activity.changed() => changed,
            changed = phases.changed() => changed,
        };
        if changed.is_err() {
            return;
        }
    }
}
