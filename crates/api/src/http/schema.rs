//! Schemas that no Rust type implies: bodies that are not JSON, and strings of a restricted form.

use schemars::schema::Schema;
use schemars::{JsonSchema, SchemaGenerator};
use serde_json::json;

/// Declares marker types with literal schemas.
macro_rules! schemas {
    ($($name:ident $schema:tt)*) => {$(
        pub enum $name {}

        impl JsonSchema for $name {
            fn schema_name() -> String {
                stringify!($name).into()
            }

            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                serde_json::from_value(json!($schema)).unwrap_or(true.into())
            }
        }
    )*};
}

schemas! {
    Object { "type": "object" }
    Text { "type": "string" }
    Bytes { "type": "string", "format": "binary" }
    Base64 { "type": "string", "format": "byte" }
    Executed { "enum": ["no", "unknown"] }
    MemberState { "enum": ["alive", "suspect", "down"] }
    Mode { "enum": ["eventual", "strong"] }
    ValueType { "enum": ["string", "hash", "list", "set", "zset", "stream"] }
    RequestKind { "enum": ["get", "put", "delete", "txn", "scan", "count"] }
    LogLevel { "enum": ["error", "warn", "info", "debug", "trace"] }
    LoginMethod { "enum": ["password", "token", "certificate"] }
    QuarantineCause { "enum": ["late write", "late copy", "leftover"] }
    RepairStep { "enum": [
        "round_began", "round_ended", "no_peers", "repair_began", "mismatch", "repair_ended", "failed",
    ] }
    AntiEntropyStep { "enum": [
        "sync_start", "sync_complete", "no_peers", "repair_start", "chunk_mismatch",
        "repair_complete", "compare_error",
    ] }
}
