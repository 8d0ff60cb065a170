//! Compiles every `.proto` file with protox: no system protoc is needed.

use std::path::{Path, PathBuf};

/// The messages of `kvorum.v1` that are also responses of the REST API.
const JSON_MESSAGES: [&str; 6] = ["ClusterStatus", "Member", "Move", "Plan", "Loss", "StopCheck"];
const DERIVE_JSON: &str =
    r#"#[cfg_attr(feature = "json", derive(serde::Serialize, schemars::JsonSchema))]"#;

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
    for message in JSON_MESSAGES {
        builder = builder.message_attribute(format!(".kvorum.v1.{message}"), DERIVE_JSON);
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
