//! A gRPC codec for prost messages that reserves the exact buffer size, and limits the size of small
//! requests.
//!
//! A message is mostly one batch after a few small fields. Without reserving, the buffer would grow during
//! encoding and copy its content again.

use std::any::TypeId;
use std::marker::PhantomData;

use bytes::Buf;
use prost::Message;
use tonic::Status;
use tonic::codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic_prost::{ProstCodec, ProstDecoder};

use crate::pubsub::SubscribeRequest;
use crate::v1::{ConsumeRequest, FetchRequest, InitProducerRequest, ListOffsetsRequest, MetadataRequest};

/// The largest request to the `Admin` service, in bytes: enough for twenty thousand topics. Two bytes on the
/// wire may decode to two hundred in memory, so messages with many elements must be short.
pub const ADMIN_REQUEST_BYTES: usize = 1 << 20;

/// The largest request to the `Log` service that carries no records, in bytes: enough for the offsets of a
/// hundred thousand partitions. The service's own limit is that of batches.
pub const LOG_REQUEST_BYTES: usize = 4 << 20;

/// The size limit of a message type, in addition to the service's limit.
pub(crate) fn length_max<M: 'static>() -> usize {
    let small_requests = [
        TypeId::of::<ConsumeRequest>(),
        TypeId::of::<FetchRequest>(),
        TypeId::of::<InitProducerRequest>(),
        TypeId::of::<ListOffsetsRequest>(),
        TypeId::of::<MetadataRequest>(),
        TypeId::of::<SubscribeRequest>(),
    ];
    if small_requests.contains(&TypeId::of::<M>()) { LOG_REQUEST_BYTES } else { usize::MAX }
}

pub(crate) fn check_length(length: usize, max: usize) -> Result<(), Status> {
    if length > max {
        return Err(Status::out_of_range(format!(
            "a request of {length} bytes exceeds the limit of {max} for requests without records: split it into smaller requests"
        )));
    }
    Ok(())
}

pub(crate) fn encode(message: &impl Message, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
    buffer.reserve(message.encoded_len());
    message.encode(buffer).map_err(|error| Status::internal(error.to_string()))
}

/// Buffers start small and grow to fit their message, so that a small message that is kept pins no large
/// buffer. Encoded data is flushed from 32 KiB on, tonic's default.
pub(crate) fn buffers() -> BufferSettings {
    BufferSettings::new(64, 32 * 1024)
}

/// A codec that encodes `T` into an exactly sized buffer, and decodes `U` with a size limit.
#[derive(Debug)]
pub struct SizedCodec<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for SizedCodec<T, U> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<T, U> Codec for SizedCodec<T, U>
where
    T: Message + Send + 'static,
    U: Message + Default + Send + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = SizedEncoder<T>;
    type Decoder = BoundedDecoder<U>;

    fn encoder(&mut self) -> Self::Encoder {
        SizedEncoder(PhantomData)
    }

    fn decoder(&mut self) -> Self::Decoder {
        BoundedDecoder { decoder: ProstCodec::<T, U>::raw_decoder(buffers()), length_max: length_max::<U>() }
    }
}

/// Decodes `U`, unless it exceeds the size limit of its type.
#[derive(Debug)]
pub struct BoundedDecoder<U> {
    decoder: ProstDecoder<U>,
    length_max: usize,
}

impl<U: Message + Default> Decoder for BoundedDecoder<U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        check_length(buffer.remaining(), self.length_max)?;
        self.decoder.decode(buffer)
    }

    fn buffer_settings(&self) -> BufferSettings {
        self.decoder.buffer_settings()
    }
}

/// Encodes `T` after reserving its exact size.
#[derive(Debug)]
pub struct SizedEncoder<T>(PhantomData<T>);

impl<T: Message> Encoder for SizedEncoder<T> {
    type Item = T;
    type Error = Status;

    fn encode(&mut self, item: T, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        encode(&item, buffer)
    }

    fn buffer_settings(&self) -> BufferSettings {
        buffers()
    }
}
