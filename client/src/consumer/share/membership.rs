//! Sends a member's heartbeats in the background, and passes on its assignment.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use vltava_model::ErrorCode;
use vltava_proto::v1::{ShareHeartbeatRequest, SharedPartition};

use crate::admin::Admin;
use crate::backoff::Backoff;
use crate::cluster::Client;
use crate::error::ClientError;

/// Well below the default session timeout.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(10);
/// The group removes a member anyway, after its session timeout.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);

/// The member's partitions, or why it can't be a member.
type Assignment = Result<Arc<[SharedPartition]>, ClientError>;

/// The member leaves when it is dropped.
pub(super) struct ShareMembership {
    assignment: watch::Receiver<Assignment>,
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl ShareMembership {
    pub(super) fn join(client: &Client, group: &str, topics: &[String], client_id: &str) -> Self {
        let join = ShareHeartbeatRequest {
            group_id: group.to_owned(),
            member_id: format!("{:032x}", rand::random::<u128>()),
            member_epoch: 0,
            topics: topics.to_vec(),
            client_id: client_id.to_owned(),
            leave: false,
            unsubscribe: false,
            client_rack: client.rack().unwrap_or_default().to_owned(),
        };
        let (assigned, assignment) = watch::channel(Ok(Arc::default()));
        let (stop, stopped) = oneshot::channel();
        let client = client.clone();
        let task = tokio::spawn(async move {
            let admin = Admin::with_timeout(client.clone(), HEARTBEAT_TIMEOUT);
            tokio::select! {
                error = stay(&client, &admin, &join, &assigned) => drop(assigned.send_replace(Err(error))),
                _ = stopped => {
                    let leave = admin.share_heartbeat(ShareHeartbeatRequest { leave: true, ..join });
                    if let Ok(Err(error)) = tokio::time::timeout(LEAVE_TIMEOUT, leave).await {
                        tracing::debug!(%error, "a member could not leave its share group");
                    }
                }
            }
        });
        Self { assignment, stop, task }
    }

    pub(super) fn assignment(&self) -> Assignment {
        self.assignment.borrow().clone()
    }

    pub(super) async fn changed(&mut self) {
        // It ends only after an error, which stays in the assignment.
        let _ = self.assignment.changed().await;
    }

    pub(super) async fn leave(self) {
        drop(self.stop);
        if let Err(error) = self.task.await
            && error.is_panic()
        {
            std::panic::resume_unwind(error.into_panic());
        }
    }
}

/// Returns an error that retries don't help with.
async fn stay(
    client: &Client,
    admin: &Admin,
    join: &ShareHeartbeatRequest,
    assigned: &watch::Sender<Assignment>,
) -> ClientError {
    use ErrorCode::{FencedMemberEpoch, GroupIdNotFound, UnknownMemberId};
    let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
    let (mut member_epoch, mut retry_wait) = (0, None);
    loop {
        let topics = if member_epoch == 0 { join.topics.clone() } else { Vec::new() };
        match admin.share_heartbeat(ShareHeartbeatRequest { member_epoch, topics, ..join.clone() }).await {
            Ok(response) => {
                (member_epoch, retry_wait) = (response.member_epoch, None);
                backoff.reset();
                if let Some(assignment) = response.assignment {
                    let _ = assigned.send_replace(Ok(assignment.partitions.into()));
                }
                tokio::time::sleep(Duration::from_millis(response.heartbeat_interval_ms.into())).await;
            }
            Err(error)
                if member_epoch > 0
                    && matches!(error.code(), UnknownMemberId | FencedMemberEpoch | GroupIdNotFound) =>
            {
                member_epoch = 0;
            }
            Err(error) if error.is_retriable() => {
                let what = || client.wait_for(format!("joining share group '{}'", join.group_id));
                retry_wait.get_or_insert_with(what).because(&error);
                backoff.wait().await;
            }
            Err(error) => return error,
        }
    }
}
