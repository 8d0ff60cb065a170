//! The codec of the generated services: prost's, with a bound on lists of operations.
//!
//! An empty operation is two bytes on the wire and over a hundred in memory, so the limit on the
//! message size does not bound the decoded request. Operations are counted before they are decoded.

use std::any::TypeId;
use std::marker::PhantomData;

use bytes::{Buf, Bytes};
use prost::{DecodeError, Message};
use tonic::Status;
use tonic::codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic_prost::ProstEncoder;

use crate::kvorum::v1::{BatchRequest, TxnRequest};

/// The most operations and comparisons that are decoded. The services have lower limits.
const MAX_ENTRIES: usize = 1 << 16;

/// Encodes `T` and decodes `U`.
#[derive(Debug)]
pub struct BoundedCodec<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for BoundedCodec<T, U> {
    fn default() -> Self {
        BoundedCodec(PhantomData)
    }
}

impl<T: Message + 'static, U: Message + Default + 'static> Codec for BoundedCodec<T, U> {
    type Encode = T;
    type Decode = U;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self::default()
    }

    fn decoder(&mut self) -> Self {
        Self::default()
    }
}

impl<T: Message, U> Encoder for BoundedCodec<T, U> {
    type Item = T;
    type Error = Status;

    fn buffer_settings(&self) -> BufferSettings {
        buffer_settings()
    }

    fn encode(&mut self, message: T, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        // A buffer that grows by doubling allocates up to four times the size of the message.
        buffer.reserve(message.encoded_len());
        ProstEncoder::default().encode(message, buffer)
    }
}

impl<T, U: Message + Default + 'static> Decoder for BoundedCodec<T, U> {
    type Item = U;
    type Error = Status;

    fn buffer_settings(&self) -> BufferSettings {
        buffer_settings()
    }

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        let malformed = |error: DecodeError| Status::internal(error.to_string());
        let message = buffer.copy_to_bytes(buffer.remaining());
        let entries = entries::<U>(&message).map_err(malformed)?;
        if entries > MAX_ENTRIES {
            return Err(Status::out_of_range(format!(
                "the request has {entries} operations; at most {MAX_ENTRIES} are decoded"
            )));
        }
        U::decode(message).map(Some).map_err(malformed)
    }
}

/// Every call allocates two buffers, and most messages are far below the default of 8 KiB.
fn buffer_settings() -> BufferSettings {
    BufferSettings::new(512, 32 << 10)
}

fn entries<U: 'static>(message: &Bytes) -> Result<usize, DecodeError> {
    if TypeId::of::<U>() == TypeId::of::<BatchRequest>() {
        Ok(BatchOutline::decode(message.as_ref())?.operations.len())
    } else if TypeId::of::<U>() == TypeId::of::<TxnRequest>() {
        let txn = TxnOutline::decode(message.as_ref())?;
        Ok(txn.compares.len() + txn.success.len() + txn.failure.len())
    } else {
        Ok(0)
    }
}

/// The list of a [`BatchRequest`], with entries that take no memory.
#[derive(Message)]
struct BatchOutline {
    #[prost(message, repeated, tag = "1")]
    operations: Vec<()>,
}

/// The lists of a [`TxnRequest`], likewise.
#[derive(Message)]
struct TxnOutline {
    #[prost(message, repeated, tag = "2")]
    compares: Vec<()>,
    #[prost(message, repeated, tag = "3")]
    success: Vec<()>,
    #[prost(message, repeated, tag = "4")]
    failure: Vec<()>,
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Poll, Waker};

    use tonic::codec::EncodeBody;
    use tonic::codegen::{Body, tokio_stream};

    use super::*;

    #[test]
    fn large_message_gets_exactly_sized_buffer() {
        #[derive(Message)]
        struct Values {
            #[prost(bytes = "vec", repeated, tag = "1")]
            values: Vec<Vec<u8>>,
        }
        let messages = tokio_stream::once(Ok(Values { values: vec![vec![1; 1 << 16]; 33] }));
        let encoder = BoundedCodec::<Values, ()>::default();
        let mut body = Box::pin(EncodeBody::new_client(encoder, messages, None, None));
        let polled = body.as_mut().poll_frame(&mut Context::from_waker(Waker::noop()));
        let Poll::Ready(Some(frame)) = polled else { panic!("the message is ready") };
        drop(body);
        // With the body gone, the frame owns the whole buffer.
        let buffer = Vec::from(frame.unwrap().into_data().unwrap());
        assert_eq!(buffer.capacity(), buffer.len());
    }
}
