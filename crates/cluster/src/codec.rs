//! The codec primitives that cluster metadata uses.

pub use kvorum_core::codec::DecodeError;
pub(crate) use kvorum_core::codec::{
    Reader, TRUNCATED, put_layout, put_list, put_node, put_optional, put_text,
};
