//! The JSON form of the fields in which REST differs from protocol buffers.

use serde::{Serialize, Serializer};

use crate::kvorum::v1::Led;

pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

pub fn null_if_zero<T: Default + PartialEq + Serialize, S: Serializer>(
    value: &T,
    out: S,
) -> Result<S::Ok, S::Error> {
    Some(value).filter(|value| !is_default(*value)).serialize(out)
}

#[expect(clippy::ref_option, reason = "serde passes a reference to the field")]
pub fn or_default<T: Copy + Default + Serialize, S: Serializer>(
    value: &Option<T>,
    out: S,
) -> Result<S::Ok, S::Error> {
    value.unwrap_or_default().serialize(out)
}

pub fn by_keyspace<S: Serializer>(leads: &[Led], out: S) -> Result<S::Ok, S::Error> {
    out.collect_map(leads.iter().map(|led| (&led.keyspace, led.partitions)))
}
