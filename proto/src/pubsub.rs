//! The package `vltava.pubsub.v1`, for publishing and subscribing at any broker. Its records have the same encoding
//! as those of `vltava.v1`, so both packages use one Rust type.

use bytes::{Buf, BufMut, Bytes};
use prost::encoding::{self, DecodeContext, WireType};
use prost::{DecodeError, Message};

pub use self::generated::*;
use crate::plain::{PlainRecords, RECORDS};
pub use crate::v1::{Header, Record};

#[allow(missing_docs, clippy::all)]
mod generated {
    tonic::include_proto!("vltava.pubsub.v1");
}

const TOPIC: u32 = 2;
const TOKEN: u32 = 3;

/// Records for one topic. They are decoded one at a time, for the reason that [`crate::plain`] gives.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
#[non_exhaustive]
pub struct PublishRequest {
    /// Private, because the other fields of `PlainRecords` are not part of this message.
    records: PlainRecords,
    /// The topic's name.
    pub topic: String,
    /// The previous response's `next_token`, or empty.
    pub token: Bytes,
}

impl PublishRequest {
    /// Creates a request without a token.
    pub fn new(topic: impl Into<String>, records: impl IntoIterator<Item = Record>) -> Self {
        Self { records: records.into_iter().collect(), topic: topic.into(), token: Bytes::new() }
    }

    /// The records to publish.
    pub fn records(&self) -> &PlainRecords {
        &self.records
    }
}

impl Message for PublishRequest {
    fn encode_raw(&self, buf: &mut impl BufMut) {
        self.records.encode_raw(buf);
        encoding::string::encode(TOPIC, &self.topic, buf);
        encoding::bytes::encode(TOKEN, &self.token, buf);
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buf: &mut impl Buf,
        ctx: DecodeContext,
    ) -> Result<(), DecodeError> {
        match tag {
            RECORDS => self.records.merge_field(tag, wire_type, buf, ctx),
            TOPIC => encoding::string::merge(wire_type, &mut self.topic, buf, ctx),
            TOKEN => encoding::bytes::merge(wire_type, &mut self.token, buf, ctx),
            _ => encoding::skip_field(wire_type, tag, buf, ctx),
        }
    }

    fn encoded_len(&self) -> usize {
        self.records.encoded_len()
            + encoding::string::encoded_len(TOPIC, &self.topic)
            + encoding::bytes::encoded_len(TOKEN, &self.token)
    }

    fn clear(&mut self) {
        *self = Self::default();
    }
}
