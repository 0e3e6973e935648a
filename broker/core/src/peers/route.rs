//! The clients of another broker's services.

use tonic::transport::{Channel, Uri};
use vltava_proto::v1;

use crate::channel::MAX_MESSAGE_BYTES;

/// The way that the router has chosen for one call. It becomes the client of one service.
pub struct Route {
    pub(super) channel: Channel,
    /// Its path goes before the method's.
    pub(super) origin: Uri,
}

macro_rules! clients {
    ($($service:ident: $module:ident::$client:ident,)*) => {
        impl Route {
            $(pub fn $service(self) -> v1::$module::$client<Channel> {
                v1::$module::$client::with_origin(self.channel, self.origin)
                    .max_decoding_message_size(MAX_MESSAGE_BYTES)
            })*
        }
    };
}

clients! {
    activity: activity_client::ActivityClient,
    admin: admin_client::AdminClient,
    backup: backup_client::BackupClient,
    condition: condition_client::ConditionClient,
    consumer_group: consumer_group_client::ConsumerGroupClient,
    diagnostics: diagnostics_client::DiagnosticsClient,
    group_admin: group_admin_client::GroupAdminClient,
    group_peer: group_peer_client::GroupPeerClient,
    log: log_client::LogClient,
    mirror_peer: mirror_peer_client::MirrorPeerClient,
    replica: replica_client::ReplicaClient,
    schedule_peer: schedule_peer_client::SchedulePeerClient,
    scheduled_delivery: scheduled_delivery_client::ScheduledDeliveryClient,
    schema_registry_peer: schema_registry_peer_client::SchemaRegistryPeerClient,
    share_group: share_group_client::ShareGroupClient,
    store_admin: store_admin_client::StoreAdminClient,
    transaction_admin: transaction_admin_client::TransactionAdminClient,
    transaction_peer: transaction_peer_client::TransactionPeerClient,
}
