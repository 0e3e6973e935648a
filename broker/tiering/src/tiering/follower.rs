//! The task of a follower. It asks the store only when its leader has deleted records that it does not know to be there.

use vltava_broker_core::shard::command::Command;
use vltava_remote_log::Manifest;

use super::replica::{Backoff, TieredReplica, TieringError};

pub async fn run(replica: TieredReplica) {
    let mut backoff = Backoff::default();
    loop {
        match catch_up(&replica).await {
            Ok(()) => {
                replica.resume();
                backoff = Backoff::default();
                replica.tier().leader_start_moved().await;
            }
            Err(error) => {
                replica.hold(&error);
                tokio::time::sleep_until(backoff.next_attempt()).await;
            }
        }
    }
}

async fn catch_up(replica: &TieredReplica) -> Result<(), TieringError> {
    let (tier, remote) = (replica.tier(), &replica.remote);
    let leader_start = tier.leader_start(replica.epoch);
    let is_covered = || {
        tier.deletable_below(replica.config().tiering, replica.epoch).is_none_or(|end| end >= leader_start)
    };
    if leader_start <= replica.handle.shared().local_log_start() || is_covered() {
        return Ok(());
    }
    super::identity::verdict(&replica.state, remote).await?;
    let read = async {
        tier.set_saved(replica.epoch, Manifest::load_offsets(&remote.store, &replica.folder).await?);
        replica.handle.send_waiting(Command::ManifestRead { partition: replica.handle.partition() }).await;
        if is_covered() { Ok(()) } else { Err(TieringError::NotShared(remote.store.url().to_owned())) }
    };
    remote.manifests.run(read).await
}
