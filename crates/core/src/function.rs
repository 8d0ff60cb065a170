//! Function libraries, which are cluster-wide and stored in the metadata's settings.
//!
//! ```text
//! setting:  "function." name = format u8 | source | function…, with one character per byte
//! function: name | optional description | flags u8
//! ```

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::codec::{DecodeError, get_bytes, get_optional, put_bytes, put_optional};
use crate::format::FUNCTION_LIBRARY;

/// The source of a library, and what it registers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FunctionLibrary {
    /// The name in its first line.
    pub name: String,
    /// The source, with that line.
    pub source: Bytes,
    /// In the order of registration.
    pub functions: Vec<FunctionInfo>,
}

/// A registered function.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FunctionInfo {
    /// Unique among all libraries, whatever the case.
    pub name: Bytes,
    /// Any text.
    pub description: Option<Bytes>,
    /// One bit for each of [`FunctionInfo::FLAGS`].
    pub flags: u8,
}

impl FunctionInfo {
    /// The names of the flags, from the lowest bit on.
    pub const FLAGS: [&str; 5] =
        ["no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"];

    /// Whether it has the flag `no-writes`.
    #[must_use]
    pub const fn is_read_only(&self) -> bool {
        self.flags & 1 != 0
    }
}

impl FunctionLibrary {
    /// The prefix of the names of the settings.
    pub const SETTING: &str = "function.";
    /// The prefix of the fences that tell when a library with variables was last loaded over itself.
    pub const RELOADED: &str = "functions-changed.";
    /// The most bytes that all libraries take in the metadata, which every change rewrites.
    pub const MAX_BYTES: usize = 512 << 10;

    /// The libraries in a cluster's settings, by name.
    ///
    /// # Errors
    /// [`DecodeError`] if one is malformed or of an unknown format.
    pub fn all(settings: &BTreeMap<String, String>) -> Result<Vec<FunctionLibrary>, DecodeError> {
        let own = settings
            .iter()
            .filter_map(|(name, value)| Some((name.strip_prefix(Self::SETTING)?, value)));
        own.map(|(name, value)| FunctionLibrary::decode(name, value)).collect()
    }

    /// A checksum of the libraries in a cluster's settings; zero if there is none.
    #[must_use]
    pub fn checksum(settings: &BTreeMap<String, String>) -> u64 {
        let own = settings.iter().filter(|(name, _)| name.starts_with(Self::SETTING));
        own.fold(0, |seed, (_, value)| xxhash_rust::xxh3::xxh3_64_with_seed(value.as_bytes(), seed))
    }

    /// The name and value of its setting.
    #[must_use]
    pub fn to_setting(&self) -> (String, String) {
        let mut out = BytesMut::new();
        out.put_u8(FUNCTION_LIBRARY.current);
        put_bytes(&mut out, &self.source);
        for function in &self.functions {
            put_bytes(&mut out, &function.name);
            put_optional(&mut out, function.description.as_deref(), put_bytes);
            out.put_u8(function.flags);
        }
        (format!("{}{}", Self::SETTING, self.name), out.iter().copied().map(char::from).collect())
    }

    fn decode(name: &str, value: &str) -> Result<FunctionLibrary, DecodeError> {
        let bytes: Result<Bytes, _> = value.chars().map(u8::try_from).collect();
        let input = &mut bytes.map_err(|_| DecodeError("invalid function library"))?;
        FUNCTION_LIBRARY
            .check(input.try_get_u8()?.into())
            .map_err(|_| DecodeError("unknown format version"))?;
        let source = get_bytes(input)?;
        let mut functions = Vec::new();
        while !input.is_empty() {
            functions.push(FunctionInfo {
                name: get_bytes(input)?,
                description: get_optional(input, get_bytes)?,
                flags: input.try_get_u8()?,
            });
        }
        Ok(FunctionLibrary { name: name.to_owned(), source, functions })
    }
}
