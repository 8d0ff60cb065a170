//! The encoding of metadata and reports: fields in order, numbers and lengths as varints.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kvorum_core::codec::{self, DecodeError, Reader};
use kvorum_core::layout::{
    Assignment, LayoutParts, MoveStage, Placement, RegionPolicy, ReplicaProgress,
};
use kvorum_core::{Consistency, Keyspace, KeyspaceId, Layout, Mode, NodeId, PartitionId};

const OUT_OF_RANGE: DecodeError = DecodeError("a number is out of range");

/// A type with an encoding of at least one byte, so a list cannot outgrow its input.
pub(crate) trait Codec: Sized {
    fn put(&self, out: &mut BytesMut);
    fn get(input: &mut Bytes) -> Result<Self, DecodeError>;
}

/// Encodes a struct as the listed fields. Those after a semicolon came with a later format, which
/// appends them to the whole message.
macro_rules! struct_codec {
    ($name:ident: $($field:ident),+ $(; $($later:ident),+)?) => {
        impl Codec for $name {
            fn put(&self, out: &mut BytesMut) {
                $(Codec::put(&self.$field, out);)+
            }

            fn get(input: &mut Bytes) -> Result<Self, DecodeError> {
                Ok($name { $($field: Codec::get(input)?,)+ $($($later: Default::default(),)+)? })
            }
        }
    };
}

/// Encodes an enum as the listed tags.
macro_rules! enum_codec {
    ($name:ident: $($variant:ident = $tag:literal),+) => {
        impl Codec for $name {
            fn put(&self, out: &mut BytesMut) {
                out.put_u8(match self { $($name::$variant => $tag),+ });
            }

            fn get(input: &mut Bytes) -> Result<Self, DecodeError> {
                match u8::get(input)? {
                    $($tag => Ok($name::$variant),)+
                    _ => Err(DecodeError(concat!("unknown ", stringify!($name)))),
                }
            }
        }
    };
}

pub(crate) use {enum_codec, struct_codec};

/// Encodes types with a pair of expressions.
macro_rules! value_codec {
    ($($name:ty),+: |$value:ident, $out:ident| $put:expr, |$input:ident| $get:expr) => {$(
        impl Codec for $name {
            fn put(&self, $out: &mut BytesMut) {
                let $value = self;
                $put;
            }

            fn get($input: &mut Bytes) -> Result<Self, DecodeError> {
                $get
            }
        }
    )+};
}

value_codec!(u64: |n, out| codec::put_varint(out, *n), |input| codec::get_varint(input));
value_codec!(u8, u16, u32: |n, out| u64::from(*n).put(out),
    |input| u64::get(input)?.try_into().map_err(|_| OUT_OF_RANGE));
value_codec!(u128: |n, out| out.put_u128_le(*n), |input| Ok(input.try_get_u128_le()?));
value_codec!(bool: |flag, out| codec::put_flag(out, *flag), |input| codec::get_flag(input));
value_codec!(Bytes: |bytes, out| codec::put_bytes(out, bytes), |input| codec::get_bytes(input));
value_codec!(String: |text, out| codec::put_bytes(out, text.as_bytes()), |input| {
    let bytes = codec::get_bytes(input)?.to_vec();
    String::from_utf8(bytes).map_err(|_| DecodeError("a string is not UTF-8"))
});
value_codec!(NodeId: |node, out| NodeId::get(*node).put(out),
    |input| NodeId::new(u32::get(input)?).ok_or(OUT_OF_RANGE));
value_codec!(KeyspaceId: |id, out| id.0.put(out), |input| u32::get(input).map(KeyspaceId));
value_codec!(Consistency: |level, out| codec::put_consistency(out, *level), |input| {
    let mut reader = Reader(std::mem::take(input));
    let level = reader.consistency();
    *input = reader.0;
    level
});
value_codec!(Arc<Layout>: |layout, out| layout.to_parts().put(out), |input| {
    let layout = Layout::from_parts(LayoutParts::get(input)?);
    layout.map(Arc::new).map_err(|_| DecodeError("inconsistent layout"))
});

enum_codec!(Mode: Eventual = 1, Strong = 2);
enum_codec!(MoveStage: Stable = 0, Joint = 1, CatchUp = 2, Swap = 3, Fenced = 4, Cleanup = 5);
struct_codec!(LayoutParts: version, nodes, keyspaces, placements);
struct_codec!(Keyspace: id, name, mode, placement, database, read, write);
struct_codec!(Placement: replication, parent, partitions; regions);
struct_codec!(RegionPolicy: replicas, leader);
struct_codec!(Assignment: version, current, next, leaving, stage, fence, joined, forced);
struct_codec!(PartitionId: placement, number);
struct_codec!(ReplicaProgress: done, last);

impl<A: Codec, B: Codec> Codec for (A, B) {
    fn put(&self, out: &mut BytesMut) {
        self.0.put(out);
        self.1.put(out);
    }

    fn get(input: &mut Bytes) -> Result<Self, DecodeError> {
        Ok((A::get(input)?, B::get(input)?))
    }
}

impl<T: Codec> Codec for Option<T> {
    fn put(&self, out: &mut BytesMut) {
        codec::put_optional(out, self.as_ref(), |out, value| value.put(out));
    }

    fn get(input: &mut Bytes) -> Result<Self, DecodeError> {
        codec::get_optional(input, T::get)
    }
}

impl<T: Codec> Codec for Vec<T> {
    fn put(&self, out: &mut BytesMut) {
        codec::put_size(out, self.len());
        self.iter().for_each(|item| item.put(out));
    }

    fn get(input: &mut Bytes) -> Result<Self, DecodeError> {
        (0..u64::get(input)?).map(|_| T::get(input)).collect()
    }
}

impl<K: Codec + Ord, V: Codec> Codec for BTreeMap<K, V> {
    fn put(&self, out: &mut BytesMut) {
        codec::put_size(out, self.len());
        for (key, value) in self {
            key.put(out);
            value.put(out);
        }
    }

    fn get(input: &mut Bytes) -> Result<Self, DecodeError> {
        (0..u64::get(input)?).map(|_| <(K, V)>::get(input)).collect()
    }
}
