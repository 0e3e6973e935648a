//! The messages by which an open stream gets fresh credentials.
//!
//! The requests and responses of all clients' streams have them as field 1000, alone in its message. So one layer of the
//! client and one of the broker exchange them for all streams, and the generated types leave that field out.

use prost::Message;

/// With the value `true`, this metadata says that the client answers a [`CredentialsRequest`].
pub const METADATA: &str = "vltava-reauthentication";

/// The paths of the calls that have these messages.
pub const STREAMS: [&str; 7] = [
    "/vltava.pubsub.v1.PubSub/PublishStream",
    "/vltava.pubsub.v1.PubSub/Subscribe",
    "/vltava.v1.ConsumerGroup/Subscribe",
    "/vltava.v1.Log/Consume",
    "/vltava.v1.Log/Produce",
    "/vltava.v1.Queue/Work",
    "/vltava.v1.ShareGroup/Consume",
];

/// From the broker.
#[derive(Message)]
pub struct CredentialsRequest {
    /// The time until the stream ends without fresh credentials.
    #[prost(uint32, optional, tag = "1000")]
    pub within_ms: Option<u32>,
}

impl CredentialsRequest {
    /// The first bytes of its encoding.
    pub const KEY: [u8; 2] = [0xc0, 0x3e];
}

/// From the client.
#[derive(Message)]
#[prost(skip_debug)]
pub struct FreshCredentials {
    /// Written like the metadata `authorization`.
    #[prost(bytes = "vec", tag = "1000")]
    pub authorization: Vec<u8>,
}

impl FreshCredentials {
    /// The first bytes of its encoding.
    pub const KEY: [u8; 2] = [0xc2, 0x3e];
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_message_begins_with_its_key() {
        assert!(
            CredentialsRequest { within_ms: Some(0) }.encode_to_vec().starts_with(&CredentialsRequest::KEY)
        );
        assert!(
            FreshCredentials { authorization: vec![1] }.encode_to_vec().starts_with(&FreshCredentials::KEY)
        );
    }
}
