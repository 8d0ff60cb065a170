//! Configuration errors and their suggested remedies.

use std::path::PathBuf;

use kvorum_node::{Refusal, Remedy};

use crate::{Source, quoted, settings};

/// The settings that only change how well a node runs: their defaults do no harm. Others say which node
/// it is, who may reach it, or how much it may use and must keep, and only a person knows what was meant.
const HARMLESS: [&str; 10] = [
    "anti_entropy_interval",
    "gc_interval",
    "gossip_interval",
    "hinted_handoff",
    "log_format",
    "max_strong_value",
    "max_value",
    "scrub_rate",
    "segment_size",
    "wal_sync",
];

/// The configuration cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error(
        "the configuration file {} cannot be read: {why}; `kvorum init` writes one", path.display()
    )]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// Why not.
        why: String,
    },
    /// The file is not TOML.
    #[error("{}, line {line}: {why}", path.display())]
    Syntax {
        /// The file.
        path: PathBuf,
        /// The line, from one on.
        line: usize,
        /// What is wrong.
        why: String,
    },
    /// There is no setting of that name.
    #[error("there is no setting {name:?} ({source_of_it}); `kvorum config check` lists them")]
    Unknown {
        /// The name.
        name: String,
        /// Where it stands.
        source_of_it: Source,
    },
    /// A setting has a value it cannot have.
    #[error("{name} = {text:?} ({source_of_it}): {why}")]
    Impossible {
        /// The setting.
        name: &'static str,
        /// The value.
        text: String,
        /// Where it stands.
        source_of_it: Source,
        /// What it may be.
        why: String,
    },
    /// Settings do not go together.
    #[error("{why}")]
    Together {
        /// Which ones, and why not.
        why: String,
        /// A setting with which they do, if there is an obvious one.
        instead: Option<(&'static str, String)>,
    },
}

impl ConfigError {
    /// Settings that do not go together.
    pub(crate) fn together(why: impl Into<String>) -> ConfigError {
        ConfigError::Together { why: why.into(), instead: None }
    }

    /// Settings that would go together if one of them were another.
    pub(crate) fn unless(why: String, setting: &'static str, value: &impl ToString) -> ConfigError {
        ConfigError::Together { why, instead: Some((setting, value.to_string())) }
    }

    /// What would mend it, where that is plain.
    fn remedy(&self) -> Option<Remedy> {
        match self {
            ConfigError::Unknown { name, source_of_it: Source::File(path) } => {
                let meant = nearest(name)?;
                let path = quoted(&path.to_string_lossy());
                let command = format!("sed -i 's/^ *{name} *=/{meant} =/' {path}");
                Some(Remedy::first("correct the name", command))
            }
            // A flag wins over all places where the impossible value can stand.
            ConfigError::Impossible { name, .. } if HARMLESS.contains(name) => {
                let setting = settings().iter().find(|setting| setting.name == *name)?;
                Some(Remedy::set("leave it at its default", name, &setting.default))
            }
            ConfigError::Together { instead: Some((setting, value)), .. } => {
                Some(Remedy::set("resolve the conflict", setting, value))
            }
            _ => None,
        }
    }
}

/// The setting that somebody meant who wrote this: one letter is wrong, missing, too many, or in the
/// place of its neighbour.
fn nearest(name: &str) -> Option<&'static str> {
    let mut names = settings().iter().map(|setting| setting.name);
    names.find(|known| strsim::damerau_levenshtein(name, known) == 1)
}

impl From<ConfigError> for Refusal {
    fn from(error: ConfigError) -> Refusal {
        Refusal { reason: error.to_string(), remedy: error.remedy() }
    }
}
