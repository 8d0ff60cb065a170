//! The join file, which `kvorum invite` writes and `kvorum init --join` reads.
//!
//! It is JSON followed by a CRC-32C, in base64 between two marker lines. White space and the text
//! around the markers do not count, so the file survives editors, mail and terminals.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::Context;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kvorum_core::text;
use serde::{Deserialize, Serialize};

use crate::secrets::node_name;

/// The format version that this release writes and reads.
const FORMAT: u64 = 1;
const BEGIN: &str = "-----BEGIN KVORUM JOIN FILE-----";
const END: &str = "-----END KVORUM JOIN FILE-----";
const LINE_BYTES: usize = 64;

/// The settings that a new node takes over from a member. None names a file or a command.
pub const SHARED_SETTINGS: [&str; 26] = [
    "cluster",
    "evict_after",
    "replication_factor",
    "default_mode",
    "default_partitions",
    "showcase",
    "compat_keyspace",
    "max_value",
    "max_strong_value",
    "segment_size",
    "watch_history",
    "script_time_limit",
    "anti_entropy_interval",
    "hinted_handoff",
    "gc_lag",
    "gc_interval",
    "gossip_interval",
    "users_max_staleness",
    "jwt_issuer",
    "jwt_audience",
    "jwt_user_claim",
    "jwt_roles_claim",
    "jwt_audience_claim",
    "trusted_proxies",
    "allowed_hosts",
    "cors_origin",
];

/// What one node needs to become a member. Not `Debug`, because it holds secrets.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinFile {
    /// The number of the node.
    pub node: u32,
    /// Its host; `None` if all nodes run on one machine.
    pub host: Option<String>,
    /// `peers` or `join`, `jwt_keys` if that is a URL, and those of [`SHARED_SETTINGS`] that are set.
    pub settings: BTreeMap<String, String>,
    /// The trusted CA certificates, as PEM.
    pub ca: String,
    /// The node's certificate, as PEM.
    pub cert: String,
    /// The node's private key, as PEM.
    pub key: String,
    /// The `cluster_secret`.
    pub cluster_secret: String,
    /// The `jwt_secret`, if the cluster has one.
    pub token_secret: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct Versioned<T> {
    format: u64,
    content: T,
}

impl JoinFile {
    /// The default path of a node's join file in a directory of secrets.
    #[must_use]
    pub fn path(dir: &Path, node: u32) -> PathBuf {
        dir.join(format!("{}.join", node_name(node)))
    }

    /// Reads a file.
    ///
    /// # Errors
    /// It is unreadable, damaged or of another format. The message quotes no secret.
    pub fn read(path: &Path) -> anyhow::Result<JoinFile> {
        let failed = || format!("cannot use the join file {}", path.display());
        let text = File::open(path).and_then(text::read).with_context(failed)?;
        JoinFile::decode(&text).map_err(anyhow::Error::msg).with_context(failed)
    }

    /// The text of the file.
    ///
    /// # Errors
    /// Those of the JSON encoder.
    pub fn encode(&self) -> serde_json::Result<String> {
        let json = serde_json::to_vec(&Versioned { format: FORMAT, content: self })?;
        let host = self.host.as_deref().unwrap_or("localhost");
        Ok(format!(
            "# For `kvorum init --join` on {host}.\n\
             # It holds the private key of node {} and the cluster's secrets, unencrypted.\n{}",
            self.node,
            armor(json)
        ))
    }

    fn decode(text: &str) -> Result<JoinFile, String> {
        let json = unarmor(text)?;
        let malformed = |_| "its content is malformed".to_owned();
        let Versioned::<serde_json::Value> { format, content } =
            serde_json::from_slice(&json).map_err(malformed)?;
        if format != FORMAT {
            return Err(format!(
                "it has format {format}, and this release reads format {FORMAT}: install the \
                 release that wrote it"
            ));
        }
        serde_json::from_value(content).map_err(malformed)
    }
}

fn armor(mut bytes: Vec<u8>) -> String {
    bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
    let encoded = STANDARD.encode(bytes);
    let lines: Vec<_> =
        encoded.as_bytes().chunks(LINE_BYTES).map(String::from_utf8_lossy).collect();
    format!("{BEGIN}\n{}\n{END}\n", lines.join("\n"))
}

fn unarmor(text: &str) -> Result<Vec<u8>, String> {
    let dense = |text: &str| -> String { text.split_whitespace().collect() };
    let text = dense(text);
    let begin = dense(BEGIN);
    let Some((_, rest)) = text.split_once(&begin) else {
        return Err(format!("it lacks the line {BEGIN}; `kvorum invite` writes a join file"));
    };
    if rest.contains(&begin) {
        return Err("it holds several join files; keep only the one for this host".to_owned());
    }
    let Some((body, _)) = rest.split_once(&dense(END)) else {
        return Err(format!("it is truncated before the line {END}; copy it again"));
    };
    let bytes = STANDARD.decode(body).unwrap_or_default();
    match bytes.split_last_chunk() {
        Some((json, sum)) if crc32c::crc32c(json) == u32::from_le_bytes(*sum) => Ok(json.to_vec()),
        _ => Err("it is damaged (checksum mismatch); copy it again, unchanged".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Format 1, which every later release must read.
    const FORMAT_1: &str = "\
-----BEGIN KVORUM JOIN FILE-----
eyJmb3JtYXQiOjEsImNvbnRlbnQiOnsibm9kZSI6NCwiaG9zdCI6ImRiNCIsInNl
dHRpbmdzIjp7ImpvaW4iOiJkYjE6NTAwNTEifSwiY2EiOiJjYSIsImNlcnQiOiJj
ZXJ0Iiwia2V5Ijoia2V5IiwiY2x1c3Rlcl9zZWNyZXQiOiJjbHVzdGVyIiwidG9r
ZW5fc2VjcmV0IjpudWxsfX1ku62v
-----END KVORUM JOIN FILE-----
";

    fn sample() -> JoinFile {
        JoinFile {
            node: 4,
            host: Some("db4".to_owned()),
            settings: [("join".to_owned(), "db1:50051".to_owned())].into(),
            ca: "ca".to_owned(),
            cert: "cert".to_owned(),
            key: "key".to_owned(),
            cluster_secret: "cluster".to_owned(),
            token_secret: None,
        }
    }

    #[test]
    fn decoding_tolerates_whitespace_changes() {
        let written = sample().encode().unwrap();
        assert!(written.ends_with(FORMAT_1), "{written}");
        for text in [
            FORMAT_1.to_owned(),
            written.replace('\n', "\r\n"),
            written.replace('\n', " \n\n\t"),
            written.replace('\n', " "),
            written.replace(' ', "\u{a0}"),
            format!("Here it is:\n{written}\nRegards"),
        ] {
            assert!(JoinFile::decode(&text) == Ok(sample()), "{text}");
        }
    }

    #[test]
    fn no_changed_or_missing_character_goes_unnoticed() {
        for (at, old) in FORMAT_1.char_indices().filter(|(_, c)| !c.is_whitespace()) {
            for new in ["", if old == 'A' { "B" } else { "A" }] {
                let mut text = FORMAT_1.to_owned();
                text.replace_range(at..=at, new);
                assert!(JoinFile::decode(&text).is_err(), "{text}");
            }
        }
    }

    #[test]
    fn a_refusal_names_its_cause() {
        for (text, cause) in [
            (String::new(), "`kvorum invite` writes"),
            (FORMAT_1.replace(END, ""), "truncated"),
            (FORMAT_1.to_lowercase(), "lacks the line"),
            (FORMAT_1.replace('\n', "\n> "), "damaged"),
            (FORMAT_1.repeat(2), "several"),
            (armor(br#"{"format":2,"content":[]}"#.to_vec()), "it has format 2"),
            (armor(br#"{"format":1,"content":"secret"}"#.to_vec()), "malformed"),
        ] {
            let refusal = JoinFile::decode(&text).err().unwrap();
            assert!(refusal.contains(cause) && !refusal.contains("secret"), "{refusal}");
        }
    }

    #[test]
    fn the_shared_settings_exist() {
        let settings = kvorum_server::config::settings();
        for name in SHARED_SETTINGS {
            assert!(settings.iter().any(|setting| setting.name == name), "{name}");
        }
    }
}
