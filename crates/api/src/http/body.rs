//! Response bodies of the REST API. Their doc comments become the descriptions in the OpenAPI document.
//!
//! Fields are in alphabetical order, so a body has the same text whether it is serialized directly or
//! through a [`Value`].

use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Value, json};

use super::schema;
use crate::data::{self, Stored};

/// An error (RFC 9457).
#[derive(Serialize, JsonSchema)]
pub struct Problem {
    pub code: &'static str,
    pub detail: String,
    /// "no" if the request had no effect and never will, "unknown" if it may have.
    #[schemars(with = "schema::Executed")]
    pub executed: String,
    pub status: u16,
    pub title: &'static str,
    pub r#type: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
}

/// A key and its value. Bytes that are not UTF-8 are in the `_base64` field instead.
#[derive(Serialize, JsonSchema)]
pub struct Item<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<schema::Base64>")]
    pub key_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tag: Option<u32>,
    /// Anything but a string is a collection, which has no value here and a length of zero.
    #[schemars(with = "schema::ValueType")]
    pub r#type: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<schema::Base64>")]
    pub value_base64: Option<String>,
    pub value_length: u32,
    pub version: String,
}

/// An acknowledged write.
#[derive(Serialize, JsonSchema)]
pub struct Written {
    /// Replicas that had the write on disk when it was acknowledged.
    pub acked: u32,
    pub version: Option<String>,
    pub was_live: bool,
}

impl From<data::Written> for Written {
    fn from(data::Written { version, acked, was_live }: data::Written) -> Written {
        Written { acked, version: Some(version.to_string()), was_live }
    }
}

impl From<&Stored> for Written {
    fn from(&Stored { version, acked, was_live }: &Stored) -> Written {
        Written { acked, version: version.map(|version| version.to_string()), was_live }
    }
}

/// The result of one operation of a batch or transaction.
#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
pub enum OperationResult<'a> {
    Found(Item<'a>),
    /// A batch found no value; `version` is that of the deletion, if any.
    Missing {
        found: bool,
        version: Option<String>,
    },
    /// A transaction found no value.
    Absent {
        found: bool,
    },
    Written(Written),
    Incremented {
        integer: i64,
        #[serde(flatten)]
        written: Written,
    },
    Failed {
        error: Problem,
    },
}

/// The results of a batch.
#[derive(JsonSchema)]
pub struct BatchResults {
    /// One per operation, in order.
    #[schemars(with = "Vec<OperationResult<'static>>")]
    pub results: Vec<Value>,
}

/// The results of a transaction.
#[derive(JsonSchema)]
pub struct TxnResults {
    /// One per operation of the branch that ran, in order.
    #[schemars(with = "Vec<OperationResult<'static>>")]
    pub results: Vec<Value>,
    /// Whether all comparisons held.
    pub succeeded: bool,
}

// Unlike `Serialize`, these two conversions move the stored values instead of copying them.
impl From<BatchResults> for Value {
    fn from(BatchResults { results }: BatchResults) -> Value {
        Value::from_iter([("results", results)])
    }
}

impl From<TxnResults> for Value {
    fn from(TxnResults { results, succeeded }: TxnResults) -> Value {
        Value::from_iter([("results", Value::Array(results)), ("succeeded", json!(succeeded))])
    }
}

/// One page of a scan.
#[derive(Serialize, JsonSchema)]
pub struct Page<'a> {
    /// Null on the last page.
    pub cursor: Option<String>,
    pub keys: Vec<Item<'a>>,
}

/// One page of a collection.
#[derive(Serialize, JsonSchema)]
pub struct Collection<'a> {
    /// Null on the last page.
    pub cursor: Option<&'a str>,
    pub elements: Vec<Element<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at_ms: Option<u64>,
    /// The number of elements in the whole collection.
    pub size: u64,
    #[schemars(with = "schema::ValueType")]
    pub r#type: &'static str,
    pub version: String,
}

/// An element of a collection. Bytes that are not UTF-8 are in the `_base64` field instead.
#[derive(Default, Serialize, JsonSchema)]
pub struct Element<'a> {
    /// In a hash, and in the fields of a stream entry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub field: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<schema::Base64>")]
    pub field_base64: Option<String>,
    /// The whole length of a field that `max_bytes` has cut.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub field_length: Option<usize>,
    /// In a stream: the fields and values of the entry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fields: Option<Vec<Element<'a>>>,
    /// In a stream.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<&'a str>,
    /// In a list.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub index: Option<u64>,
    /// In a sorted set: a decimal number, "inf" or "-inf".
    #[serde(skip_serializing_if = "Option::is_none")]
    pub score: Option<&'a str>,
    /// The value, or the member of a set or sorted set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<schema::Base64>")]
    pub value_base64: Option<String>,
    /// The whole length of a value that `max_bytes` has cut.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_length: Option<usize>,
}

/// A step of anti-entropy in the format of a3.store.
#[derive(Serialize, JsonSchema)]
pub struct AntiEntropyEvent {
    /// CRC-32 of the keys modulo 16. Null if the event is not about particular keys.
    pub chunk: Option<u8>,
    pub component: &'static str,
    #[schemars(with = "schema::AntiEntropyStep")]
    pub event: &'static str,
    pub keys: u64,
    pub node: String,
    /// Unix time in milliseconds.
    pub timestamp: u64,
}

/// Recent anti-entropy events in the format of a3.store.
#[derive(Serialize, JsonSchema)]
pub struct AntiEntropyEvents(pub Vec<AntiEntropyEvent>);
