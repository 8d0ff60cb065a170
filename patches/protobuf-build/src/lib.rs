//! Replaces the crate `protobuf-build` in the build script of `raft-proto`.
//!
//! The original runs protoc: it bundles none for Apple Silicon and rejects every installed version
//! but 3.x. This one parses with protox, as `kvorum-proto` does, and feeds the same code generator.
//! It has only the methods that `raft-proto` 0.7 calls.

use std::error::Error;
use std::path::PathBuf;
use std::{env, fs};

use protobuf::Message;
use protobuf::descriptor::FileDescriptorSet;
use protobuf_codegen::Customize;
use regex::Regex;

/// Declares the one generator option that `eraftpb.proto` sets.
const RUSTPROTO: &str = r#"
syntax = "proto2";
package rustproto;
import "google/protobuf/descriptor.proto";
extend google.protobuf.FileOptions { optional bool carllerche_bytes_for_bytes_all = 17011; }
"#;

/// Generated code decodes an unknown enum value as the default, which would turn an unknown
/// configuration change into `AddNode`. Raft expects a decoding error.
const LENIENT_ENUM: &str =
    r"::protobuf::rt::read_proto3_enum_with_unknown_fields_into\(.*?&mut (?<field>self\.\w+),.*\?";
const STRICT_ENUM: &str = "match wire_type {
    ::protobuf::wire_format::WireTypeVarint => $field = is.read_enum()?,
    other => return Err(::protobuf::rt::unexpected_wire_type(other)),
}";

/// Compiles a directory of `.proto` files into `$OUT_DIR/protos`.
#[derive(Debug, Default)]
pub struct Builder {
    directory: PathBuf,
    includes: Vec<PathBuf>,
}

impl Builder {
    /// A builder without files.
    pub fn new() -> Builder {
        Builder::default()
    }

    /// Sets the directory whose files are compiled. It must be among the includes.
    pub fn search_dir_for_protos(&mut self, directory: &str) -> &mut Builder {
        self.directory = directory.into();
        self
    }

    /// Sets the directories in which imports are looked up.
    pub fn includes(&mut self, directories: &[String]) -> &mut Builder {
        self.includes = directories.iter().map(PathBuf::from).collect();
        self
    }

    /// Changes nothing: protox has the well-known types built in.
    pub fn include_google_protos(&mut self) -> &mut Builder {
        self
    }

    /// Writes one module per file, and a `mod.rs`.
    ///
    /// # Panics
    /// On any error, which fails the build script.
    pub fn generate(&self) {
        if let Err(error) = self.try_generate() {
            panic!("cannot compile {}: {error}", self.directory.display());
        }
    }

    fn try_generate(&self) -> Result<(), Box<dyn Error>> {
        let out = PathBuf::from(env::var("OUT_DIR")?).join("protos");
        fs::create_dir_all(&out)?;
        fs::write(out.join("rustproto.proto"), RUSTPROTO)?;
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.directory)? {
            files.push(entry?.file_name().to_string_lossy().into_owned());
        }
        let mut compiler = protox::Compiler::new(self.includes.iter().chain([&out]))?;
        compiler.include_imports(true).open_files(&files)?;
        let set = FileDescriptorSet::parse_from_bytes(&compiler.encode_file_descriptor_set())?;

        let lenient = Regex::new(LENIENT_ENUM)?;
        let customize = Customize::default();
        let mut modules = String::new();
        for module in protobuf_codegen::r#gen(set.get_file(), &files, &customize) {
            let code = String::from_utf8(module.content)?;
            fs::write(out.join(&module.name), lenient.replace_all(&code, STRICT_ENUM).as_bytes())?;
            modules += &format!("pub mod {};\n", module.name.trim_end_matches(".rs"));
        }
        Ok(fs::write(out.join("mod.rs"), modules)?)
    }
}
