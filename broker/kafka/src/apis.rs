//! The supported APIs with their handlers: the one table that both dispatches requests and advertises
//! versions.

/// Invokes a macro with all APIs except Produce, whose appends must start in request order: see
/// [`produce`](super::produce).
macro_rules! with_apis {
    ($callback:ident) => {
        $callback! {
            Fetch => fetch::handle,
            ListOffsets => offsets::list,
            Metadata => metadata::handle,
            OffsetCommit => commits::commit,
            OffsetFetch => group_offsets::fetch,
            FindCoordinator => members::find,
            JoinGroup => members::join,
            Heartbeat => members::heartbeat,
            LeaveGroup => members::leave,
            SyncGroup => members::sync,
            DescribeGroups => admin::describe,
            ListGroups => admin::list,
            SaslHandshake => authentication::handshake,
            ApiVersions => versions::handle,
            CreateTopics => topics::create,
            DeleteTopics => topics::delete,
            DeleteRecords => offsets::delete_records,
            InitProducerId => producers::init,
            OffsetForLeaderEpoch => replicas::epoch_ends,
            AddPartitionsToTxn => producers::add_partitions,
            AddOffsetsToTxn => producers::add_offsets,
            EndTxn => producers::end,
            WriteTxnMarkers => transactions::write_markers,
            TxnOffsetCommit => commits::commit_in_transaction,
            DescribeAcls => acls::describe,
            CreateAcls => acls::create,
            DeleteAcls => acls::delete,
            DescribeConfigs => configs::describe,
            AlterConfigs => configs::alter,
            AlterReplicaLogDirs => log_dir_moves::alter,
            DescribeLogDirs => replicas::log_dirs,
            SaslAuthenticate => authentication::authenticate,
            CreatePartitions => topics::create_partitions,
            CreateDelegationToken => delegation_tokens::create,
            RenewDelegationToken => delegation_tokens::renew,
            ExpireDelegationToken => delegation_tokens::expire,
            DescribeDelegationToken => delegation_tokens::describe,
            DeleteGroups => admin::delete,
            ElectLeaders => topics::elect_leaders,
            IncrementalAlterConfigs => configs::alter_incrementally,
            AlterPartitionReassignments => reassignments::alter,
            ListPartitionReassignments => reassignments::list,
            OffsetDelete => group_offsets::delete,
            DescribeClientQuotas => quotas::describe,
            AlterClientQuotas => quotas::alter,
            DescribeUserScramCredentials => users::describe,
            AlterUserScramCredentials => users::alter,
            DescribeQuorum => quorum::describe,
            UpdateFeatures => feature_updates::handle,
            DescribeCluster => cluster::describe,
            DescribeProducers => replicas::producers,
            UnregisterBroker => cluster::unregister_broker,
            DescribeTransactions => transactions::describe,
            ListTransactions => transactions::list,
            ConsumerGroupHeartbeat => consumers::heartbeat,
            ConsumerGroupDescribe => consumers::describe,
            GetTelemetrySubscriptions => telemetry::subscriptions,
            PushTelemetry => telemetry::push,
            ListConfigResources => configs::list_resources,
            DescribeTopicPartitions => metadata::partitions,
            ShareGroupHeartbeat => share::members::heartbeat,
            ShareGroupDescribe => share::members::describe,
            ShareFetch => share::fetch::fetch,
            ShareAcknowledge => share::fetch::acknowledge,
            StreamsGroupHeartbeat => streams_heartbeat::handle,
            StreamsGroupDescribe => streams_describe::handle,
            DescribeShareGroupOffsets => share::offsets::describe,
            AlterShareGroupOffsets => share::offsets::alter,
            DeleteShareGroupOffsets => share::offsets::delete,
            VltavaExport => mirror_export::handle,
        }
    };
}

/// A pattern for the requests that have a schema but no handler. Matches use it instead of a wildcard, so that they
/// do not compile until they cover a newly supported API.
macro_rules! unsupported_request {
    () => {
        Request::AddRaftVoter(_)
            | Request::RemoveRaftVoter(_)
            | Request::InitializeShareGroupState(_)
            | Request::ReadShareGroupState(_)
            | Request::WriteShareGroupState(_)
            | Request::DeleteShareGroupState(_)
            | Request::ReadShareGroupStateSummary(_)
            | Request::StreamsGroupTopologyDescriptionUpdate(_)
            | Request::UnregisterController(_)
    };
}

pub(super) use {unsupported_request, with_apis};
