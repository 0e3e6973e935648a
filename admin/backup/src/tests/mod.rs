//! Backups of a modelled partition, in stores that the tests damage and make fail.

mod choosing;
mod copying;
mod locks;
mod model;
mod pruning;

use std::sync::Arc;
use std::time::Duration;

use object_store::memory::InMemory;
use vltava_model::ClusterId;
use vltava_remote_log::Store;
use vltava_remote_log::catalog::CatalogSummary;

use crate::Job;

fn job(store: Store) -> Job {
    Job::new(store, Duration::from_secs(600), None)
}

fn memory_job() -> Job {
    job(Store::in_memory(Arc::new(InMemory::new()))).simulated(0)
}

fn summary(cluster: u128, selection: &[&str]) -> CatalogSummary {
    let selection = selection.iter().map(|name| (*name).to_owned()).collect();
    // No two are equal.
    let created_ms = rand::random::<u32>().into();
    CatalogSummary {
        cluster_id: ClusterId::new(cluster),
        created_ms,
        selection,
        topics: 1,
        groups: 0,
        bytes: Some(0),
        omissions: Default::default(),
    }
}
