//! Compiles every `.proto` file with protox: no system protoc is needed.

use std::path::{Path, PathBuf};

/// The messages of `kvorum.v1` that are also responses of the REST API.
const JSON_MESSAGES: &str = "ClusterStatus Member Move Plan Loss StopCheck ListNodesResponse Node Pulse Waiting \
    ListKeyspacesResponse Keyspace LayoutResponse Partition RouteResponse";
const DERIVE_JSON: &str = "derive(serde::Serialize, schemars::JsonSchema)";
const NULL_IF_ZERO: &str = r#"serde(serialize_with = "crate::json::null_if_zero"), schemars(with = "Option<u32>", description = "Null unless it has a known leader.")"#;
const SKIP_NONE: &str = r#"serde(skip_serializing_if = "Option::is_none")"#;
/// The messages whose schema has another name in the OpenAPI document.
const JSON_NAMES: [(&str, &str); 5] = [
    ("ListNodesResponse", "Nodes"),
    ("ListKeyspacesResponse", "Keyspaces"),
    ("LayoutResponse", "Layout"),
    ("RouteResponse", "Route"),
    ("Pulse", "HealthReport"),
];
/// The fields that have another form in JSON.
const JSON_FIELDS: [(&str, &str); 11] = [
    (
        "Node.leads",
        r#"serde(serialize_with = "crate::json::by_keyspace"), schemars(with = "std::collections::BTreeMap<String, u32>")"#,
    ),
    ("Node.start_command", "serde(skip)"),
    (
        "Node.waiting",
        r#"serde(flatten, serialize_with = "crate::json::or_default"), schemars(with = "Waiting")"#,
    ),
    ("Waiting.node_id", "serde(skip)"),
    ("Waiting.keys", r#"serde(rename = "hint_keys")"#),
    ("Waiting.bytes", r#"serde(rename = "hint_bytes")"#),
    (
        "Keyspace.max_size",
        r#"serde(default, skip_serializing_if = "crate::json::is_default"), schemars(description = "The size limit in bytes, if it has one.")"#,
    ),
    ("Keyspace.eviction", SKIP_NONE),
    ("Keyspace.keys", SKIP_NONE),
    ("Partition.leader", NULL_IF_ZERO),
    ("RouteResponse.leader", NULL_IF_ZERO),
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let root = Path::new("proto");
    println!("cargo:rerun-if-changed={}", root.display());
    let mut files: Vec<PathBuf> = Vec::new();
    collect(root, &mut files)?;
    files.sort();
    let mut compiler = protox::Compiler::new([root])?;
    compiler.include_imports(true).include_source_info(true).open_files(&files)?;
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    let mut builder = tonic_prost_build::configure();
    let with_json = |attributes: &str| format!(r#"#[cfg_attr(feature = "json", {attributes})]"#);
    for message in JSON_MESSAGES.split(' ') {
        builder =
            builder.message_attribute(format!(".kvorum.v1.{message}"), with_json(DERIVE_JSON));
    }
    for (message, name) in JSON_NAMES {
        let rename = format!(r#"schemars(rename = "{name}")"#);
        builder = builder.message_attribute(format!(".kvorum.v1.{message}"), with_json(&rename));
    }
    for (field, attributes) in JSON_FIELDS {
        builder = builder.field_attribute(format!(".kvorum.v1.{field}"), with_json(attributes));
    }
    builder
        .bytes(".")
        .codec_path("crate::codec::BoundedCodec")
        .compile_fds(compiler.file_descriptor_set())?;
    // Comments belong into the code; every server would keep them in memory.
    compiler.include_source_info(false);
    std::fs::write(out.join("descriptors.bin"), compiler.encode_file_descriptor_set())?;
    Ok(())
}

fn collect(directory: &Path, files: &mut Vec<PathBuf>) -> std::io::Result<()> {
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() {
            collect(&path, files)?;
        } else if path.extension().is_some_and(|extension| extension == "proto") {
            files.push(path);
        }
    }
    Ok(())
}
