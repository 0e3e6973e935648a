//! An administrator that keeps moving replicas between the log directories of their brokers.

use std::time::Duration;

use rand::RngExt;
use rand::seq::IndexedRandom;
use vltava_client::Admin;
use vltava_history::event::{Action, Role};
use vltava_proto::v1::{AlterReplicaLogDirsRequest, LogDirMove};

use super::{REQUEST_TIMEOUT, placements};
use crate::Run;
use crate::workload::pause;

/// A move takes a few fsyncs, so only frequent ones meet a crash.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// Starts, redirects and cancels moves until the run is stopped. Every broker has all of `log_dirs`.
pub async fn move_between_directories(run: Run, log_dirs: &'static [&'static str]) {
    let id = run.recorder().client("directory mover", Role::Administrator);
    let mut random = run.random("directory mover");
    let admin = Admin::with_timeout(run.grpc_client(), REQUEST_TIMEOUT / 4);
    while !run.is_stopped() {
        run.until_stopped(pause(&mut random, PAUSE_MAX)).await;
        let Ok(metadata) = admin.client().refresh(&[]).await else { continue };
        let Some(broker_id) = metadata.brokers.choose(&mut random).map(|broker| broker.node_id) else {
            continue;
        };
        let mut moves = Vec::new();
        for placement in placements(&metadata) {
            if placement.replicas.contains(&broker_id) && random.random_bool(0.5) {
                let path = log_dirs[random.random_range(0..log_dirs.len())].to_owned();
                moves.push(LogDirMove {
                    topic: placement.name.topic,
                    partition: placement.name.partition,
                    path,
                });
            }
        }
        let request = AlterReplicaLogDirsRequest { broker_id, moves };
        // The history has the outcome. A fault may refuse or undo any move, so none is expected to arrive.
        let _ = run
            .record_admin(id, Action::Other(format!("{request:?}")), admin.alter_replica_log_dirs(request))
            .await;
    }
}
