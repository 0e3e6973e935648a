//! A model source on a worker's machine, so that network faults affect it, and the workload that mirrors it.

use std::sync::{Arc, OnceLock};

use rand::RngExt;
use vltava_broker_core::options::MirrorSources;
use vltava_load::Run;
use vltava_load::model_source::ModelSource;
use vltava_load::workload::mirror;
use vltava_transport::Listener;

use crate::net::SimListener;
use crate::programs::KAFKA_PORT;

/// The number of the worker that hosts the source.
pub const WORKER: u32 = 1;

static SUMMARY: OnceLock<String> = OnceLock::new();

pub fn sources() -> MirrorSources {
    MirrorSources::Plaintext(format!("w{WORKER}:{KAFKA_PORT}"))
}

pub async fn run(run: Run) {
    let is_legacy = run.random("source version").random();
    let source = Arc::new(ModelSource::new(&format!("w{WORKER}"), KAFKA_PORT, is_legacy));
    tokio::spawn(source.clone().serve(Listener::Other(Box::new(SimListener::bind(KAFKA_PORT)))));
    let summary = Box::pin(mirror::run(run, source)).await;
    SUMMARY.get_or_init(|| summary);
}

/// `None` unless the workload has ended.
pub fn summary() -> Option<&'static String> {
    SUMMARY.get()
}
