//! Admin calls for consumer groups. Any broker lists them; other calls are redirected to the group's
//! coordinator.

use vltava_model::{ErrorCode, NodeId};
use vltava_proto::v1::group_admin_client::GroupAdminClient;
use vltava_proto::v1::new_group_offset::To;
use vltava_proto::v1::share_group_client::ShareGroupClient;
use vltava_proto::v1::*;

use super::{Admin, CallKind, call};
use crate::channel::MAX_MESSAGE_BYTES;
use crate::error::{Certainty, ClientError};
use crate::leader_timeout::SLOW_RESPONSE;

impl Admin {
    /// The address of the coordinator, if the error from `address` names it.
    pub(super) async fn coordinator_address(&self, address: &str, refusal: &ClientError) -> Option<String> {
        let coordinator = NodeId::new(refusal.detail()?.leader_id?);
        let known = self.client.broker_address(coordinator);
        if known.is_some() {
            return known;
        }
        self.discover_brokers(address, SLOW_RESPONSE).await;
        self.client.broker_address(coordinator)
    }

    /// For a member of a share group, which finds its coordinator as an administrator does.
    pub(crate) async fn share_heartbeat(
        &self,
        request: ShareHeartbeatRequest,
    ) -> Result<ShareHeartbeatResponse, ClientError> {
        call!(self, ShareGroupClient, heartbeat, request, CallKind::Idempotent)
    }

    /// Lists all consumer groups; see [`ListGroupsResponse::error`] for those that are missing.
    ///
    /// # Errors
    /// When no broker responds.
    pub async fn list_groups(&self) -> Result<ListGroupsResponse, ClientError> {
        call!(self, GroupAdminClient, list_groups, ListGroupsRequest { here: false }, CallKind::ReadOnly)
    }

    /// Describes a consumer group: its members, their assignments, committed offsets and lag.
    ///
    /// # Errors
    /// `GROUP_ID_NOT_FOUND` when there is none; when its coordinator can't be reached.
    ///
    /// # Examples
    /// ```no_run
    /// # use vltava_client::Admin;
    /// # async fn run(admin: Admin) -> Result<(), Box<dyn std::error::Error>> {
    /// for partition in admin.describe_group("billing").await?.partitions {
    ///     println!("{}-{}: lag {:?}", partition.topic, partition.partition, partition.lag);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn describe_group(&self, group: &str) -> Result<DescribeGroupResponse, ClientError> {
        let request = DescribeGroupRequest { group_id: group.to_owned() };
        call!(self, GroupAdminClient, describe_group, request.clone(), CallKind::ReadOnly)
    }

    /// Sets the committed offsets of a consumer group without members, in all named partitions or in none.
    /// With `validate_only`, only returns what would be committed. Creates the group if it does not exist.
    ///
    /// # Errors
    /// `NON_EMPTY_GROUP` when it has members; when its coordinator or a partition's leader can't be reached.
    pub async fn alter_group_offsets(
        &self,
        group: &str,
        partitions: Vec<NewGroupOffset>,
        validate_only: bool,
    ) -> Result<Vec<AlteredGroupOffset>, ClientError> {
        self.restore_group_offsets(group, partitions, Vec::new(), validate_only).await
    }

    /// Like [`Self::alter_group_offsets`], to undo an earlier call. With the `share_state` values that it returned, a
    /// share group does not repeat the records that it had finished after its offsets.
    ///
    /// # Errors
    /// Also when one of those values is corrupted.
    pub async fn restore_group_offsets(
        &self,
        group: &str,
        partitions: Vec<NewGroupOffset>,
        share_states: Vec<bytes::Bytes>,
        validate_only: bool,
    ) -> Result<Vec<AlteredGroupOffset>, ClientError> {
        let mut request = AlterGroupOffsetsRequest {
            group_id: group.to_owned(),
            partitions,
            validate_only: true,
            share_states,
        };
        let planned =
            call!(self, GroupAdminClient, alter_group_offsets, request.clone(), CallKind::ReadOnly)?;
        if validate_only {
            return Ok(planned.partitions);
        }
        // Commit absolute offsets, so that a retry does not apply a shift twice.
        for (new, planned) in request.partitions.iter_mut().zip(&planned.partitions) {
            new.to = Some(To::Offset(planned.offset));
        }
        request.validate_only = false;
        call!(self, GroupAdminClient, alter_group_offsets, request.clone(), CallKind::Idempotent)?;
        Ok(planned.partitions)
    }

    /// Deletes committed offsets of a consumer group; check each result for an error. Offsets of topics that
    /// its members read are kept.
    ///
    /// # Errors
    /// `GROUP_ID_NOT_FOUND` when there is none; when its coordinator can't be reached.
    pub async fn delete_group_offsets(
        &self,
        group: &str,
        partitions: Vec<NamedPartition>,
    ) -> Result<Vec<DeletedGroupOffset>, ClientError> {
        self.check_group_exists(group).await?;
        let request = DeleteGroupOffsetsRequest { group_id: group.to_owned(), partitions };
        match call!(self, GroupAdminClient, delete_group_offsets, request.clone(), CallKind::Idempotent) {
            // An earlier attempt deleted the last offsets, and with them the group.
            Err(error) if may_be_deleted_by_retry(&error) => {
                let deleted = request
                    .partitions
                    .into_iter()
                    .map(|partition| DeletedGroupOffset { partition: Some(partition), error: None });
                Ok(deleted.collect())
            }
            result => Ok(result?.partitions),
        }
    }

    /// Checks that the group exists before a change. Afterwards, a missing group could be the result of an
    /// earlier attempt.
    async fn check_group_exists(&self, group: &str) -> Result<(), ClientError> {
        let request = DescribeGroupRequest { group_id: group.to_owned() };
        let found: Result<DescribeGroupResponse, _> =
            call!(self, GroupAdminClient, describe_group, request.clone(), CallKind::Idempotent);
        found.map(drop).map_err(|error| error.with_certainty(Certainty::NotDone))
    }

    /// Deletes a consumer group without members, and its offsets.
    ///
    /// # Errors
    /// `GROUP_ID_NOT_FOUND` when there is none, `NON_EMPTY_GROUP` when it has members; when its coordinator
    /// can't be reached.
    pub async fn delete_group(&self, group: &str) -> Result<(), ClientError> {
        self.check_group_exists(group).await?;
        let request = DeleteGroupRequest { group_id: group.to_owned() };
        match call!(self, GroupAdminClient, delete_group, request.clone(), CallKind::Idempotent) {
            Err(error) if may_be_deleted_by_retry(&error) => Ok(()),
            result => result.map(drop),
        }
    }
}

/// Whether an earlier attempt with an unknown outcome may have deleted the group.
fn may_be_deleted_by_retry(error: &ClientError) -> bool {
    error.code() == ErrorCode::GroupIdNotFound && error.certainty() == Certainty::Unknown
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::sync::{Arc, Mutex};

    use tokio::net::TcpListener;
    use tokio_stream::wrappers::TcpListenerStream;
    use tonic::transport::Server;
    use tonic::{Request, Response, Status};
    use vltava_proto::status;
    use vltava_proto::v1::group_admin_server::{GroupAdmin, GroupAdminServer};

    use super::*;
    use crate::cluster::Client;

    /// A fake broker with at most one group, which returns `errors` first.
    #[derive(Clone)]
    struct FakeBroker {
        has_group: Arc<Mutex<bool>>,
        errors: Arc<Mutex<VecDeque<ErrorCode>>>,
    }

    impl FakeBroker {
        fn result(&self) -> Result<(), Status> {
            let error = self.errors.lock().unwrap().pop_front();
            let error = error.or((!*self.has_group.lock().unwrap()).then_some(ErrorCode::GroupIdNotFound));
            error.map_or(Ok(()), |code| Err(status::status(code, "no")))
        }
    }

    #[tonic::async_trait]
    impl GroupAdmin for FakeBroker {
        async fn list_groups(
            &self,
            _: Request<ListGroupsRequest>,
        ) -> Result<Response<ListGroupsResponse>, Status> {
            Err(Status::unimplemented("not used by this test"))
        }

        async fn describe_group(
            &self,
            _: Request<DescribeGroupRequest>,
        ) -> Result<Response<DescribeGroupResponse>, Status> {
            self.result().map(|()| Response::new(Default::default()))
        }

        async fn alter_group_offsets(
            &self,
            _: Request<AlterGroupOffsetsRequest>,
        ) -> Result<Response<AlterGroupOffsetsResponse>, Status> {
            Err(Status::unimplemented("not used by this test"))
        }

        async fn delete_group_offsets(
            &self,
            _: Request<DeleteGroupOffsetsRequest>,
        ) -> Result<Response<DeleteGroupOffsetsResponse>, Status> {
            self.result().map(|()| Response::new(Default::default()))
        }

        /// Deletes the group even when it returns an error.
        async fn delete_group(
            &self,
            _: Request<DeleteGroupRequest>,
        ) -> Result<Response<DeleteGroupResponse>, Status> {
            let result = self.result();
            *self.has_group.lock().unwrap() = false;
            result.map(|()| Response::new(Default::default()))
        }
    }

    #[tokio::test]
    async fn deleting_a_missing_group_fails_and_an_existing_one_is_deleted_once() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let has_group = Arc::new(Mutex::new(false));
        let errors = Arc::default();
        let broker = FakeBroker { has_group, errors };
        let server = Server::builder().add_service(GroupAdminServer::new(broker.clone()));
        tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
        let admin = Admin::new(Client::connect(&address).unwrap());

        // The error names no coordinator, so the client must assume that the request may have been applied.
        broker.errors.lock().unwrap().push_back(ErrorCode::NotCoordinator);
        let none = admin.delete_group("g").await.unwrap_err();
        assert_eq!((none.code(), none.certainty()), (ErrorCode::GroupIdNotFound, Certainty::NotDone));
        broker.errors.lock().unwrap().push_back(ErrorCode::NotCoordinator);
        let none = admin.delete_group_offsets("g", Vec::new()).await.unwrap_err();
        assert_eq!((none.code(), none.certainty()), (ErrorCode::GroupIdNotFound, Certainty::NotDone));

        *broker.has_group.lock().unwrap() = true;
        let describes = ErrorCode::CoordinatorLoadInProgress;
        broker.errors.lock().unwrap().extend([describes]);
        assert_eq!(admin.delete_group("g").await, Ok(()));
        assert_eq!(admin.delete_group("g").await.unwrap_err().code(), ErrorCode::GroupIdNotFound);
    }
}
